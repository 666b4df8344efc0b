package keeper

import (
	"context"
	"encoding/binary"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/election/quorum"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/children"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/listen"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/peers"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/readiness"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/reload"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/supervise"
	"github.com/tandem-lb/tandem/internal/test/ipctest"
	"github.com/tandem-lb/tandem/vip"
	"github.com/tandem-lb/tandem/vip/viptest"
)

// balancer is a keeper at a [site]. All that decides is the product's own: the settings, the machine, the claimer, the
// watch over the segment and the proxy, and the verdict. Only what the loop does with sockets and processes is replaced.
type balancer struct {
	*group
	site    *site
	loop    *loop
	station *viptest.Station
	boot    uint64
	voter   *quorum.Voter
	stop    context.CancelFunc

	front      port
	off        bool // no keeper runs
	starting   bool // it has not compared its version with its peer's yet
	proxyHangs bool
	late       time.Duration   // what its adverts admit
	facts      readiness.Facts // what other processes report

	proxy    *children.Child
	progress []byte // the memory in which the proxy shows that its loop runs

	fenced atomic.Bool // for the claimer
	linked bool
	alarms int // only the last one rings
}

// start starts a keeper on a station.
func (s *site) start(name string, station *viptest.Station) *balancer {
	ctx, stop := context.WithCancel(s.t.Context())
	cfg, log := *s.config, slog.New(slog.DiscardHandler)
	cfg.Node.Name = name
	b := &balancer{site: s, station: station, boot: newBoot(), stop: stop}
	b.voter = quorum.NewVoter(name, b.boot, time.Now())
	b.facts.Backends = readiness.Backends{Up: 4, Total: 4, LivePools: 2, Pools: 2}

	l := &loop{node: node{name: name, interval: cfg.Cluster.AdvertInterval, since: time.Now(), log: log}, reloads: reload.New(new(reload.Loaded), nil, reload.Host{})}
	l.emit = func(ev event) { b.after(0, func() { b.handle(ev) }) }
	l.goBackground = func(f func(context.Context)) { go f(ctx) }
	l.goWithTimeout, l.peers = l.goBackground, idlePeers(s.t)
	l.supervisor = b.startProxy(&cfg)

	gc := groupConfigs(&cfg)[0]
	g := &group{
		name: gc.name, vips: gc.vip.Addrs, addr: station.Interface().Addr.Addr(), log: log, bound: actionTimeout,
		node: &l.node, peers: l.peers, proxies: l.supervisor.Proxies, step: b.step, work: make(chan func(context.Context) event, workQueue),
	}
	g.iface.vips = gc.vips
	g.iface.set(station.Interface())
	g.readiness.peers = make(map[peers.ID]peers.Readiness)
	g.segment = segment{
		g: g, shared: new(sharedWire), asked: make(map[peerHost]time.Time), macs: make(map[netip.Addr]net.HardwareAddr),
		listHosts: func(vip.Interface) (vip.Hosts, error) { return s.hosts, nil },
	}
	b.loop, b.group, l.groups = l, g, []*group{g}

	var err error
	gc.vip.Budget = &g.segment.shared.budget
	gc.vip.Muter, gc.vip.Gate = viptest.Muted(s.t, station, g.vips...).Muter, func(time.Time) bool { return !b.fenced.Load() }
	if g.claimer, err = vip.NewClaimer(gc.vip, station.Link(), &wire{station.Wire(), b, make(chan vip.Frame, vip.HeardQueue)}, log); err != nil {
		s.t.Fatal(err)
	}
	gc.election.Boot, gc.election.Addr = b.boot, g.addr
	if g.machine, err = election.New(gc.election, time.Now()); err != nil {
		s.t.Fatal(err)
	}
	go func() {
		if err := errors.Join(g.claimer.Run(ctx), gc.vip.Muter.Close()); err != nil {
			s.t.Error(err)
		}
	}()
	go g.runActions(ctx, l.emit)
	go func() {
		for ev := range g.claimer.Events() {
			l.emit(claimerEvent{g, ev})
		}
	}()
	b.after(0, func() {
		b.step(election.FitnessUnknown{})
		b.step(election.Lossless{OK: true})
		if !s.silentSeed {
			b.step(election.SeedsTried{})
		}
	})
	return b
}

