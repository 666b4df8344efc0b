package membership

import (
	"context"
	"math/rand/v2"
	"net"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/tandem-lb/tandem/internal/sys/chans"
)

// Constants of a verification. A witness is another member that this node asks to probe the agent in doubt.
const (
	verifyAbove  = 8                      // up to this cluster size Verify does nothing, as gossip is fast enough
	verifyRound  = 100 * time.Millisecond // the time between two probes
	verifyRounds = 6                      // rounds of probes with witnesses, after a first probe without them
	minSilences  = 2                      // how many probes by witnesses must fail before the agent counts as dead
	knockEvery   = 10                     // rounds between two attempts to connect to the agent by TCP
	maxVerifying = 512                    // the most agents verified concurrently; others are left to gossip
)

// A verification collects what this node has heard about one agent since Verify was called.
type verification struct {
	alive    chan struct{} // signalled when the agent has answered this node or a witness; capacity 1
	silences atomic.Int32  // probes by witnesses that the agent has not answered
	inTouch  atomic.Bool   // another agent has answered this node, so this node is not cut off itself
}

// Verify quickly finds out whether the agent called name is still alive. It is for a balancer whose health check of
// that agent's app has failed: in a large cluster gossip needs many seconds to detect a failure. Verify does not block,
// and costs one datagram and its answer if the agent lives.
//
// The agent counts as failed after 0.7 s, if all of this is true:
//   - It has answered none of seven probes, and its host has accepted no TCP connection.
//   - Other members have probed it, too. At least two of these probes have failed, and none was answered.
//   - This node is not at fault itself: another agent has answered it, and its process has not stalled meanwhile.
//
// Only this node draws that conclusion. It goes on probing until gossip agrees, and the first answer brings the agent
// back. If one of the conditions is not met, or if the cluster has at most eight members, gossip alone decides.
func (c *Cluster) Verify(name string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.table.entries[name]
	presentAgent := e != nil && e.current.present() && e.shown.Meta.Role == RoleAgent
	if c.closed || !presentAgent || len(c.table.incarnations) <= verifyAbove {
		return
	}
	node := e.current.node()
	if c.verifying[node.Name] != nil || len(c.verifying) >= maxVerifying {
		return
	}
	v := &verification{alive: make(chan struct{}, 1)}
	c.verifying[node.Name] = v
	c.workers.Go(func() {
		c.verify(node, v)
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.verifying, node.Name)
	})
}

func (c *Cluster) verify(node *memberlist.Node, v *verification) {
	began := time.Now()
	c.ping(node, func() { chans.Wake(v.alive) })
	if !c.staysSilent(v, verifyRound) {
		return
	}
	balancers, agents := c.witnesses()
	round := 0
	for ; round < verifyRounds; round++ {
		c.probeRound(round, node, v, balancers, agents)
		if !c.staysSilent(v, verifyRound) {
			return
		}
	}
	stoodStill := time.Since(began) > (1+verifyRounds)*verifyRound+watchLate
	name, _, _ := parseWireName(node.Name)
	if stoodStill || !v.inTouch.Load() || v.silences.Load() < minSilences {
		c.log.Debug("agent does not answer; gossip decides", "name", name, "stood_still", stoodStill, "in_touch", v.inTouch.Load(), "silences", v.silences.Load())
		return
	}
	c.log.Info("agent answers neither this balancer nor other members", "name", name, "addr", node.Address())
	c.updateTable(func(now time.Time) []Event { return c.table.markUnreachable(node.Name, true, now) })
	for ; c.awaitsGossip(node.Name); round++ {
		c.probeRound(round, node, v, balancers, agents)
		select {
		case <-v.alive:
			c.updateTable(func(now time.Time) []Event { return c.table.markUnreachable(node.Name, false, now) })
			return
		case <-c.done:
			return
		case <-time.After(probeInterval):
		}
	}
}

// staysSilent waits for d, and reports whether the agent has answered neither this node nor a witness in that time. It
// returns false early if the agent answers or the Cluster is closed.
func (c *Cluster) staysSilent(v *verification, d time.Duration) bool {
	select {
	case <-v.alive:
	case <-c.done:
	case <-time.After(d):
		return len(v.alive) == 0
	}
	return false
}

