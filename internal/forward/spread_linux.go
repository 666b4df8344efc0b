package forward

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/forward/slots"
	"github.com/tandem-lb/tandem/internal/sys/plural"
)

const (
	reportInterval = time.Second
	// reportLifetime is how old a peer's last report may be.
	reportLifetime = 5 * time.Second
	// sharedLifetime is how long a shared table knows this node's connections. It is replaced after half of that.
	sharedLifetime = 10 * time.Minute
	// warmUpTime is how long a balancer that begins to serve gets no connections because it sees fewer backends than
	// the other one. After that, its fitness counts.
	warmUpTime = 10 * time.Second
	// pinTime is how long the slots of a table with several members stay as they are after the members or the active
	// have changed. By then each member has reported its connections.
	pinTime = time.Second
)

// spread is a Planner's state for VIPs whose connections all balancers carry.
type spread struct {
	// since is when sharing was first configured; zero: never. If it is turned off again, the tables stay for the
	// connections that exist.
	since time.Time
	peers map[string]peerReport // at most election.MaxPeers
	main  string                // the first member of the table, now or soon
	lost  string                // the last balancer that this one, as the active, has given up

	wasActive bool
	changed   time.Time // when the members changed, or this node became active
	idleAt    time.Time // when this node was last excluded

	slots  slots.Table
	shares string // what the active says that the slots are made of
	why    string // why the active shares nothing
	alone  string // why no other balancer shares with this one

	cachedShares string
	cachedSlots  slots.Table

	sent   Report
	sentAt time.Time
}

// peerReport is the last report of a peer.
type peerReport struct {
	Report
	at     time.Time
	lostAt time.Time // when its connections were given up; zero: it has come back since
}

// Reported takes in a peer's report. It returns whether that says anything new.
func (p *Planner) Reported(now time.Time, node string, r Report) bool {
	s := &p.spread
	old, known := s.peers[node]
	if s.since.IsZero() || !known && len(s.peers) >= election.MaxPeers {
		return false
	}
	s.peers[node] = peerReport{r, now, old.lostAt}
	p.routes.reported(node, r.Metric)
	return old.Report != r
}

// drop gives up a peer's connections, and stops forwarding to it until it reports again.
func (s *spread) drop(node string, now time.Time) {
	if r, known := s.peers[node]; known && r.lostAt.IsZero() {
		r.lostAt, r.Connections = now, 0
		s.peers[node] = r
		s.slots = s.slots.Without(node)
	}
}

// slotsOf returns the slots that follow from shares.
func (s *spread) slotsOf(shares string) slots.Table {
	if shares != s.cachedShares {
		s.cachedShares, s.cachedSlots = shares, slots.New(parseShares(shares))
	}
	return s.cachedSlots
}

// spreads reports whether the configuration wants all balancers to carry connections.
func (p *Planner) spreads() bool { return p.in.Spread || p.in.ECMP }

// trackPeers notes which peers are lost, and which have come back.
func (p *Planner) trackPeers() {
	s := &p.spread
	if s.since.IsZero() && p.spreads() {
		s.since, s.peers = p.now, make(map[string]peerReport)
	}
	if s.wasActive != p.active() {
		s.wasActive, s.changed = p.active(), p.now
	}
	if p.in.Excluded != "" {
		s.idleAt = p.now
	}
	for node, r := range s.peers {
		switch {
		case p.now.Sub(r.at) > orphanTime && !slices.Contains(p.table.names(), node):
			delete(s.peers, node)
		case !r.lostAt.IsZero() && r.at.After(r.lostAt) && p.present(node):
			r.lostAt = time.Time{}
			s.peers[node] = r
		}
	}
	if p.present(s.lost) {
		s.lost = ""
	}
	if lost := s.peers[s.main].Lost; lost != s.main && !p.present(lost) {
		s.drop(lost, p.now) // routers send its clients here, too, and the active resets them
	}
}

// reports says whether a peer wants to share, and has said so recently.
func (p *Planner) reports(node string) bool {
	r := p.spread.peers[node]
	return r.Spreads && r.lostAt.IsZero() && p.now.Sub(r.at) <= reportLifetime
}

