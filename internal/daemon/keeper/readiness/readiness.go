// Package readiness answers one question: can this balancer serve this VIP group now?
//
// The keeper collects the [Facts], and an [Evaluator] turns them into a [Verdict]. Everything that gives a balancer
// clients follows that verdict: the election, a handover, the shares of spread, and the routes of BGP. The status shows
// it. So a new reason for which a balancer cannot serve is one field of Facts and one case in [Evaluator.Evaluate].
//
// Most facts are only evidence, and all balancers may have the same fault. So few of them make a balancer refuse the
// VIP altogether. The others make it a last resort, which holds the VIP only while no fitter balancer does.
//
// The package is pure: it has no clock, goroutine or socket.
package readiness

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"
)

// The lowest values of the fitness say what is wrong. Their order matters: if no balancer can serve, the VIP goes to
// one that apps can at least join.
const (
	Unable      = 0 // never takes the VIP
	Unreachable = 1 // clients cannot reach it
	NoBackend   = 2 // it cannot reach the backends; without a frontend: its failing tracks use up its fitness
	TracksFail  = 3 // its failing tracks outweigh all else

	// LastResort is the highest of these (election.Config).
	LastResort = TracksFail

	// base is the fitness without any backend. The share of backends that are up adds to it, up to 255.
	base = 128
	// neverWeight is the weight of a track whose failure makes a balancer Unable.
	neverWeight = 255
	// movingWeight lowers base by one of the election's bands, so that the VIP moves.
	movingWeight = 64
)

// The balancers check the backends independently, so one of them is always the first to notice a change. These are the
// times for which a balancer may lag behind a peer before that counts.
const (
	// lagAfterLoss is for an active that has just lost its last backend. Its clients get errors meanwhile, so this only
	// gives the peers the time to learn of it and to withdraw their own backends (Verdict.LivePools).
	lagAfterLoss = 250 * time.Millisecond
	// lagAfterRecovery is for an active without backends whose peer has found one.
	lagAfterRecovery = 2 * time.Second
	// lagOfSomePools is for a balancer that still serves other pools. With many pools, one of them is often changing.
	lagOfSomePools = 10 * time.Second
)

// trackGrace is how long a peer must stay fitter before weighted tracks move the VIP. The service may only be restarting,
// or the peer's track may be about to fail, too. keepalived takes about as long to preempt. It is no whole number of seconds,
// so that it does not race with a track's next run.
const trackGrace = 3200 * time.Millisecond

// rerunAfter is when in that grace period all balancers run their infrequent tracks, whose last results may be far apart in
// time. It is late, so that a restart can end, and leaves a run its default timeout.
const rerunAfter = 2 * time.Second

// NeedsRerun reports whether a track follows Verdict.RerunTracks: it has a grace period, but may have no regular run in it.
func NeedsRerun(weight int, interval time.Duration) bool {
	return weight < neverWeight && interval >= trackGrace
}

// InMaintenance is the reason of a balancer in maintenance.
const InMaintenance = "it is in maintenance"

// Facts are what a balancer has seen. The zero value is a healthy backup without backends.
type Facts struct {
	Active      bool // it holds the VIPs
	NoFrontend  bool // the VIPs are for a service of the host, of which only the tracks know
	Maintenance bool
	ProxyFault  string // why the proxy does not serve
	ClaimFault  string // why the VIPs cannot be put on the interface
	Outdated    string // why its configuration is not the one that the balancers have agreed on
	Applying    bool   // a version of the configuration is on its way to the balancers
	Copying     bool   // it does not have a copy of the active's translated connections yet
	Partner     string // the VRRP router that has the VIPs, if it is no balancer

	DownInterface   string     // the VIPs' interface, if it has no carrier; the election acts on that, and here it only explains
	SilentInterface string     // the VIPs' interface, if hosts that should answer there do not
	Unrouted        netip.Addr // a VIP that only BGP makes reachable, if there is no session for it
	Blocked         string     // says which packets of clients its host drops, though they pass at another balancer
	AllBlocked      bool       // that leaves it no port

	Backends     Backends
	LostLink     string // an interface that leads to backends, and is down
	ForwardFault string // why the kernel does not forward packets to the backends

	FailingTracks []Track
	Peers         []Peer // those that are heard

	Group string // its name
	Needs []Need // of the clients of all groups
}

