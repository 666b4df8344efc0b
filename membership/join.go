package membership

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tandem-lb/tandem/internal/sys/backoff"
	"github.com/tandem-lb/tandem/internal/sys/chans"
)

// maxAddrs limits how many addresses are tried when a seed's DNS name resolves to many.
const maxAddrs = 32

// Join tries each of the seeds (as in Config.Seeds) now, and returns nil if a member answers at one of them. It does
// not add them to the seeds. ErrWrongKey means that a member has another key.
func (c *Cluster) Join(ctx context.Context, seeds ...string) error {
	select {
	case <-c.left:
		return ErrClosed
	default:
	}
	results := make(chan error, len(seeds))
	var errs []error
	running := 0
	for _, text := range seeds {
		s, err := parseSeed(text)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		if !c.spawn(func() { results <- c.joinSeed(ctx, s, new(atomic.Bool)) }) {
			return ErrClosed
		}
		running++
	}
	for range running {
		select {
		case err := <-results:
			if err == nil {
				return nil
			}
			errs = append(errs, err)
		case <-ctx.Done():
			return ctx.Err()
		case <-c.done:
			return ErrClosed
		}
	}
	return errors.Join(errs...)
}

// joinSeed tries all addresses of one seed, one after the other. It returns nil if a member answers at one of them or
// is already known to be there, and errOnlySelf if all addresses are this node's own. It sets connected as soon as the
// address being tried accepts the TCP connection, so the caller can read that while the attempt still runs.
func (c *Cluster) joinSeed(ctx context.Context, s seed, connected *atomic.Bool) error {
	resolving, cancel := context.WithTimeout(ctx, streamTimeout)
	addrs, err := s.addrs(resolving, c.cfg.Resolve)
	cancel()
	if err != nil {
		return err
	}
	if len(addrs) > maxAddrs {
		addrs = addrs[:maxAddrs]
	}
	c.seedAddrs.resolved(s, addrs)
	errs := []error{}
	reached := false
	known := c.joinState(addrs...)
	for _, addr := range addrs {
		if c.isSelf(addr) {
			continue
		}
		if known.settled(addr) && !slices.Contains(known.unsynced, addr) {
			reached = true
			continue
		}
		if err := c.joinAddr(ctx, addr, connected); err != nil {
			errs = append(errs, err)
			continue
		}
		reached = true
	}
	if reached {
		return nil
	}
	if len(errs) == 0 {
		return errOnlySelf
	}
	return errors.Join(errs...)
}

// errOnlySelf means that all addresses of a seed are this node's own.
var errOnlySelf = errors.New("membership: the seed is this node itself")

// joinAddr exchanges the whole state with the member at addr. streamTimeout limits it, since memberlist takes no
// context.
func (c *Cluster) joinAddr(ctx context.Context, addr netip.AddrPort, connected *atomic.Bool) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if c.cfg.Meta.Role == RoleBalancer && !c.admits(addr.Addr()) { // addr may come from an old snapshot
		return fmt.Errorf("membership: %v: %w", addr, errNotAdmitted)
	}
	connected.Store(false)
	name := c.attempts.begin(connected)
	defer c.attempts.end(name)
	_, err := c.ml.Join([]string{name + "/" + addr.String()})
	if err == nil {
		if !c.markSynced(addr) {
			c.identifyVIPOwner(ctx, addr)
		}
		return nil
	}
	if isKeyError(err.Error()) {
		return fmt.Errorf("%w: %v: give both the same gossip key", ErrWrongKey, addr)
	}
	return fmt.Errorf("membership: %v does not answer: %w", addr, err)
}

// isKeyError reports whether an error means that the keys of both sides differ. memberlist only says so in the text.
func isKeyError(text string) bool {
	text = strings.ToLower(text)
	for _, words := range []string{
		"no installed keys could decrypt",
		"encryption is not configured",
		"remote state is not encrypted",
	} {
		if strings.Contains(text, words) {
			return true
		}
	}
	return false
}

