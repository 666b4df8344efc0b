package election

import (
	"fmt"
	"time"

	"github.com/tandem-lb/tandem/election/quorum"
)

const (
	maxWitnesses = 3
	maxVoters    = maxNodes + maxWitnesses
)

// simVotes are the voters of a world: first its nodes, then the witnesses. The hooks of the simulation do nothing if it
// is nil.
type simVotes struct {
	w      *world
	names  []string
	voters []simVoter
	cut    [maxNodes][maxVoters]struct{ there, back bool } // between nodes and witnesses
}

type simVoter struct {
	voter *quorum.Voter // nil for a witness that is down
	rate  float64       // of a witness's clock
}

// simFence is the kernel's part: it lets packets for the VIP in until a deadline, whatever becomes of the keeper.
type simFence struct {
	hold     Hold
	until    time.Time // hold.Until by the world's clock
	orphaned time.Time // until then the address of a dead keeper takes packets as the owner
	gave     bool      // it has told another node to take over, and has not been active or released the VIP since
}

func (f *simFence) set(g *simGroup, h Hold) {
	f.hold, f.until = h, g.w.now.Add(g.real(h.Until.Sub(g.clock())))
}

// leftBehind is the end of the keeper. The host may live on, and the address with it.
func (f *simFence) leftBehind(g *simGroup) {
	if g.held && !f.hold.Drain {
		f.orphaned = later(f.orphaned, f.until)
	}
	*f = simFence{orphaned: f.orphaned}
}

func (g *simGroup) passesFence() bool { return g.w.votes == nil || g.fence.until.After(g.w.now) }

// leased reports whether the kernel would let this node be the owner.
func (g *simGroup) leased() bool { return g.passesFence() && !g.fence.hold.Drain }

// addVoters makes all nodes voters, and adds witnesses. No node has started yet.
func (w *world) addVoters(witnesses int) {
	s := &simVotes{w: w, voters: make([]simVoter, len(w.nodes)+witnesses)}
	w.votes = s
	for _, n := range w.nodes {
		s.names = append(s.names, n.name)
	}
	for i := range witnesses {
		s.names = append(s.names, fmt.Sprintf("w%d", i))
		s.voters[len(w.nodes)+i].rate = 0.92 + 0.16*w.rng.Float64()
		s.startVoter(len(w.nodes) + i)
	}
	for _, n := range w.nodes {
		for _, g := range n.groups {
			g.cfg.Majority = &Majority{Voters: s.names}
		}
	}
}

func (s *simVotes) isWitness(i int) bool { return i >= len(s.w.nodes) }

func (s *simVotes) clock(i int) time.Time {
	if !s.isWitness(i) {
		return s.w.nodes[i].clock()
	}
	return epochStart.Add(time.Duration(float64(s.w.now.Sub(epochStart)) * s.voters[i].rate))
}

func (s *simVotes) startVoter(i int) {
	if s != nil {
		s.voters[i].voter = quorum.NewVoter(s.names[i], s.w.rng.Uint64(), s.clock(i))
	}
}

func (s *simVotes) up(i int) bool {
	return s.voters[i].voter != nil && (s.isWitness(i) || s.w.nodes[i].up)
}

// passes reports whether requests get from a node to a voter, and whether votes get back.
func (s *simVotes) passes(n *simNode, i int) (there, back bool) {
	switch {
	case i == n.id:
		return true, true
	case s.isWitness(i):
		return !n.dumb && !s.cut[n.id][i].there, !n.deaf && !s.cut[n.id][i].back
	}
	return s.w.passes(n.id, i), s.w.passes(i, n.id)
}

// canvass carries a request to its voter, and the vote back. The vote may reach a later boot of the node.
func (s *simVotes) canvass(g *simGroup, r quorum.Request) {
	i := 0
	for s.names[i] != r.Voter {
		i++
	}
	if there, _ := s.passes(g.simNode, i); !there {
		return
	}
	s.carry(g.id, i, func() {
		if !s.up(i) {
			return
		}
		vote, ok := s.voters[i].voter.Answer(s.clock(i), r)
		if _, back := s.passes(g.simNode, i); ok && back {
			s.carry(i, g.id, func() { g.step(Voted{vote}) })
		}
	})
}

// carry loses, delays or repeats a datagram. It waits for a node that is paused.
func (s *simVotes) carry(from, to int, arrive func()) {
	w := s.w
	var deliver func()
	deliver = func() {
		if !s.isWitness(to) && w.nodes[to].paused {
			w.after(w.interval, deliver)
			return
		}
		arrive()
	}
	switch {
	case from == to:
		w.after(0, deliver)
	case !w.quiet && w.chance(w.loss): // no bound holds for losses without end
	case w.chance(w.late):
		w.after(w.upTo(3*s.lease()), deliver)
	default:
		w.after(w.upTo(w.maxDelay), deliver)
		if w.chance(w.dup) {
			w.after(w.upTo(3*s.lease()), deliver)
		}
	}
}

func (s *simVotes) lease() time.Duration { return s.w.nodes[0].groups[0].cfg.quorum().Lease }

