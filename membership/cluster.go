package membership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/tandem-lb/tandem/internal/sys/chans"
	"github.com/tandem-lb/tandem/internal/sys/connlimit"
)

// MaxPayload is the largest payload of [Cluster.Send] in bytes.
const MaxPayload = 64 << 10

// maxMessages is how many direct messages may wait for the reader of [Cluster.Messages].
const maxMessages = 256

// Errors that callers can test for with errors.Is.
var (
	ErrMetaTooLarge    = errors.New("membership: meta is too large")
	ErrPayloadTooLarge = errors.New("membership: payload is too large")
	ErrUnknownMember   = errors.New("membership: no such member")
	ErrNotEncrypted    = errors.New("membership: gossip is not encrypted; give every member a key file and start it again")
	ErrWrongKey        = errors.New("membership: the other side uses another gossip key")
	ErrPortTaken       = errors.New("membership: the gossip port is taken")
	ErrClosed          = errors.New("membership: cluster is closed, or has left")
)

// Stats are counters since Open.
type Stats struct {
	BadMeta         uint64 // ignored messages about members with an invalid meta, name or address
	RefusedNew      uint64 // ignored messages about new members, because too many joined at once or at one address
	BadMessages     uint64 // ignored direct messages that could not be decoded
	DroppedMessages uint64 // messages and user events dropped because their queue was full
	MergedEvents    uint64 // events dropped in favour of a newer event about the same member
	Relayed         uint64 // answers that this node has relayed back to other members; see Relay
	// RefusedOrders counts refused commands: the sender was unknown or not authorized, the command was meant for an
	// earlier incarnation of this node, or too many commands were running concurrently.
	RefusedOrders uint64
	RefusedRelays uint64 // refused requests to relay a datagram, and relayed answers that came unasked or too late
}

// Cluster is this node's membership in the cluster, and its view of the others. Its methods are safe for concurrent
// use.
type Cluster struct {
	cfg   Config
	log   *slog.Logger
	seeds []seed
	wire  string         // the name by which memberlist knows this incarnation of the node; see newWireName
	addr  netip.AddrPort // where others reach this node's gossip
	ml    *memberlist.Memberlist
	net   *socketTransport // nil if Config.Transport replaces the sockets

	stored  []netip.AddrPort // member addresses loaded from the snapshot file at startup
	damaged []error          // see DamagedFiles

	seedNames  atomic.Pointer[[]string] // the current seeds, unparsed
	siteSignal chan struct{}            // wakes keepSite when the seeds or the balancers have changed; capacity 1
	// metOtherSite is set once a join was refused because the other side belongs to another site (see site.go). The
	// addresses in the snapshot may then belong to that site, too.
	metOtherSite atomic.Bool

	seedAddrs  seedAddrs
	turnedAway strangers // hosts that Config.Admit has recently kept out
	strangers  strangers // hosts that have recently tried to join with a wrong gossip key, or without a key
	streams    *connlimit.Limiter

	metaBytes      atomic.Pointer[[]byte] // this node's encoded announcement, which memberlist gossips
	inbox          chan Message           // from delegate to Run
	messages       chan Message           // from Run to the user
	events         chan Event             // from Run to the user
	wakeup         chan struct{}          // wakes deliverEvents when events are queued; capacity 1
	conflictSignal chan struct{}          // wakes resolveConflicts when two live members may share a name; capacity 1
	tried          chan struct{}          // returned by SeedsTried; closed by triedOnce
	reseed         chan []seed            // from SetSeeds to Run; capacity 1
	suspectSignal  chan struct{}          // wakes the rejoin loop when a balancer has missed a probe; capacity 1
	changeSignal   chan struct{}          // wakes the rejoin loop when the member table may have changed; capacity 1
	triedOnce      func()
	ran            atomic.Bool

	done      chan struct{}  // closed by Close
	left      chan struct{}  // closed by Leave
	workers   sync.WaitGroup // calls into memberlist that outlive the caller's context
	closeOnce sync.Once

	attempts   *attempts
	ring       *ring
	commands   *commands
	challenges challenges
	userInbox  chan UserEvent // from delegate to Run
	userEvents chan UserEvent // from Run to the user

	relayRequests *relayRequests // tracks the datagrams that other members relay for this node
	relayServer   *relayServer   // limits the datagrams that this node relays for other members
	probeServer   *relayServer   // limits, separately, the probes that this node makes for a balancer's Verify

	// announcing is the lock of the three fields below. It is a channel because its holder waits for timers, and the
	// fake time of testing/synctest does not advance while another goroutine waits for a mutex.
	announcing   chan struct{}
	ownStatement announcement
	gossiped     chan struct{} // closed when memberlist has taken the latest announcement; nil before the first announce
	hasLeft      bool

	mu     sync.Mutex // protects the following; taken after memberlist's node lock, never before
	table  *table
	queue  *eventQueue
	stats  Stats
	vips   []netip.AddrPort // the balancers' VIPs; see learnVIPs
	closed bool

	verifying map[string]*verification // the verifications under way, by the agent's wire name; see Verify
}

