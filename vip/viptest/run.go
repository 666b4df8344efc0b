// Package viptest tests holders of virtual addresses.
//
// [Run] runs a table of behaviour tests against any [Net]. One Net is [NewSegment], a simulated Ethernet segment for
// use in testing/synctest. Package vip's own tests also run the table in network namespaces of the real kernel, which
// checks that the simulation behaves like the kernel.
//
// A [Segment] has stations, each with addresses that have leases, a carrier, and a neighbour cache that accepts updates
// by Linux's rules. [Station.Link] and [Station.Wire] are the fakes of vip.Link and vip.Wire.
package viptest

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/vip"
)

// Net is a segment that provides stations, simulated or real.
type Net interface {
	// Host returns a new station, and may be called at most three times. All stations reach each other.
	Host() Host
}

// Host is one station: what a Claimer needs there, and what a test can do to it.
type Host interface {
	Interface() vip.Interface
	// OpenLink, OpenWire and OpenMuter each open a new Link, Wire or Muter, which the caller closes.
	OpenLink() (vip.Link, error)
	OpenWire() (vip.Wire, error)
	OpenMuter(group string, addrs ...netip.Addr) (vip.Muter, error)

	// Addrs asks the kernel which addresses are on the interface now.
	Addrs() ([]netip.Prefix, error)
	// AddAddr and DelAddr act like another program on this host.
	AddAddr(p netip.Prefix) error
	DelAddr(p netip.Prefix) error
	// SetCarrier plugs the cable in if up is true, and pulls it otherwise.
	SetCarrier(up bool) error

	// Resolve returns the hardware address to which the host sends packets for addr. If the neighbour cache has no
	// entry, it sends a request, and returns nil if no host answers soon.
	Resolve(addr netip.Addr) (net.HardwareAddr, error)
	// Forget removes addr from the neighbour cache.
	Forget(addr netip.Addr) error
}

// Eventually waits until cond is true. It fails the test after a timeout that is long enough even for a very busy
// machine.
func Eventually(t *testing.T, what string, cond func() bool) {
	t.Helper()
	testenv.Until(t, what, cond)
}

// Node is a running Claimer on a Host.
type Node struct {
	*vip.Claimer
	Host Host
	Link vip.Link
	Wire vip.Wire

	muter  vip.Muter // nil if the Config has no Muter
	cancel context.CancelFunc
	ended  chan struct{}
	err    error // the result of Run; valid when ended is closed

	mu  sync.Mutex // protects got
	got []vip.Event
}

// Muted returns a Config for addrs with a new Muter, so that the host's kernel does not answer for them.
func Muted(t *testing.T, h Host, addrs ...netip.Addr) vip.Config {
	t.Helper()
	m, err := h.OpenMuter("table", addrs...)
	must(t, err)
	return vip.Config{Addrs: addrs, Muter: m}
}

// Start runs a Claimer on the host until the test ends or Kill is called. At the end of the test it closes cfg.Muter.
func Start(t *testing.T, h Host, cfg vip.Config) *Node {
	t.Helper()
	link, err := h.OpenLink()
	must(t, err)
	wire, err := h.OpenWire()
	must(t, err)
	c, err := vip.NewClaimer(cfg, link, wire, slog.New(slog.NewTextHandler(t.Output(), nil)))
	must(t, err)
	ctx, cancel := context.WithCancel(context.Background())
	n := &Node{Claimer: c, Host: h, Link: link, Wire: wire, muter: cfg.Muter, cancel: cancel, ended: make(chan struct{})}
	go func() {
		for ev := range c.Events() {
			n.mu.Lock()
			n.got = append(n.got, ev)
			n.mu.Unlock()
		}
	}()
	go func() {
		defer close(n.ended)
		n.err = c.Run(ctx)
	}()
	t.Cleanup(func() {
		n.Kill()
		if err := c.Release(context.Background()); err != nil && !errors.Is(err, vip.ErrClosed) {
			t.Error(err)
		}
		n.closeMuter(t)
		must(t, link.Close())
		must(t, wire.Close())
	})
	return n
}

// Kill ends Run without Release, as SIGKILL would, and returns what Run returned.
func (n *Node) Kill() error {
	n.cancel()
	<-n.ended
	return n.err
}

// Crash calls Kill and then closes the Muter, as the kernel closes the sockets of a dead process.
func (n *Node) Crash(t *testing.T) {
	t.Helper()
	n.Kill()
	n.closeMuter(t)
}

func (n *Node) closeMuter(t *testing.T) {
	t.Helper()
	if n.muter != nil {
		must(t, n.muter.Close())
	}
}

// Ended waits until Run has ended by itself, and returns what it returned.
func (n *Node) Ended(t *testing.T) error {
	t.Helper()
	select {
	case <-n.ended:
	case <-time.After(testenv.Patience):
		t.Fatalf("Run did not end within %v", testenv.Patience)
	}
	return n.err
}

// Events returns the events of a kind that came so far.
func (n *Node) Events(kind vip.EventKind) []vip.Event {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(n.got), func(ev vip.Event) bool { return ev.Kind != kind })
}

// Await waits for an event of a kind, and returns the first.
func (n *Node) Await(t *testing.T, kind vip.EventKind) vip.Event {
	t.Helper()
	Eventually(t, "event "+kind.String(), func() bool { return len(n.Events(kind)) > 0 })
	return n.Events(kind)[0]
}

// Has reports whether the host's interface has the address, with a full-length
// prefix.
func Has(t *testing.T, h Host, addr netip.Addr) bool {
	t.Helper()
	have, err := h.Addrs()
	must(t, err)
	return slices.Contains(have, netip.PrefixFrom(addr, addr.BitLen()))
}

// Answers returns the hardware address of a station that answers the host's probe for
// addr, or nil if none does within vip.ProbeTime.
func Answers(t *testing.T, from Host, addr netip.Addr) net.HardwareAddr {
	t.Helper()
	wire, err := from.OpenWire()
	must(t, err)
	defer wire.Close()
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- wire.Run(ctx) }()
	owner, err := wire.Probe(ctx, addr)
	must(t, err)
	cancel()
	must(t, <-ended)
	return owner
}

// PointsAt reports whether the host from sends its packets for addr to the MAC address of the host to.
func PointsAt(t *testing.T, from Host, addr netip.Addr, to Host) bool {
	t.Helper()
	mac, err := from.Resolve(addr)
	must(t, err)
	return slices.Equal(mac, to.Interface().MAC)
}

// Finds makes the host from resolve addr until it gets an answer. It reports whether that answer is the MAC address of
// the host to.
func Finds(t *testing.T, from Host, addr netip.Addr, to Host) bool {
	t.Helper()
	var mac net.HardwareAddr
	Eventually(t, "a station answers for "+addr.String(), func() bool {
		var err error
		mac, err = from.Resolve(addr)
		must(t, err)
		return mac != nil
	})
	return slices.Equal(mac, to.Interface().MAC)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