// isSelf reports whether addr is an address of this node, which may be a VIP that it holds.
func (c *Cluster) isSelf(addr netip.AddrPort) bool {
	if addr == c.addr {
		return true
	}
	if c.cfg.Transport != nil || addr.Port() != c.addr.Port() || !c.cfg.Bind.Addr().IsUnspecified() {
		return false
	}
	own, err := hostAddrs()
	if err != nil {
		return false
	}
	for _, p := range own {
		if p.Addr() == addr.Addr() {
			return true
		}
	}
	return false
}

// probe reports whether the member called wire answers a ping at addr. It tries three times.
func (c *Cluster) probe(ctx context.Context, wire string, addr netip.AddrPort) bool {
	for range 3 {
		if ctx.Err() != nil {
			return false
		}
		if _, err := c.ml.Ping(wire, net.UDPAddrFromAddrPort(addr)); err == nil {
			return true
		}
		chans.Sleep(ctx, probeTimeout) // Ping returns at once if the write fails, so space out the tries
	}
	return false
}

// Constants of the rejoin loop.
const (
	defaultRejoinInterval = time.Second
	minRejoinInterval     = 100 * time.Millisecond

	// The pauses between attempts to reach one address, relative to RejoinInterval.
	slowFactor    = 10 // the longest pause, in intervals, for an ordinary address (see rejoiner.urgent)
	reachedFactor = 30 // the pause, in intervals, after an address has answered; it may be a VIP that moves later
	busyFactor    = 4  // the longest pause, in intervals, if the member accepts connections but does not answer
	urgentFactor  = 4  // attempts per interval at a balancer's likely address, while no other balancer answers

	firstRound   = 3 * time.Second // SeedsTried is closed after this time at the latest
	maxTrying    = 16              // the most attempts in parallel, in total
	maxTryingOne = 4               // the most attempts in parallel to one address

	// A large cluster delays the first state exchange with a balancer by a random time; see initialDelay. The longest
	// delay grows by syncSpreadPerMember for each member beyond the first fewMembers.
	syncSpreadPerMember = 4 * time.Millisecond
	fewMembers          = 16

	maxRestBalancer = time.Minute // the longest pause between a balancer's attempts to reach a failed balancer
	maxRest         = time.Hour   // the longest pause between attempts to reach a failed member in all other cases
	keyWarnInterval = time.Minute
)

// attemptState is what the rejoin loop remembers about one seed or address. rejoiner.tries holds it under seed.text.
type attemptState struct {
	next    time.Time
	last    time.Time // when the latest attempt began; before the first attempt, when the loop learned of the address
	pause   time.Duration
	running int // attempts under way
	tried   bool
	latest  *atomic.Bool // whether the connection of the latest attempt was accepted
	err     error        // the result of the last attempt that has ended
}

type attemptResult struct {
	seed      seed
	err       error
	connected bool
}

// rejoiner is the rejoin loop. It keeps trying to reach the seeds, members that were found dead, and the members in the
// snapshot file. It leaves an address alone if a live member is there, with two exceptions. First, it exchanges this
// node's state with each balancer once by TCP, because gossip sends a message only a few times to random members, and
// in a small cluster with a dead member all of these messages may be lost. Second, it tries a balancer that has missed
// a probe before that balancer is declared dead, because the balancer may have restarted, and then knows no other
// member.
//
// The pause between attempts starts at an eighth of RejoinInterval, and doubles. Without a balancer no app can be
// served. So while no other balancer answers, the seeds, and balancers that are dead or silent, are urgent: they are
// tried urgentFactor times per RejoinInterval. An urgent attempt does not wait for an earlier attempt whose connection
// was not accepted yet, because a connection to a host that is off hangs until the SYN is retransmitted, and the host
// may be back before that. A host that accepts connections but is too busy to answer is not hurried in this way, since
// hundreds of members that join at once would keep it busy. For addresses that are not urgent, the pause grows to
// slowFactor times RejoinInterval, and beyond that for members that stay away; see rest.
//
// A rejoiner belongs to one goroutine.
type rejoiner struct {
	c     *Cluster
	seeds []seed

	// remembered holds the addresses from the snapshot. They are dropped once this node knows another live balancer;
	// see recall.
	remembered []netip.AddrPort
	// fallback holds what an agent tries while no balancer answers it: the VIPs that it has learned, then the addresses
	// in remembered. Otherwise fallback is nil.
	fallback []netip.AddrPort

	tries       map[string]*attemptState
	results     chan attemptResult
	running     int       // attempts under way
	attached    bool      // this node knows another live balancer
	confirmed   bool      // another balancer has answered this node's last probe
	alone       bool      // logAlone has logged that no seed answers
	keyWarnedAt time.Time // when a mismatch of gossip keys was last logged
}

