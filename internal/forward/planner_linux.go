package forward

import (
	"cmp"
	"errors"
	"reflect"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/forward/handover"
	"github.com/tandem-lb/tandem/internal/forward/nat"
)

// orphanTime is how long a host can keep connections without a keeper, whatever proxy.orphan_time says: its kernel
// drops the VIPs soon after (vip.MutedLease).
const orphanTime = 45 * time.Second

// portDelay is how much later than its neighbour a port of a switch may forward again. Spanning tree takes 30 s.
const portDelay = 35 * time.Second

// noticeTime is the longest that the active needs to notice that it is cut off, even while failover is damped.
const noticeTime = 5 * time.Second

// pathWait is how long a table for the election waits until its peer has said where to forward to. The adverts of a
// keeper that has just started arrive before that message.
const pathWait = time.Second

// renewAfter is how long after its Lifetime a table is replaced. It knows connections for a minute beyond that, and an
// ordered drain is over by then.
const renewAfter = 15 * time.Second

// Planner decides what one VIP group forwards. One goroutine owns it. Its zero value is ready.
type Planner struct {
	now time.Time
	in  Input
	out Output

	plan   Plan   // the last one
	result Result // the last one
	table  *Table
	direct *Direct
	nat    *nat.Plan
	serial uint64    // of the newest table
	opened time.Time // when it was planned

	prepare    *election.Prepare // the election's wish for a table; nil: it has none
	prepareSeq uint64            // the plan whose result answers it; 0: it is answered, or waits for the path
	prepareBy  time.Time         // it waits for the path until then; zero: it does not wait
	lastActive election.Peer     // the peer that was last heard as the active
	watch      Watch
	awaited    []Watch       // hosts that have not answered since this balancer was cut off; their ports may only be late
	cutOffAt   time.Time     // when Input.CutOff was last set while no host was watched
	servedAt   time.Time     // when this balancer was last the active, and not known to be cut off
	losses     []pendingLoss // at most one for each peer

	drain  drain
	spread spread
	routes routes
}

// pendingLoss waits for a plan to be in force.
type pendingLoss struct {
	Loss
	seq uint64
}

// SetDirect sets what goes straight to backends from the next plan on.
func (p *Planner) SetDirect(d *Direct) {
	if !reflect.DeepEqual(d, p.direct) {
		p.direct = d
	}
}

// SetNAT sets what is translated from the next plan on.
func (p *Planner) SetNAT(n *nat.Plan) {
	if !reflect.DeepEqual(n, p.nat) {
		p.nat = n
	}
}

// Applied takes in the result of a plan.
func (p *Planner) Applied(r Result) { p.result = r }

// Result returns the last result.
func (p *Planner) Result() Result { return p.result }

// HostGone says that a watched host does not answer.
func (p *Planner) HostGone(w Watch) {
	if w == p.watch && w.Node != "" {
		p.lose(w.Node)
	}
}

// Plan returns what to do at now. Call it after each event, and several times a second.
func (p *Planner) Plan(now time.Time, in Input) Output {
	p.now, p.in, p.out = now, in, Output{}
	if in.CutOff && p.watch.Node == "" { // a watched host has fallen silent while this balancer could still hear
		p.cutOffAt = now
	}
	if p.active() && !in.CutOff && !in.Election.Fenced {
		p.servedAt = now
	}
	p.trackPeers()
	for _, a := range in.Actions {
		p.handle(a)
	}
	if active := p.peer(in.Election.Active); !active.Silent {
		p.lastActive = active
	}
	p.beginHandover()
	p.endWatch()
	p.awaited = slices.DeleteFunc(p.awaited, p.endWait)
	p.chooseTable()
	p.renewTable()
	p.beginWatch()
	p.expectTakeover()
	p.shareOut()
	p.out.Routes = p.planRoutes()
	p.report()
	p.finishPlan()
	p.answerApplied()
	p.out.Watch, p.out.Carries = p.watch, p.table.shared()
	p.advanceDrain()
	return p.out
}

