// Package logqueue keeps a log from blocking its process. A [Writer] queues what is written to it, and one goroutine
// passes that on to the sink, such as standard error. While the sink is stalled or fails, lines are dropped and counted.
// When it works again, a notice with their number takes their place.
package logqueue

import (
	"bytes"
	"io"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// maxQueued limits the bytes that wait for one sink.
	maxQueued = 256 << 10
	// stallTime is how long a write to the sink may take before the sink counts as stalled.
	stallTime = 100 * time.Millisecond
)

// A process has one standard error, so it has one count of dropped lines.
var (
	dropped atomic.Uint64
	drops   = make(chan struct{}, 1)
)

// Dropped returns how many lines all Writers of this process have dropped.
func Dropped() uint64 { return dropped.Load() }

// Drops signals to one receiver that [Dropped] has grown.
func Drops() <-chan struct{} { return drops }

// Writer is an io.Writer that never blocks and never fails. It is safe for concurrent use.
type Writer struct {
	sink   io.Writer
	notice func(lines uint64) []byte

	mu       sync.Mutex    // protects what follows
	queue    []entry       // the first one is being written
	size     int           // bytes in queue
	gap      uint64        // lines dropped since the last entry
	began    time.Time     // when the present write to the sink began
	progress chan struct{} // closed when that write has ended; nil: nobody waits for it
}

// entry is the text of one Write, which reaches the sink in one piece.
type entry struct {
	gap  uint64 // lines dropped before it
	text []byte
}

// New returns a Writer for sink. notice returns the line that reports dropped lines.
func New(sink io.Writer, notice func(lines uint64) []byte) *Writer {
	return &Writer{sink: sink, notice: notice}
}

// Write queues p, or drops it if the queue is full.
func (w *Writer) Write(p []byte) (int, error) { return w.enqueue(p, maxQueued) }

// Relay returns a writer for the output of another program. A program can print faster than a healthy sink takes it,
// so this writer waits for room as long as the sink is not stalled. It leaves half of the queue to [Writer.Write].
func (w *Writer) Relay() io.Writer { return relay{w} }

type relay struct{ w *Writer }

func (r relay) Write(p []byte) (int, error) {
	r.w.wait(func() bool { return r.w.size < maxQueued/4 }, func() time.Time { return r.w.began.Add(stallTime) })
	return r.w.enqueue(p, maxQueued/2)
}

// Flush waits until the queue is empty, but not beyond the deadline.
func (w *Writer) Flush(deadline time.Time) {
	w.wait(func() bool { return len(w.queue) == 0 }, func() time.Time { return deadline })
}

// wait returns when done is true, or at the deadline. It calls both functions with w.mu held.
func (w *Writer) wait(done func() bool, deadline func() time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for !done() {
		left := time.Until(deadline())
		if left <= 0 {
			return
		}
		if w.progress == nil {
			w.progress = make(chan struct{})
		}
		progress := w.progress
		w.mu.Unlock()
		select {
		case <-progress:
		case <-time.After(left):
		}
		w.mu.Lock()
	}
}

// enqueue drops p if limit bytes wait already.
func (w *Writer) enqueue(p []byte, limit int) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case len(p) == 0:
	case w.size >= limit:
		w.gap += drop(p)
	default:
		w.queue = append(w.queue, entry{w.gap, bytes.Clone(p)})
		w.size, w.gap = w.size+len(p), 0
		if len(w.queue) == 1 {
			w.began = time.Now()
			go w.drain(w.queue[0])
		}
	}
	return len(p), nil
}

// drop counts the lines of p as dropped, and returns their number.
func drop(p []byte) uint64 {
	n := uint64(max(1, bytes.Count(p, []byte("\n"))))
	dropped.Add(n)
	select {
	case drops <- struct{}{}:
	default:
	}
	return n
}

// drain writes e and the entries after it, until the queue is empty.
func (w *Writer) drain(e entry) {
	for {
		gap := w.write(e)
		w.mu.Lock()
		if len(w.queue) == 1 && gap == 0 && w.gap > 0 { // no later line has come that would bring the notice along
			w.queue, w.gap = append(w.queue, entry{gap: w.gap}), 0
		}
		w.queue[0] = entry{}
		w.queue, w.size, w.began = w.queue[1:], w.size-len(e.text), time.Now()
		if w.progress != nil {
			close(w.progress)
			w.progress = nil
		}
		if len(w.queue) == 0 {
			w.gap += gap
			w.mu.Unlock()
			return
		}
		e = w.queue[0]
		e.gap += gap
		w.mu.Unlock()
	}
}

// write passes an entry to the sink, and returns how many dropped lines are still to be reported.
func (w *Writer) write(e entry) (gap uint64) {
	if e.gap > 0 {
		if _, err := w.sink.Write(w.notice(e.gap)); err != nil {
			gap = e.gap
		}
	}
	if len(e.text) > 0 {
		if _, err := w.sink.Write(e.text); err != nil {
			gap += drop(e.text)
		}
	}
	return gap
}