func newRejoiner(c *Cluster, seeds []seed, remembered []netip.AddrPort) *rejoiner {
	return &rejoiner{c: c, seeds: seeds, remembered: slices.Clone(remembered), tries: map[string]*attemptState{}, results: make(chan attemptResult)}
}

// run returns when ctx has ended and no attempt is under way.
func (r *rejoiner) run(ctx context.Context) {
	first := time.AfterFunc(firstRound, r.c.triedOnce)
	defer first.Stop()
	for ctx.Err() == nil {
		next := r.start(ctx)
		if len(r.tries) == 0 { // no address needs an attempt, so sleep until something changes
			select {
			// Changes are frequent while many members join, so this case goes on to the usual wait below.
			case <-r.c.changeSignal:
			case r.seeds = <-r.c.reseed:
				continue
			case <-r.c.suspectSignal:
				continue
			case <-ctx.Done():
				continue
			}
		}
		wait := time.NewTimer(jitter(next))
		select {
		case res := <-r.results:
			r.finish(res)
		case r.seeds = <-r.c.reseed:
		case <-r.c.suspectSignal:
		case <-wait.C:
		case <-ctx.Done():
		}
		wait.Stop()
	}
	for r.running > 0 {
		r.finish(<-r.results)
	}
}

// start begins the attempts that are due, and returns how long to wait for the next one.
func (r *rejoiner) start(ctx context.Context) time.Duration {
	now := time.Now()
	known := r.c.joinState(r.addrsOfInterest()...)
	r.recall(known)
	elsewhere := r.extraAddrs(known)
	r.forget(known, elsewhere)
	r.logAttached(known)
	all := true
	next := now.Add(r.c.cfg.RejoinInterval)
	due := func(s seed) {
		t := r.tries[s.text]
		if t == nil {
			t = &attemptState{next: now.Add(r.initialDelay(s, known)), last: now, pause: r.c.cfg.RejoinInterval / 8}
			r.tries[s.text] = t
		}
		accepted := t.running > 0 && t.latest.Load() // the host has accepted the latest attempt, so it is up but busy
		hurry := known.confirmed == 0 && r.urgent(s, known) && !accepted
		atLimit := t.running >= maxTryingOne || r.running >= maxTrying
		switch {
		case t.running > 0 && !hurry || atLimit:
		case t.next.After(now):
			next = earlier(next, t.next)
		case now.Sub(t.last) < r.rest(s, known, now):
		default:
			t.last = now
			t.running++
			r.running++
			if hurry {
				t.next = now.Add(jitter(min(t.pause, r.c.cfg.RejoinInterval/urgentFactor)))
				next = earlier(next, t.next)
			}
			connected := new(atomic.Bool)
			t.latest = connected
			go func() {
				err := r.c.joinSeed(ctx, s, connected)
				r.results <- attemptResult{s, err, connected.Load()}
			}()
		}
	}
	for _, s := range r.seeds {
		if s.addr.IsValid() && (known.settled(s.addr) || r.c.isSelf(s.addr)) {
			continue
		}
		due(s)
		all = all && r.tries[s.text].tried
	}
	for _, addr := range elsewhere {
		due(seed{text: addr.String(), addr: addr})
	}
	if all {
		r.c.triedOnce()
		r.logAlone()
	}
	return next.Sub(now)
}

