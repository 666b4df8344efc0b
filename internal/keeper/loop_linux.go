package keeper

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/ipc"
	"github.com/tandem-lb/tandem/internal/keeper/alarm"
	"github.com/tandem-lb/tandem/internal/keeper/children"
	"github.com/tandem-lb/tandem/internal/keeper/peers"
	"github.com/tandem-lb/tandem/vip"
)

const (
	// eventQueue limits the events that wait for the loop. A sender that finds the queue full waits. Then the kernel's
	// buffers fill up and drop datagrams, which adverts tolerate.
	eventQueue = 1024
	// endTimeout limits the orderly end of all machines. A release takes well under a millisecond, the yield adverts
	// after it a few intervals.
	endTimeout = 3 * time.Second
	// stateInterval is how often control gets the state even if nothing changes.
	stateInterval = time.Second
	// lookInterval is the longest time between two rounds of the loop, which prove that the loop still runs. After that
	// time a round checks everything that changes without an event, such as the proxy. Most rounds only send or receive
	// an advert.
	lookInterval = 50 * time.Millisecond
)

// event is anything that the loop handles: see handle.
type event = any

// node describes this balancer as a whole: what the loop and the parts that it calls have in common.
type node struct {
	name     string
	interval time.Duration // of adverts
	since    time.Time     // when this keeper was started
	nudges   *vip.Nudges   // to and from peers, when adverts are missing
	log      *slog.Logger

	notServing string    // why this node does not serve, as last reported to the machines
	maintSince time.Time // when maintenance began; zero: it is not in maintenance
	stopping   bool      // it is shutting down
	orders     orders    // operators' orders that are not done yet
	changed    bool      // control has not been sent the newest state

	// [Keeper.Run] sets these functions. Everything that they start ends with the keeper.

	emit      func(event)                                  // passes an event to the loop
	beside    func(func(context.Context))                  // runs a short job, which has as much time as an action
	lasting   func(func(context.Context))                  // runs a job that may last as long as the keeper
	keepAlive func(c *children.Child, grace time.Duration) // keeps a process alive
}

// loop owns the election's machines, and determines the order of events. It never blocks and never makes a slow call.
type loop struct {
	node
	groups     []*group
	peers      *peers.Peers
	serving    *servingState
	proxies    *proxies
	tracks     *tracks
	fitness    uint8  // as last reported to the machines
	measured   bool   // the machines have a value of fitness
	stateError string // why state_dir is not used
	control    *control
	certifier  *certifier
	runners    *runners
	reloads    *reloader
	notices    notices
	events     chan event
	alarm      *alarm.Alarm // rings for each event, and when adverts arrive
	chronicle  chronicle
	speaker    *speaker // nil: no routers are informed
	rehearsals rehearsals

	pauses alarm.Pauses

	looked   time.Time // when everything was last checked
	happened bool      // an event has come since then

	seedsTried bool
	spoke      bool      // adverts must be sent after the present events
	reported   time.Time // when control was last told the state
}

// connect connects the parts that work together.
func (l *loop) connect(p *plan, level *slog.LevelVar) {
	l.chronicle.control, l.proxies.control, l.runners.node, l.runners.control = l.control, l.control, &l.node, l.control
	l.rehearsals = rehearsals{node: &l.node, proxies: l.proxies, control: l.control}
	for _, g := range l.groups {
		g.node, g.peers, g.proxies = &l.node, l.peers, l.proxies
		g.step = func(ev election.Event) { l.step(g, ev) }
	}
	l.reloads = &reloader{
		node: &l.node, proxies: l.proxies, control: l.control, runners: l.runners, certifier: l.certifier, plan: p, read: readApart,
		commit: func(r *reload) error { return l.commit(r, level) },
	}
}

// run handles events until ctx ends. Then it shuts the machines down, and returns when they have ended, or at the
// second request.
func (l *loop) run(ctx context.Context, force <-chan struct{}, broken <-chan struct{}) error {
	defer context.AfterFunc(ctx, l.alarm.Ring)()
	asked := ctx.Done()
	var bound <-chan time.Time
	for {
		now := time.Now()
		wait := max(0, l.deadline(now).Sub(now))
		l.alarm.Reset(wait)
		l.pauses.Waiting(wait)
		if err := l.alarm.Wait(); err != nil {
			return err
		}
		l.afterPause()
		l.catchUp() // handle what has arrived before any deadline (E13, patience)
		l.tick(time.Now())
		select { // returns after lookInterval at the latest
		case <-broken: // another part of the keeper has failed
			return nil
		case <-asked:
			l.stopping = true
			asked, bound = nil, time.After(l.endBound())
			l.stepAll(election.Shutdown{})
		case <-force:
			l.stepAll(election.Shutdown{})
			return nil
		case <-bound:
			l.log.Warn("the election did not end in time", "bound", l.endBound())
			return nil
		default:
		}
		l.settle(time.Now())
		if asked == nil && l.allEnded() {
			return nil
		}
	}
}

