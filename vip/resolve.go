package vip

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"time"
)

// pendingResolve is a Resolve that waits for its answer.
type pendingResolve struct {
	addr   netip.Addr
	answer chan net.HardwareAddr // room for one
}

// resolved passes a station's address on to the Resolves that wait for it.
func (c *Claimer) resolved(f Frame) {
	c.resolveMu.Lock()
	defer c.resolveMu.Unlock()
	for p := range c.resolving {
		if p.addr == f.Owner {
			select {
			case p.answer <- f.MAC:
			default:
			}
		}
	}
}

// Resolve asks for the hardware address of another host on the segment, such as a peer for
// SetPeers. It asks as often, and waits as long, as Probe ([ProbeTime]), and returns nil if the
// host does not answer. It waits until Run runs.
func (c *Claimer) Resolve(ctx context.Context, addr netip.Addr) (mac net.HardwareAddr, err error) {
	if c.cfg.Budget != nil { // at a start, the kernels have just asked each other
		if s, heard := c.stationAt(addr.Unmap(), time.Now().Add(-time.Second)); heard {
			return s.MAC[:], nil
		}
	}
	for i := 0; i < probeNum && mac == nil && err == nil; i++ {
		mac, err = c.request(ctx, Station{Addr: addr.Unmap()}, Prompt, probeInterval)
	}
	return mac, err
}

// Ping asks a host once for a sign of life, and reports whether one comes within wait. If the host has been heard before, the
// request goes to it alone, so that no fabric answers in its place (RFC 9161).
func (c *Claimer) Ping(ctx context.Context, addr netip.Addr, wait time.Duration) (bool, error) {
	host, _ := c.stationAt(addr.Unmap(), time.Time{})
	mac, err := c.request(ctx, host, Urgent, wait)
	return mac != nil, err
}

// stationAt returns the station that was last heard with an address, if one was since then.
func (c *Claimer) stationAt(addr netip.Addr, since time.Time) (Station, bool) {
	for _, s := range c.stations.heard(nil, since) {
		if s.Addr == addr {
			return s, true
		}
	}
	return Station{Addr: addr}, false
}

// request asks a host as soon as the budget allows, and returns its hardware address, or nil if it does not answer in time.
func (c *Claimer) request(ctx context.Context, host Station, u Urgency, wait time.Duration) (net.HardwareAddr, error) {
	select {
	case <-c.listening:
	case <-ctx.Done():
		return nil, fmt.Errorf("vip: resolve %s before Run: %w", host.Addr, ctx.Err())
	}
	p := &pendingResolve{addr: host.Addr, answer: make(chan net.HardwareAddr, 1)}
	c.resolveMu.Lock()
	c.resolving[p] = true
	c.resolveMu.Unlock()
	defer func() {
		c.resolveMu.Lock()
		delete(c.resolving, p)
		c.resolveMu.Unlock()
	}()
	asked, send, err := c.cfg.Budget.awaitRequest(ctx, host.Addr, u)
	if send {
		err = c.ask(ctx, host)
	}
	if err != nil {
		return nil, fmt.Errorf("vip: resolve: %w", err)
	}
	if s, answered := c.stationAt(host.Addr, asked); answered && !send { // another group has asked
		return s.MAC[:], nil
	}
	select {
	case mac := <-p.answer:
		return mac, nil
	case <-time.After(wait):
		return nil, nil
	case <-ctx.Done():
		return nil, fmt.Errorf("vip: resolve %s: %w", host.Addr, ctx.Err())
	}
}

func (c *Claimer) ask(ctx context.Context, host Station) error {
	own := c.interfaceNow().ownFor(host.Addr)
	if wire, ok := c.wire.(introducer); ok && isStation(host.MAC[:]) && own.IsValid() {
		return wire.AskAs(ctx, own, host)
	}
	return c.wire.Ask(ctx, host.Addr)
}

// Solicit asks each host once for its hardware address, with this node's own address as the sender.
// It does not wait for answers: see HeardOther. It asks all of them, even after an error. The caller
// takes these frames from the [Budget], since it must know which hosts were asked.
func (c *Claimer) Solicit(ctx context.Context, addrs ...netip.Addr) error {
	var errs []error
	for _, a := range addrs {
		errs = append(errs, c.wire.Ask(ctx, a.Unmap()))
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("vip: solicit: %w", err)
	}
	return nil
}
