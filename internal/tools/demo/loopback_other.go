//go:build !linux

package demo

import (
	"context"
	"io"

	"github.com/tandem-lb/tandem/internal/lab"
)

// RunOnLoopback needs Linux, as a lab does.
func RunOnLoopback(_ context.Context, _ Options, why *lab.Problem, _, _ io.Writer) error { return why }