// advanceDrain decides what becomes of this balancer's own connections.
func (p *Planner) advanceDrain() {
	st := &p.in.Election
	p.out.Connections = p.drain.advance(drainFacts{
		state: st.State, hasVIPs: p.in.HasVIPs, successor: st.Active != "" && !p.active(), broken: p.in.Paths[st.Active].Broken != "",
		routed: p.in.ECMP, spreads: p.spreads(), shares: p.table.shared(),
		keeps: p.keepsConnections(), mayKeep: p.mayKeepConnections(), leaves: p.leaves(),
	})
	if p.drain.needsNoWait() {
		p.emit(election.Connections{Left: 0})
	}
}

func (p *Planner) emit(ev election.Event) { p.out.Events = append(p.out.Events, ev) }

func (p *Planner) active() bool { return p.in.Election.State == election.Active }

// peer returns what the election knows of a node. One that it does not know is silent.
func (p *Planner) peer(node string) election.Peer {
	if i := slices.IndexFunc(p.in.Election.Peers, func(e election.Peer) bool { return e.Node == node }); i >= 0 {
		return p.in.Election.Peers[i]
	}
	return election.Peer{Node: node, Silent: true}
}

// present reports whether a peer is heard and on the VIPs' segment. Adverts may arrive over another network from one
// that is cut off there, and then say that it is in fault.
func (p *Planner) present(node string) bool {
	peer := p.peer(node)
	return !peer.Silent && peer.State != election.Fault
}

// handle takes in an action of the election.
func (p *Planner) handle(a election.Action) {
	switch a := a.(type) {
	case election.Prepare:
		p.prepare, p.prepareSeq, p.prepareBy = &a, 0, p.now.Add(pathWait)
	case election.Forget:
		p.endHandover()
	case election.DrainProxy:
		p.drain.begin()
	case election.ResumeProxy:
		p.drain.cancel()
	case election.Changed:
		if a.To == election.Active {
			p.tookOver(a.Reason)
		}
	}
}

// beginHandover plans a new table towards the node that hands over, even if there is one: only a new one knows exactly
// which connections are here.
func (p *Planner) beginHandover() {
	if p.prepareBy.IsZero() {
		return
	}
	a := p.prepare
	if p.in.Paths[a.Node].Boot != a.Boot {
		if p.now.After(p.prepareBy) {
			p.emit(election.Prepared{Token: a.Token, Err: errors.New(a.Node + " has not said where to forward to")})
			p.prepare, p.prepareBy = nil, time.Time{}
		}
		return
	}
	p.prepareSeq, p.prepareBy, p.watch = p.plan.Seq+1, time.Time{}, Watch{}
	if p.table.shared() && slices.Contains(p.table.names(), a.Node) {
		p.spread.main = a.Node
		p.open(p.sharedTable(p.members()))
		return
	}
	p.open(p.tableTo(a.Node, a.For))
}

// prepared reports whether the present table is one that the election has asked for.
func (p *Planner) prepared() bool { return p.prepare != nil && p.prepareBy.IsZero() }

// endHandover decides what becomes of that table. The election knows only the other node's keeper, and the connections
// may outlive it. So the table goes only if the keeper that began the drain is still heard, and has thus ended it.
func (p *Planner) endHandover() {
	ended, prepared := p.prepare, p.prepared()
	p.prepare, p.prepareSeq, p.prepareBy = nil, 0, time.Time{}
	if !prepared || p.table.shared() || !p.active() { // a backup keeps it as its standby table
		return
	}
	peer := p.peer(ended.Node)
	interrupted := peer.HasVIP && peer.State != election.Draining // it has taken the VIPs back, and was cut off then
	switch {
	case !peer.Silent && peer.Boot == ended.Boot && !interrupted:
		p.table = nil
		if !p.present(ended.Node) {
			p.addLoss(Loss{Node: ended.Node})
		}
	case p.watchTarget():
		p.open(p.tableTo(ended.Node, p.in.DrainTime)) // the old one would forget this node's connections during the watch
	default:
		p.lose(ended.Node)
	}
}