// begin tells the machines before their first tick by which address they are known, that nothing serves yet, and that
// nothing is measured. After that, adverts may go to the peers in the configuration.
func (l *loop) begin() {
	l.tellAddresses()
	l.notServing = "the proxy is starting"
	for _, g := range l.groups {
		l.tellServing(g)
	}
	l.stepAll(election.FitnessUnknown{})
	l.cluster(&ipc.Cluster{})
}

// afterPause handles a pause of this process before anything else: the others may have acted meanwhile, and their
// adverts are still unread (E14, pauses).
func (l *loop) afterPause() {
	late := l.pauses.Overslept()
	if late == 0 {
		return
	}
	l.log.Debug("this process was paused", "for", late)
	l.stepAll(election.Paused{For: late})
}

// catchUp handles everything that has arrived, so that a burst leads to one decision about sending. Adverts come first.
func (l *loop) catchUp() {
	l.peers.Receive()
	for range eventQueue {
		select {
		case ev := <-l.events:
			switch ev.(type) {
			case answered, election.Gone:
				// An action may have taken long, and the node that is gone may have said something before (E7, signals;
				// E14, pauses).
				l.peers.Receive()
				l.lookAroundAll()
			}
			l.handle(ev)
		default:
			return
		}
	}
}

func (l *loop) lookAroundAll() {
	for _, g := range l.groups {
		g.segment.lookAround(time.Now())
	}
}

// deadline is when the next round must begin at the latest: for a machine, for the loop's stamp, or for a report.
func (l *loop) deadline(now time.Time) time.Time {
	next := now.Add(lookInterval)
	if report := l.reported.Add(stateInterval); report.Before(next) {
		next = report
	}
	for _, g := range l.groups {
		for _, d := range []time.Time{g.machine.Deadline(), g.reclaimAt} {
			if !d.IsZero() && d.Before(next) {
				next = d
			}
		}
	}
	return next
}

// handle passes an event to the part that it is for.
func (l *loop) handle(ev event) {
	l.happened = true
	switch ev := ev.(type) {
	case peers.Arrival:
		l.peers.Take(ev)
	case answered:
		l.step(ev.g, ev.ev)
	case claimerNews:
		l.news(ev.g, ev.ev)
	case children.Started:
		l.childStarted(ev)
	case children.Message:
		l.childMessage(ev)
	case children.Ended:
		l.childEnded(ev)
	case harmed:
		l.control.send(ev.outcome)
	case trackRan:
		l.changed = l.tracks.ran(time.Now(), ev) || l.changed
	case addressesChanged:
		l.lookAtAddresses()
	case hostsListed:
		ev.g.segment.hosts, ev.g.segment.listed = ev.hosts, ev.at
	case peerMAC:
		ev.g.segment.learnMAC(ev)
	case election.Linked:
		l.linked(ev)
	case peers.Said:
		l.said(ev)
	case tested:
		l.changed = true
		l.step(ev.g, election.Lossless{To: ev.node, OK: ev.why == "", Reason: ev.why})
	case announced:
		l.chronicle.announced(ev)
	case reloadAsked:
		l.reloads.ask(0, false)
	case logsAsked:
		l.proxies.reopenLog()
	case logOpened:
		l.proxies.logOpened(ev)
	case configLoaded:
		l.reloads.loaded(ev)
	case socketsOpened:
		l.reloads.opened(ev)
	case peers.Visitor:
		l.certifier.send(new(ipc.Visit), ev.File)
		ev.File.Close()
	case bookStored:
		l.certifier.bookStored(ev)
	case election.Gone:
		l.stepAll(ev)
	}
}

// news handles the claimer's events about the VIPs.
func (l *loop) news(g *group, ev vip.Event) {
	l.changed = true
	g.log.Warn("vip "+ev.Kind.String(), "vip", ev.Addr, "by", ev.By.String(), "count", ev.Count)
	switch ev.Kind {
	case vip.Conflict:
		if !ev.Peer {
			g.foreign, g.foreignAt = ev.By.String(), ev.At
			l.step(g, election.Conflict{MAC: ev.By.String()})
		}
	case vip.LinkDown:
		g.downAt = ev.At
		g.trace.signal(ev.At, "the interface "+g.place.now().Name+" lost its carrier")
		g.setGate()
	case vip.LinkUp:
		// A node that could not hear for a while is like a paused one. It must find out what happened meanwhile before
		// it answers for the VIP again (E14, pauses).
		down := time.Since(g.downAt)
		g.downAt = time.Time{}
		g.trace.signal(time.Now(), fmt.Sprintf("the interface %s had no carrier for %v", g.place.now().Name, down.Round(time.Millisecond)))
		l.carryOut(g, g.machine.Step(time.Now(), election.Paused{For: down}))
		g.reclaimAt = time.Now()
		g.rebind(g == l.greeting())
		g.segment.reconnected()
		g.tester.retest()
	}
}