func (p *Planner) takesPart(node string) bool { return p.reports(node) && p.present(node) }

// mayHaveConnections reports whether a peer has shared, and can be forwarded to.
func (p *Planner) mayHaveConnections(node string) bool {
	r := p.spread.peers[node]
	_, reachable := p.in.Paths[node]
	return r.Spreads && r.lostAt.IsZero() && p.now.Sub(r.at) <= orphanTime && reachable
}

// chooseMain chooses the table's first member. For a backup it is the active. The active keeps the one that it has,
// until another member falls silent.
func (p *Planner) chooseMain() {
	s, inTable := &p.spread, p.table.names()
	if !p.active() && p.reports(p.in.Election.Active) {
		s.main = p.in.Election.Active
	}
	var candidates []string
	for node := range s.peers {
		if p.mayHaveConnections(node) {
			candidates = append(candidates, node)
		}
	}
	slices.Sort(candidates)
	choose := func(fits func(string) bool) {
		if i := slices.IndexFunc(candidates, fits); i >= 0 {
			s.main = candidates[i]
		}
	}
	switch {
	case p.watch.Node != "" && p.table.shared():
	case p.active() && p.table.several() && p.takesPart(s.main):
		choose(func(node string) bool { return slices.Contains(inTable, node) && !p.takesPart(node) })
	case p.reports(s.main), p.table.several() && p.mayHaveConnections(s.main):
	default:
		choose(func(node string) bool { return slices.Contains(inTable, node) || p.reports(node) })
	}
}

// members returns the main peer and all others whose connections may still live; none if the main peer is lost.
func (p *Planner) members() []string {
	s := &p.spread
	if _, reachable := p.in.Paths[s.main]; !reachable || !s.peers[s.main].lostAt.IsZero() {
		return nil
	}
	members := []string{s.main}
	for _, node := range slices.Sorted(maps.Keys(s.peers)) {
		if node != s.main && p.mayHaveConnections(node) {
			members = append(members, node)
		}
	}
	return members
}

// spreadsWith reports whether there should be a shared table with these members. It also removes one that has only
// lost members left.
func (p *Planner) spreadsWith(members []string) bool {
	if len(members) == 0 {
		if p.table.shared() && !p.prepared() {
			p.table = nil
		}
		return false
	}
	return p.in.CannotForward == "" && (p.takesPart(members[0]) || len(members) > 1 || p.table.several())
}

func (p *Planner) sharedTable(members []string) *Table {
	if len(members) == 0 {
		members = []string{p.spread.main}
	}
	t := &Table{Device: p.in.Device, Shared: true, Ports: p.in.Ports, HTTP3: p.in.HTTP3, Lifetime: sharedLifetime}
	for _, node := range members {
		t.Members = append(t.Members, p.in.Paths[node].Member)
	}
	return t
}

// presentPeers returns the peers that are heard and on the segment.
func (p *Planner) presentPeers() []election.Peer {
	return slices.DeleteFunc(slices.Clone(p.in.Election.Peers), func(e election.Peer) bool { return !p.present(e.Node) })
}

// cannotCarry says why this node could not carry connections that another balancer gives it; "" if it could.
func (p *Planner) cannotCarry() string {
	s, in := &p.spread, &p.in
	switch theirs := s.peers[s.main].BackendsUp; {
	case !p.spreads():
		return "spread is off in its configuration"
	case in.Stopping:
		return "it is stopping"
	case in.Excluded != "":
		return in.Excluded
	case in.BackendsUp < theirs && p.now.Sub(s.idleAt) < warmUpTime:
		return fmt.Sprintf("it sees %s up, and %s sees %d", plural.Count(in.BackendsUp, "backend"), s.main, theirs)
	case in.CannotForward != "":
		return in.CannotForward
	case p.result.TableErr != nil:
		return "it has no forward table: " + p.result.TableErr.Error()
	case !p.table.shared() || p.result.Target == "":
		return "its forward table is not in force yet"
	case !p.result.HasVIPs:
		return p.noVIPs()
	}
	for _, peer := range p.presentPeers() {
		switch path := in.Paths[peer.Node]; {
		case !slices.Contains(p.table.names(), peer.Node):
		case !path.Tested:
			return "forwarding to it is being tested"
		case path.Broken != "":
			return "packets that " + peer.Node + " forwards to it do not arrive: " + path.Broken
		}
	}
	return ""
}

