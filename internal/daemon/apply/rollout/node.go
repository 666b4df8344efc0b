package rollout

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// RestPause is the time between two steps while nothing is under way.
	RestPause = 5 * time.Second
	// lease is how long a trial lasts without a word from its coordinator.
	lease = 20 * time.Second
	// recheckAfter and retryAfter are the pauses before a balancer tries a peer's version again: after its check has
	// failed, and after it could not be put into effect, which may have cost a restart.
	recheckAfter = 15 * time.Second
	retryAfter   = 5 * time.Minute
)

// ErrEnding is the error of a [Host] whose balancer is ending. That says nothing about the version: the next start goes on.
var ErrEnding = errors.New("the balancer is ending")

// Host is the machine of a [Node]. Its methods may be called at the same time.
type Host interface {
	Keys
	Now() time.Time

	// Save stores the ledger atomically. Files that it does not refer to may then be forgotten.
	Save(*Ledger) error
	// Keep stores the files of a version, and returns their sum.
	Keep(bundle []byte) (sum string, err error)
	// Bundle returns files that are stored or in effect.
	Bundle(sum string) ([]byte, error)
	// Install puts stored files where a start reads them, atomically.
	Install(Want) error

	// InEffect and OnDisk return the sums of the files that the balancer uses, and that a start would read.
	InEffect() string
	OnDisk() string
	// Check says what a version would change, or why this machine cannot use it.
	Check(bundle []byte) (Report, error)
	// Compare returns the difference from the files with a sum to a bundle.
	Compare(sum string, bundle []byte) (Report, error)
	// Reload puts the installed files into effect.
	Reload() error
	// ReloadLive puts those tables of the installed files into effect that never need a restart, such as frontends and pools.
	ReloadLive() error
	// Restart makes the balancer hand over, end and start again. It may return before that. With ifClientsFollow, it fails
	// and the balancer stays if they do not arrive at its successor.
	Restart(ifClientsFollow bool) error
	// Hurry ends the wait of that restart for open connections, which are cut.
	Hurry()
	Health() Health

	// Ask sends a request to all peers, and returns the answers of those that give one.
	Ask(Request) []Response
	// Publish tells the balancer how it stands, and Record what has happened.
	Publish(State)
	Record(Event)
}

// State is how a balancer stands among the others.
type State struct {
	Version   int
	Busy      bool
	ConfirmBy time.Time
	Outdated  string // why it should not become active beside a healthy peer, as a clause
	Trouble   string // what needs an operator, as a clause
}

// Event is something for the timeline.
type Event struct {
	What    string // refused (the version has no number), applied, fetched, given up (this balancer must still go back) or undone
	Version Version
	Why     string // why it was given up
	Echo    bool   // the balancer on which the version was applied has the same event
}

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

	// These belong to Step.
	installed *Want                // what was last put on the disk
	restarts  bool                 // that needs a restart
	inPartAt  time.Time            // when ReloadLive was last tried for it
	inPart    bool                 // ReloadLive has succeeded for it
	waitsFrom time.Time            // since when it waits for another balancer to take over
	changing  map[string]time.Time // when each peer that was changing its configuration last answered
	refused   Dropped              // the last version of a peer that has failed the check here
	stuck     string               // why the last Want outside of a trial was given up
}

// NewNode returns the balancer with a ledger as it was stored.
func NewNode(name string, host Host, stored Ledger) *Node {
	return &Node{name: name, host: host, ledger: stored, heard: host.Now(), changing: map[string]time.Time{}}
}

