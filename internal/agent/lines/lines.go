// Package lines handles the output of processes. A [Splitter] splits it into lines of limited length, and a [Ring]
// keeps the newest lines in limited memory, for later questions.
package lines

import (
	"bytes"
	"sync"
	"time"
)

// Line is one output line of a process, or a piece of a line that was too long.
type Line struct {
	Seq     uint64    // number of the line in its Ring, from 1
	Time    time.Time // when its end was read
	Process string
	Stream  string // "out" or "err"
	Text    string // without the newline
	Cut     bool   // the next line of this process and stream continues it
}

// Splitter splits the text that is written to it into lines. Only one goroutine may use it.
type Splitter struct {
	max  int
	emit func(text []byte, cut bool)
	held []byte // a line that has not ended; always shorter than max
}

// NewSplitter returns a Splitter that calls emit with each line. text does not contain the newline, nor a carriage
// return before it. A line longer than max bytes (at least 1) comes in pieces, and cut is true for all of them except
// the last. emit must not keep text.
func NewSplitter(max int, emit func(text []byte, cut bool)) *Splitter {
	return &Splitter{max: max, emit: emit}
}

// Write adds text. It never fails.
func (s *Splitter) Write(p []byte) (int, error) {
	n := len(p)
	for len(p) > 0 {
		part := p
		end := bytes.IndexByte(p, '\n')
		if end >= 0 {
			part = p[:end]
		}
		if room := s.max - len(s.held); len(part) > room {
			part = part[:room]
			s.held = append(s.held, part...)
			s.emit(s.held, true)
			s.held, p = s.held[:0], p[room:]
			continue
		}
		s.held = append(s.held, part...)
		if end < 0 {
			break
		}
		s.emit(bytes.TrimSuffix(s.held, []byte("\r")), false)
		s.held, p = s.held[:0], p[end+1:]
	}
	return n, nil
}

// End emits the text after the last newline.
func (s *Splitter) End() {
	if len(s.held) > 0 {
		s.emit(s.held, false)
		s.held = s.held[:0]
	}
}

// overhead is the memory for a line besides its text, in bytes.
const overhead = 96

// Ring keeps the newest lines. It is safe for concurrent use.
type Ring struct {
	max int // bytes of text and overhead

	mu    sync.Mutex // protects what follows
	lines []Line     // oldest first, starting at head
	head  int
	size  int
	last  uint64 // Seq of the newest line
}

// NewRing returns a ring that uses about max bytes of memory when it is full.
func NewRing(max int) *Ring { return &Ring{max: max} }

// Add stores a line, and drops the oldest ones to make room. It ignores a line that is larger than the whole ring.
func (r *Ring) Add(l Line) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.last++
	l.Seq = r.last
	r.lines = append(r.lines, l)
	r.size += overhead + len(l.Text)
	for r.size > r.max && r.head < len(r.lines) {
		r.size -= overhead + len(r.lines[r.head].Text)
		r.lines[r.head] = Line{}
		r.head++
	}
	if r.head > len(r.lines)/2 {
		r.lines = append(r.lines[:0], r.lines[r.head:]...)
		clear(r.lines[len(r.lines):cap(r.lines)])
		r.head = 0
	}
}

// Page is a part of the lines in a Ring.
type Page struct {
	Lines []Line // oldest first
	Lost  uint64 // how many lines before them are no longer kept
	Next  uint64 // argument of After for the next page
	More  bool   // the next page already has lines
}

// After returns lines after number seq, with at most bytes of text and overhead, but at least one line. An empty
// process selects all processes.
func (r *Ring) After(seq uint64, process string, bytes int) Page {
	r.mu.Lock()
	defer r.mu.Unlock()
	kept := r.lines[r.head:]
	oldest := r.last - uint64(len(kept)) + 1
	page := Page{Next: r.last}
	if seq+1 < oldest {
		page.Lost = oldest - seq - 1
		seq = oldest - 1
	}
	if seq >= r.last {
		return page
	}
	size := 0
	for _, l := range kept[seq+1-oldest:] {
		if process != "" && l.Process != process {
			continue
		}
		size += overhead + len(l.Text)
		if size > bytes && len(page.Lines) > 0 {
			page.Next, page.More = page.Lines[len(page.Lines)-1].Seq, true
			break
		}
		page.Lines = append(page.Lines, l)
	}
	return page
}

// Before returns the argument of After that selects the n newest lines of a process ("" for all).
func (r *Ring) Before(n int, process string) uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	before := r.last
	for i := len(r.lines) - 1; i >= r.head && n > 0; i-- {
		before = r.lines[i].Seq - 1
		if process == "" || r.lines[i].Process == process {
			n--
		}
	}
	return before
}