// Open checks cfg, binds the sockets and starts memberlist (see the package's section on goroutines). It joins no other
// member; [Cluster.Run] does.
func Open(cfg Config) (*Cluster, error) {
	seeds, err := cfg.complete()
	if err != nil {
		return nil, err
	}
	c := &Cluster{
		cfg: cfg, log: cfg.Log, seeds: seeds, wire: newWireName(cfg.Name, time.Now()),
		inbox: make(chan Message, maxMessages), messages: make(chan Message), events: make(chan Event),
		wakeup: make(chan struct{}, 1), conflictSignal: make(chan struct{}, 1), tried: make(chan struct{}), reseed: make(chan []seed, 1),
		suspectSignal: make(chan struct{}, 1), changeSignal: make(chan struct{}, 1), siteSignal: make(chan struct{}, 1),
		announcing: make(chan struct{}, 1), done: make(chan struct{}), left: make(chan struct{}), queue: newEventQueue(),
		relayRequests: newRelayRequests(), relayServer: newRelayServer(), commands: newCommands(), challenges: newChallenges(), attempts: newAttempts(),
		userInbox: make(chan UserEvent, maxUserEvents), userEvents: make(chan UserEvent),
		probeServer: newRelayServer(), verifying: map[string]*verification{},
	}
	var note string
	if c.ring, note = openRing(cfg.Keys, cfg.RingFile); note != "" {
		c.log.Info(note)
	}
	c.ring.nextKeys = cfg.NextKeys
	if err := c.ring.readErr; err != nil {
		c.damaged = append(c.damaged, fmt.Errorf("the file of rotated gossip keys is cut or damaged: %w", err))
	}
	c.stored = c.loadMembers()
	c.triedOnce = sync.OnceFunc(func() { close(c.tried) })
	c.table = newTable(c.wire)
	c.ownStatement = announcement{meta: cfg.Meta.withDefaults(), seq: 1}
	if _, err := c.ownStatement.encode(); err != nil {
		return nil, err
	}
	c.seedNames.Store(new(slices.Clone(cfg.Seeds)))
	c.seedAddrs.configure(seeds)
	if err := c.start(); err != nil {
		return nil, err
	}
	c.log.Info("gossip listens", "name", cfg.Name, "addr", c.addr, "encrypted", len(cfg.Keys) > 0)
	return c, nil
}