// Handle answers a request.
func (n *Node) Handle(q Request) Response {
	var (
		a   Response
		err error
	)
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
		n.host.Record(Event{What: "refused", Version: Version{User: q.User, Node: n.name}, Why: q.Why})
	case OpHurry:
		n.host.Hurry()
	case OpBegin:
		err = n.begin(q, nil)
	case OpActivate, OpHold, OpCommit, OpAbort:
		err = n.update(func(l *Ledger) error { return n.order(l, q) })
	default:
		err = fmt.Errorf("this version of Tandem does not know the request %q", q.Op)
	}
	if err != nil {
		a.Error = err.Error()
	}
	n.mu.Lock()
	if q.ID != "" && q.ID == n.ledger.Trial.ID() {
		n.heard = n.host.Now()
	}
	a.Node, a.Ledger, a.Restart, a.InEffect = n.name, n.ledger, n.turn, n.host.InEffect()
	n.mu.Unlock()
	a.OtherKeys = n.otherKeys(a.Line, a.InEffect)
	if q.Health { // after the rest, so that it is not older than InEffect
		a.Health = n.host.Health()
		a.Wait = n.wait(a.Health)
	}
	if q.Disk {
		a.OnDisk = n.host.OnDisk()
	}
	return a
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
	if t := was.Trial; t != nil && next.Trial == nil {
		v := t.Line.Head()
		e := Event{What: "applied", Version: v, Echo: v.Node != n.name && !t.Follows}
		if !next.Line.Has(v.ID) {
			if e.What, e.Why = "undone", next.Dropped.Why; next.Want != nil {
				e.What = "given up"
			}
		} else if t.Follows {
			e.What = "fetched"
		}
		n.host.Record(e)
	}
	if v := next.Dropped.Version; was.GoesBack() && next.Want == nil && n.host.InEffect() == was.Want.Sum {
		n.host.Record(Event{What: "undone", Version: *v, Why: next.Dropped.Why, Echo: v.Node != n.name})
	}
	return nil
}

// catchUp is what a balancer puts into effect for a version that a peer has committed: see [Keys].
type catchUp struct {
	files   []byte
	restart bool
}

// begin stores a version as the trial. With c, it follows a peer, and waits for no order.
func (n *Node) begin(q Request, c *catchUp) error {
	onDisk, follows := n.host.OnDisk(), c != nil
	return n.update(func(l *Ledger) error {
		before := n.host.InEffect()
		switch {
		case l.Trial != nil || l.Want != nil || n.leaving:
			return errors.New("another version is being applied")
		case l.Line.Head().ID != q.ID || before != q.Sum || !l.Line.Behind(q.Line):
			return errors.New("its configuration has changed meanwhile")
		}
		files, err := n.host.Bundle(before)
		if err != nil {
			return err
		}
		if _, err := n.host.Keep(files); err != nil {
			return err
		}
		sum, err := n.host.Keep(q.Bundle)
		if err != nil {
			return err
		}
		if sum != q.Line.Head().Sum {
			return errors.New("the files are not those of the version")
		}
		l.Trial, n.heard = &Trial{Line: q.Line, Before: before, Edited: onDisk == sum, Force: q.Force, Follows: follows}, n.host.Now()
		if follows {
			l.activate()
			l.Want.Restart = c.restart
			if n.otherKeys(l.Line, before) {
				l.Want.Over = before
			}
			l.Want.Sum, err = n.host.Keep(c.files)
		}
		return err
	})
}

// order carries out a coordinator's order about the trial. Each may be repeated.
func (n *Node) order(l *Ledger, q Request) error {
	switch ours := l.Trial != nil && l.Trial.ID() == q.ID && !l.Trial.Follows; {
	case !ours && (l.Line.Has(q.ID) || l.Trial.ID() == q.ID):
		if q.Op == OpAbort {
			return errors.New("the version is confirmed already")
		}
	case !ours && q.Op == OpAbort:
	case !ours && l.Dropped.ID == q.ID:
		return errors.New(l.Dropped.Why)
	case !ours:
		return errors.New("it does not know the version")
	case q.Op == OpAbort:
		l.Drop(n.name, q.Why, false, n.host.Now())
	case q.Op == OpCommit:
		l.commit()
	case q.Op == OpHold:
		t := *l.Trial
		t.ConfirmBy = n.host.Now().Add(q.For)
		l.Trial = &t
	case !l.Trial.Active:
		l.activate()
	}
	return nil
}

func (n *Node) current() Ledger {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.ledger
}

