package ctsync

import (
	"errors"
	"hash/maphash"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/forward/conntrack"
)

const (
	beatInterval = 250 * time.Millisecond
	// silence is how long a peer may say nothing until it no longer counts as being in step.
	silence = 2 * time.Second
	// joinWait is how long a node waits for an active that sends nothing: one that is dead, that has no such frontend, or
	// whose version does not copy.
	joinWait = 3 * time.Second
	// grace is how long a node that had the table may be without it, as after each takeover, before it lacks it.
	grace = 5 * time.Second
	// stepEvents limits the events of one step, to about a millisecond of work.
	stepEvents = 512
)

// Kernel is a host's connection tracking table. Package conntrack describes the methods.
type Kernel interface {
	Get(conntrack.Flow) (conntrack.Entry, error)
	Create(conntrack.Entry) error
	Update(conntrack.Entry) error
	SetLiberal(conntrack.Flow) error
	Delete(conntrack.Flow) error
	Dump() (Dump, error)
	// Events leaves out the changes that were made through this Kernel.
	Events(limit int, f func(conntrack.Event)) (more bool, err error)
}

// Dump reads a table piece by piece.
type Dump interface {
	Next(func(conntrack.Entry)) error
	Close() error
}

// Settings say what to copy, and in which direction.
type Settings struct {
	Node     string
	Active   string    // the node that holds the VIPs; "": none does
	Services []Service // their entries are copied, and no others are touched
}

// Service is a destination that is translated, for TCP and UDP.
type Service struct {
	Addr     netip.AddrPort
	TCP, UDP time.Duration // how long the active remembers a silent connection or flow
}

// Replica is one balancer's part in the copying.
type Replica struct {
	kernel   Kernel
	send     func([]byte)
	settings Settings
	now      time.Time

	sender   sender   // while this node is active
	follower follower // while it is not
	number   uint64   // of the last message of this node's stream
	ended    ended
	hadTable time.Time
	counts   status.Copies

	changes  []conntrack.Event       // that wait for the end of the step; only the latest of each flow
	index    map[conntrack.Flow]int  // in changes
	uncopied map[conntrack.Flow]bool // connections that began in this step; if they also end in it, no peer is told
	in       message
	out      []byte
}

// New returns a replica that copies nothing yet. send broadcasts a message to the peers, which may miss it, and must not
// keep the bytes. first is a random number: the peers tell by it that the stream has begun again.
func New(k Kernel, send func([]byte), first uint64) *Replica {
	return &Replica{kernel: k, send: send, number: first, ended: newEnded(), index: make(map[conntrack.Flow]int), uncopied: make(map[conntrack.Flow]bool)}
}

func (r *Replica) active() bool { return r.settings.Active == r.settings.Node }

// serviceOf returns the service that an entry belongs to, or nil.
func (r *Replica) serviceOf(e conntrack.Entry) *Service {
	for i := range r.settings.Services {
		if s := &r.settings.Services[i]; s.Addr == e.Service && e.Backend != e.Service {
			return s
		}
	}
	return nil
}

func (r *Replica) mine(e conntrack.Entry) bool { return r.serviceOf(e) != nil }

// Configure sets what to copy. Call it before anything else. After a change the whole table is copied again.
func (r *Replica) Configure(now time.Time, s Settings) {
	if s.Active == "" && !r.active() { // the active may only be late
		s.Active = r.settings.Active
	}
	if s.Node == r.settings.Node && s.Active == r.settings.Active && slices.Equal(s.Services, r.settings.Services) {
		return
	}
	r.now = now
	r.Close()
	r.settings = s
	r.number++ // a gap
	r.sender = sender{first: r.number, gap: r.number, begun: r.number, refreshAt: now, peers: make(map[string]*peer)}
	known := newFlowSet()
	r.follower = follower{heard: now, known: known, earlier: known.fresh()}
	if !r.active() && s.Active != "" {
		r.acknowledge() // the active answers with a beat
	}
}

// Close ends the dumps that are open. The entries stay in the kernel.
func (r *Replica) Close() {
	closeDump(&r.sender.dump)
	closeDump(&r.follower.audit.dump)
}

func closeDump(d *Dump) {
	if *d != nil {
		(*d).Close()
		*d = nil
	}
}

// Receive handles a peer's message, and returns how many changes it had. A Step must follow.
func (r *Replica) Receive(now time.Time, from string, b []byte) (changes int) {
	r.now = now
	m := &r.in
	if err := m.parse(b); err != nil {
		r.counts.Error = err.Error()
		return 0
	}
	r.counts.Received += uint64(len(m.changes))
	switch {
	case m.kind == kindAck:
		if m.ack.whole && m.ack.to == r.settings.Active {
			r.ended.inStep(now, from)
		}
		if r.active() && m.ack.to == r.settings.Node {
			r.acknowledged(from, m.number, m.ack)
		}
	case from == r.settings.Active && !r.active() && m.kind != kindHints:
		r.ended.inStep(now, from)
		r.follow(m)
	case m.kind == kindHints, m.kind == kindChanges:
		r.takeHints(from, m.changes)
	}
	return len(m.changes)
}