// configureGroups passes changed settings to the election machines.
func (l *loop) configureGroups(cfg *config.Config) {
	for _, gc := range groupConfigs(cfg) {
		if i := slices.IndexFunc(l.groups, func(g *group) bool { return g.name == gc.name }); i >= 0 {
			l.groups[i].configureSpread(gc)
			l.groups[i].forward.http3.Store(gc.http3)
			l.groups[i].layer4.wanted = gc.services
			l.step(l.groups[i], election.Configured{
				Priority: gc.election.Priority, Preempt: gc.election.Preempt, DrainDeadline: gc.election.DrainDeadline, RestInterval: gc.election.RestInterval,
			})
		}
	}
}

// tick lets time pass in every machine that needs it.
func (l *loop) tick(now time.Time) {
	for _, g := range l.groups {
		if d := g.machine.Deadline(); !d.IsZero() && !d.After(now) {
			if g.machine.State() != election.Active || g.segment.waits() { // an active's next advert needs no check
				g.segment.lookAround(now)
			}
			l.carryOut(g, g.machine.Tick(now))
		}
	}
}

func (l *loop) step(g *group, ev election.Event) {
	now := time.Now()
	g.trace.saw(ev, now)
	l.carryOut(g, g.machine.Step(now, ev))
}

// any says whether one of the machines is in this state.
func (l *loop) any(state election.State) bool {
	return slices.ContainsFunc(l.groups, func(g *group) bool { return g.machine.State() == state })
}

func (l *loop) stepAll(ev election.Event) {
	for _, g := range l.groups {
		l.step(g, ev)
	}
}

// carryOut starts the actions of one Step or Tick, in order.
func (l *loop) carryOut(g *group, actions []election.Action) {
	g.setGate()
	g.segment.newSilence(actions)
	for _, a := range actions {
		g.trace.did(a, g.machine, time.Now())
		if _, advert := a.(election.Send); !advert {
			l.happened = true
		}
		switch a := a.(type) {
		case election.Send:
			l.spoke = true
		case election.Query:
			g.query(a)
		case election.Solicit:
			g.segment.solicit(a)
		case election.Fence, election.Unfence: // setGate has done it
		case election.Changed:
			l.changed = true
			// A draining node still has connections.
			g.clients.holds.Store(a.To == election.Active || a.To == election.Draining || g.spread.carries())
			if a.To == election.Active {
				g.standby.tookOver(a.Reason)
				l.proxies.awaitFirst(g.name, a.Epoch)
				l.orderProxies(time.Now()) // a drain of all connections would include those to this group
			}
			g.ended = a.To == election.Init
			now := time.Now()
			level := g.cycle.level(a, now)
			if level > slog.LevelDebug { // a fault that repeats would fill the timeline
				l.chronicle.record(g, a, l.node.interval, now)
			}
			g.log.Log(context.Background(), level, "state changed", "from", a.From.String(), "to", a.To.String(), "reason", a.Reason.String(), "epoch", a.Epoch)
		default:
			if l.spoke { // the peers must hear of a claim before it is made
				l.say()
			}
			if !l.actHandover(g, a) {
				g.do(a)
			}
		}
	}
}

// The end of a round: this node's advert is updated, and everything that changes without an event is checked.

// say gives the sender the present adverts of all groups, and sends them at once if a machine asked for that.
func (l *loop) say() {
	var room [election.MaxGroups]election.GroupAdvert
	said, interval := room[:0], election.MaxAdvertInterval
	for _, g := range l.groups {
		said = append(said, g.machine.Advert())
		interval = min(interval, g.machine.Interval())
	}
	l.peers.SetAdvert(said, interval)
	if l.spoke {
		l.peers.SendAdverts()
		l.spoke = false
	}
}

// settle ends a round. It sends due adverts, tells control what changed, and renews the stamps that show that the loop
// runs.
func (l *loop) settle(now time.Time) {
	if l.happened || now.Sub(l.looked) >= lookInterval || slices.ContainsFunc(l.groups, func(g *group) bool { return g.reclaims(now) }) {
		l.happened, l.looked = false, now
		l.look(now)
	}
	l.say()
	if l.changed || now.Sub(l.reported) >= stateInterval {
		l.changed, l.reported = false, now
		l.control.send(l.state(now))
		l.tellCertifier()
	}
	l.serving.came(now)
	for _, g := range l.groups {
		g.gate.Stamp()
	}
}