// tookOver decides what becomes of the connections of the former active. They are gone only if it has released the VIPs.
func (p *Planner) tookOver(why election.Reason) {
	if p.prepared() { // the end of that handover decides
		return
	}
	if target := p.table.target(); !p.table.shared() || target == why.Node {
		watched := !p.released(target) && p.watchTarget()
		if !watched && !p.table.shared() {
			p.table = nil
		}
	}
	replaced := why.Why == election.WhyActiveSilent || why.Why == election.WhyYielded
	switch {
	case !replaced || p.watch.Node == why.Node:
	case p.released(why.Node):
		p.addLoss(Loss{Node: why.Node, ExceptBoot: p.peer(why.Node).Boot})
	default:
		p.addLoss(Loss{Node: why.Node})
	}
}

// released reports whether a peer has yielded or stopped, and has taken the VIPs off its host. A keeper that has restarted
// since it had them does not know that yet.
func (p *Planner) released(node string) bool {
	peer := p.peer(node)
	restarted := !peer.Silent && p.lastActive.Node == node && p.lastActive.Boot != peer.Boot
	yields := peer.Priority == 0 && peer.State != election.Fault
	return yields && !peer.HasVIP && !restarted
}

// likelyHolder returns the peer that most likely has connections which this balancer lacks, or "" if none needs a table.
func (p *Planner) likelyHolder() string {
	st := &p.in.Election
	if st.Active != "" || len(st.Peers) == 0 || p.table.shared() {
		return st.Active
	}
	peers := slices.DeleteFunc(slices.Clone(st.Peers), p.longGone)
	holders := slices.DeleteFunc(slices.Clone(peers), func(e election.Peer) bool { return !e.HasVIP })
	switch {
	case len(holders) > 0:
		return slices.MaxFunc(holders, func(a, b election.Peer) int { return cmp.Compare(a.Epoch, b.Epoch) }).Node
	case p.in.HasVIPs && p.table == nil && len(peers) > 0: // this balancer is cut off, so the best backup may have taken over unheard
		return slices.MaxFunc(peers, func(a, b election.Peer) int {
			return cmp.Or(cmp.Compare(a.Priority, b.Priority), a.Addr.Compare(b.Addr))
		}).Node
	}
	return ""
}

// longGone reports whether a peer had fallen silent well before this balancer was cut off, and no table waits for it any
// more. It cannot have taken over since, and the connections that it once had are given up.
func (p *Planner) longGone(peer election.Peer) bool {
	return peer.Silent && p.table.target() != peer.Node && p.servedAt.After(peer.Heard.Add(peer.Patience+noticeTime))
}

// canForwardTo reports whether a self-test has shown that packets pass between this balancer and a peer.
func (p *Planner) canForwardTo(node string) bool {
	return p.in.CannotForward == "" && p.in.Paths[node].Tested && p.in.Paths[node].Broken == ""
}

// chooseTable plans the peer table. The package comment has the reasons for one.
func (p *Planner) chooseTable() {
	st := &p.in.Election
	p.chooseMain()
	switch members, holder := p.members(), p.likelyHolder(); {
	case p.prepared() && !p.table.shared():
		p.keep(p.tableTo(p.prepare.Node, p.prepare.For))
	case p.spreadsWith(members):
		if p.table.shared() && p.now.Sub(p.opened) >= sharedLifetime/2 {
			p.open(p.sharedTable(members))
		}
		p.keep(p.sharedTable(members))
	case st.State == election.Active, st.State == election.Init:
	case p.table.shared() && p.table.target() == holder: // it has stopped sharing, and this node's connections go on
	case p.canForwardTo(holder):
		// It may have to know this node's connections for two drains: while they end here, and after a takeover
		// meanwhile, for as long as those of the other node last.
		p.keep(p.tableTo(holder, min(2*p.in.DrainTime, handover.MaxDrain)))
	}
	if t := p.table; t != nil && t.Device != p.in.Device {
		moved := *t
		moved.Device = p.in.Device
		p.open(&moved)
	}
}