// Backends counts what the health checks have found.
type Backends struct {
	Up, Total        int
	LivePools, Pools int       // a live pool has a backend that is up
	PassedAt         time.Time // when a check last succeeded

	// Busy are the backends that are down but answer, perhaps under the load of this balancer's clients. BusyPools have only
	// such backends. A peer without clients may see them up, and would serve no better.
	Busy, BusyPools int
}

// reached returns the counts by which a balancer compares itself with its peers.
func (b Backends) reached() Backends {
	b.Up = min(b.Up+b.Busy, b.Total)
	b.LivePools += b.BusyPools
	return b
}

// Track is an operator's check of this host.
type Track struct {
	Name    string
	Weight  int
	OneHost bool // it is meant to pass on only one host, such as that of a database's primary
}

// Peer is another balancer.
type Peer struct {
	Name       string
	Active     bool
	Fitness    uint8
	LivePools  int  // see LivePoolsOf if the peer does not report them
	Rechecking bool // see Verdict
	Offer      Offer
	MoreVIPs   bool // its group has all VIPs of this balancer's, and others
}

// LivePoolsOf returns how many live pools a peer has at least, judged by its fitness alone.
func LivePoolsOf(fitness uint8) int {
	if fitness > base {
		return 1
	}
	return 0
}

// Verdict says how well a balancer can serve.
type Verdict struct {
	Fitness uint8  // for the election
	Reason  string // why it cannot serve, as a clause; "": nothing speaks against it
	Down    bool   // the reason is certain, and no client would get an answer
	Lags    bool   // the reason is that a peer has backends up in more pools
	// Grace is how long a peer must stay fitter before Reason moves the VIP.
	Grace time.Duration
	// RerunTracks is set once in the active's grace period, on it and on the fitter balancers.
	RerunTracks bool
	// AwaitsRole says that the only reason is a track for one host. The balancer is a good spare all the same.
	AwaitsRole bool
	// Excluded is Reason if the balancer must get no share of the clients, by spread or by routes. It is "" for one that
	// cannot serve but is the best that there is.
	Excluded string
	// BarredBy is the host that has the VIPs by right. The balancer must leave them to it, however well it could serve.
	BarredBy string

	// LivePools is what to tell the peers. When one of them has lost its last backend, the backends may have died, and
	// this balancer's checks may not know yet. So it is 0 from then on until a check has succeeded.
	LivePools int
	Recheck   bool // that time begins now: check all backends
	// Rechecking is set for all of that time. Without it, the peers would take this 0 for another loss, and the balancers
	// would make each other recheck without end.
	Rechecking bool

	// Gaps are the peers that would not serve all of this balancer's clients. They get them after a failure, since most
	// service beats none, but not by an operator's handover unless it is forced, and not by preempt.
	Gaps []Gap
}

// Evaluator judges the facts of one VIP group. Its zero value is ready.
type Evaluator struct {
	livePools   int       // at the last evaluation
	lostAt      time.Time // when the last live pool died
	laggingFrom time.Time // when the present lag behind a peer counts; zero: there is none

	livePeers   int       // peers with a live pool, at the last evaluation
	suspectFrom time.Time // when one of them last lost its backends

	graceFrom time.Time // when the active's grace period began; zero: there is none
	reran     bool      // in that period

	headStart headStart
}

