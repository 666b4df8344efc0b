package predictions

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/election/quorum"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/reach"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/readiness"
	"github.com/tandem-lb/tandem/internal/test/reachtest"
)

// A world is a site in fake time. Its votes, probes and verdicts come from the real packages. Its election is a model, which
// gives the VIP to the fittest balancer that reaches a majority.
type world struct {
	now       time.Time
	hosts     []*host
	balancers []*balancer
	voters    []*voter // none with policy "availability"
	apps      []*app
	active    *balancer // it wants the VIP; with voters it also needs their votes
	story     []string

	report  reach.Report
	probeAt time.Time
	probed  string // the balancers of the last round
}

type host struct {
	name  string
	addr  netip.Addr
	offAt time.Time // zero: it is on
}

func (h *host) on() bool { return h.offAt.IsZero() }

type voter struct {
	name string
	host *host
	*quorum.Voter
}

type app struct {
	*host
	id               string
	crashed, drained bool
	dismissed        bool
}

func (a *app) serves() bool { return a.on() && !a.crashed && !a.drained }

type balancer struct {
	*host
	facts     readiness.Facts // the faults of this host
	lossy     bool            // packets that it forwards are lost
	kernel    reachtest.Host
	tracker   *reach.Tracker
	evaluator readiness.Evaluator
	verdict   readiness.Verdict
	candidate *quorum.Candidate
	last      *status.Status // its report when it lost its power
}

const (
	tick        = 50 * time.Millisecond
	gossipTime  = 5 * time.Second  // until gossip knows of a death
	peerMemory  = 10 * time.Second // until the election forgets a peer
	probeTime   = 30 * time.Second // until probes have found a closed port
	settledTime = 3 * time.Second  // until a takeover is complete, whatever voters have just started
)

// newWorld returns a site after some faults and repairs. The same seed gives the same site.
func newWorld(seed uint64) *world {
	r, w := rand.New(rand.NewPCG(seed, 0)), &world{now: time.Unix(1e6, 0)}
	add := func(name string) *host {
		w.hosts = append(w.hosts, &host{name: name, addr: netip.AddrFrom4([4]byte{10, 0, 0, byte(len(w.hosts) + 1)})})
		return w.hosts[len(w.hosts)-1]
	}
	place := func(name string) *host { // now and then beside a balancer
		if r.IntN(5) == 0 {
			return w.balancers[r.IntN(len(w.balancers))].host
		}
		return add(name)
	}
	safety := r.IntN(3) > 0
	for i := range 2 + r.IntN(2) {
		b := &balancer{host: add(fmt.Sprint("lb", i+1))}
		if w.balancers = append(w.balancers, b); safety {
			w.voters = append(w.voters, &voter{name: b.name, host: b.host})
		}
	}
	if len(w.voters) == 2 {
		w.voters = append(w.voters, &voter{name: "witness", host: place("witness")})
	}
	for i := range 2 {
		id := fmt.Sprint("web", i+1)
		w.apps = append(w.apps, &app{host: place(id), id: id})
	}
	for _, h := range w.hosts {
		w.start(h)
	}
	w.run(settledTime)
	for range r.IntN(4) {
		w.disturb(r)
		w.run([]time.Duration{1500 * time.Millisecond, 4 * time.Second, 12 * time.Second}[r.IntN(3)])
	}
	return w
}

func (w *world) disturb(r *rand.Rand) {
	h, b, a := w.hosts[r.IntN(len(w.hosts))], w.balancers[r.IntN(len(w.balancers))], w.apps[r.IntN(len(w.apps))]
	var did string
	switch r.IntN(11) {
	case 0:
		b.facts.Maintenance, did = true, "maintenance of "+b.name
	case 1:
		b.facts.LostLink, did = "eth1", "a lost link at "+b.name
	case 2:
		b.lossy, did = true, "lost packets at "+b.name
	case 3:
		a.crashed, did = true, "a crash of "+a.id
	case 4:
		a.drained, did = true, "a drain of "+a.id
	case 5, 6:
		if did = "nothing"; w.canCompare(b) {
			b.kernel.Firewall, did = func(p reachtest.Packet) bool { return p.To.Port() != web.Addr.Port() }, "a closed port at "+b.name
			w.run(probeTime)
		}
	default:
		if did = "the power of " + h.name; h.on() {
			w.cut(h)
		} else {
			w.start(h)
		}
	}
	w.story = append(w.story, did)
}

