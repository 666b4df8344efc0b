package rollout

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"time"
)

// The balancers themselves see to it that they restart one at a time, since no coordinator is there when a confirmation
// lapses or when they follow a peer.

// spareWait is how long a balancer waits for another one that can take over without loss, before it restarts.
const spareWait = 30 * time.Second

// restartInTurn restarts this balancer if no other one does, and if its clients are served meanwhile. Backups go first.
func (n *Node) restartInTurn(t *Trial) error {
	n.setTurn(Queued)
	own, peers := n.host.Health(), n.askPeers(Request{Op: OpInfo, Health: true})
	if first := n.restartsFirst(own, peers); first != "" {
		n.way.waitsFrom = time.Time{}
		n.waitFor("the restart of " + first)
		return nil
	}
	if n.way.waitsFrom.IsZero() {
		n.way.waitsFrom = n.host.Now()
	}

	// A trial fails if its restart would interrupt the service. The way back only waits for a while.
	forced, mayFail := t != nil && t.Force, t != nil && !t.Force
	switch what := obstacle(own, peers, n.way.want.Sum); {
	case what == "", forced && len(peers) == 0:
	case n.host.Now().Sub(n.way.waitsFrom) < spareWait:
		n.waitFor(what)
		return nil
	case mayFail && own.Active && !own.Spare:
		return errors.New("it must restart, and no other balancer can take over" + whyUnfit(peers))
	case mayFail && own.Needed:
		return errors.New("it must restart, and without its vote no balancer has a majority; bring the other voters back")
	}

	// It claims its turn before it looks at the others for the last time, so two never restart together.
	n.setTurn(Restarting)
	others := n.askPeers(Request{Op: OpInfo})
	if len(others) < len(peers) || slices.ContainsFunc(others, func(p Response) bool { return p.Restart == Restarting }) {
		n.setTurn(Queued)
		return nil
	}
	return n.restart(mayFail && own.Active)
}

// restart orders the restart, unless other files are wanted by now.
func (n *Node) restart(ifClientsFollow bool) error {
	n.mu.Lock()
	n.leaving, n.leftAt, n.waits = n.ledger.Want == n.way.want, n.host.Now(), ""
	n.mu.Unlock()
	if !n.leaving {
		return nil
	}
	err := n.host.Restart(ifClientsFollow)
	if err != nil && !errors.Is(err, ErrEnding) {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.leaving = false
	}
	return err
}

// askPeers asks all peers, and remembers which of them are changing their configuration.
func (n *Node) askPeers(q Request) []Response {
	peers, now := n.host.Ask(q), n.host.Now()
	for _, p := range peers {
		if p.atRest() {
			delete(n.changing, p.Node)
		} else {
			n.changing[p.Node] = now
		}
	}
	maps.DeleteFunc(n.changing, func(_ string, heard time.Time) bool { return now.Sub(heard) > restartSilence })
	return peers
}

// restartsFirst returns a peer that restarts before this balancer, or "". One that has fallen silent in the middle of a
// change counts as restarting, although its last adverts may still make it look fit.
func (n *Node) restartsFirst(own Health, peers []Response) string {
	for _, p := range peers {
		isAhead := p.Node < n.name
		if own.Active != p.Health.Active {
			isAhead = own.Active
		}
		if p.Restart == Restarting || p.Restart == Queued && isAhead {
			return p.Node
		}
	}
	for _, name := range slices.Sorted(maps.Keys(n.changing)) {
		if !slices.ContainsFunc(peers, func(p Response) bool { return p.Node == name }) {
			return name
		}
	}
	return ""
}

// obstacle says what this balancer should wait for before it restarts with the files of this sum, or "".
func obstacle(own Health, peers []Response, sum string) string {
	for _, p := range peers {
		if p.InEffect == sum && (!p.Health.Ready || len(p.Health.faultsSince(own)) > 0) {
			return p.Node + " to serve with the configuration that it has now"
		}
	}
	switch {
	case !own.Ready:
		return "its own processes"
	case own.Needed:
		return "a majority that does not need its vote"
	case own.Active && !(own.Spare && own.Lossless):
		return "a balancer that can take over without loss"
	}
	return ""
}

// whyUnfit returns the reasons for which peers cannot take over, each after a semicolon. Undoing a version may remove
// them, so the status would not show them afterwards.
func whyUnfit(peers []Response) string {
	var b strings.Builder
	for _, p := range peers {
		if p.Health.Unfit != "" {
			b.WriteString("; " + p.Health.Unfit)
		}
	}
	return b.String()
}

func (n *Node) setTurn(t Turn) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.turn = t
}

func (n *Node) waitFor(what string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.waits = what
}

// wait says what holds up the restart of this balancer.
func (n *Node) wait(h Health) Wait {
	n.mu.Lock()
	defer n.mu.Unlock()
	if !n.leaving || len(h.Open) == 0 {
		return Wait{For: n.waits}
	}
	return Wait{For: strings.Join(h.Open, " and "), CutIn: max(time.Second, h.Drain-n.host.Now().Sub(n.leftAt))}
}