// rest returns the minimum pause between two attempts to reach a member that failed a while ago. The pause is half the
// time since the failure, up to a limit. Most such members are gone for good, and each attempt causes ARP or NDP
// requests on the whole segment. A partition still heals quickly, because seeds get no such pause. Nor do the likely
// addresses of balancers (see urgent), while no balancer answers this node.
func (r *rejoiner) rest(s seed, known joinState, now time.Time) time.Duration {
	failedAt, failed := known.failedAt[s.addr]
	absence := now.Sub(failedAt)
	failedLongAgo := failed && absence >= slowFactor*r.c.cfg.RejoinInterval
	switch {
	case !failedLongAgo, r.isSeed(s), known.confirmed == 0 && r.urgent(s, known):
		return 0
	case r.c.cfg.Meta.Role == RoleBalancer && slices.Contains(known.failedBalancers, s.addr):
		return min(absence/2, maxRestBalancer)
	}
	return min(absence/2, maxRest)
}

// initialDelay returns how long an address waits for its first attempt. When many agents join through one balancer, all
// of them learn of the other balancers at once, and each agent exchanges its whole state with each balancer. In a large
// cluster a random delay spreads that load.
func (r *rejoiner) initialDelay(s seed, known joinState) time.Duration {
	if slices.Contains(r.fallback, s.addr) && !r.isSeed(s) {
		// Try the seeds first: the operator may have changed them to move this agent to another cluster.
		return r.c.cfg.RejoinInterval / 2
	}
	crowd := known.members - fewMembers
	if crowd <= 0 || !slices.Contains(known.unsynced, s.addr) {
		return 0
	}
	return rand.N(time.Duration(crowd) * syncSpreadPerMember)
}

// addrsOfInterest returns the addresses for which the loop must know whether a member is there.
func (r *rejoiner) addrsOfInterest() []netip.AddrPort {
	all := slices.Clone(r.remembered)
	for _, s := range r.seeds {
		all = append(all, s.addr)
	}
	return all
}

// recall updates r.remembered and r.fallback.
func (r *rejoiner) recall(known joinState) {
	agent := r.c.cfg.Meta.Role == RoleAgent
	// Drop the snapshot's addresses once a live balancer is known, since they are no longer needed. Also drop them once
	// this node has met another site (a separate cluster with the same keys), since they may lead there. An agent drops
	// them immediately. A balancer first tries each address once: gossip would normally find those members, but two
	// balancers that start together know no other member.
	if known.balancers > 0 || r.c.metOtherSite.Load() {
		r.remembered = slices.DeleteFunc(r.remembered, func(a netip.AddrPort) bool {
			t := r.tries[a.String()]
			return agent || t != nil && t.tried
		})
	}
	if r.fallback = nil; agent && known.confirmed == 0 {
		r.fallback = slices.Concat(r.c.learnedVIPs(), r.remembered)
	}
}

// extraAddrs returns the addresses to try in addition to the seeds.
func (r *rejoiner) extraAddrs(known joinState) []netip.AddrPort {
	failed := known.failed
	if r.c.cfg.Meta.Role == RoleAgent && known.confirmed > 0 { // an agent leaves failed agents to the balancers
		failed = known.failedBalancers
	}
	all := slices.Concat(failed, known.unsynced, known.silent)
	recalled := r.remembered
	if r.c.cfg.Meta.Role == RoleAgent {
		recalled = r.fallback
	}
	for _, addr := range recalled {
		if !known.present[addr] && !slices.Contains(all, addr) {
			all = append(all, addr)
		}
	}
	return all
}