// renewTable replaces a table towards one peer before it forgets this balancer's connections, since a drain may last for
// any time.
func (p *Planner) renewTable() {
	switch t := p.table; {
	case t == nil || t.Shared:
	case p.in.Election.State == election.Backup: // it has no connections
		p.opened = p.now
	case p.now.Sub(p.opened) >= t.Lifetime+renewAfter:
		p.open(new(*t))
	}
}

// tableTo describes a table towards one peer that takes no new connections.
func (p *Planner) tableTo(node string, lifetime time.Duration) *Table {
	m := p.in.Paths[node].Member
	m.Node = node
	return &Table{Device: p.in.Device, Members: []Member{m}, HTTP3: p.in.HTTP3, Lifetime: lifetime}
}

// keep plans t, unless the present table is the same.
func (p *Planner) keep(t *Table) {
	if p.table != nil {
		t.Serial = p.table.Serial
	}
	if !t.equal(p.table) {
		p.open(t)
	}
}

// open plans t in place of the present table.
func (p *Planner) open(t *Table) {
	if t.several() && !slices.Equal(t.names(), p.table.names()) {
		p.spread.changed = p.now
	}
	p.serial++
	t.Serial = p.serial
	p.table, p.opened = t, p.now
}

// beginWatch watches the first member of a shared table when it stops taking part.
func (p *Planner) beginWatch() {
	if p.active() && p.table.shared() && p.watch.Node == "" && !p.takesPart(p.table.target()) && !p.watchTarget() && !p.present(p.table.target()) {
		p.lose(p.table.target())
	}
}

// expectTakeover lets the active on a stalling network forward to a peer that may soon take over unheard. The clients
// may then go back and forth between the two.
func (p *Planner) expectTakeover() {
	if !p.active() || p.table != nil || p.in.DampedWait == 0 {
		return
	}
	for _, peer := range p.in.Election.Peers {
		silence := p.now.Sub(peer.Heard)
		stalls := silence > p.in.DampedWait/2 && silence < p.in.PauseTime
		if stalls && !p.released(peer.Node) && p.canForwardTo(peer.Node) {
			p.open(p.tableTo(peer.Node, p.in.DrainTime))
			if !p.watchTarget() {
				p.table = nil
			}
			return
		}
	}
}

// watchTarget begins to watch the table's first member. It returns false if no packet would get there.
func (p *Planner) watchTarget() bool {
	if p.table == nil { // the host has just been given up
		return false
	}
	m := p.table.Members[0]
	inForce := p.result.Target == m.Node || p.table.several() && p.result.Target != ""
	if len(m.Addrs) == 0 || !inForce && (p.table.shared() || p.result.TableErr != nil) {
		return false
	}
	// On a stalling network, or with ECMP, a client's next packet may go straight to the host, although it has been reset here.
	resetIdle := p.in.DampedWait == 0 && !p.in.ECMP && !p.mayBeLate(m.Node)
	p.watch = Watch{Node: m.Node, Addr: m.Addrs[0], Since: p.now, ResetIdle: resetIdle}
	return true
}

// endWatch ends the watch when its reason is over, or when the host's connections must have ended.
func (p *Planner) endWatch() {
	w := p.watch
	if w.Node == "" {
		return
	}
	peer, path := p.peer(w.Node), p.in.Paths[w.Node]
	back := !peer.Silent && peer.Heard.After(w.Since.Add(p.in.DampedWait)) // a stall ends with old adverts
	limit := min(orphanTime, p.in.DrainTime)
	saidEmpty := !peer.HasVIP && path.Empty && path.Boot == peer.Boot
	if saidEmpty && peer.Silent { // had it taken over unheard, its keeper would be heard as soon as its host answers
		limit = min(limit, peer.Heard.Sub(w.Since)+noticeTime)
	}
	// A backup that shares connections drains without telling the election when it is stopped.
	if back || p.reports(w.Node) && p.spread.peers[w.Node].at.After(w.Since) {
		limit = p.in.DrainTime
	}
	// The peer may have claimed the VIPs since its report, unless it knows of this balancer's claim and has none.
	empty := saidEmpty && peer.Epoch >= p.in.Election.Epoch
	switch {
	case !p.active(), p.table.shared() && p.takesPart(w.Node) && p.spread.peers[w.Node].at.After(w.Since):
		p.watch = Watch{}
	case back && empty, p.now.Sub(w.Since) > max(limit, p.in.PauseTime):
		p.lose(w.Node)
	}
}

