//go:build !linux

package check

import (
	"context"
	"net"
	"net/netip"
)

// connectOnly connects to addr, and closes the connection.
func connectOnly(ctx context.Context, addr netip.AddrPort) error {
	c, err := new(net.Dialer).DialContext(ctx, "tcp", addr.String())
	if err != nil {
		return err
	}
	return c.Close()
}