// start binds the sockets and starts memberlist.
func (c *Cluster) start() error {
	logger := newLogger(c.log, c.markSuspect, &c.strangers, c.done)
	conf := profile(c.wire, c.cfg.Meta.Role, c.ring.keys)
	conf.TCPTimeout = cmp.Or(c.cfg.tcpTimeout, conf.TCPTimeout)
	conf.Logger = logger
	d := delegate{c}
	conf.Delegate, conf.Events, conf.Alive, conf.Ping, conf.Merge = d, d, d, d, d
	c.streams = c.newStreamLimiter()
	transport := c.cfg.Transport
	if transport == nil {
		err := c.cfg.chooseAddrs()
		if err != nil {
			return err
		}
		c.net, err = newSocketTransport(c.cfg.Bind, c.cfg.Advertise, c.streams, c.turnsAway, c.log)
		if errors.Is(err, ErrPortTaken) && c.cfg.AnyPort {
			c.cfg.Bind = netip.AddrPortFrom(c.cfg.Bind.Addr(), 0)
			c.net, err = newSocketTransport(c.cfg.Bind, c.cfg.Advertise, c.streams, c.turnsAway, c.log)
		}
		if err != nil {
			return err
		}
		transport = c.net
	}
	conf.Transport = boundedTransport{transport, c.attempts}
	ml, err := c.create(conf)
	if err != nil {
		transport.Shutdown()
		return fmt.Errorf("membership: %w", err)
	}
	c.ml = ml
	self := ml.LocalNode()
	ip, _ := netip.AddrFromSlice(self.Addr)
	c.addr = netip.AddrPortFrom(ip.Unmap(), self.Port)
	return nil
}

// create starts memberlist. It first adds this node's site (see site.go) to the announcement, because other members may
// join, and compare sites, as soon as memberlist runs.
func (c *Cluster) create(conf *memberlist.Config) (*memberlist.Memberlist, error) {
	ip, _, err := conf.Transport.FinalAdvertiseAddr(conf.AdvertiseAddr, conf.AdvertisePort)
	if err != nil {
		return nil, err
	}
	self, _ := netip.AddrFromSlice(ip)
	c.ownStatement.site = c.ownSite(self)
	b, err := c.ownStatement.encode()
	if err != nil {
		return nil, err
	}
	c.metaBytes.Store(&b)
	return memberlist.Create(conf)
}

// Run joins the seeds, keeps trying to rejoin lost members, and delivers Events, Messages and UserEvents. After Leave
// it stops joining, but goes on delivering. Call it only once.
//
// When ctx ends or Close is called, Run closes those three channels, waits for its goroutines, and returns nil. After
// Close it returns immediately. After ctx has ended, a join that is under way can delay it by up to 3 s.
func (c *Cluster) Run(ctx context.Context) error {
	if c.ran.Swap(true) {
		return errors.New("membership: Run was called twice")
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	joining, stopJoining := context.WithCancel(ctx)
	defer stopJoining()
	var wg sync.WaitGroup
	wg.Go(func() { newRejoiner(c, c.seeds, c.stored).run(joining) })
	wg.Go(func() { c.resolveConflicts(joining) })
	if c.cfg.Meta.Role == RoleAgent {
		wg.Go(func() { c.watch(joining) })
	}
	if len(c.cfg.VIPs) > 0 {
		wg.Go(func() { c.keepSite(joining) })
	}
	wg.Go(func() { c.deliverEvents(ctx) })
	wg.Go(func() { deliver(ctx, c.inbox, c.messages) })
	wg.Go(func() { deliver(ctx, c.userInbox, c.userEvents) })
	wg.Go(func() { c.relayServer.serve(ctx) })
	wg.Go(func() { c.probeServer.serve(ctx) })
	wg.Go(func() { c.keepSnapshot(ctx) })
	select {
	case <-ctx.Done():
	case <-c.done:
	case <-c.left:
		stopJoining()
		select {
		case <-ctx.Done():
		case <-c.done:
		}
	}
	cancel()
	wg.Wait()
	return nil
}

func (c *Cluster) deliverEvents(ctx context.Context) {
	defer close(c.events)
	for {
		c.mu.Lock()
		ev, ok := c.queue.pop()
		c.mu.Unlock()
		if !ok {
			select {
			case <-c.wakeup:
				continue
			case <-ctx.Done():
				return
			}
		}
		select {
		case c.events <- ev:
		case <-ctx.Done():
			return
		}
	}
}

// deliver forwards values from one channel to the other until ctx ends. Then it closes the channel to.
func deliver[T any](ctx context.Context, from <-chan T, to chan<- T) {
	defer close(to)
	for {
		select {
		case v := <-from:
			select {
			case to <- v:
			case <-ctx.Done():
				return
			}
		case <-ctx.Done():
			return
		}
	}
}

// Close shuts this member down without telling the others (see Leave). It waits up to 3 s for calls that are under way,
// and returns when the sockets are closed. It may be called again.
func (c *Cluster) Close() error {
	var err error
	c.closeOnce.Do(func() {
		c.mu.Lock()
		c.closed = true
		c.mu.Unlock()
		close(c.done)
		c.relayRequests.close()
		if c.net != nil {
			c.net.cancel()
		}
		c.workers.Wait()
		err = c.ml.Shutdown()
	})
	return err
}

// spawn runs f in a goroutine that Close waits for. After Close it does not run f, and returns false.
func (c *Cluster) spawn(f func()) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return false
	}
	c.workers.Go(f)
	return true
}