// endWait reports whether the wait for a late port is over, and then gives up the connections that cannot go on.
func (p *Planner) endWait(w Watch) bool {
	switch peer := p.peer(w.Node); {
	case peer.Heard.After(w.Since): // it drains its idle ones, unless it has restarted
		p.addLoss(Loss{Node: w.Node, ExceptBoot: peer.Boot})
	case p.active() && p.now.Sub(w.Since) > portDelay: // only the active can tell the clients
		p.addLoss(Loss{Node: w.Node})
	default:
		return false
	}
	return true
}

// mayBeLate reports whether this balancer has been cut off since it last heard a peer, whose port may then only be late.
func (p *Planner) mayBeLate(node string) bool { return p.cutOffAt.After(p.peer(node).Heard) }

// lose gives up the connections of a peer.
func (p *Planner) lose(node string) {
	if w := p.watch; w.Node == node && p.mayBeLate(node) {
		p.awaited = append(slices.DeleteFunc(p.awaited, func(old Watch) bool { return old.Node == node }), w)
	} else {
		p.addLoss(Loss{Node: node})
	}
	p.watch = Watch{}
	if p.table.several() {
		p.spread.lost = node
	}
	p.spread.drop(node, p.now)
	if !p.table.several() {
		p.table = nil
	}
}

func (p *Planner) addLoss(l Loss) {
	p.losses = slices.DeleteFunc(p.losses, func(old pendingLoss) bool { return old.Node == l.Node })
	p.losses = append(p.losses, pendingLoss{l, p.plan.Seq + 1})
}

// finishPlan gives the plan a new number if it has changed, or if a loss waits for it.
func (p *Planner) finishPlan() {
	old := p.plan
	p.plan.Table, p.plan.Slots, p.plan.Direct, p.plan.NAT, p.plan.Active = p.table, p.spread.slots, p.direct, p.natPlan(), p.active()
	p.plan.TookOver, p.plan.ECMP = p.active() && p.in.Election.Reason.Node != "", p.in.ECMP
	p.plan.InUse = p.in.HasVIPs || p.in.ECMP
	awaited := slices.ContainsFunc(p.losses, func(l pendingLoss) bool { return l.seq > old.Seq })
	if awaited || old.Table != p.plan.Table || old.Direct != p.plan.Direct || old.NAT != p.plan.NAT || old.Active != p.plan.Active || !slices.Equal(old.Slots, p.plan.Slots) {
		p.plan.Seq++
	}
	p.out.Plan = p.plan
}

// natPlan returns what is translated. A balancer that drains relays to the active, until the VIPs have left it.
func (p *Planner) natPlan() *nat.Plan {
	st := &p.in.Election
	if p.nat == nil || st.State != election.Draining || !p.in.HasVIPs || len(p.in.Paths[st.Active].Addrs) == 0 {
		return p.nat
	}
	relaying := *p.nat
	if relaying.Relay = p.in.Paths[st.Active].Addrs; reflect.DeepEqual(&relaying, p.plan.NAT) {
		return p.plan.NAT
	}
	return &relaying
}

// answerApplied passes on what has waited for a plan to be in force.
func (p *Planner) answerApplied() {
	if p.prepareSeq != 0 && p.result.Seq >= p.prepareSeq {
		p.prepareSeq = 0
		p.emit(election.Prepared{Token: p.prepare.Token, Err: p.result.TableErr})
	}
	p.losses = slices.DeleteFunc(p.losses, func(l pendingLoss) bool {
		if l.seq > p.result.Seq {
			return false
		}
		p.out.Lost = append(p.out.Lost, l.Loss)
		return true
	})
}
