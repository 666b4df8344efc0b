//go:build !linux

package alarm

import "time"

// Timer is a plain [time.Timer] on this system.
type Timer struct{ *time.Timer }

// NewTimer returns a timer that fires after d. Close must follow.
func NewTimer(d time.Duration) *Timer { return &Timer{time.NewTimer(d)} }

// Close stops the timer for good.
func (t *Timer) Close() { t.Stop() }
