package membershiptest_test

import (
	"context"
	"net"
	"net/netip"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/tandem-lb/tandem/membership/membershiptest"
)

// Everything that release 5ffb9af exports, with its type. Programs depend on it, so no line may change.
// A constant with another value makes a duplicate key, which does not compile.
var _ = func() {
	_ = membershiptest.AnswerFunc(*new(func(from netip.Addr, datagram []byte) []byte))
	_ = membershiptest.Network{}
	var _ func(*membershiptest.Network, string, membershiptest.AnswerFunc) = (*membershiptest.Network).Answer
	var _ func(*membershiptest.Network, string) = (*membershiptest.Network).Crash
	var _ func(*membershiptest.Network, string, string) = (*membershiptest.Network).CutOneWay
	var _ func(*membershiptest.Network) = (*membershiptest.Network).Heal
	var _ func(*membershiptest.Network, string) *membershiptest.Transport = (*membershiptest.Network).Listen
	var _ func(*membershiptest.Network, float64) = (*membershiptest.Network).Lose
	var _ func(*membershiptest.Network, string, string) = (*membershiptest.Network).MoveVIP
	var _ func(*membershiptest.Network, ...[]string) = (*membershiptest.Network).Partition
	var _ func(*membershiptest.Network, string) int = (*membershiptest.Network).Streams
	var _ func(uint64) *membershiptest.Network = membershiptest.New
	_ = map[bool]int{false: 0, membershiptest.Port == 7946: 1}
	_ = membershiptest.Transport{}
	var _ func(*membershiptest.Transport, memberlist.Address, time.Duration) (net.Conn, error) = (*membershiptest.Transport).DialAddressTimeout
	var _ func(*membershiptest.Transport, string, time.Duration) (net.Conn, error) = (*membershiptest.Transport).DialTimeout
	var _ func(*membershiptest.Transport, context.Context, netip.AddrPort, []byte) ([]byte, error) = (*membershiptest.Transport).Exchange
	var _ func(*membershiptest.Transport, string, int) (net.IP, int, error) = (*membershiptest.Transport).FinalAdvertiseAddr
	var _ func(*membershiptest.Transport) <-chan *memberlist.Packet = (*membershiptest.Transport).PacketCh
	var _ func(*membershiptest.Transport) error = (*membershiptest.Transport).Shutdown
	var _ func(*membershiptest.Transport) <-chan net.Conn = (*membershiptest.Transport).StreamCh
	var _ func(*membershiptest.Transport, []byte, string) (time.Time, error) = (*membershiptest.Transport).WriteTo
	var _ func(*membershiptest.Transport, []byte, memberlist.Address) (time.Time, error) = (*membershiptest.Transport).WriteToAddress
}
