package agent

import (
	"context"
	"fmt"
	"net"

	"github.com/tandem-lb/tandem/internal/sys/profile"
)

func takeProfile(ctx context.Context, process string, r profile.Request) ([]byte, error) {
	if process != "" && process != "agent" {
		return nil, fmt.Errorf("this is an agent, which takes profiles only of itself, not of %q", process)
	}
	return profile.Take(ctx, r)
}

// rootMarker gives root's connections a rootAddr. The listener that limits the connections hides their sockets, but not
// their addresses.
type (
	rootMarker struct{ net.Listener }
	rootConn   struct{ net.Conn }
	rootAddr   struct{ net.Addr }
)

func (l rootMarker) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err == nil && profile.IsRoot(c) {
		c = rootConn{c}
	}
	return c, err
}

func (c rootConn) RemoteAddr() net.Addr { return rootAddr{c.Conn.RemoteAddr()} }

func withRoot(ctx context.Context, c net.Conn) context.Context {
	_, root := c.RemoteAddr().(rootAddr)
	return profile.WithRoot(ctx, root)
}