// updateTable changes the table, and queues the resulting events.
func (c *Cluster) updateTable(change func(now time.Time) []Event) {
	c.mu.Lock()
	events := change(time.Now())
	c.queue.push(events)
	c.learnVIPs(events)
	dispute := c.table.mayConflict
	c.table.mayConflict = false
	c.mu.Unlock()
	if len(events) > 0 {
		chans.Wake(c.wakeup)
	}
	chans.Wake(c.changeSignal)
	if dispute {
		chans.Wake(c.conflictSignal)
	}
	for _, ev := range events {
		c.logEvent(ev)
		if ev.Member.Meta.Role == RoleBalancer {
			chans.Wake(c.siteSignal)
		}
	}
}

func (c *Cluster) logEvent(ev Event) {
	m := ev.Member
	addr := netip.AddrPortFrom(m.Addr, m.Port)
	switch {
	case ev.Kind == EventConflict && m.Self:
		c.log.Error("another live member uses this node's name; rename one of them", "name", m.Name, "addr", addr, "other", ev.Other)
	case ev.Kind == EventConflict:
		c.log.Error("two live members use one name; rename one of them", "name", m.Name, "addr", addr, "other", ev.Other)
	case ev.Kind == EventUpdate:
		c.log.Debug("member update", "name", m.Name, "addr", addr, "apps", m.Meta.Apps)
	case !m.Self && m.Meta.Role == RoleAgent && c.cfg.Meta.Role == RoleAgent:
		// An agent does not depend on other agents, so their coming and going is logged only at debug level.
		c.log.Debug("member "+ev.Kind.String(), "name", m.Name, "addr", addr, "role", m.Meta.Role)
	case !m.Self:
		c.log.Info("member "+ev.Kind.String(), "name", m.Name, "addr", addr, "role", m.Meta.Role)
	}
}

// markSuspect records that the incarnation with this wire name has not answered a probe of this node. If it is a
// balancer, the rejoin loop tries its address immediately.
func (c *Cluster) markSuspect(wire string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	r := c.table.incarnations[wire]
	if r == nil || r.suspect {
		return
	}
	c.table.suspect(wire, true, time.Now())
	if r.announced.meta.Role == RoleBalancer {
		chans.Wake(c.suspectSignal)
	}
}

// markAlive records that the incarnation with this wire name has answered a probe of this node.
func (c *Cluster) markAlive(wire string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.table.suspect(wire, false, time.Now())
}

// count adds one to a counter of c.stats.
func (c *Cluster) count(counter *uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	*counter++
}

// Members returns all known members, sorted by name, including this node. Failed members are kept for a day, and those
// that left for an hour. At most 1024 failed or departed members are kept in total; the oldest are dropped first.
func (c *Cluster) Members() []Member {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.table.expire(time.Now())
	return c.table.members()
}

// Self returns this node as others see it.
func (c *Cluster) Self() Member {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.table.entries[c.cfg.Name].shown
}

// Events delivers the changes of members, in order; this node's own join comes first. Events wait in a queue until they
// are received, so a slow reader loses none. But when 8192 wait, only the newest event of each member is kept (and its
// newest conflict), so the number of members bounds the queue. Stats.MergedEvents counts the events dropped in this
// way. The channel is closed when Run returns.
func (c *Cluster) Events() <-chan Event { return c.events }