func (w *world) cut(h *host) {
	if b := w.balancer(h.name); b != nil && h.on() {
		b.last = w.status(b)
	}
	if h.on() {
		h.offAt = w.now
	}
}

func (w *world) start(h *host) {
	h.offAt = time.Time{}
	boot := uint64(w.now.UnixMilli())
	var names []string
	for _, v := range w.voters {
		if names = append(names, v.name); v.host == h {
			v.Voter = quorum.NewVoter(v.name, boot, w.now)
		}
	}
	if b := w.balancer(h.name); b != nil {
		*b = balancer{host: h, kernel: reachtest.Host{Addr: netip.PrefixFrom(h.addr, 24)}}
		b.tracker = reach.NewTracker(b.name, &b.kernel, rand.New(rand.NewPCG(boot, 0)))
		if names != nil {
			b.candidate = quorum.NewCandidate(quorum.Config{Group: "default", Node: b.name, Boot: boot, Voters: names, Lease: 800 * time.Millisecond}, w.now)
		}
	}
}

func (w *world) balancer(name string) *balancer {
	if i := slices.IndexFunc(w.balancers, func(b *balancer) bool { return b.name == name }); i >= 0 {
		return w.balancers[i]
	}
	return nil
}

// run lets time pass, and reports whether clients were served all the while.
func (w *world) run(d time.Duration) (always bool) {
	always = true
	for range d / tick {
		w.now = w.now.Add(tick)
		w.step()
		always = always && w.served()
	}
	return always
}

var web = status.Port{Addr: netip.MustParseAddrPort("10.0.0.42:80")}

// canCompare reports whether a port that is closed at a balancer would be the only one, and would differ from that of a peer.
// Tandem takes a port that is closed everywhere for intended.
func (w *world) canCompare(b *balancer) bool {
	return w.holds(w.active) && b.on() && slices.ContainsFunc(w.balancers, func(o *balancer) bool { return o != b && o.on() }) &&
		!slices.ContainsFunc(w.balancers, func(o *balancer) bool { return o.kernel.Firewall != nil })
}

// probe makes a round if one is due, or if the balancers have changed.
func (w *world) probe() {
	var spares []reach.Spare
	var names string
	for _, b := range w.balancers {
		if b.kernel.HasVIP = w.holds(b); !b.kernel.HasVIP && b.on() {
			b.tracker.StepDown(w.now)
			spares, names = append(spares, reach.Spare{Name: b.name, Host: &b.kernel}), names+b.name
		}
	}
	if w.now.Sub(w.probeAt) > reach.ReportLife-reach.Interval {
		w.report = reach.Report{}
	}
	if !w.holds(w.active) || w.now.Before(w.probeAt) && w.probed == names {
		return
	}
	report, pause := w.active.tracker.Round(context.Background(), w.now, []status.Port{web}, spares)
	w.report, w.probeAt, w.probed = report, w.now.Add(pause), names
	for _, s := range spares {
		w.balancer(s.Name).tracker.Follow(w.now, report)
	}
}

func (w *world) step() {
	w.probe()
	for _, b := range w.balancers {
		f := b.facts
		f.Blocked, f.AllBlocked = w.report.Blocked(b.name, b == w.active)
		f.Active, f.Backends = b == w.active, readiness.Backends{Total: len(w.apps), Pools: 1, PassedAt: w.now}
		for _, a := range w.apps {
			if a.serves() {
				f.Backends.Up, f.Backends.LivePools = f.Backends.Up+1, 1
			}
		}
		b.verdict = b.evaluator.Evaluate(w.now, f)
	}
	if w.active != nil && !w.eligible(w.active) {
		w.active = nil
	}
	for _, b := range w.balancers {
		if w.eligible(b) && (w.active == nil || w.active.verdict.Fitness <= readiness.LastResort && b.verdict.Fitness > w.active.verdict.Fitness) {
			w.active = b
		}
	}
	for _, b := range w.balancers {
		if b.candidate == nil || !b.on() {
			continue
		}
		wish := quorum.Return
		if b == w.active {
			wish = quorum.Ask
		}
		for i, request := range b.candidate.Requests(w.now, wish) {
			if v := w.voters[i]; v.host.on() {
				if vote, ok := v.Answer(w.now, request); ok {
					b.candidate.Count(vote)
				}
			}
		}
	}
}