// noVIPs says why the VIPs are not on the loopback interface.
func (p *Planner) noVIPs() string {
	if p.result.VIPErr != nil {
		return p.result.VIPErr.Error()
	}
	return "it does not have the VIPs yet"
}

// carriers returns this node and the others, from which the shares are computed. alone says why no other one shares.
func (p *Planner) carriers() (own slots.Carrier, others []slots.Carrier, alone string) {
	own = slots.Carrier{Name: p.in.Node, Weight: p.in.Weight, Fitness: p.in.Election.Fitness, Not: p.cannotCarry()}
	for _, peer := range p.presentPeers() {
		if !p.reports(peer.Node) {
			return own, nil, peer.Node + " does not spread connections: spread is off in its configuration"
		}
		r := p.spread.peers[peer.Node]
		c := slots.Carrier{Name: peer.Node, Weight: r.Weight, Fitness: peer.Fitness}
		switch {
		case r.Excluded != "":
			c.Not = peer.Node + ": " + r.Excluded
		case peer.Fitness == 0 || peer.LastResort && peer.Fitness < own.Fitness: // its adverts may arrive while its reports do not
			c.Not = peer.Node + " cannot serve"
		}
		others = append(others, c)
	}
	if len(others) == 0 {
		alone = "no other balancer is there"
	}
	return own, others, alone
}

// shareOut decides which balancer the new connections of each client go to.
func (p *Planner) shareOut() {
	s := &p.spread
	if s.since.IsZero() {
		return
	}
	own, others, alone := p.carriers()
	s.alone, s.why, s.shares = alone, "", ""
	switch {
	case !p.active():
		s.slots = p.slotsOfBackup()
	case p.in.Spread || p.table.several():
		s.slots = p.slotsOfActive(own, others)
	default: // routers share the clients out
		s.slots = nil
	}
	if !p.table.shared() {
		s.slots = nil
	}
}

// slotsOfBackup follows the active. In a pair a backup keeps every new connection that reaches it.
func (p *Planner) slotsOfBackup() slots.Table {
	s := &p.spread
	switch shares := s.peers[s.main].Shares; {
	case !p.table.several():
		return nil
	case shares == "": // the main peer is no longer active
		return s.slots
	case !p.in.ECMP: // for the case that this node takes over
		return s.slotsOf(shares).Without(s.main)
	case len(parseShares(shares)) > 1: // routers send new clients here, too
		return s.slotsOf(shares)
	}
	return nil
}

// slotsOfActive shares the clients among those that can carry them, and notes what the others are told of it.
func (p *Planner) slotsOfActive(own slots.Carrier, others []slots.Carrier) slots.Table {
	s := &p.spread
	if s.why = cmp.Or(s.alone, own.Not); s.why == "" && !slices.ContainsFunc(others, canCarry) {
		s.why = others[0].Not
	}
	if p.table.several() && p.givesWay() && slices.ContainsFunc(others, canCarry) {
		// No slot may move now: the successor finds by them the connections that are too young to be pinned.
		s.shares = s.sent.Shares
		return p.keptSlots(others)
	}
	if s.why != "" {
		s.shares = formatShares([]slots.Member{{Name: own.Name, Weight: 1}})
		return nil
	}
	s.shares = formatShares(slots.Members(append(others, own)...))
	if !p.table.several() || p.now.Sub(s.changed) >= pinTime {
		return s.slotsOf(s.shares)
	}
	return p.keptSlots(others)
}

func canCarry(c slots.Carrier) bool { return c.Not == "" }