// look checks everything that changes without an event: the lease, the proxy, the segment and others.
func (l *loop) look(now time.Time) {
	for _, g := range l.groups {
		g.keepHeld(now)
		l.settleInherited(g, now)
		g.segment.lookAround(now)
		l.lookAtLossless(g)
	}
	for _, g := range l.groups {
		l.chronicle.look(&g.trace, now)
	}
	l.proxies.lookAtOthers(l.reloads.now != nil, now)
	l.reloads.look(now)
	l.lookAtDrain()
	l.serving.setLease(l.leaseEnd())
	l.lookAtServing(now)
	l.lookAtFitness()
	l.speaker.look(l.groups, now)
	l.peers.GreetSegment(now)
	l.tellSystemd(now)
}

// lookAtServing tells the machines when this node starts or stops serving (E3, serving).
func (l *loop) lookAtServing(now time.Time) {
	reason, _ := l.proxies.look(now)
	if reason == "" {
		reason = l.serving.answering(now)
	}
	if !l.maintSince.IsZero() {
		reason = inMaintenance
	}
	if reason != l.notServing {
		l.notServing = reason
		l.log.Info("serving changed", "serving", reason == "", "reason", reason)
	}
	for _, g := range l.groups {
		l.tellServing(g)
	}
}

// lookAtFitness tells the machines how well this node could serve, at the start and after each change. They get the
// first value when every track has had its first result (E10, fitness). A track added by a reload counts from its first
// result on.
func (l *loop) lookAtFitness() {
	if !l.measured && slices.ContainsFunc(l.tracks.all, func(t *tracked) bool { return !t.known }) {
		return
	}
	if fitness := short(l.proxies.fitness(), l.tracks.all); fitness != l.fitness || !l.measured {
		l.fitness, l.measured = fitness, true
		l.stepAll(election.Fitness{Value: fitness})
	}
}

// leaseEnd returns when the first of the held leases ends.
func (l *loop) leaseEnd() time.Time {
	var end time.Time
	for _, g := range l.groups {
		if st := g.claimer.Status(); st.Held && (end.IsZero() || st.LeaseUntil.Before(end)) {
			end = st.LeaseUntil
		}
	}
	return end
}

// endBound returns the time limit for the orderly end of all machines. It is longer if a program moves the VIPs, or if
// connections drain.
func (l *loop) endBound() time.Duration {
	bound := endTimeout + election.DefaultAnswerTimeout + l.proxies.drainTime
	for _, g := range l.groups {
		bound = max(bound, bound+g.bound-actionTimeout)
	}
	return bound
}

func (l *loop) allEnded() bool {
	return !slices.ContainsFunc(l.groups, func(g *group) bool { return !g.ended || !g.spread.finished() || !l.speaker.finished(g) })
}

// heard passes a peer's news to the machine of each group.
func (l *loop) heard(n peers.News) {
	for _, g := range l.groups {
		if ev, ok := n.For(g.name); ok {
			l.step(g, ev)
		}
	}
}

// linked tells the machines which peers have a channel to this node.
func (l *loop) linked(ev election.Linked) {
	if ev.Up || !l.peers.Stands(peers.Key{Node: ev.Node, Boot: ev.Boot}) { // otherwise there is another connection
		l.stepAll(ev)
	}
}

// said passes a peer's message to the group concerned.
func (l *loop) said(ev peers.Said) {
	for _, g := range l.groups {
		switch t := ev.Talk; {
		case g.name != t.Group:
		case t.Message != nil:
			g.log.Debug("handover: hears", "peer", ev.From.Node, "message", t.Message.Kind.String(), "text", t.Message.Text)
			l.step(g, election.Said{Node: ev.From.Node, Boot: ev.From.Boot, Message: *t.Message})
		case t.Spread != nil:
			g.spread.hear(ev.From, *t.Spread)
		case t.Flows != nil:
			g.layer4.keepFlows(t.Flows)
		default:
			for key := range g.wheres {
				if key.Node == ev.From.Node {
					delete(g.wheres, key)
				}
			}
			if len(g.wheres) < peers.Max {
				g.wheres[ev.From] = t.Where
				g.tester.meet(ev.From, t.Where)
			}
		}
	}
}

// introduce returns the first messages to each peer.
func (l *loop) introduce() (all []peers.Talk) {
	for _, g := range l.groups {
		t, err := g.whereabouts()
		if err != nil {
			g.log.Warn("peers cannot forward to this node", "err", err)
			continue
		}
		all = append(all, t)
	}
	return all
}

// heardBeside passes a peer's message that is not for the election to its group. It is safe for concurrent use.
func (l *loop) heardBeside(from peers.Key, t peers.Talk) error {
	for _, g := range l.groups {
		switch {
		case g.name != t.Group:
		case t.Probe != nil:
			g.tester.heard(from, *t.Probe)
		default:
			return g.clients.heard(from, t.Clients)
		}
	}
	return nil
}