// startProxy returns a supervisor whose proxy serves. It takes the proxy's memory from the first message, as a proxy does.
func (b *balancer) startProxy(cfg *config.Config) *supervise.Supervisor {
	t := b.site.t
	s, started := supervised(t, cfg, proxyStart(cfg))
	b.proxy = started[supervise.ProxyName]
	keeper, proxy := ipctest.Ends(t)
	s.Started(children.Started{Child: b.proxy, Conn: keeper}, time.Now())
	ctx, stop := context.WithCancel(t.Context())
	defer stop() // fake time stands still while a goroutine waits for a socket
	go keeper.Run(ctx, func(ipc.Message, []*os.File) {})
	var err error
	proxy.Run(ctx, func(m ipc.Message, files []*os.File) {
		if _, ok := m.(*ipc.ProxyStart); ok {
			b.progress, err = unix.Mmap(int(files[0].Fd()), 0, 8, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
			stop()
		}
		listen.Close(files)
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { unix.Munmap(b.progress) })
	s.Proxies.Message(children.Message{Child: b.proxy, Message: &ipc.Ready{}}, time.Now())
	return s
}

// kill ends the keeper at once. Its host goes on.
func (b *balancer) kill() {
	b.off = true
	b.stop()
}

func (b *balancer) losePower() {
	b.kill()
	b.front = dead
	b.setCarrier(false)
}

func (b *balancer) setCarrier(up bool) {
	if err := b.station.SetCarrier(up); err != nil {
		b.site.t.Fatal(err)
	}
}

func (b *balancer) other() *balancer {
	if b == b.site.lb1 {
		return b.site.lb2
	}
	return b.site.lb1
}

// after runs f in a round of the loop.
func (b *balancer) after(d time.Duration, f func()) {
	b.site.after(d, func() {
		if !b.off {
			f()
			b.finishRound()
		}
	})
}

// finishRound is the rest of a round of loop.run.
func (b *balancer) finishRound() {
	l, now := b.loop, time.Now()
	if d := b.machine.Deadline(); !d.IsZero() && !d.After(now) {
		if b.machine.State() != election.Active || b.segment.waits() {
			b.segment.observe(now)
		}
		b.apply(b.machine.Tick(now))
	}
	if l.dirty || now.Sub(l.reconciledAt) >= reconcileInterval {
		l.dirty, l.reconciledAt = false, now
		b.segment.observe(now)
		b.reconcileReadiness(now)
		b.reconcileLink()
	}
	if l.advertsDue {
		l.advertsDue = false
		advert := b.advert()
		b.send(election.PathDirect, func(to *balancer) {
			to.peers.HeardAt, to.peers.HeardEvery = time.Now(), advert.Interval
			to.step(advert)
		})
	}
	l.reported = now
	b.alarms++
	alarm := b.alarms
	b.site.after(l.deadline(now).Sub(now), func() {
		if alarm == b.alarms && !b.off {
			b.finishRound()
		}
	})
}

func (b *balancer) handle(ev event) {
	switch ev := ev.(type) {
	case actionDone:
		b.step(ev.ev)
	case claimerEvent:
		if ev.ev.Kind == vip.LinkDown {
			b.downAt = ev.ev.At
		}
	case hostsListed, peerMAC, hostGone:
		b.loop.handle(ev)
	}
	b.loop.dirty = true
}

func (b *balancer) reconcileReadiness(now time.Time) {
	facts, r := b.facts, &b.readiness
	if !b.proxyHangs {
		binary.NativeEndian.PutUint64(b.progress, binary.NativeEndian.Uint64(b.progress)+1)
	}
	facts.ProxyFault = b.proxies.CheckHealth(now)
	facts.Backends.PassedAt = now
	v := r.evaluator.Evaluate(now, b.loop.factsOf(b.group, facts))
	for _, ev := range r.update(v, !b.starting) {
		b.step(ev)
	}
	if own := (peers.Readiness{LivePools: v.LivePools, Reason: v.Reason}); own != r.sent || now.Sub(r.sentAt) >= readinessInterval {
		r.sent, r.sentAt = own, now
		b.send(election.PathDirect, func(to *balancer) {
			to.readiness.peers[peers.ID{Node: b.node.name, Boot: b.boot}], to.loop.dirty = own, true
		})
	}
}

// reconcileLink opens the state channel.
func (b *balancer) reconcileLink() {
	if other := b.other(); !b.linked && other != nil && !other.off {
		b.linked = true
		b.step(election.Linked{Node: other.node.name, Boot: other.boot, Up: true})
	}
}

func (b *balancer) advert() election.Heard {
	return election.Heard{Node: b.node.name, Boot: b.boot, Addr: b.addr, Interval: b.machine.Interval(), Late: b.late, Group: b.machine.Advert()}
}

// send lets something arrive at the other balancer, if the path is open.
func (b *balancer) send(path election.Path, arrive func(to *balancer)) {
	s, to := b.site, b.other()
	if to == nil || s.split || s.noDirect && path != election.PathRelay {
		return
	}
	if s.twoNetworks && path != election.PathWire || !b.front.mute && !to.front.deaf {
		to.after(latency, func() { arrive(to) })
	}
}

func (b *balancer) step(ev election.Event) { b.apply(b.machine.Step(time.Now(), ev)) }

// apply is loop.applyActions.
func (b *balancer) apply(actions []election.Action) {
	b.fenced.Store(b.machine.Fenced())
	b.segment.newSilence(actions)
	for _, a := range actions {
		switch a := a.(type) {
		case election.Send:
			b.loop.advertsDue = true
			continue
		case election.Hold:
			continue
		case election.Canvass:
			b.canvass(a.Request)
			continue
		case election.Query:
			b.ask(a)
		case election.Solicit:
			b.segment.solicit(a)
		case election.Tell:
			b.send(election.PathDirect, func(to *balancer) { to.step(election.Said{Node: b.node.name, Boot: b.boot, Message: a.Message}) })
		case election.Prepare:
			b.after(0, func() { b.step(election.Prepared{Token: a.Token}) })
		case election.Drain:
			b.loop.applyHandoverAction(b.group, a)
		case election.Probe, election.Claim, election.Release, election.Announce:
			b.startAction(a)
		}
		b.loop.dirty = true
	}
}

func (b *balancer) ask(q election.Query) {
	if other := b.other(); b.segment.takeNudge(q) && other.front == (port{}) {
		if err := b.claimer.Solicit(b.site.t.Context(), q.Addr); err != nil {
			b.site.t.Error(err)
		}
	}
	for _, path := range []election.Path{election.PathDirect, election.PathRelay, election.PathWire} {
		if q.Via&path == 0 || path == election.PathWire && b.site.owner != b.other() {
			continue
		}
		b.send(path, func(asked *balancer) {
			answer := election.Answered{Heard: asked.advert(), Nonce: q.Nonce, Path: path}
			asked.send(path, func(*balancer) { b.step(answer) })
			if q.Complaint.Group != "" {
				asked.step(election.Complained{Node: b.node.name, Boot: b.boot, Complaint: q.Complaint})
			}
		})
	}
}

func (b *balancer) canvass(r quorum.Request) {
	answer := func(v *quorum.Voter) {
		if vote, ok := v.Answer(time.Now(), r); ok {
			b.after(latency, func() { b.step(election.Voted{Vote: vote}) })
		}
	}
	switch r.Voter {
	case b.node.name:
		answer(b.voter)
	case "witness":
		b.site.after(latency, func() { answer(b.site.witness) })
	default:
		b.send(election.PathDirect, func(to *balancer) { answer(to.voter) })
	}
}