// Evaluate returns the verdict on the facts at now. Call it again when they change, and several times a second.
func (e *Evaluator) Evaluate(now time.Time, f Facts) Verdict {
	if f.NoFrontend { // the proxy and the backends are those of other groups
		f.ProxyFault, f.Backends, f.LostLink = "", Backends{}, ""
	}
	lag := e.lag(now, f)
	v := f.judge(now, lag)
	v.AwaitsRole = v.Reason != "" && f.withRole().judge(now, lag).Reason == ""
	if f.DownInterface != "" && (f.ClaimFault != "" || f.SilentInterface != "" || lag != "") && !f.Maintenance && f.ProxyFault == "" {
		v.Lags, v.Reason = false, fmt.Sprintf("its link to the clients, %s, is down", f.DownInterface) // those faults follow from it
	}
	if v.Down || v.Fitness == Unable && !f.Active || f.bestFitness() > v.Fitness {
		v.Excluded = v.Reason
	}
	if v.BarredBy = f.Partner; f.Partner != "" && v.Excluded == "" {
		v.Excluded = "keepalived at " + f.Partner + " has the VIPs"
	}
	v.LivePools, v.Recheck = e.confirmedPools(now, f)
	v.Rechecking = v.LivePools < f.Backends.LivePools
	v.Fitness, v.LivePools = e.headStart.hide(now, f, v)
	v.Gaps = f.gaps(now)
	v.RerunTracks = e.rerunDue(now, f.inGrace(v))
	return v
}

// inGrace reports whether the VIP waits to move from or to this balancer because of tracks.
func (f *Facts) inGrace(v Verdict) bool {
	if f.Active {
		return v.Grace > 0 && f.bestFitness() > v.Fitness
	}
	return slices.ContainsFunc(f.Peers, func(p Peer) bool { return p.Active && p.Fitness <= LastResort && p.Fitness < v.Fitness })
}

// rerunDue returns Verdict.RerunTracks.
func (e *Evaluator) rerunDue(now time.Time, inGrace bool) bool {
	switch {
	case !inGrace:
		e.graceFrom, e.reran = time.Time{}, false
	case e.graceFrom.IsZero():
		e.graceFrom = now
	case !e.reran && now.Sub(e.graceFrom) >= rerunAfter:
		e.reran = true
		return true
	}
	return false
}

// judge returns the fitness, and the gravest reason why the balancer cannot serve.
func (f *Facts) judge(now time.Time, lag string) Verdict {
	fitness, tracks := f.fitness()
	var v Verdict
	switch {
	case f.Maintenance:
		v = Verdict{Reason: InMaintenance, Down: true}
	case f.ProxyFault != "":
		v = Verdict{Reason: f.ProxyFault, Down: true}
	case f.ClaimFault != "":
		v = Verdict{Reason: "it cannot hold the VIPs: " + f.ClaimFault, Down: true}
	case fitness == Unable:
		v = Verdict{Reason: tracks}
	case f.SilentInterface != "":
		v = Verdict{Fitness: Unreachable, Reason: "no host answers it on " + f.SilentInterface}
	case f.Unrouted.IsValid():
		v = Verdict{Fitness: Unreachable, Reason: fmt.Sprintf("it has no BGP session, and %v is in none of its subnets", f.Unrouted)}
	case f.AllBlocked:
		v = Verdict{Fitness: Unreachable, Reason: f.Blocked}
	case f.LostLink != "":
		v = Verdict{Fitness: NoBackend, Reason: fmt.Sprintf("its link to the backends, %s, is down", f.LostLink)}
	case f.ForwardFault != "":
		v = Verdict{Fitness: NoBackend, Reason: "it cannot forward packets to the backends: " + f.ForwardFault}
	case lag != "":
		v = Verdict{Fitness: NoBackend, Reason: lag, Lags: true}
	case fitness == NoBackend:
		v = Verdict{Fitness: NoBackend, Reason: tracks, Grace: trackGrace}
	case f.Blocked != "":
		v = Verdict{Fitness: TracksFail, Reason: f.Blocked}
	case f.Outdated != "" && !f.Active:
		v = Verdict{Fitness: TracksFail, Reason: f.Outdated}
	case f.Copying:
		v = Verdict{Fitness: TracksFail, Reason: "it is still copying the active's connections"}
	case fitness == TracksFail:
		v = Verdict{Fitness: TracksFail, Reason: tracks, Grace: trackGrace}
	case f.lacksVIPs(now): // no last resort: it must be able to take over while a VIP is being removed
		v = Verdict{Fitness: max(fitness/2, LastResort+1)}
	default:
		v = Verdict{Fitness: fitness}
	}
	return v
}

