package keeper

import (
	"context"
	"errors"
	"maps"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/peers"
	"github.com/tandem-lb/tandem/internal/forward"
	"github.com/tandem-lb/tandem/internal/forward/conntrack"
	"github.com/tandem-lb/tandem/internal/forward/handover"
	"github.com/tandem-lb/tandem/vip"
)

// A client that only waits for data does not notice that its connection is lost. So it gets a tickle: TCP segments that make
// it send an ACK, which the kernel of the active balancer answers with a reset (see package handover). Package forward
// decides which connections are lost.

// announceTime is how long clients may take to learn that another balancer has become active.
const announceTime = 250 * time.Millisecond

// resetLost resets the connections that the forwarding plan has given up.
func (g *group) resetLost(out forward.Output) {
	for _, lost := range out.Lost {
		peer, _ := g.readiness.of(lost.Node)
		if peer.Boot != lost.ExceptBoot {
			g.activeAdvert.giveUp(lost.Node)
		}
		g.lastReset = peers.Reset{Boot: peer.Boot, Count: g.lastReset.Count + 1}
		// The queue runs this after a takeover's announcement, so the clients send their answers to this node.
		g.enqueue(func(context.Context) event { g.clients.resetClientsOf(lost); return nil }, "reset clients")
	}
	if out.CutAll {
		g.resetOwn(g.vips, g.clients.served.Load)
	}
	if out.CutUnforwarded {
		secondary, _ := g.secondaryVIPs()
		g.resetOwn(secondary, g.clients.active.Load)
		g.abortClientsFromVIPs()
	}
}

// pingDelay is how long a peer may take to forward to this node again. Until then, it would reset a client that answers a ping.
const pingDelay = 3 * time.Second

// pingSoon makes the proxies look for the connections that a peer may have given up. Its prompt to reconnect may have
// reached nobody, and the clients may still be cut off. So they are only pinged: their silence proves nothing.
func (g *group) pingSoon(now time.Time) {
	if !g.empty() {
		g.pingAt = now.Add(pingDelay)
	}
}

// pingIfReset takes in a peer's report of whose connections it has last given up.
func (l *loop) pingIfReset(g *group, before, now peers.Reset) {
	if now != before && now.Boot == l.transitions.boot {
		g.pingSoon(time.Now())
	}
}

// pingIfDue begins the delay anew while this node is cut off.
func (l *loop) pingIfDue(g *group, now time.Time, cutOff bool) {
	switch {
	case g.pingAt.IsZero():
	case cutOff:
		g.pingAt = now.Add(pingDelay)
	case now.After(g.pingAt):
		g.pingAt = time.Time{}
		l.supervisor.Proxies.PingClients(g.vips)
	}
}

// abortTime bounds how long the release of the VIPs waits for abortBeforeRelease. The election's timeout for the release
// is already running.
const abortTime = election.DefaultAnswerTimeout / 2

// closeHTTP3Time is how long the proxy gets to close its HTTP/3 connections.
const closeHTTP3Time = 500 * time.Millisecond

// abortBeforeRelease ends the connections that cannot go on, while this host can still send from the VIPs.
// Unlike a tickle, a real reset passes every firewall. TCP connections that are left after abortTime are tickled.
func (l *loop) abortBeforeRelease(g *group) {
	ports := g.forwarding.cfg.Ports
	notBefore := time.Now()
	if g.forwarding.cfg.HTTP3 != nil && l.supervisor.Proxies.Status().Connections > 0 {
		notBefore = notBefore.Add(closeHTTP3Time)
		l.supervisor.Proxies.CloseHTTP3(g.vips)
	}
	g.enqueue(func(ctx context.Context) event {
		ctx, cancel := context.WithTimeout(ctx, abortTime)
		defer cancel()
		n, _ := g.host.abortConnections(ctx, g.vips, func(f handover.Flow) bool {
			return ctx.Err() == nil && slices.Contains(ports, f.Server.Port())
		})
		if n > 0 {
			g.log.Info("sent resets to the clients whose connections were cut", "sent", n)
		}
		time.Sleep(time.Until(notBefore))
		return nil
	}, "abort connections")
}

