// Package chans has the two waits and signals on channels that many packages need.
package chans

import (
	"context"
	"time"
)

// Sleep waits for d, and returns true. If ctx ends first, it returns false at once.
func Sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

// Wake signals the goroutine that receives from c, unless a signal is already waiting there. c must have room for one.
func Wake(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