// Step compares this balancer with its peers, and does what follows from that. It returns whether something is under way;
// then the next step should come within a second, and else after [RestPause].
func (n *Node) Step() (busy bool, err error) {
	peers := n.askPeers(Request{Op: OpInfo})
	err = n.update(func(l *Ledger) error { n.reconcile(l, peers); return nil })
	state, lead := n.judge(peers)
	n.host.Publish(state)
	if lead != nil {
		n.follow(lead)
	}
	err = errors.Join(err, n.converge())
	state, _ = n.judge(peers)
	n.host.Publish(state)
	l := n.current()
	return l.Want != nil || l.Trial != nil && l.Trial.ConfirmBy.Before(n.host.Now().Add(2*RestPause)), err
}

// reconcile ends the trial if it is decided, and takes over the line of a peer that uses the same files.
func (n *Node) reconcile(l *Ledger, peers []Response) {
	now, t := n.host.Now(), l.Trial
	find := func(is func(Response) bool) int { return slices.IndexFunc(peers, is) }
	if t == nil {
		same := find(func(p Response) bool {
			return l.Line.Behind(p.Line) && p.Trial == nil && p.Want == nil && p.InEffect == n.host.InEffect()
		})
		if same >= 0 && l.Want == nil {
			l.Line = peers[same].Line
		}
		return
	}
	dropped := find(func(p Response) bool { return p.Dropped.ID == t.ID() })
	switch {
	case t.Follows:
		if l.Want == nil {
			l.commit()
		}
	case find(func(p Response) bool { return p.Line.Has(t.ID()) }) >= 0:
		l.commit()
	case dropped >= 0:
		l.Drop(n.name, peers[dropped].Dropped.Why, false, now)
	case find(func(p Response) bool { return l.Line.Behind(p.Line) && !t.Line.Has(p.Line.Head().ID) }) >= 0:
		l.Drop(n.name, "the other balancers have gone on without it", false, now)
	case t.ConfirmBy.IsZero() && now.Sub(n.heard) > lease:
		l.Drop(n.name, "'tandem apply' ended before it was done", false, now)
	case !t.ConfirmBy.IsZero() && now.After(t.ConfirmBy):
		l.Drop(n.name, "it was not confirmed in time", false, now)
	}
}

// judge returns how this balancer stands, and the peer whose version it should fetch now, if there is one.
func (n *Node) judge(peers []Response) (s State, lead *Response) {
	l, now, inEffect := n.current(), n.host.Now(), n.host.InEffect()
	newest := l.Line
	for i, p := range peers {
		if l.Line.Parted(p.Line) {
			s.Trouble = fmt.Sprintf("%s and %s were changed apart from each other, to version %d and version %d", min(n.name, p.Node), max(n.name, p.Node),
				min(l.Line.Head().Number, p.Line.Head().Number), max(l.Line.Head().Number, p.Line.Head().Number))
			return State{Version: l.Line.Head().Number, Trouble: s.Trouble}, nil
		}
		if newest.Behind(p.Line) {
			newest, lead = p.Line, &peers[i]
		}
	}
	s.Version, s.Busy = l.Line.Head().Number, l.Trial != nil || l.Want != nil
	switch t := l.Trial; {
	case t != nil && t.Follows:
		s.Outdated = fmt.Sprintf("it does not use version %d of the configuration yet", t.Line.Head().Number)
		return s, nil
	case t != nil:
		s.ConfirmBy = t.ConfirmBy
		return s, nil
	case l.Want != nil:
		s.Outdated = "it is changing its configuration"
		return s, nil
	case n.stuck != "":
		s.Trouble = n.name + " could not change its configuration: " + n.stuck
	}
	if lead == nil {
		return s, nil
	}
	v := newest.Head()
	s.Outdated = fmt.Sprintf("it does not use version %d of the configuration yet", v.Number)
	// The file of a balancer without a history has only got it started. It gives way to the version that the others serve with.
	rebuilt := len(l.Line.Versions) == 0 && lead.HasNewest()
	if !rebuilt && !l.Line.Holds(inEffect) && !newest.Holds(inEffect) && !n.otherKeys(l.Line, inEffect) {
		s.Trouble = fmt.Sprintf("%s lacks version %d of the configuration, and does not fetch it since its own was changed by hand", n.name, v.Number)
		return s, nil
	}
	for _, failure := range []struct {
		Dropped
		pause time.Duration
	}{{l.Dropped, retryAfter}, {n.refused, recheckAfter}} {
		if failure.ID == v.ID && failure.Failed {
			s.Trouble = fmt.Sprintf("%s cannot use version %d of the configuration: %s", n.name, v.Number, FirstLine(failure.Why))
			if now.Sub(failure.At).Abs() < failure.pause {
				return s, nil
			}
		}
	}
	return s, lead
}