// resetOwn resets the proxy's connections to these VIPs in the background, even if the keeper stops meanwhile. It gives up
// as soon as reachable reports that the clients' packets arrive here again.
func (g *group) resetOwn(vips []netip.Addr, reachable func() bool) {
	c, ports := g.clients, g.forwarding.cfg.Ports
	if len(vips) == 0 || len(ports) == 0 {
		return
	}
	g.node.goBackground(func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), tickleWait)
		defer cancel()
		switch sent, of, err := c.cut(ctx, vips, ports, reachable); {
		case reachable():
		case err != nil:
			c.log.Warn("clients whose connections were cut may wait for their own timeout", "err", err)
		case sent < of:
			c.log.Warn("not all clients whose connections were cut could be sent a prompt to reconnect; the fence of policy safety or a firewall may prevent it",
				"sent", sent, "of", of)
		case sent > 0:
			c.log.Info("sent a prompt to reconnect to the clients whose connections were cut", "sent", sent)
		}
	})
}

// cut tickles the clients that are connected here now, and destroys their sockets, so that the proxy closes its
// connections to the backends. It tickles only once, since the answers go to another node.
func (c *clients) cut(ctx context.Context, vips []netip.Addr, ports []uint16, reachable func() bool) (sent, of int, _ error) {
	flows, err := c.host.listConnections(ctx, vips)
	maps.DeleteFunc(flows, func(f handover.Flow, _ bool) bool { return !slices.Contains(ports, f.Server.Port()) })
	if err != nil || len(flows) == 0 {
		return 0, 0, err
	}
	time.Sleep(announceTime)
	done, err := c.tickle(ctx, slices.Collect(maps.Keys(flows)), bothSegments, func() bool { return !reachable() })
	if done.Sent == len(flows) {
		if _, err := c.host.abortConnections(ctx, vips, func(f handover.Flow) bool { return flows[f] }); err != nil {
			c.log.Info("the proxy keeps the cut connections until it finds that their clients are gone; ending them needs CONFIG_INET_DIAG_DESTROY", "err", err)
		}
	}
	return done.Sent, len(flows), err
}

// resetTranslated tickles both ends of NAT connections whose tracking entries this node has deleted, so that even an idle
// client or backend learns of it at once.
func (g *group) resetTranslated(ctx context.Context, closed []conntrack.Entry) {
	var clients, backends []handover.Flow
	for _, e := range closed {
		clients = append(clients, handover.Flow{Client: e.Client, Server: e.Service})
		backends = append(backends, handover.Flow{Client: e.Backend, Server: e.Source})
	}
	if _, err := g.clients.tickle(ctx, append(clients, backends...), bothSegments, func() bool { return g.clients.mayTickle(ctx) }); err != nil {
		g.log.Warn("some clients learn only when they send that their translated connection has ended", "err", err)
	}
}

// resetClientsOf queues a lost node's connections for runResets.
func (c *clients) resetClientsOf(lost forward.Loss) {
	c.mu.Lock()
	boot, known := c.boots[lost.Node]
	c.mu.Unlock()
	if !known || boot == lost.ExceptBoot {
		return
	}
	select {
	case c.gone <- c.flows.Take(lost.Node, c.vips):
	default: // the previous list is still being sent; a second takeover at the same time needs no other one
	}
}

// runResets tickles the clients of lost nodes, until ctx ends.
func (c *clients) runResets(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case flows := <-c.gone:
			if len(flows) > 0 {
				c.resetOfPeer(ctx, flows)
			}
		}
	}
}

const (
	// tickleWait limits how long tickles wait until this node may send from the VIPs.
	tickleWait = 10 * time.Second
	// resetPoll is how often a reset checks the condition that it waits for.
	resetPoll = 20 * time.Millisecond
)

// mayTickle reports whether this node may send from the VIPs. After a pause of this process the gate stays shut until the
// loop has caught up, so mayTickle waits for that as long as this node has the VIPs.
func (c *clients) mayTickle(ctx context.Context) bool {
	for end := time.Now().Add(tickleWait); c.holds.Load() && ctx.Err() == nil && time.Now().Before(end); time.Sleep(resetPoll) {
		if c.gate.Allow(time.Time{}) {
			return true
		}
	}
	return false
}

// tickleSegments says what a tickle consists of: see handover.TicklerConfig.
type tickleSegments int

const (
	bothSegments tickleSegments = iota
	synOnly
)

// tickle sends one tickle for each flow, as long as gate allows it.
func (c *clients) tickle(ctx context.Context, flows []handover.Flow, segments tickleSegments, gate func() bool) (handover.Tickled, error) {
	t, err := handover.NewTickler(handover.TicklerConfig{Device: c.iface.current().Name, SYNOnly: segments == synOnly})
	if err != nil {
		return handover.Tickled{}, err
	}
	done, err := t.Fire(ctx, flows, gate)
	return done, errors.Join(err, t.Close())
}

