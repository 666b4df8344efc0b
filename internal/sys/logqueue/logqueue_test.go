package logqueue

import (
	"bytes"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// sink blocks until open is closed, takes delay for each write, and fails while broken is set.
type sink struct {
	open   chan struct{}
	delay  time.Duration
	broken atomic.Bool
	got    bytes.Buffer
}

func (s *sink) Write(p []byte) (int, error) {
	<-s.open
	time.Sleep(s.delay)
	if s.broken.Load() {
		return 0, io.ErrClosedPipe
	}
	return s.got.Write(p)
}

func start() (*sink, *Writer) {
	s := &sink{open: make(chan struct{})}
	return s, New(s, func(n uint64) []byte { return fmt.Appendf(nil, "dropped %d\n", n) })
}

var line = strings.Repeat("x", 1023) + "\n"

func TestAStalledSinkBlocksNothingAndLearnsWhatWasDropped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, w := start()
		began, before := time.Now(), Dropped()
		for range 300 {
			io.WriteString(w, line)
		}
		if took, n := time.Since(began), Dropped()-before; took != 0 || n != 44 {
			t.Errorf("took %v and dropped %d lines, want no time and 44", took, n)
		}
		if w.Flush(began.Add(time.Second)); time.Since(began) != time.Second {
			t.Errorf("Flush took %v, want 1s", time.Since(began))
		}
		close(s.open)
		w.Flush(time.Now().Add(time.Second))
		if got := s.got.String(); got != strings.Repeat(line, 256)+"dropped 44\n" {
			t.Errorf("the sink got %d bytes that end with %q", len(got), got[len(got)-20:])
		}
	})
}

func TestLinesThatTheSinkRefusesAreReportedLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, w := start()
		close(s.open)
		s.broken.Store(true)
		io.WriteString(w, "a\nb\n")
		io.WriteString(w, "c\n")
		synctest.Wait()
		s.broken.Store(false)
		io.WriteString(w, "d\n")
		w.Flush(time.Now().Add(time.Second))
		if got := s.got.String(); got != "dropped 3\nd\n" {
			t.Errorf("the sink got %q", got)
		}
	})
}

func TestARelayWaitsForASlowSinkButNotForAStalledOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, w := start()
		s.delay = stallTime / 2
		began := time.Now()
		for range 1000 {
			io.WriteString(w.Relay(), line)
		}
		io.WriteString(w, "own\n")
		if took := time.Since(began); took != stallTime {
			t.Errorf("a stalled sink held the program up for %v, want %v", took, stallTime)
		}
		close(s.open)
		w.Flush(time.Now().Add(time.Hour))
		if !strings.HasSuffix(s.got.String(), "dropped 872\nown\n") {
			t.Error("the program's output has displaced the log of the process")
		}
		s.got.Reset()
		for range 1000 {
			io.WriteString(w.Relay(), line)
		}
		if w.Flush(time.Now().Add(time.Hour)); s.got.Len() != 1000*len(line) {
			t.Errorf("a slow sink got %d of 1000 lines", s.got.Len()/len(line))
		}
	})
}
