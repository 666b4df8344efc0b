//go:build !linux

package site

import (
	"syscall"

	"github.com/tandem-lb/tandem/internal/lab"
)

// SignalAll fails here.
func SignalAll([]Process, syscall.Signal) error { return lab.Preflight() }

// Freeze fails here.
func Freeze(func() ([]Process, error)) error { return lab.Preflight() }

// Thaw fails here.
func Thaw(func() ([]Process, error)) error { return lab.Preflight() }
