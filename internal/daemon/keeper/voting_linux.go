package keeper

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/election/quorum"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/fence"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/peers"
)

// With policy "safety" the machines decide whom to ask for votes, and how long the VIPs may stay (E17, majority). This
// file sends their requests, casts this node's own vote, and passes the time limit to the kernel (package fence).

// fenceRetry is the pause after a fence could not be installed again.
const fenceRetry = time.Second

// voting is this node's part in the votes. It is the zero value with policy "availability".
type voting struct {
	voters   config.Voters
	digest   uint64    // of their names
	warned   time.Time // when a peer with other voters was last logged
	voter    *quorum.Voter
	ownVotes []quorum.Vote // for this node's own machines, which take them in their next step
	fences   map[*group]*groupFence
}

// groupFence keeps the fence of a group in force.
type groupFence struct {
	kernelFence
	index     int       // of the interface on which it was installed
	until     time.Time // of the last Hold
	err       error     // why it is not in force
	repairing bool
}

// fenceInstalled is an event: the end of an attempt to replace a fence.
type fenceInstalled struct {
	g     *group
	fence kernelFence
	index int
	err   error
}

// fenceRemoved is an event: another program has removed a fence's table.
type fenceRemoved struct {
	g     *group
	fence kernelFence
}

// majorityOf returns whose votes the machines need; nil: none.
func majorityOf(c config.Cluster) *election.Majority {
	if len(c.Voters) == 0 {
		return nil
	}
	return &election.Majority{Voters: c.Voters.Names(), Lease: leaseFor(c.AdvertInterval)}
}

// leaseFor returns how long a vote lasts. Slower adverts are a sign of a slow network or of busy machines.
func leaseFor(interval time.Duration) time.Duration {
	scaled := election.DefaultLease / time.Millisecond * interval / (election.DefaultAdvertInterval / time.Millisecond)
	return min(max(scaled, election.DefaultLease), quorum.MaxLease)
}

// openVoting fences all groups and joins the votes, if there are voters.
func (l *loop) openVoting(voters config.Voters, boot uint64) error {
	if len(voters) == 0 {
		return nil
	}
	if err := voters.Require(l.name); err != nil {
		return err
	}
	l.voting = voting{
		voters: voters, digest: quorum.Digest(voters.Names()), voter: quorum.NewVoter(l.name, boot, time.Now()),
		fences: make(map[*group]*groupFence),
	}
	for _, g := range l.groups {
		f, err := l.host.openFence(l.fenceConfig(g))
		if err != nil {
			return fmt.Errorf(`policy "safety" needs nftables of Linux 5.10 with the fib expression, and CAP_NET_ADMIN: %w`, err)
		}
		l.voting.fences[g] = &groupFence{kernelFence: f, index: g.index}
	}
	l.peers.StartVoting(l.votingHooks())
	return nil
}

// removeLeftFences removes the fences of a killed keeper, whatever the policy is now. This one's must be in force.
func (k *Keeper) removeLeftFences() {
	var installed []*fence.Fence
	for _, f := range k.loop.voting.fences {
		installed = append(installed, f.kernelFence.(*fence.Fence))
	}
	if err := fence.RemoveOthers(installed...); err != nil {
		k.log.Debug("fences of an earlier run were not removed", "err", err)
	}
}

func (l *loop) votingHooks() peers.Voting {
	addrs := make(map[string]netip.AddrPort)
	for _, v := range l.voting.voters {
		addrs[v.Name] = v.Addr
	}
	return peers.Voting{Voters: addrs, Answer: l.answerPeer, Count: l.countVote}
}

// answerPeer returns this node's vote for a peer's request. A peer with other voters gets it, too, or the list could
// never be changed.
func (l *loop) answerPeer(r quorum.Request) (quorum.Vote, bool) {
	v, now := &l.voting, time.Now()
	if r.List != v.digest && now.Sub(v.warned) > faultLogInterval {
		v.warned = now
		l.log.Warn("a balancer has other voters, so a split could make two owners; put the same list on all balancers", "peer", r.Node)
	}
	return v.voter.Answer(now, r)
}

func (l *loop) fenceConfig(g *group) fence.Config {
	secondaries, _ := g.secondaryVIPs()
	return fence.Config{VIPs: append(secondaries, g.vips...), Device: g.iface.current().Name, Longest: leaseFor(l.interval)}
}

// close removes the fences. The VIPs must be gone by then.
func (v *voting) close() error {
	var errs []error
	for _, f := range v.fences {
		errs = append(errs, f.Close())
	}
	return errors.Join(errs...)
}

