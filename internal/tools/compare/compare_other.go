//go:build !linux

package compare

import (
	"context"
	"errors"
)

// Run needs Linux.
func Run(context.Context, Options) (Report, error) {
	return Report{}, errors.New("both programs are compared in network namespaces, which only Linux has")
}
