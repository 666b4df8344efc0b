package rollout

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

// RestPause is the time between two steps while nothing is under way.
const RestPause = 5 * time.Second

// Node is one balancer. [Node.Handle] may be called on any goroutine, and [Node.Step] on one.
type Node struct {
	name string
	host Host

	compared atomic.Pointer[comparison]

	mu      sync.Mutex // protects what follows
	ledger  Ledger
	heard   time.Time // when the trial's coordinator last spoke
	turn    Turn
	leaving bool      // a restart has been ordered
	leftAt  time.Time // when that was
	waits   string    // what it waits for before it may restart

	disk         sync.Mutex // is held for each call of a Disk method, and protects what follows
	adopted      string     // the sum of the files in effect that need no Disk.Adopt
	draftUpdated bool       // since the last Disk.Accept

	// These belong to Step.
	way      way
	changing map[string]time.Time // when each peer that was changing its configuration last answered
	refused  Dropped              // the last version of a peer that has failed the check here
	stuck    string               // why the last Want outside of a trial was given up
}

// NewNode returns the balancer with a ledger as it was stored.
func NewNode(name string, host Host, stored Ledger) *Node {
	return &Node{name: name, host: host, ledger: stored, heard: host.Now(), changing: map[string]time.Time{}}
}

// Handle answers a request.
func (n *Node) Handle(q Request) Response {
	a, err := n.execute(q)
	if err != nil {
		a.Error = err.Error()
	}
	n.mu.Lock()
	if q.ID != "" && q.ID == n.ledger.Trial.ID() {
		n.heard = n.host.Now()
	}
	a.Node, a.Ledger, a.Restart, a.InEffect = n.name, n.ledger, n.turn, n.host.InEffect()
	n.mu.Unlock()
	a.OnDisk, a.OtherKeys = a.InEffect, n.otherKeys(a.Line, a.InEffect)

	// When a command hears that the change is over, its operator can go on with the draft. Step reports an error.
	_ = n.syncDisk()

	if q.Health { // after the rest, so that it is not older than InEffect
		a.Health = n.host.Health()
		a.Wait = n.wait(a.Health)
	}
	return a
}

// execute does what a request asks for, and returns the part of the answer that is particular to it.
func (n *Node) execute(q Request) (a Response, err error) {
	switch q.Op {
	case OpInfo:
	case OpFetch:
		if a.Bundle, err = n.host.Bundle(q.Sum); err == nil && q.Keys {
			a.Bundle, a.Sum, err = n.host.WithKeys(a.Bundle, true)
		}
	case OpCheck:
		if q.Sum != "" {
			a.Report, err = n.host.Compare(q.Sum, q.Bundle)
		} else {
			a.Report, err = n.host.Check(q.Bundle)
		}
	case OpRefused:
		n.host.Record(Event{What: Refused, Version: Version{User: q.User, Node: n.name}, Why: q.Why})
	case OpSetAside:
		err = n.setAside(q.Bundle, q.Why, q.Tried)
	case OpHurry:
		n.host.Hurry()
	case OpBegin:
		err = n.begin(q, nil)
	case OpActivate, OpHold, OpCommit, OpAbort:
		err = n.update(func(l *Ledger) error { return n.order(l, q) })
	default:
		err = fmt.Errorf("this version of Tandem does not know the request %q", q.Op)
	}
	return a, err
}

// Step compares this balancer with its peers, and does what follows from that. It returns whether something is under
// way; then the next step should come within a second, and else after [RestPause].
func (n *Node) Step() (busy bool, err error) {
	_ = n.syncDisk() // now, since a peer that is away delays the rest; an error shows again below
	peers := n.askPeers(Request{Op: OpInfo})
	err = n.update(func(l *Ledger) error { n.reconcile(l, peers); return nil })

	state, lead := n.judge(peers)
	n.host.Publish(state)
	if lead != nil {
		n.follow(lead)
	}
	err = errors.Join(err, n.converge(), n.syncDisk())
	state, _ = n.judge(peers)
	n.host.Publish(state)

	l := n.current()
	endsSoon := l.Trial != nil && l.Trial.ConfirmBy.Before(n.host.Now().Add(2*RestPause))
	return l.Want != nil || endsSoon, err
}

func (n *Node) current() Ledger {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.ledger
}

// update changes the ledger. The change counts only once it is stored.
func (n *Node) update(change func(*Ledger) error) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	was, next := n.ledger, n.ledger
	if err := change(&next); err != nil {
		return err
	}
	if next.Trial == was.Trial && next.Want == was.Want && next.Line.Head().ID == was.Line.Head().ID {
		return nil
	}
	if was.Trial != nil && next.GoesBack() && !next.Line.Has(was.Trial.ID()) {
		n.keepKeys(&next, was.Trial)
	}
	if err := n.host.Save(&next); err != nil {
		return err
	}
	n.ledger = next
	if e, happened := n.eventBetween(was, next); happened {
		n.host.Record(e)
	}
	return nil
}

// eventBetween returns what has become of a version by a change of the ledger.
func (n *Node) eventBetween(was, next Ledger) (_ Event, happened bool) {
	if was.GoesBack() && next.Want == nil && n.host.InEffect() == was.Want.Sum {
		v := *next.Dropped.Version
		return Event{What: Undone, Version: v, Why: next.Dropped.Why, Echo: v.Node != n.name}, true
	}
	t := was.Trial
	if t == nil || next.Trial != nil {
		return Event{}, false
	}
	v := t.Line.Head()
	e := Event{Version: v, Echo: v.Node != n.name && !t.Follows}
	switch committed := next.Line.Has(v.ID); {
	case committed && t.Follows:
		e.What = Fetched
	case committed:
		e.What = Applied
	case next.Want != nil:
		e.What, e.Why = GivenUp, next.Dropped.Why
	default:
		e.What, e.Why = Undone, next.Dropped.Why
	}
	return e, true
}