// resetOfPeer tickles the clients of a lost node, and repeats that for those that do not answer.
func (c *clients) resetOfPeer(ctx context.Context, flows []handover.Flow) {
	// A client may have connected to this node from the same port since. Without the list, it gets a needless tickle.
	local, _ := c.host.listConnections(ctx, c.vips)
	flows = slices.DeleteFunc(flows, func(f handover.Flow) bool { return local[f] })
	answers, err := handover.WatchAnswers(flows)
	if err != nil {
		c.tickleAll(ctx, flows, bothSegments)
		c.log.Warn("the prompt to reconnect is not repeated", "err", err)
		return
	}
	defer answers.Close()
	c.tickleAll(ctx, flows, synOnly)
	answers.Repeat(ctx, func(missing []handover.Flow) bool {
		ifi := c.iface.current()
		known := vip.KnownMACs(ifi)
		missing = slices.DeleteFunc(slices.Clone(missing), func(f handover.Flow) bool {
			return needsResolving(f.Client.Addr(), ifi.Own, known)
		})
		_, err := c.tickle(ctx, missing, bothSegments, func() bool { return c.mayTickle(ctx) })
		return err == nil && len(c.gone) == 0 // the clients of another lost node must not wait
	})
	c.log.Info("answers to the prompt to reconnect", "answered", len(flows)-len(answers.Missing()), "of", len(flows))
}

// tickleWithinBudget tickles each client once, and keeps to the ARP budget for those that the kernel must resolve.
func (c *clients) tickleWithinBudget(ctx context.Context, flows []handover.Flow, segments tickleSegments) (handover.Tickled, error) {
	ifi := c.iface.current()
	ready, unknown := splitByNeighbour(flows, ifi.Own, vip.KnownMACs(ifi))
	gate := func() bool { return c.mayTickle(ctx) }
	done, err := c.tickle(ctx, ready, segments, gate)
	for _, ofHost := range unknown {
		if err != nil || !gate() || c.budget.Wait(ctx, vip.Prompt) != nil {
			break
		}
		var more handover.Tickled
		more, err = c.tickle(ctx, ofHost, segments, gate)
		done.Sent += more.Sent
	}
	return done, err
}

// tickleAll tickles each client of a lost node once, and counts the result.
func (c *clients) tickleAll(ctx context.Context, flows []handover.Flow, segments tickleSegments) {
	done, err := c.tickleWithinBudget(ctx, flows, segments)
	c.mu.Lock()
	c.count.Sent += uint64(done.Sent)
	c.count.Unsent += uint64(len(flows) - done.Sent)
	c.mu.Unlock()
	if err != nil {
		c.log.Warn("not all clients of the lost balancer were sent a prompt to reconnect", "sent", done.Sent, "of", len(flows), "err", err)
		return
	}
	c.log.Info("sent a prompt to reconnect to the clients of the lost balancer", "sent", done.Sent, "of", len(flows))
}

// unknownAtOnce is how many clients the kernel may resolve beyond the ARP budget, which a takeover has just used up.
const unknownAtOnce = 2

// needsResolving reports whether a packet to a client would cause an ARP request or a neighbour solicitation.
func needsResolving(client netip.Addr, own []netip.Prefix, known map[netip.Addr]net.HardwareAddr) bool {
	return known[client] == nil && slices.ContainsFunc(own, func(p netip.Prefix) bool { return p.Contains(client) })
}

// splitByNeighbour returns the flows that may be tickled at once, and, grouped by client, those that wait for the ARP budget.
func splitByNeighbour(flows []handover.Flow, own []netip.Prefix, known map[netip.Addr]net.HardwareAddr) (ready []handover.Flow, unknown [][]handover.Flow) {
	byHost := make(map[netip.Addr][]handover.Flow)
	for _, f := range flows {
		a := f.Client.Addr()
		if needsResolving(a, own, known) {
			byHost[a] = append(byHost[a], f)
		} else {
			ready = append(ready, f)
		}
	}
	unknown = slices.Collect(maps.Values(byHost))
	n := min(len(unknown), unknownAtOnce)
	return append(ready, slices.Concat(unknown[:n]...)...), unknown[n:]
}
