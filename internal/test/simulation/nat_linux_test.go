package simulation

import (
	"io"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/forward/conntrack"
	"github.com/tandem-lb/tandem/internal/forward/ctsync"
	"github.com/tandem-lb/tandem/internal/forward/nat"
)

// With mode = "nat" a frontend beside those of the proxy is translated, and the balancers copy their tracked connections.
// The model's entries do not expire.

const (
	// copyTime is how long a session may be known to only one balancer.
	copyTime = 50 * time.Millisecond
	// copyPause is a replica's pause after an event of the kernel, and copyIdle that without one (ctsync.Runner).
	copyPause, copyIdle = 10 * time.Millisecond, 125 * time.Millisecond
)

var service = ctsync.Service{Addr: netip.MustParseAddrPort("10.0.0.42:5432"), TCP: time.Hour}

// session is a translated connection, as its client and its backend know it.
type session struct {
	conntrack.Entry
	at    *node // where it began
	since time.Time
}

// natPlan returns a plan with another backend for new sessions.
func (w *world) natPlan() *nat.Plan {
	backend := nat.Backend{Addr: netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 1, byte(w.rng.Uint32())}), 5432), Weight: 1}
	return &nat.Plan{Backends: map[string][]nat.Backend{"db": {backend}}}
}

// tracker is a balancer's forward.Translator and its ctsync.Kernel.
type tracker struct {
	k       *kernel
	plan    *nat.Plan
	active  bool
	entries map[uint16]conntrack.Entry // by the client's port
	events  []conntrack.Event
}

func (t *tracker) Apply(p *nat.Plan, active bool) error {
	err := t.k.err()
	if err == nil {
		t.plan, t.active = p, active
	}
	return err
}

func (t *tracker) Get(f conntrack.Flow) (conntrack.Entry, error) {
	if e, ok := t.entries[f.Client.Port()]; ok {
		return e, nil
	}
	return conntrack.Entry{}, conntrack.ErrNotFound
}

func (t *tracker) Create(e conntrack.Entry) error {
	if _, err := t.Get(e.Flow); err == nil {
		return conntrack.ErrExists
	}
	e.Liberal = true
	t.entries[e.Client.Port()], t.k.n.w.changed = e, true
	return nil
}

func (t *tracker) Update(e conntrack.Entry) error {
	have, err := t.Get(e.Flow)
	if err == nil {
		have.State, have.Liberal = e.State, true
		t.entries[e.Client.Port()] = have
	}
	return err
}

func (t *tracker) SetLiberal(f conntrack.Flow) error {
	e, err := t.Get(f)
	if err != nil {
		return err
	}
	return t.Update(e)
}

func (t *tracker) Delete(f conntrack.Flow) error {
	delete(t.entries, f.Client.Port())
	t.k.n.w.changed = true
	return nil
}

func (t *tracker) Events(limit int, f func(conntrack.Event)) (more bool, _ error) {
	n := min(limit, len(t.events))
	for _, ev := range t.events[:n] {
		f(ev)
	}
	t.events = t.events[n:]
	return len(t.events) > 0, nil
}

func (t *tracker) Dump() (ctsync.Dump, error) {
	return dump(slices.SortedFunc(maps.Values(t.entries), func(a, b conntrack.Entry) int { return a.Client.Compare(b.Client) })), nil
}

// dump is a table in one piece.
type dump []conntrack.Entry

func (d dump) Next(f func(conntrack.Entry)) error {
	for _, e := range d {
		f(e)
	}
	return io.EOF
}

func (dump) Close() error { return nil }

// report tells the replica what a packet has changed.
func (t *tracker) report(e conntrack.Entry) {
	n := t.k.n
	t.events, n.copyAt = append(t.events, conntrack.Event{Entry: e}), earlier(n.copyAt, n.w.now.Add(copyPause))
}

// translate returns the entry for a client's packet. One without an entry is translated as if it were the first.
func (t *tracker) translate(f conntrack.Flow) conntrack.Entry {
	e, err := t.Get(f)
	if err != nil {
		e = conntrack.Entry{
			Flow: f, Backend: t.plan.Backends["db"][0].Addr, Source: netip.AddrPortFrom(service.Addr.Addr(), f.Client.Port()),
			State: conntrack.Established, Timeout: service.TCP,
		}
		t.entries[f.Client.Port()] = e
		t.report(e)
	}
	return e
}