// finish notes the result of an attempt, and when the next one is due.
func (r *rejoiner) finish(res attemptResult) {
	r.running--
	now := time.Now()
	t := r.tries[res.seed.text]
	if t == nil {
		return
	}
	t.tried, t.err = true, res.err
	t.running--
	known := r.c.joinState()
	switch {
	case res.err == nil, errors.Is(res.err, errOnlySelf):
		t.pause = reachedFactor * r.c.cfg.RejoinInterval
	case res.connected && !errors.Is(res.err, ErrWrongKey):
		t.pause = backoff.Delay(max(t.pause, r.c.cfg.RejoinInterval/urgentFactor), busyFactor*r.c.cfg.RejoinInterval, 1)
	case known.confirmed > 0 || !r.urgent(res.seed, known):
		t.pause = backoff.Delay(t.pause, slowFactor*r.c.cfg.RejoinInterval, 1)
	default:
		t.pause = backoff.Delay(t.pause, r.c.cfg.RejoinInterval/urgentFactor, 1)
	}
	if res.err != nil {
		r.c.log.Debug("not reached", "place", res.seed.text, "err", res.err, "next", t.pause)
	}
	t.next = now.Add(jitter(t.pause))
	if errors.Is(res.err, ErrWrongKey) && now.Sub(r.keyWarnedAt) >= keyWarnInterval {
		r.keyWarnedAt = now
		r.c.log.Error("cannot join: the other side uses another gossip key, or only one side uses any",
			"seed", res.seed.text, "remedy", "give all members the same gossip key")
	}
}

// urgent reports whether a balancer is expected at s. That is so for a seed, for the address of a balancer that has
// failed or missed a probe, and for the first address of r.fallback, which is a VIP or a balancer's address.
func (r *rejoiner) urgent(s seed, known joinState) bool {
	return r.isSeed(s) || slices.Index(r.fallback, s.addr) == 0 ||
		slices.Contains(known.failedBalancers, s.addr) || slices.Contains(known.silent, s.addr)
}

func (r *rejoiner) isSeed(s seed) bool {
	return slices.ContainsFunc(r.seeds, func(o seed) bool { return o.text == s.text })
}

// forget drops the attempt state of addresses that need no more attempts. A seed needs none while a live member is
// there. Without its old state, that seed is retried immediately if the member vanishes.
func (r *rejoiner) forget(known joinState, elsewhere []netip.AddrPort) {
	keep := make(map[string]bool, len(r.seeds)+len(elsewhere))
	for _, s := range r.seeds {
		keep[s.text] = !known.settled(s.addr)
	}
	for _, addr := range elsewhere {
		keep[addr.String()] = true
	}
	for text, t := range r.tries {
		if !keep[text] && t.running == 0 {
			delete(r.tries, text)
		}
	}
}

// logAttached records whether this node knows another live balancer, and logs when that changes. When the last balancer
// disappears or stops answering, it also resets the pauses so that the addresses are tried immediately: an unknown
// balancer may be behind the VIP.
func (r *rejoiner) logAttached(known joinState) {
	was, heard := r.attached, r.confirmed
	r.attached, r.confirmed = known.balancers > 0, known.confirmed > 0
	lastGone, lastSilent := was && !r.attached, heard && !r.confirmed
	if lastGone || lastSilent {
		maps.DeleteFunc(r.tries, func(_ string, t *attemptState) bool { return t.running == 0 })
	}
	switch {
	case r.attached == was:
	case r.attached:
		r.c.log.Info("in touch with the cluster", "members", known.members)
	default:
		r.c.log.Warn("no other balancer is there any more; still trying to join", "members", known.members)
	}
}

// logAlone logs once that no seed has answered, since a seed may be mistyped.
func (r *rejoiner) logAlone() {
	if r.alone || r.attached || len(r.seeds) == 0 || len(r.tries) == 0 {
		return
	}
	r.alone = true
	why := ""
	for _, s := range r.seeds {
		if t := r.tries[s.text]; why == "" && t != nil && t.err != nil && !errors.Is(t.err, errOnlySelf) {
			lines := strings.Split(strings.TrimSpace(t.err.Error()), "\n") // memberlist's error is a bulleted list
			why = strings.TrimLeft(lines[len(lines)-1], "\t* ")
		}
	}
	r.c.log.Info("no seed has answered yet; still trying", "seeds", r.c.cfg.Seeds, "err", why)
}