func (w *world) eligible(b *balancer) bool {
	return b.on() && b.verdict.Fitness > readiness.Unable && (b.candidate == nil || b.candidate.Spare(w.now) >= 0)
}

func (w *world) holds(b *balancer) bool {
	return b != nil && b == w.active && b.on() && (b.candidate == nil || w.now.Before(b.candidate.Until()))
}

// reachable reports whether a balancer that works has the VIP.
func (w *world) reachable() bool {
	return w.holds(w.active) && w.active.facts.LostLink == "" && w.active.kernel.Firewall == nil
}

func (w *world) served() bool { return w.reachable() && slices.ContainsFunc(w.apps, (*app).serves) }

// handOver moves the VIP as a command does, and reports whether the connections were kept.
func (w *world) handOver(to *balancer) (lossless bool) {
	from := w.active
	if !w.eligible(to) {
		return false
	}
	w.active = to
	w.run(settledTime)
	return w.active == to && w.reachable() && !from.lossy && !to.lossy
}

func (w *world) stateOf(b *balancer) string {
	if w.holds(b) {
		return "active"
	}
	return "backup"
}

// status returns what a balancer reports now.
func (w *world) status(b *balancer) *status.Status {
	g := status.Group{
		Name: "default", VIPs: []netip.Addr{netip.MustParseAddr("10.0.0.42")}, State: status.GroupState(w.stateOf(b)), Since: w.now,
		Fitness: b.verdict.Fitness, CannotServe: b.verdict.Reason, LacksBackends: b.verdict.Lags, Reach: &status.Reachability{Nodes: w.report.Nodes},
	}
	for _, o := range w.balancers {
		if o == b {
			continue
		}
		g.SelfTests = append(g.SelfTests, status.SelfTest{Peer: o.name, Lossless: !b.lossy && !o.lossy}) // a result outlives its peer
		peer := status.Peer{Node: o.name, State: status.GroupState(w.stateOf(o)), Priority: 100, Fitness: o.verdict.Fitness, CannotServe: o.verdict.Reason, LacksBackends: o.verdict.Lags}
		if !o.on() {
			peer.HeardAgo = w.now.Sub(o.offAt)
		}
		if peer.HeardAgo < peerMemory {
			g.Peers = append(g.Peers, peer)
		}
	}
	if b.candidate != nil {
		st := b.candidate.Status(w.now)
		g.Votes = &status.Votes{Majority: st.Majority, Spare: st.Spare, Backed: !st.Until.IsZero()}
		for i, v := range st.Voters {
			g.Votes.Voters = append(g.Votes.Voters, status.Voter{Name: v.Name, Addr: netip.AddrPortFrom(w.voters[i].host.addr, 7947), Answers: v.Heard, Starting: v.Starting})
		}
	}
	s := &status.Status{Node: b.name, At: w.now, Groups: []status.Group{g}, Pools: []status.Pool{{Name: "web"}}}
	if b.facts.Maintenance {
		s.Maint = w.now
	}
	for _, a := range w.apps {
		backend := status.Backend{ID: a.id, Addr: netip.AddrPortFrom(a.addr, 80), State: "up", CheckedAt: w.now}
		switch {
		case !a.on() && w.now.Sub(a.offAt) > gossipTime:
			if !a.dismissed {
				s.Failed = append(s.Failed, status.FailedApp{Pool: "web", App: a.id})
			}
			continue
		case !a.on() || a.crashed:
			backend.State = "down"
		case a.drained:
			backend.State, backend.Override = "drain", &status.Override{State: "drain"}
		}
		s.Pools[0].Backends = append(s.Pools[0].Backends, backend)
	}
	return s
}

// cluster returns what the first balancer that runs knows; ok is false if none runs.
func (w *world) cluster() (c status.Cluster, ok bool) {
	for _, b := range w.balancers {
		v := status.NodeView{Node: b.name, Addr: netip.AddrPortFrom(b.addr, 7946), Member: "alive", Status: b.last}
		if b.on() {
			if v.Status = w.status(b); !ok {
				c.Node, ok = b.name, true
			}
		} else if v.Age = w.now.Sub(b.offAt); v.Age > gossipTime {
			v.Member = "failed"
		}
		c.Nodes = append(c.Nodes, v)
	}
	return c, ok
}