// applyVotingAction carries out an action that belongs to the votes. It returns false for other actions.
func (l *loop) applyVotingAction(g *group, a election.Action) bool {
	switch a := a.(type) {
	case election.Hold:
		l.hold(g, a.Until)
	case election.Canvass:
		if a.Voter != l.name {
			l.peers.Canvass(a.Request)
		} else if vote, ok := l.voting.voter.Answer(time.Now(), a.Request); ok {
			l.voting.ownVotes = append(l.voting.ownVotes, vote)
		}
	default:
		return false
	}
	return true
}

// countOwnVotes passes on the votes that this node has cast for itself. All actions of the last step must have begun.
func (l *loop) countOwnVotes() {
	votes := l.voting.ownVotes
	l.voting.ownVotes = nil
	for _, vote := range votes {
		l.countVote(vote)
	}
}

func (l *loop) countVote(vote quorum.Vote) {
	for _, g := range l.groups {
		if g.name == vote.Group {
			l.step(g, election.Voted{Vote: vote})
		}
	}
}

// hold lets the kernel pass the packets of a group's VIPs until then.
func (l *loop) hold(g *group, until time.Time) {
	f := l.voting.fences[g]
	f.until = until
	switch err := f.OpenUntil(until); {
	case errors.Is(err, fence.ErrGone):
		l.replaceFence(g, err, 0)
	case err != nil: // the lease ends early, unless the next renewal succeeds
		g.log.Warn("the fence was not renewed", "err", err)
	}
}

// reconcileFences replaces fences whose interface was deleted, since older kernels delete a chain with it.
func (l *loop) reconcileFences() {
	for g, f := range l.voting.fences {
		if f.index != g.index {
			l.replaceFence(g, errors.New("the interface of the fence was created again"), 0)
		}
	}
}

// checkFences looks, beside the loop, for fences that another program has removed.
func (l *loop) checkFences() {
	for g, f := range l.voting.fences {
		current := f.kernelFence
		l.goBackground(func(context.Context) {
			if !current.Intact() {
				l.emit(fenceRemoved{g, current})
			}
		})
	}
}

// fenceRemoved replaces the fence. That is no fault while its twin is in force; if it is not, hold finds out.
func (l *loop) fenceRemoved(ev fenceRemoved) {
	if f := l.voting.fences[ev.g]; f.kernelFence == ev.fence && !f.repairing {
		ev.g.log.Warn("another program has removed the table of the fence; it is installed again")
		l.installFence(ev.g, 0)
	}
}

// replaceFence notes that the VIPs are not fenced, and installs another fence unless that is under way.
func (l *loop) replaceFence(g *group, why error, pause time.Duration) {
	f := l.voting.fences[g]
	if f.repairing && f.err != nil {
		return
	}
	f.err, l.changed = why, true
	g.log.Error("the VIPs are not fenced; the fence is installed again", "err", why)
	if !f.repairing {
		l.installFence(g, pause)
	}
}

// installFence installs another fence beside the loop, after a pause.
func (l *loop) installFence(g *group, pause time.Duration) {
	l.voting.fences[g].repairing = true
	cfg, done := l.fenceConfig(g), fenceInstalled{g: g, index: g.index}
	l.goBackground(func(ctx context.Context) {
		select {
		case <-ctx.Done():
		case <-time.After(pause):
			done.fence, done.err = l.host.openFence(cfg)
			l.emit(done)
		}
	})
}

func (l *loop) fenceInstalled(ev fenceInstalled) {
	f := l.voting.fences[ev.g]
	f.repairing = false
	if ev.err != nil {
		l.replaceFence(ev.g, ev.err, fenceRetry)
		return
	}
	old := f.kernelFence
	f.kernelFence, f.index, f.err, l.changed = ev.fence, ev.index, nil, true
	l.hold(ev.g, f.until)
	l.checkFences() // the new one may have been removed already
	l.goBackground(func(context.Context) {
		if err := old.Close(); err != nil {
			ev.g.log.Error("the replaced fence was not removed", "err", err)
		}
	})
}

// fenceFault says why a group's fence is not in force; "" if it is, or if there is none.
func (v *voting) fenceFault(g *group) string {
	if f := v.fences[g]; f != nil && f.err != nil {
		return f.err.Error()
	}
	return ""
}

// state returns what this node knows of the votes in a group; nil without voters.
func (v *voting) state(g *group, now time.Time) *status.Votes {
	st, ok := g.machine.Quorum()
	if !ok {
		return nil
	}
	out := &status.Votes{Majority: st.Majority, Spare: st.Spare, Backed: !st.Until.IsZero()}
	for i, s := range st.Voters {
		voter := status.Voter{Name: s.Name, Addr: v.voters[i].Addr, Answers: s.Heard, Starting: s.Starting, Backs: s.Holder}
		if !s.HeardAt.IsZero() {
			voter.HeardAgo = now.Sub(s.HeardAt)
		}
		out.Voters = append(out.Voters, voter)
	}
	return out
}
