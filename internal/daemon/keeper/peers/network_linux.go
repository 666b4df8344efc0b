package peers

import (
	"context"
	"io"
	"net"
	"net/netip"
	"time"
)

// Network opens the sockets between keepers. [Kernel] is the real one, and tests have one in fake time.
type Network interface {
	ListenAdverts(port uint16) (Socket, error)
	OpenWire(ifname string) (Wire, error)
	// ListenChannel and DialChannel make the connections of state channels.
	ListenChannel(port uint16) (net.Listener, error)
	DialChannel(ctx context.Context, to netip.AddrPort, timeout time.Duration) (net.Conn, error)
	// InOwnSubnet reports whether an address is in a subnet of this host. Any goroutine may call it.
	InOwnSubnet(addr netip.Addr) bool
}

// Socket carries adverts, questions and votes, and wakes the keeper's loop when one arrives. No method waits, and any
// goroutine may call Send.
type Socket interface {
	// Poll returns the next datagram, if one has arrived. It is valid until the next call.
	Poll() (b []byte, from netip.AddrPort, ok bool)
	Send(b []byte, to netip.AddrPort) error
	// Reply answers the last datagram, from the address at which it arrived if that is possible. A question to the VIP
	// must be answered by the VIP: a stateful firewall at the asking node drops any other answer.
	Reply(b []byte, to netip.AddrPort)
	// Join receives from a multicast group on an interface, and sends to it there.
	Join(ifname string, group netip.Addr) error
	// Leave undoes Join for an interface that is gone.
	Leave(index int)
	io.Closer
}

// Wire is the socket for questions on a VIP's segment.
type Wire interface {
	// Serve passes each datagram to handle, which must not keep it, until ctx ends.
	Serve(ctx context.Context, handle func(b []byte, from netip.AddrPort)) error
	// Send never waits.
	Send(b []byte, to netip.AddrPort)
	// Bind moves the socket to another interface.
	Bind(ifname string) error
	io.Closer
}