// jitter shortens d by up to a quarter, so that members that lost each other at the same moment do not all try at the
// same time.
func jitter(d time.Duration) time.Duration {
	return d - time.Duration(rand.Int64N(int64(d/4)+1))
}

func earlier(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}

// Constants of Cluster.watch, the loop in which an agent pings its balancers.
const (
	// watchInterval is the pause between two pings if there is one balancer. With n balancers the pause is 2n-1 times as
	// long.
	watchInterval = 300 * time.Millisecond
	// watchShare times the number of members is the shortest pause between two pings of one agent. So however large the
	// cluster is, all balancers together get about 200 pings a second.
	watchShare = 5 * time.Millisecond
	// maxWatched is how many balancers are watched. If there are more, they are chosen at random.
	maxWatched = 8
	// watchLate is how far a wait for a ping's answer may overrun its timeout. A longer overrun means that this process
	// was stalled, so the missing answer proves nothing.
	watchLate = 200 * time.Millisecond
)

// watch pings the balancers in turn until ctx ends. If one balancer does not answer, watch pings all of them, and
// reports those that stay silent to the rejoin loop. Only agents run it, because they depend on their balancers more
// than on other members. memberlist's own probes are not enough: it probes one member after the other, so among
// hundreds of members a balancer's turn is rare.
func (c *Cluster) watch(ctx context.Context) {
	var last string
	for ctx.Err() == nil {
		balancers, members := c.watched()
		chans.Sleep(ctx, jitter(max(time.Duration(2*max(1, len(balancers))-1)*watchInterval, time.Duration(members)*watchShare)))
		if balancers, _ = c.watched(); len(balancers) == 0 { // the balancers may have changed during the pause
			continue
		}
		next := nextEndpoint(last, balancers)
		if last = next.wire; c.checkBalancer(ctx, next, false) {
			continue
		}
		var wg sync.WaitGroup
		for _, b := range balancers {
			wg.Go(func() { c.checkBalancer(ctx, b, true) })
		}
		wg.Wait()
	}
}

// endpoint is a member's wire name (its node name in memberlist) and its gossip address.
type endpoint struct {
	wire string
	addr netip.AddrPort
}

// nextEndpoint sorts all by wire name, and returns the first endpoint whose wire name sorts after last. If there is
// none, it wraps around to the first endpoint.
func nextEndpoint(last string, all []endpoint) endpoint {
	slices.SortFunc(all, func(a, b endpoint) int { return strings.Compare(a.wire, b.wire) })
	i := slices.IndexFunc(all, func(p endpoint) bool { return p.wire > last })
	return all[max(i, 0)]
}

// watched returns up to maxWatched live balancers, in random order. members is the size of the cluster, counted as the
// incarnations in the table.
func (c *Cluster) watched() (balancers []endpoint, members int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for wire, r := range c.table.incarnations { // in random order
		if r.announced.meta.Role == RoleBalancer && r.present() && len(balancers) < maxWatched {
			balancers = append(balancers, endpoint{wire, r.addr})
		}
	}
	return balancers, len(c.table.incarnations)
}

// checkBalancer pings a balancer, records the result, and reports whether the balancer answered. last says that this is
// the final try: only then does a missing answer make the balancer suspect. A missing answer is ignored if this process
// was stalled during the ping. Stalls happen when a machine starts hundreds of apps at once, and each of their agents
// would then request the balancer's whole state again.
func (c *Cluster) checkBalancer(ctx context.Context, b endpoint, last bool) (answers bool) {
	asked := time.Now()
	answer := make(chan error, 1)
	go func() { // Ping takes no context, but the goroutine ends by itself when the ping times out
		_, err := c.ml.Ping(b.wire, net.UDPAddrFromAddrPort(b.addr))
		answer <- err
	}()
	select {
	case err := <-answer:
		switch {
		case err == nil:
			c.markAlive(b.wire)
			return true
		case last && time.Since(asked) < agentProbeTimeout+watchLate:
			c.markSuspect(b.wire)
		}
	case <-ctx.Done():
	}
	return false
}