// translator returns the kernel that translates the clients' packets, or nil if they are dropped. No peer table forwards
// them.
func (w *world) translator() *tracker {
	if !w.arp.IsValid() {
		return nil
	}
	if n := w.nodeAt(w.arp); !n.off && n.hasVIP && !n.fenced() && n.kernel.tracker.plan != nil {
		return &n.kernel.tracker
	}
	return nil
}

// openSession opens a session, closes the oldest of too many, and reports whether the packets have passed.
func (w *world) openSession() bool {
	t := w.translator()
	if t == nil {
		return false
	}
	w.ports++
	w.sessions = append(w.sessions, session{t.translate(conntrack.Flow{Client: netip.AddrPortFrom(netip.IPv4Unspecified(), w.ports), Service: service.Addr}), t.k.n, w.now})
	if oldest := w.sessions[0].Entry; len(w.sessions) > 20 {
		w.sessions, oldest.State = w.sessions[1:], conntrack.TimeWait
		delete(t.entries, oldest.Client.Port())
		t.report(oldest)
	}
	return true
}

// sendOnSessions sends a packet of each session. Whatever happens to one balancer, those that were copied go on.
func (w *world) sendOnSessions() {
	t := w.translator()
	if t == nil {
		return
	}
	w.sessions = slices.DeleteFunc(w.sessions, func(s session) bool {
		if e, err := t.Get(s.Flow); err == nil && e.SameTranslation(s.Entry) {
			return false
		}
		copiedBy := s.since.Add(copyTime)
		if copiedBy.Before(w.now) && !(s.at.lost() && copiedBy.After(s.at.lostAt)) {
			w.fail("%s does not know a session that is %v old", t.k.n.name, w.now.Sub(s.since))
		}
		return !t.translate(s.Flow).SameTranslation(s.Entry)
	})
}

// startCopying gives a balancer its replica.
func (n *node) startCopying() {
	n.replica = ctsync.New(&n.kernel.tracker, func(message []byte) {
		message = slices.Clone(message)
		n.toPeers(func(other *node) {
			if !other.losesCopies {
				other.replica.Receive(n.w.now, n.name, message)
				other.copyAt = n.w.now
			}
		})
	}, n.w.rng.Uint64())
	n.reconcileCopies(election.Status{})
}

// reconcileCopies tells the replica whom to follow, and finds out whether this balancer still waits for the copies.
func (n *node) reconcileCopies(st election.Status) {
	n.replica.Configure(n.w.now, ctsync.Settings{Node: n.name, Active: st.Active, Services: []ctsync.Service{service}})
	n.copy()
	n.copying = n.replica.Lacks() && (n.copying || st.Active != "") && st.Active != n.name
}

func (n *node) copy() {
	if n.copyAt = n.w.now.Add(copyIdle); n.replica.Step(n.w.now) {
		n.copyAt = n.w.now.Add(copyPause)
	}
}

// checkSessions fails unless all balancers translate as planned, and have exactly the entries of the active.
func (w *world) checkSessions() {
	if !w.openSession() {
		w.fail("a new session is not translated")
	}
	w.noNewClients = true
	w.run(copyTime)
	w.noNewClients = false
	active := w.translator()
	for _, n := range w.running() {
		switch t := &n.kernel.tracker; {
		case !reflect.DeepEqual(t.plan, w.nat) || t.active != (t == active):
			w.fail("%s translates to %v as the active: %v; want %v", n.name, t.plan, t.active, w.nat)
		case n.cut:
		case !maps.EqualFunc(t.entries, active.entries, conntrack.Entry.SameTranslation):
			w.fail("%s has %d entries, and the active has %d or others", n.name, len(t.entries), len(active.entries))
		case t != active && !n.replica.Status().InStep:
			w.fail("%s says that it is not in step: %+v", n.name, n.replica.Status())
		}
	}
}