// Messages delivers what others have sent with Send, in the order of arrival. At most 256 wait; more are dropped, and
// counted in Stats. The channel is closed when Run returns.
func (c *Cluster) Messages() <-chan Message { return c.messages }

// SeedsTried returns a channel that is closed when Run has tried each seed once, or 3 s after Run began. A balancer
// waits for it during a cold start.
func (c *Cluster) SeedsTried() <-chan struct{} { return c.tried }

// Stats returns the counters.
func (c *Cluster) Stats() Stats {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.stats
	s.MergedEvents = c.queue.merged
	return s
}

// joinState is a summary of the member table, from which the rejoin loop decides which addresses to try.
type joinState struct {
	// present tells whether there is a live member at an address. It covers only the addresses passed to
	// Cluster.joinState, and the addresses of failed members.
	present map[netip.AddrPort]bool

	members         int                          // live members, this node included
	balancers       int                          // live balancers, not counting this node
	confirmed       int                          // live balancers that have answered this node's last probe
	silent          []netip.AddrPort             // live balancers that have not answered the last probe
	unsynced        []netip.AddrPort             // confirmed balancers with which this node has not exchanged its state yet
	failed          []netip.AddrPort             // addresses of failed members that no live member has taken over
	failedBalancers []netip.AddrPort             // the addresses in failed that belonged to balancers
	failedAt        map[netip.AddrPort]time.Time // for each address in failed, when the last member failed there
}

// settled reports whether there is a live member at addr. A balancer that has missed this node's last probe does not
// count.
func (p joinState) settled(addr netip.AddrPort) bool {
	return p.present[addr] && !slices.Contains(p.silent, addr)
}

// joinState summarizes the member table for the rejoin loop. The arguments are the addresses for which the caller wants
// to know whether a live member is there.
func (c *Cluster) joinState(of ...netip.AddrPort) joinState {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.table.expire(time.Now())
	p := joinState{present: make(map[netip.AddrPort]bool), failedAt: make(map[netip.AddrPort]time.Time)}
	for _, addr := range of {
		p.present[addr] = false
	}
	for _, e := range c.table.entries {
		if e.shown.State == StateFailed {
			p.present[netip.AddrPortFrom(e.shown.Addr, e.shown.Port)] = false
		}
	}
	for _, r := range c.table.incarnations {
		if !r.present() {
			continue
		}
		p.members++
		if _, asked := p.present[r.addr]; asked {
			p.present[r.addr] = true
		}
		if r.announced.meta.Role != RoleBalancer || r.wire == c.wire {
			continue
		}
		p.balancers++
		switch {
		case r.suspect:
			p.silent = append(p.silent, r.addr)
		case !r.synced:
			p.unsynced = append(p.unsynced, r.addr)
			p.confirmed++
		default:
			p.confirmed++
		}
	}
	for _, e := range c.table.entries {
		addr := netip.AddrPortFrom(e.shown.Addr, e.shown.Port)
		if e.shown.State != StateFailed || p.present[addr] {
			continue
		}
		p.failed = append(p.failed, addr)
		if e.shown.Since.After(p.failedAt[addr]) {
			p.failedAt[addr] = e.shown.Since
		}
		if e.shown.Meta.Role == RoleBalancer {
			p.failedBalancers = append(p.failedBalancers, addr)
		}
	}
	return p
}

// markSynced notes that this node and the member at addr have exchanged their whole state. It reports whether a live
// member is known at that address.
func (c *Cluster) markSynced(addr netip.AddrPort) (known bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range c.table.incarnations {
		if r.addr == addr && r.present() {
			r.synced, known = true, true
		}
	}
	return known
}

