//go:build !linux

package doctor

import (
	"context"
	"errors"
	"net/netip"
	"time"
)

// Collect needs Linux, as a balancer does.
func Collect(_ context.Context, w Wanted, r *Running, _ time.Duration) Facts {
	return Facts{Wanted: w, Running: r, Unknown: []string{"this is not Linux: a balancer does not run here"}}
}

var errNotLinux = errors.New("this needs Linux, as a balancer does")

// Home needs Linux.
func Home(string) (Interface, netip.Prefix, error) { return Interface{}, netip.Prefix{}, errNotLinux }

// Free needs Linux.
func Free(context.Context, Interface, netip.Prefix, time.Duration) (netip.Addr, error) {
	return netip.Addr{}, errNotLinux
}

// Unfit needs Linux.
func Unfit(Interface, netip.Prefix, netip.Addr) string { return "" }

// Taken needs Linux.
func Taken(context.Context, string, []netip.Addr, time.Duration) ([]netip.Addr, error) {
	return nil, errNotLinux
}