// givesWay reports whether this node wants the others to have all clients.
func (p *Planner) givesWay() bool { return p.in.Stopping || p.in.Excluded != "" }

// keptSlots returns the present slots, without the members that cannot carry connections.
func (p *Planner) keptSlots(others []slots.Carrier) slots.Table {
	kept := p.spread.slots
	for _, node := range p.table.names() {
		if !slices.ContainsFunc(others, func(c slots.Carrier) bool { return c.Name == node && canCarry(c) }) {
			kept = kept.Without(node)
		}
	}
	return kept
}

// slotsGiven returns how many slots belong to others.
func (p *Planner) slotsGiven() (n int) {
	for _, node := range p.table.names() {
		n += len(p.spread.slots.Of(node))
	}
	return n
}

// report tells the peers what this node can do, if that has changed or a second has passed.
func (p *Planner) report() {
	s := &p.spread
	if s.since.IsZero() {
		return
	}
	r := Report{
		Spreads: p.spreads(), Excluded: p.cannotCarry(), Weight: p.in.Weight, Connections: s.sent.Connections,
		BackendsUp: p.in.BackendsUp, Shares: s.shares, Metric: p.routes.reportedMetric(), Lost: s.lost,
	}
	if p.active() {
		r.SlotsGiven = p.slotsGiven()
	}
	if r != s.sent || p.now.Sub(s.sentAt) >= reportInterval {
		r.Connections = p.in.Connections
		s.sent, s.sentAt, p.out.Report = r, p.now, &r
	}
}

// keepsConnections reports whether this node's connections can go on while another one is active, which then forwards
// their packets.
func (p *Planner) keepsConnections() bool {
	return p.table.shared() && p.spread.peers[p.spread.main].Spreads && p.cannotCarry() == "" && !p.in.Maintenance
}

// mayKeepConnections reports whether a balancer that has just adopted its connections may soon do so.
func (p *Planner) mayKeepConnections() bool {
	return p.spreads() && p.in.Election.Reason.Why == election.WhyAdopted && !p.in.Stopping && p.now.Sub(p.spread.since) < reportLifetime
}

// leaves reports whether this node, which is not active, should end the connections that it carries. Without an
// active, the whole network may be down, and the keepalive of a drain would cut clients that cannot answer.
func (p *Planner) leaves() bool {
	unwanted := p.givesWay() || !p.spreads()
	hasSuccessor := p.in.Election.Active != ""
	return p.table.shared() && !p.active() && (p.in.Stopping || unwanted && hasSuccessor)
}

func percent(n int) int { return (100*n + slots.Slots/2) / slots.Slots }

// Status returns how the connections are shared as of the last plan, or nil without spread = true.
func (p *Planner) Status() *status.Spread {
	if !p.in.Spread {
		return nil
	}
	s := &p.spread
	own := status.Carrier{Node: p.in.Node, Connections: int64(p.in.Connections)}
	out, table := &status.Spread{Why: s.why}, s.slots
	if p.active() {
		out.On, own.Percent = p.slotsGiven() > 0, 100-percent(p.slotsGiven())
	} else {
		main := s.peers[s.main]
		if out.On = main.SlotsGiven > 0; !out.On {
			out.Why = cmp.Or(s.alone, p.cannotCarry(), p.in.Election.Active+" shares no connections")
		}
		if main.Shares != "" {
			table = s.slotsOf(main.Shares)
			own.Percent = percent(len(table.Of(own.Node)))
		}
	}
	out.Carriers = []status.Carrier{own}
	for _, node := range slices.Sorted(maps.Keys(s.peers)) {
		if node != s.main && !p.reports(node) {
			continue
		}
		c := status.Carrier{Node: node, Connections: int64(s.peers[node].Connections), Percent: percent(len(table.Of(node)))}
		if node == s.main && !p.table.several() {
			c.Percent = 100 - own.Percent
		}
		if out.On && c.Percent == 0 {
			c.Why = s.peers[node].Excluded
		}
		out.Carriers = append(out.Carriers, c)
	}
	return out
}