// withRole returns the facts as they would be if the tracks for one host passed here.
func (f *Facts) withRole() *Facts {
	other := *f
	other.FailingTracks = slices.DeleteFunc(slices.Clone(f.FailingTracks), func(t Track) bool { return t.OneHost })
	return &other
}

// fitness returns the fitness by backends and tracks, and which tracks fail.
func (f *Facts) fitness() (uint8, string) {
	left := base
	if b := f.Backends.reached(); b.Total > 0 {
		left += (255 - base) * b.Up / b.Total
	}
	var names []string
	for _, t := range f.FailingTracks {
		if t.Weight >= neverWeight {
			return Unable, "its track " + t.Name + " fails"
		}
		left -= t.Weight
		names = append(names, t.Name)
	}
	if len(names) == 1 {
		return f.afterTracks(left), "its track " + names[0] + " fails"
	}
	return f.afterTracks(left), "its tracks " + strings.Join(names, ", ") + " fail"
}

// afterTracks returns the fitness of which the failing tracks have left this much. Without a frontend the tracks are the
// service, so a failure that moves the VIP makes a last resort. There are two grades of those, so that the lesser failure
// still wins if all balancers have one.
func (f *Facts) afterTracks(left int) uint8 {
	switch {
	case !f.NoFrontend || left > base-movingWeight:
		return uint8(max(left, TracksFail))
	case left > TracksFail:
		return TracksFail
	}
	return NoBackend
}

func (f *Facts) bestFitness() (best uint8) {
	for _, p := range f.Peers {
		best = max(best, p.Fitness)
	}
	return best
}

// lag describes a pool without a backend here that has one at a peer, once that has lasted long enough. A pool that is
// dead at all balancers says nothing about this one.
func (e *Evaluator) lag(now time.Time, f Facts) string {
	own := f.Backends.reached()
	if own.LivePools == 0 && e.livePools > 0 {
		e.lostAt = now
	}
	e.livePools = own.LivePools
	var best Peer
	for _, p := range f.Peers {
		if p.LivePools > best.LivePools {
			best = p
		}
	}
	if own.LivePools >= min(best.LivePools, own.Pools) {
		e.laggingFrom = time.Time{}
		return ""
	}
	var allowed time.Duration
	switch {
	case f.LostLink != "": // the cause is known
	case own.LivePools > 0:
		allowed = lagOfSomePools
	case !f.Active: // no VIP moves for this
	case now.Sub(e.lostAt) < lagAfterLoss:
		allowed = lagAfterLoss - now.Sub(e.lostAt)
	case now.Sub(e.lostAt) < lagAfterRecovery: // the peer's check was slow, or it is the first to see a backend return
		allowed = lagAfterLoss
	default:
		allowed = lagAfterRecovery
	}
	if from := now.Add(allowed); e.laggingFrom.IsZero() || from.Before(e.laggingFrom) {
		e.laggingFrom = from
	}
	switch {
	case now.Before(e.laggingFrom):
		return ""
	case own.LivePools == 0:
		return "it sees no backend up, but " + best.Name + " does"
	}
	return fmt.Sprintf("it sees backends up in %d of %d pools, but %s in %d", own.LivePools, own.Pools, best.Name, best.LivePools)
}

// confirmedPools returns Verdict.LivePools and Verdict.Recheck.
func (e *Evaluator) confirmedPools(now time.Time, f Facts) (pools int, recheck bool) {
	live := 0
	for _, p := range f.Peers {
		if p.LivePools > 0 || p.Rechecking {
			live++
		}
	}
	confirmed := !f.Backends.PassedAt.Before(e.suspectFrom)
	if recheck = confirmed && f.Backends.LivePools > 0 && live < e.livePeers && live < len(f.Peers); recheck {
		e.suspectFrom = now
	}
	if e.livePeers = live; recheck || !confirmed {
		return 0, recheck
	}
	return f.Backends.LivePools, false
}
