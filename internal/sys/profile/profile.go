// Package profile takes profiles of this process for 'go tool pprof', passes them to another process, and serves them to
// root on a unix socket.
package profile

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"runtime/pprof"
	"sync"
	"time"
)

// Kind says what a profile shows.
type Kind string

// The kinds.
const (
	CPU       Kind = "cpu"
	Heap      Kind = "heap" // as of a recent garbage collection: to force one would delay the process
	Goroutine Kind = "goroutine"
)

// The length of a CPU profile.
const (
	DefaultSeconds = 10
	MaxSeconds     = 30
)

// Request asks for a profile.
type Request struct {
	Kind    Kind `json:"kind"`
	Seconds int  `json:"seconds"` // only a CPU profile takes that long
}

// Validate says what is wrong with r.
func (r Request) Validate() error {
	switch {
	case r.Kind != CPU && r.Kind != Heap && r.Kind != Goroutine:
		return fmt.Errorf("there is no profile %q: want cpu, heap or goroutine", r.Kind)
	case r.Seconds < 1 || r.Seconds > MaxSeconds:
		return fmt.Errorf("the seconds of a profile must be a number from 1 to %d", MaxSeconds)
	}
	return nil
}

func (r Request) duration() time.Duration {
	if r.Kind != CPU {
		return 0
	}
	return time.Duration(r.Seconds) * time.Second
}

// Timeout is how long to wait for the profile.
func (r Request) Timeout() time.Duration { return r.duration() + 15*time.Second }

var (
	taking  sync.Mutex
	errBusy = errors.New("another profile of this process is being taken")
)

// Take returns a profile of this process. It takes one at a time, and gives up when ctx ends.
func Take(ctx context.Context, r Request) ([]byte, error) {
	if err := r.Validate(); err != nil {
		return nil, err
	}
	if !taking.TryLock() {
		return nil, errBusy
	}
	defer taking.Unlock()
	var out bytes.Buffer
	if r.Kind != CPU {
		err := pprof.Lookup(string(r.Kind)).WriteTo(&out, 0)
		return out.Bytes(), err
	}
	if err := pprof.StartCPUProfile(&out); err != nil {
		return nil, err
	}
	select {
	case <-time.After(r.duration()):
	case <-ctx.Done():
	}
	pprof.StopCPUProfile()
	return out.Bytes(), ctx.Err()
}
