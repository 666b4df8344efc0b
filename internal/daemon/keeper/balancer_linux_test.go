package keeper

import (
	"context"
	"errors"
	"flag"
	"log/slog"
	"net/netip"
	"os"
	"slices"
	"sync/atomic"
	"testing/synctest"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/reach"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/supervise"
	"github.com/tandem-lb/tandem/internal/test/ipctest"
	"github.com/tandem-lb/tandem/vip/viptest"
)

var showLogs = flag.Bool("logs", false, "show the logs of the keepers that run in fake time")

// balancer is a host at a [site]. Its keeper is the product's own, from [Keeper.buildLoop] and [Keeper.runLoop] on. Only the
// [platform], the other processes and the jobs of [Keeper.startHostJobs] are replaced.
type balancer struct {
	*keeperRun // the last one
	site       *site
	hostname   string
	station    *viptest.Station

	front        port
	cable        cable
	off          bool // no keeper runs
	unpowered    bool
	frozen       bool // the whole machine stands still
	stalled      bool // only the keeper does
	dropsAll     bool // its firewall passes nothing but ARP
	dropsClients bool
	noRoute      bool // it lacks a default route
	hasOrphan    bool // the next keeper adopts a VIP that it finds
	shutsDown    bool
}

// keeperRun is one run of a keeper.
type keeperRun struct {
	*group
	on      *balancer
	loop    *loop
	life    context.Context
	abort   context.CancelFunc // ends life
	running context.Context
	stop    context.CancelFunc // ends running, as SIGTERM does
	killed  bool

	adverts, answers chan datagram
	listener         *fakeListener
	meter            *fakeMeter // the last one
	control          fakeProcess
	proxy            fakeProxy
	table            atomic.Pointer[fakeTable] // the one in force
	idleTables       atomic.Int32              // that it has opened
	kernelHangs      atomic.Bool               // see hangingLink
}

// start powers the host up, and starts a keeper.
func (b *balancer) start() {
	s := b.site
	if b.unpowered {
		b.unpowered = false
		b.must(b.station.DelAddr(netip.PrefixFrom(viptest.VIP4, 32)))
		b.setCarrier(true)
	}
	r := &keeperRun{on: b, meter: new(fakeMeter), adverts: make(chan datagram, 256), answers: make(chan datagram, 256)}
	b.keeperRun, b.off = r, false
	r.life, r.abort = context.WithCancel(s.t.Context())
	r.running, r.stop = context.WithCancel(r.life)
	k := r.build()
	go func() {
		err := k.runLoop(r.running, nil, r.startJobs)
		if r.life.Err() != nil { // the kernel closes its sockets, and keeps its VIP
			b.must(errors.Join(r.muter.Close(), r.wire.Close()))
			return
		}
		b.must(errors.Join(err, k.Close()))
		r.abort()
		s.after(0, func() { b.off = true })
	}()
	synctest.Wait()
}

func (r *keeperRun) build() *Keeper {
	t, cfg := r.on.site.t, *r.on.site.config
	cfg.Node.Name = r.on.hostname
	k := &Keeper{cfg: &cfg, log: slog.New(slog.DiscardHandler), orphans: new(supervise.Orphans)}
	if *showLogs {
		k.log = slog.New(slog.NewTextHandler(os.Stdout, &slog.HandlerOptions{Level: slog.LevelDebug})).With("on", cfg.Node.Name)
	}
	if err := k.buildLoop(r.platform(), r.on.hasOrphan); err != nil {
		t.Fatal(err)
	}
	l, first := k.loop, new(*r.on.site.loaded)
	r.loop, r.group = l, l.groups[0]
	l.blackout = blackout{start: time.Now(), echo: r.on.echo}
	l.certifier = &certifier{node: &l.node}
	proxies, err := supervise.NewProxies(first.ProxyConfig(1), k.orphans, supervise.Host{
		Log: k.log, Listen: ipctest.Listen, KeepAlive: r.startProcess,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { synctest.Wait(); proxies.Close() })
	l.supervisor, err = supervise.New(proxies, &cfg, first.Control, nil)
	r.on.must(err)
	l.connect()
	r.reach.tester = reach.NewTester(new(reach.Kernel), reach.Keeper{Node: l.name, Log: k.log})
	l.reloads = l.newReloader(first, "test", new(slog.LevelVar))
	return k
}

func (r *keeperRun) startJobs(ctx context.Context, _ *errgroup.Group) {
	r.loop.keepAlive = r.startProcess
	if r.reach.off { // then it leaves the kernel alone
		r.loop.goBackground(r.reach.tester.Run)
	}
	r.on.site.every(ctx, testPoll, r.selfTest)
}

func (b *balancer) must(err error) {
	if err != nil {
		b.site.t.Errorf("%s: %v", b.hostname, err)
	}
}

// kill ends the keeper at once. Its host goes on.
func (b *balancer) kill() {
	b.off, b.killed = true, true
	b.abort()
	synctest.Wait()
}

func (b *balancer) losePower() {
	b.kill()
	b.unpowered = true
	b.setCarrier(false)
}

func (b *balancer) setCarrier(up bool) { b.must(b.station.SetCarrier(up)) }

// resume ends a pause.
func (b *balancer) resume() {
	b.frozen, b.stalled = false, false
	b.loop.host.alarm.Ring()
}

// inLoop runs f in the loop's next round.
func (b *balancer) inLoop(f func()) { b.loop.emit(reachRefreshed(f)) }

func (b *balancer) is(state election.State) bool { return !b.off && b.machine.State() == state }

// hasVIP asks the kernel.
func (b *balancer) hasVIP() bool {
	addrs, err := b.station.Addrs()
	b.must(err)
	return slices.Contains(addrs, netip.PrefixFrom(viptest.VIP4, 32))
}

// getsPackets reports whether what clients send to this host gets as far as its firewall.
func (b *balancer) getsPackets() bool {
	return !b.unpowered && !b.frozen && b.front == port{} && b.hasVIP()
}