// probeRound probes node, and asks one balancer and two agents to do the same. Each round asks different witnesses,
// since a witness may be dead as well.
func (c *Cluster) probeRound(round int, node *memberlist.Node, v *verification, balancers, agents []*memberlist.Node) {
	c.ping(node, func() { chans.Wake(v.alive) })
	// Try TCP, too: if the agent is alive but starved of processor time, its kernel still accepts connections.
	if round%knockEvery == 0 {
		c.spawn(func() {
			if c.ml.SendReliable(node, encodeFrame(framePush, c.wire, *c.metaBytes.Load())) == nil {
				chans.Wake(v.alive)
			}
		})
	}
	request := encodeFrame(frameProbe, c.wire, []byte(node.Name))
	if len(balancers) > 0 {
		_ = c.ml.SendBestEffort(balancers[round%len(balancers)], request) // may be lost, as any datagram
	}
	for i := range min(2, len(agents)) {
		agent := agents[(2*round+i)%len(agents)]
		_ = c.ml.SendBestEffort(agent, request)
		if !v.inTouch.Load() {
			c.ping(agent, func() { v.inTouch.Store(true) })
		}
	}
}

// ping probes node once, and calls answered if it answers. It does not block.
func (c *Cluster) ping(node *memberlist.Node, answered func()) {
	go func() { // the goroutine ends by itself when the ping times out, as memberlist's own probes do
		if _, err := c.ml.Ping(node.Name, &net.UDPAddr{IP: node.Addr, Port: int(node.Port)}); err == nil {
			answered()
		}
	}()
}

// witnesses returns the members that can be asked to probe an agent: all other live members, except those that are
// suspect or being verified themselves. The agents are in random order.
func (c *Cluster) witnesses() (balancers, agents []*memberlist.Node) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for wire, r := range c.table.incarnations {
		inDoubt := r.suspect || c.verifying[wire] != nil
		switch {
		case wire == c.wire || !r.present() || inDoubt:
		case r.announced.meta.Role == RoleBalancer:
			balancers = append(balancers, r.node())
		default:
			agents = append(agents, r.node())
		}
	}
	rand.Shuffle(len(agents), func(i, j int) { agents[i], agents[j] = agents[j], agents[i] })
	return balancers, agents
}

// awaitsGossip reports whether Verify has found the member called wire dead while memberlist still considers it alive.
func (c *Cluster) awaitsGossip(wire string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	r := c.table.incarnations[wire]
	return r != nil && r.awaitsGossip()
}

// handleProbe serves a balancer's request to probe another member, and sends the result back. wire and target are the
// wire names of the balancer and of that member. If this process was stalled during the probe, a missing answer proves
// nothing and is not reported. It does not block.
func (c *Cluster) handleProbe(wire, target string) {
	back, role := c.commandSender(wire)
	node := c.nodeByWire(target)
	if role != RoleBalancer || node == nil || !c.probeServer.admit(wire, time.Now()) {
		return
	}
	c.probeServer.relay(wire, func(ctx context.Context) {
		began := time.Now()
		waiting, answered := context.WithTimeout(ctx, probeTimeout)
		defer answered()
		var result atomic.Uint32
		result.Store(frameSilent)
		c.ping(node, func() { result.Store(frameAlive); answered() })
		<-waiting.Done()
		if kind := byte(result.Load()); kind == frameAlive || ctx.Err() == nil && time.Since(began) < probeTimeout+watchLate {
			_ = c.ml.SendBestEffort(back, encodeFrame(kind, c.wire, []byte(target)))
		}
	})
}

// nodeByWire returns the memberlist node with this wire name (see newWireName), even if its member was found dead.
// It returns nil if the name is unknown.
func (c *Cluster) nodeByWire(wire string) *memberlist.Node {
	c.mu.Lock()
	defer c.mu.Unlock()
	if r := c.table.incarnations[wire]; r != nil {
		return r.node()
	}
	return nil
}

// handleWitness records the result of a probe that another member has made for Verify. target is the wire name of the
// probed agent.
func (c *Cluster) handleWitness(target string, answered bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch v := c.verifying[target]; {
	case v == nil:
	case answered:
		chans.Wake(v.alive)
	default:
		v.silences.Add(1)
	}
}