// Step does a bounded amount of work, and says whether more is left. Otherwise call it when events wait and
// WantsEvents says so, and several times in each beatInterval.
func (r *Replica) Step(now time.Time) (more bool) {
	r.now = now
	if r.active() {
		more = r.lead()
	} else {
		more = r.readEvents()
		r.flush()
		more = r.auditPiece() || more
	}
	r.ended.prune(now, r.settings.Services)
	if r.active() || r.inStep() {
		r.hadTable = now
	}
	return more
}

// WantsEvents says whether the next step would read the kernel's events.
func (r *Replica) WantsEvents() bool { return !r.active() || r.windowOpen() }

// readEvents collects the kernel's changes, and says whether more may wait.
func (r *Replica) readEvents() bool {
	more, err := r.kernel.Events(stepEvents, func(ev conntrack.Event) {
		switch {
		case !r.mine(ev.Entry):
		case ev.State == conntrack.SynSent: // needs no copy, since the client repeats its SYN
			if _, waits := r.index[ev.Flow]; !waits && r.sender.caughtUp {
				r.uncopied[ev.Flow] = true
			}
		case ev.Gone && !r.active():
			r.follower.audit.hurried = r.follower.audit.hurried || r.follower.known.has(ev.Flow)
		case ev.Gone && ev.State.Closed(): // the copy went at the close
		case !ev.Gone && !ev.UDP && ev.State == conntrack.None:
		default:
			r.note(ev)
		}
	})
	if errors.Is(err, conntrack.ErrOverrun) {
		r.counts.Overruns++
		r.follower.audit.hurried = true
	} else {
		r.check(err)
	}
	if err != nil && r.active() {
		r.leaveGap()
	}
	return more
}

// note queues a change for the peers.
func (r *Replica) note(c conntrack.Event) {
	if r.sender.dump != nil {
		r.sender.changed.set(c.Flow, true)
	}
	r.ended.note(r.now, c)
	if i, waits := r.index[c.Flow]; waits {
		r.changes[i].Flow = conntrack.Flow{} // the order counts, since another flow may have had the same source port meanwhile
	}
	r.index[c.Flow] = len(r.changes)
	r.changes = append(r.changes, c)
}

// ends says whether a change removes the copy.
func ends(c conntrack.Event) bool { return c.Gone || c.State.Closed() }

// flush sends the changes that wait.
func (r *Replica) flush() {
	k := kindHints
	if r.active() {
		k = kindChanges
	}
	r.sendAll(k, slices.DeleteFunc(r.changes, func(c conntrack.Event) bool {
		return c.Flow == conntrack.Flow{} || ends(c) && r.uncopied[c.Flow]
	}))
	r.changes = r.changes[:0]
	clear(r.index)
	clear(r.uncopied)
}

func (r *Replica) sendAll(k kind, changes []conntrack.Event) {
	r.counts.Sent += uint64(len(changes))
	for part := range slices.Chunk(changes, maxChanges) {
		r.broadcast(message{kind: k, changes: part})
	}
}

// broadcast sends a message, with the next number if it belongs to the stream.
func (r *Replica) broadcast(m message) {
	if m.kind != kindHints && m.kind != kindAck {
		r.number++
		m.number = r.number
	}
	r.out = m.append(r.out[:0])
	r.send(r.out)
}

// check records an error of the kernel, and says whether there was none.
func (r *Replica) check(err error) bool {
	if err != nil {
		r.counts.Failed++
		r.counts.Error = err.Error()
	}
	return err == nil
}

// tableDone clears the error after a whole table that has passed without one.
func (r *Replica) tableDone(failedBefore uint64) {
	if r.counts.Failed == failedBefore {
		r.counts.Error = ""
	}
}

// Lacks says whether connections would be lost if this node took over now, and waiting for the table would save them.
func (r *Replica) Lacks() bool {
	return !r.active() && r.now.Sub(r.hadTable) > grace && r.now.Sub(r.follower.heard) < joinWait
}

// Status returns the state as of the last step.
func (r *Replica) Status() status.Copies {
	s := r.counts
	if !r.active() {
		s.Source, s.InStep, s.Entries = r.settings.Active, r.inStep() && s.Error == "", r.follower.entries()
		return s
	}
	for _, node := range slices.Sorted(maps.Keys(r.sender.peers)) {
		if p := r.sender.peers[node]; r.now.Sub(p.heard) < silence {
			s.Peers = append(s.Peers, status.CopyPeer{Node: node, InStep: p.whole && !p.failing && p.number-r.sender.gap < reach, Entries: int(p.entries)})
		}
	}
	return s
}

// flowSet is a set of flows by their hashes, in which the garbage collector has nothing to look for. Each active gives
// them another seed, so even the rarest collision does not last.
type flowSet struct {
	seed   maphash.Seed
	hashes map[uint64]struct{}
}

func newFlowSet() flowSet { return flowSet{maphash.MakeSeed(), make(map[uint64]struct{})} }

// fresh returns an empty set whose hashes can be mixed with those of s.
func (s flowSet) fresh() flowSet { return flowSet{s.seed, make(map[uint64]struct{})} }

func (s flowSet) set(f conntrack.Flow, in bool) {
	if h := maphash.Comparable(s.seed, f); in {
		s.hashes[h] = struct{}{}
	} else {
		delete(s.hashes, h)
	}
}

func (s flowSet) has(f conntrack.Flow) bool {
	_, in := s.hashes[maphash.Comparable(s.seed, f)]
	return in
}