// settleTime is what the votes add to the time until there is an active: voters that have just started, the promises to
// a lost node, and a lease time for each better node.
func (s *simVotes) settleTime() time.Duration {
	if s == nil {
		return 0
	}
	return quorum.MaxLease*11/10 + time.Duration(len(s.w.nodes)+2)*s.lease()
}

// neverTwoOwners checks that at no moment two kernels take packets for a VIP as its owner.
func (s *simVotes) neverTwoOwners() {
	if s == nil {
		return
	}
	for k := range s.w.groups {
		var owner *simGroup
		for _, n := range s.w.nodes {
			g := n.groups[k]
			if g.held && g.leased() || g.fence.orphaned.After(s.w.now) {
				if owner != nil {
					s.w.fail("%s and %s both own the VIP", owner, g)
				}
				owner = g
			}
			if g.held && g.passesFence() && g.fence.hold.Drain && !g.fenced {
				s.w.fail("%s answers for the VIP although it only drains", g)
			}
		}
	}
}

// acts checks that a node claims and announces only under its lease, and drains only after a handover.
func (s *simVotes) acts(g *simGroup, a Action) {
	if s == nil {
		return
	}
	switch a := a.(type) {
	case Claim, Announce, Unfence:
		if !g.leased() {
			s.w.fail("%s: %T without a lease", g, a)
		}
	case Tell:
		g.fence.gave = g.fence.gave || a.Message.Kind == MsgTake
	case Drain:
		if !g.fence.gave {
			s.w.fail("%s drains, but has not handed over", g)
		}
	case Changed:
		g.fence.gave = g.fence.gave && a.To == Draining
	}
}

// fault is one fault of the voters or of the ways to them.
func (s *simVotes) fault() {
	w := s.w
	i, n := w.rng.IntN(len(s.voters)), w.nodes[w.rng.IntN(len(w.nodes))]
	switch kind := w.rng.IntN(6); {
	case kind == 0:
		s.split()
	case kind == 1:
		s.heal()
	case kind == 2:
		s.isolate(n)
	case !s.isWitness(i):
		w.nodes[i].kill()
		w.nodes[i].start()
	case kind == 3:
		w.log("%s ends", s.names[i])
		s.voters[i].voter = nil
	default:
		w.log("%s starts again", s.names[i])
		s.startVoter(i)
	}
}

// isolate cuts a node off from all other voters.
func (s *simVotes) isolate(n *simNode) {
	s.w.partition(n)
	for i := range s.voters {
		s.cut[n.id][i].there, s.cut[n.id][i].back = true, true
	}
}

// split cuts the network into two sides, or cuts each direction of each link by chance.
func (s *simVotes) split() {
	w := s.w
	sides, p := w.rng.Uint(), w.rng.Float64()*0.6
	cuts := func(a, b int) bool { return sides>>a&1 != sides>>b&1 }
	if w.chance(0.5) {
		cuts = func(int, int) bool { return w.chance(p) }
	}
	for _, n := range w.nodes {
		w.away[n.id] = w.chance(0.8)
		for i, name := range s.names {
			if s.isWitness(i) {
				s.cut[n.id][i].there, s.cut[n.id][i].back = cuts(n.id, i), cuts(i, n.id)
				w.log("cut between %s and %s: %+v", n.name, name, s.cut[n.id][i])
			} else if i != n.id {
				cut := cuts(n.id, i)
				w.link(n.id, i).cut, w.wire[n.id][i] = cut, cut
				w.log("cut %s → %s: %v", n.name, name, cut)
			}
		}
	}
}

func (s *simVotes) heal() {
	s.w.heal()
	clear(s.cut[:])
}

// hasMajority reports whether a node runs, and can exchange datagrams with more than half of the voters.
func (s *simVotes) hasMajority(n *simNode) bool {
	reached := 0
	for i := range s.voters {
		if there, back := s.passes(n, i); there && back && s.up(i) {
			reached++
		}
	}
	return n.up && reached > len(s.voters)/2
}

// servesInASplit ends all faults but a split and some dead voters. Then each group must get an owner that stays, if and
// only if some node can reach a majority.
func (s *simVotes) servesInASplit() {
	w := s.w
	w.log("only a split from now on")
	s.heal()
	s.split()
	w.quiet, w.late, w.dup, w.loss = true, 0, 0, 0
	for _, n := range w.nodes {
		n.failing, n.hanging = 0, 0
		n.resume()
		n.step(Serving{OK: true})
		n.step(Fitness{Value: 255})
	}
	var owners [maxGroups]*simGroup
	steady, end := w.now, w.now.Add(w.calmAfter())
	for w.err == nil && w.now.Sub(steady) < 2*s.lease() {
		w.run(w.now.Add(w.interval))
		possible := false
		for _, n := range w.nodes {
			possible = possible || s.hasMajority(n)
		}
		for k := range w.groups {
			if o := s.owner(k); o != owners[k] || possible != (o != nil) {
				owners[k], steady = o, w.now
			}
		}
		if steady.After(end) {
			w.fail("no steady state in a split: owners %v; a majority can talk: %v", owners[:w.groups], possible)
		}
	}
}

// owner returns the node that serves a group, or nil.
func (s *simVotes) owner(k int) *simGroup {
	for _, n := range s.w.nodes {
		if g := n.groups[k]; g.answersARP() && g.leased() {
			return g
		}
	}
	return nil
}
