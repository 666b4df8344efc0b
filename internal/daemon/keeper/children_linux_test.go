package keeper

import (
	"cmp"
	"encoding/binary"
	"net/netip"
	"os"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/children"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/supervise"
)

// This file has the other processes of a [balancer].

// fakeProcess is the [children.Conn] to a process that the site plays.
type fakeProcess struct {
	r      *keeperRun
	child  *children.Child
	handle func(ipc.Message)
}

func (p *fakeProcess) Send(m ipc.Message, _ ...*os.File) error {
	p.r.on.site.after(0, func() { p.handle(m) })
	return nil
}

func (p *fakeProcess) Close() error { return nil }

func (p *fakeProcess) say(m ipc.Message) { p.r.loop.emit(children.Message{Child: p.child, Message: m}) }

func (r *keeperRun) startProcess(c *children.Child, _ time.Duration) {
	switch c.Name {
	case supervise.ControlName:
		r.control = fakeProcess{r, c, r.handleAsControl}
		r.loop.emit(children.Started{Child: c, Conn: &r.control})
	case supervise.ProxyName:
		r.proxy.fakeProcess = fakeProcess{r, c, r.proxy.handleAsProxy}
		r.proxy.state = ipc.ProxyState{Listed: true, Up: 4, Total: 4, LivePools: 2, PoolCount: 2}
		r.loop.emit(children.Started{Child: c, Conn: &r.proxy})
	}
}

func (r *keeperRun) handleAsControl(m ipc.Message) {
	switch s := r.on.site; m := m.(type) {
	case *ipc.Encoded: // its configuration
		r.joinCluster()
	case *ipc.RelayQuery:
		r.sendUDP(relayPort, m.Datagram, netip.AddrPortFrom(s.balancerAt(m.To.Addr()).addrOn(membersNet), m.To.Port()))
	case *ipc.Outcome:
		if s.orders[m.ID-1].outcome != nil {
			s.t.Errorf("a command has a second answer: %+v", m)
		}
		s.orders[m.ID-1].outcome = m
	}
}

// joinCluster tells each keeper of the others that run.
func (r *keeperRun) joinCluster() {
	s := r.on.site
	running := slices.DeleteFunc(slices.Clone(s.all), func(b *balancer) bool { return b.off })
	for _, b := range running {
		cluster := &ipc.Cluster{SeedsTried: !s.silentSeed}
		for _, peer := range running {
			if at := netip.AddrPortFrom(peer.addrOn(frontNet), s.config.Cluster.AdvertPort); peer != b {
				cluster.Balancers = append(cluster.Balancers, ipc.Balancer{Node: peer.hostname, Addr: at})
			}
		}
		b.control.say(cluster)
	}
}

// awaitApplier makes a keeper that has just started wait in vain for the comparison of its version with its peers'.
func (b *balancer) awaitApplier() {
	b.loop.applier.running, b.loop.applier.Process = true, newProcess(applierName, b.log)
}

// order is an operator's command.
type order struct {
	at      *keeperRun
	outcome *ipc.Outcome // nil: there is no answer yet
}

func (b *balancer) newOrder() (id uint64) {
	b.site.orders = append(b.site.orders, order{at: b.keeperRun})
	return uint64(len(b.site.orders))
}

// outcome waits for the answer to a command.
func (s *site) outcome(id uint64) *ipc.Outcome {
	s.t.Helper()
	s.until("the command has its answer", func() bool { return s.orders[id-1].outcome != nil })
	return s.orders[id-1].outcome
}

func (b *balancer) orderHandover() (id uint64) {
	id = b.newOrder()
	b.control.say(&ipc.HandOver{ID: id})
	return id
}

func (b *balancer) orderMaintenance(on bool) (id uint64) {
	id = b.newOrder()
	b.control.say(&ipc.Maintain{ID: id, On: on})
	return id
}

type fakeProxy struct {
	fakeProcess
	state    ipc.ProxyState
	clients  ipc.Clients
	hangs    bool
	progress *os.File // the memory in which it shows that its loop runs

	checkTime time.Duration // that a recheck takes; default 1 ms
	rechecks  int
	probes    int // how often it was told to probe its clients
	pings     int // and to ping them
}

func (p *fakeProxy) Send(m ipc.Message, files ...*os.File) error {
	if _, isConfig := m.(*ipc.Encoded); isConfig {
		p.progress = files[0]
	}
	return p.fakeProcess.Send(m)
}

func (p *fakeProxy) handleAsProxy(m ipc.Message) {
	switch s := p.r.on.site; m.(type) {
	case *ipc.Serve:
		p.say(&ipc.Ready{})
		s.every(p.r.life, time.Second, p.report)
		s.every(p.r.life, 200*time.Millisecond, p.showProgress)
	case *ipc.Drain:
		p.clients.Draining = true
	case *ipc.Resume:
		p.clients.Draining = false
	case *ipc.Release:
		release := m.(*ipc.Release)
		p.probes += len(release.Probe)
		p.pings += len(release.Ping)
	case *ipc.Recheck:
		p.rechecks++
		s.after(cmp.Or(p.checkTime, time.Millisecond), p.report)
		return
	default:
		return
	}
	p.report()
}

func (p *fakeProxy) report() {
	if !p.hangs {
		p.say(new(p.state))
		p.say(new(p.clients))
	}
}

func (p *fakeProxy) showProgress() {
	if !p.hangs {
		_, err := p.progress.WriteAt(binary.NativeEndian.AppendUint64(nil, uint64(time.Now().UnixNano())), 0)
		p.r.on.must(err)
	}
}

// sees lets the checks find that many of four backends up, in that many of two pools.
func (p *fakeProxy) sees(up, livePools int) {
	p.state.Up, p.state.LivePools = up, livePools
	p.report()
}

// holds sets the number of long connections.
func (p *fakeProxy) holds(connections int64) {
	p.clients.Total = connections
	p.report()
}
