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
	answer chan net.HardwareAddr // buffers the first answer
}

// resolved passes the frame's hardware address to the calls of Resolve and Ping that wait for f.Owner.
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

// Resolve asks for the hardware address of another host on the segment, such as a peer for SetPeers. It sends up to
// three requests, and returns nil if the host does not answer within [ProbeTime]. It blocks until Run has started.
func (c *Claimer) Resolve(ctx context.Context, addr netip.Addr) (mac net.HardwareAddr, err error) {
	// Save a frame if the host was heard in the last second. That is common when the program starts, since the kernels
	// of the nodes have just resolved each other.
	if c.cfg.Budget != nil {
		if s, heard := c.stationAt(addr.Unmap(), time.Now().Add(-time.Second)); heard {
			return s.MAC[:], nil
		}
	}
	for i := 0; i < probeNum && mac == nil && err == nil; i++ {
		mac, err = c.request(ctx, Station{Addr: addr.Unmap()}, Prompt, probeInterval)
	}
	return mac, err
}

// Ping asks a host once for a sign of life, and reports whether one comes within wait. If the host has been heard
// before, the request is unicast, so that no switch answers from its cache in the host's place (RFC 9161).
func (c *Claimer) Ping(ctx context.Context, addr netip.Addr, wait time.Duration) (bool, error) {
	host, _ := c.stationAt(addr.Unmap(), time.Time{})
	mac, err := c.request(ctx, host, Urgent, wait)
	return mac != nil, err
}

// stationAt returns the station that most recently named addr as its own, among those heard since the given time. If
// there is none, it returns false and a Station without a MAC address.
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
	// If another caller sent the request, the answer may have arrived already.
	if s, answered := c.stationAt(host.Addr, asked); answered && !send {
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

// Solicit asks each host once for its hardware address, with this node's own address as the sender. It does not wait
// for answers: see HeardOther. It asks all hosts, even after an error. Solicit does not use the [Budget]. The caller
// must take the frames from the Budget itself, since it needs to know which hosts were asked.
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