// identifyVIPOwner finds out which balancer is behind addr, and marks that balancer as synced. addr is presumably a
// VIP: this node has just exchanged its state there, but no member has that address. The function pings addr once with
// each balancer's wire name, and memberlist answers only a ping with its own name. Without this step, this node would
// exchange its whole state with the same balancer again, at the balancer's own address. The function waits for
// identifyTimeout at most.
func (c *Cluster) identifyVIPOwner(ctx context.Context, addr netip.AddrPort) {
	ctx, found := context.WithTimeout(ctx, identifyTimeout)
	balancers, _ := c.watched()
	for _, b := range balancers {
		go func() { // the goroutine ends by itself when the ping times out, as memberlist's own probes do
			if _, err := c.ml.Ping(b.wire, net.UDPAddrFromAddrPort(addr)); err == nil {
				c.markSynced(b.addr)
				found()
			}
		}()
	}
	<-ctx.Done()
	found()
}

// identifyTimeout is how long identifyVIPOwner waits for an answer. That is enough for a balancer close to the agent.
const identifyTimeout = 50 * time.Millisecond

// maxEvents is how many events may wait before the queue drops each member's older events; see eventQueue.merge.
const maxEvents = 8192

// eventQueue holds the events that the user has not received yet. Cluster.mu protects it.
type eventQueue struct {
	waiting []Event
	merged  uint64
	limit   int // push calls merge when this many events wait
}

func newEventQueue() *eventQueue { return &eventQueue{limit: maxEvents} }

func (q *eventQueue) push(events []Event) {
	q.waiting = append(q.waiting, events...)
	if len(q.waiting) >= q.limit {
		q.merge()
	}
}

// pop removes and returns the oldest event.
func (q *eventQueue) pop() (Event, bool) {
	if len(q.waiting) == 0 {
		q.waiting, q.limit = nil, maxEvents
		return Event{}, false
	}
	ev := q.waiting[0]
	q.waiting = q.waiting[1:]
	return ev, true
}

// merge keeps only the newest event and the newest conflict of each member, in order. In a huge cluster these may fill
// more than half of the queue; then the limit grows, since otherwise each further event would cause another merge.
func (q *eventQueue) merge() {
	type key struct {
		name     string
		conflict bool
	}
	newest := make(map[key]int)
	for i, ev := range q.waiting {
		newest[key{ev.Member.Name, ev.Kind == EventConflict}] = i
	}
	before := len(q.waiting)
	i := -1
	q.waiting = slices.DeleteFunc(slices.Clone(q.waiting), func(ev Event) bool {
		i++
		return newest[key{ev.Member.Name, ev.Kind == EventConflict}] != i
	})
	q.merged += uint64(before - len(q.waiting))
	q.limit = max(maxEvents, 2*len(q.waiting))
}

// SetSeeds replaces the seeds of the Config. The rejoin loop tries new ones immediately. The errors are those of
// [Cluster.CheckSeeds]; after an error the old seeds stay.
func (c *Cluster) SetSeeds(seeds []string) error {
	parsed, err := parseSeeds(seeds)
	if err != nil {
		return err
	}
	c.seedNames.Store(new(slices.Clone(seeds)))
	c.seedAddrs.configure(parsed)
	chans.Wake(c.siteSignal)
	for {
		select {
		case c.reseed <- parsed:
			return nil
		default:
		}
		select {
		case <-c.reseed: // an older list that Run has not read yet
		default:
		}
	}
}

// CheckSeeds returns the error that SetSeeds would return.
func (c *Cluster) CheckSeeds(seeds []string) error {
	_, err := parseSeeds(seeds)
	return err
}

func parseSeeds(texts []string) ([]seed, error) {
	var (
		seeds []seed
		errs  []error
	)
	for _, text := range texts {
		s, err := parseSeed(text)
		errs = append(errs, err)
		seeds = append(seeds, s)
	}
	return seeds, errors.Join(errs...)
}

// Rebase tells the Cluster that Config.Keys will be these keys after the next restart. If there is a RingFile, the
// restarted member then continues with the current gossip keys, including later changes to them. Without Rebase, it
// would see that Config.Keys have changed, and would prefer them to the keys in the RingFile. After an error the
// current keys may not have been stored.
func (c *Cluster) Rebase(keys [][]byte) error { return c.ring.rebase(keys) }