// FirstLine leaves out the further lines of an error, which quote the file and may have secrets.
func FirstLine(text string) string {
	line, _, _ := strings.Cut(text, "\n")
	return line
}

// follow makes a peer's newest version the trial.
func (n *Node) follow(lead *Response) {
	v := lead.Line.Head()
	q := Request{ID: n.current().Line.Head().ID, Sum: n.host.InEffect(), Line: lead.Line}
	var peer Response
	for _, a := range n.host.Ask(Request{Op: OpFetch, Sum: lead.InEffect, Health: true}) {
		if a.Node == lead.Node {
			peer = a
		}
	}
	for _, a := range n.host.Ask(Request{Op: OpFetch, Sum: v.Sum}) {
		if a.Bundle != nil {
			q.Bundle = a.Bundle
		}
	}
	if q.Bundle == nil || peer.Bundle == nil {
		return // the peer has gone meanwhile
	}
	files, restart, err := n.host.CatchUp(q.Bundle, peer.Bundle, peer.Health.GossipKeys)
	if err == nil {
		err = n.begin(q, &catchUp{files, restart})
	}
	if err != nil {
		n.refused = Dropped{ID: v.ID, Why: err.Error(), At: n.host.Now(), Failed: true}
	}
}

// converge puts the wanted files on the disk and into effect.
func (n *Node) converge() error {
	l := n.current()
	w := l.Want
	if w == nil {
		return nil
	}
	done, failure := n.bring(w, l.Trial)
	if !done && failure == nil || errors.Is(failure, ErrEnding) {
		return nil
	}
	return n.update(func(l *Ledger) error {
		if !n.leaving {
			n.turn, n.waits = "", ""
		}
		switch {
		case l.Want != w: // an order has come meanwhile
		case failure != nil && l.Trial != nil:
			l.Drop(n.name, n.name+": "+FirstLine(failure.Error()), true, n.host.Now())
		case failure != nil:
			l.Want, n.stuck = nil, FirstLine(failure.Error())
		default:
			if l.Want, n.stuck = nil, ""; l.Trial != nil && l.Trial.Follows {
				l.commit()
			}
		}
		return nil
	})
}

// bring takes the next step towards w.
func (n *Node) bring(w *Want, t *Trial) (done bool, err error) {
	if n.installed != w {
		n.restarts, n.inPart, n.inPartAt, n.waitsFrom = false, false, time.Time{}, time.Time{}
		if n.host.InEffect() != w.Sum {
			files, err := n.host.Bundle(w.Sum)
			if err != nil {
				return false, err
			}
			report, err := n.host.Compare(n.host.InEffect(), files)
			if err != nil {
				return false, err
			}
			n.restarts = report.Restart || w.Restart
		}
		if err := n.host.Install(*w); err != nil {
			return false, err
		}
		n.installed = w
	}
	switch {
	case n.leaving: // the next start reads what is installed, and goes on from there
		return false, nil
	case n.host.InEffect() == w.Sum:
		return true, nil
	case n.restarts:
		// The restart may have to wait for minutes. Without a trial nothing is left to try out, so clients need not wait for it.
		if now := n.host.Now(); t == nil && !n.inPart && now.Sub(n.inPartAt) >= RestPause {
			n.setTurn(Waits) // so that a backup keeps its place before the active balancer
			n.inPart, n.inPartAt = n.host.ReloadLive() == nil, now
		}
		return false, n.restartInTurn(t)
	}
	if err := n.host.Reload(); err != nil {
		return false, err
	}
	if n.host.InEffect() != w.Sum {
		return false, errors.New("its files were changed meanwhile")
	}
	return true, nil
}
