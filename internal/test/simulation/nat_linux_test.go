package simulation

import (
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

const (
	// copyTime is how long a session may be known to only one balancer.
	copyTime = 50 * time.Millisecond
	// copyPause is a replica's pause after an event of the kernel, and copyIdle that without one (ctsync.Runner).
	copyPause, copyIdle = 10 * time.Millisecond, 125 * time.Millisecond
	// surveyPause is the time between two surveys (nat.Translator), and resetTime how late the reset of a silent session may be.
	surveyPause, resetTime = time.Second, 10 * time.Second
)

var service = ctsync.Service{Addr: netip.MustParseAddrPort("10.0.0.42:5432"), TCP: tunnelTimeout}

// session is a translated connection, as its client and its backend know it.
type session struct {
	client
	backend       netip.AddrPort
	misdirectedAt time.Time // since when its packets go to another backend; zero: they do not
}

// ending is the end of a session.
type ending struct {
	at     time.Time
	seenBy string // the balancer that has seen it; "": none has, or it may have kept that to itself
}

// natPlan returns a plan that gives new sessions to one backend.
func natPlan(backend byte) *nat.Plan {
	addr := netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 1, backend}), 5432)
	return &nat.Plan{Backends: map[string][]nat.Backend{"db": {{Addr: addr, Weight: 1}}}}
}

var planInASplit = natPlan(255)

func (n *node) natPlan() *nat.Plan {
	if n.w.nat != nil && n.cut {
		return planInASplit
	}
	return n.w.nat
}

// translator returns the kernel that translates a client's packets, or nil if they are dropped. No peer table forwards them.
func (w *world) translator(c *client) *tracker {
	if n := w.firstHop(c); n != nil && !n.off && !n.fenced() && n.kernel.tracker.plan != nil {
		return &n.kernel.tracker
	}
	return nil
}

// openSession opens a session, closes the oldest busy one of too many, and reports whether the packets have passed.
func (w *world) openSession() bool {
	s := &session{client: w.newClient(silentOnes(w.sessions))}
	t := w.translator(&s.client)
	if t == nil {
		return false
	}
	s.backend = t.translate(s.addr, true).Backend
	w.sessions = append(w.sessions, s)
	if i := surplus(w.sessions); i >= 0 && w.sessions[i].misdirectedAt.IsZero() {
		s, end := w.sessions[i], ending{at: w.now}
		if t := w.translator(&s.client); t != nil && t.has(s) {
			e := t.entries[s.addr].Entry
			e.State, end.seenBy = conntrack.TimeWait, t.k.n.name
			delete(t.entries, s.addr)
			t.report(conntrack.Event{Entry: e})
		}
		if end.seenBy != "" || w.round.victim != "" {
			if len(w.nodes) > 2 && w.now.Sub(w.movedAt) < copyTime { // the third balancer still follows the former active
				end.seenBy = ""
			}
			w.sessions, w.ended[s.addr] = slices.Delete(w.sessions, i, i+1), end
		}
	}
	return true
}

// lose gives a session up, and fails unless that is allowed.
func (w *world) lose(s *session, format string, args ...any) bool {
	if !s.excused && !w.round.wild {
		w.fail(format, args...)
	}
	w.ended[s.addr] = ending{at: w.now}
	return true
}

// sendOnSessions sends a packet of each busy session. Whatever happens to one balancer, those that were copied go on.
func (w *world) sendOnSessions() {
	w.sessions = slices.DeleteFunc(w.sessions, func(s *session) bool {
		t := w.translator(&s.client)
		if t == nil || s.silent {
			return false
		}
		if age := w.now.Sub(s.since); !t.has(s) && age > copyTime && w.round.lagSince.IsZero() && !s.excused && !w.round.wild {
			w.fail("%s does not know a session that is %v old", t.k.n.name, age)
		}
		e := t.translate(s.addr, false)
		if e.Backend == s.backend {
			e.Assured, s.spoke, s.misdirectedAt = true, w.now, time.Time{}
			return false
		}
		t.remove(e)                                // at the backend's reset
		if s.misdirectedAt.IsZero() || t.k.n.cut { // no copy can arrive during a split
			s.misdirectedAt = w.now
		}
		return w.now.Sub(s.misdirectedAt) > nat.CopyWait && w.lose(s, "%s sends a session to another backend", t.k.n.name)
	})
}

// survey holds the sessions to their timeout, as a nat.Translator does.
func (n *node) survey() {
	w, t := n.w, &n.kernel.tracker
	if n.surveyAt = w.now.Add(surveyPause); !t.active {
		n.timers = nat.Timers{}
		return
	}
	n.timers.Begin(w.now, 0)
	for _, e := range t.list() {
		expired, renew := n.timers.Observe(w.now, e, &nat.Service{TCP: service.TCP})
		if renew > 0 {
			t.entries[e.Client].expires = w.now.Add(renew)
		}
		if !expired {
			continue
		}
		t.remove(t.entries[e.Client])
		w.sessions = slices.DeleteFunc(w.sessions, func(s *session) bool {
			silence := w.now.Sub(s.spoke)
			return s.addr == e.Client && (silence >= tunnelTimeout || w.lose(s, "%s resets a session after a silence of %v", n.name, silence))
		})
		if w.ended[e.Client] = (ending{w.now, n.name}); w.round.victim != "" { // a peer that has missed this offers it again
			w.ended[e.Client] = ending{at: w.now}
		}
	}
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
	n.kernel.tracker.events, n.surveyAt = nil, n.w.now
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

// overdue reports whether something that has been silent since then must have been reset. A takeover starts that time again.
func (w *world) overdue(since time.Time) bool {
	return min(w.now.Sub(since), w.now.Sub(w.movedAt)) > tunnelTimeout+resetTime
}

// checkSessions fails unless all balancers translate as planned, and have the entries of the open sessions and no others.
// Then the servers of some silent sessions speak.
func (w *world) checkSessions() {
	if w.nat == nil {
		return
	}
	if !w.openSession() {
		w.fail("a new session is not translated")
	}
	w.noNewClients = true
	w.run(copyTime)
	w.noNewClients = false
	active := &w.nodeAt(w.arp[0]).kernel.tracker
	w.sessions = slices.DeleteFunc(w.sessions, func(s *session) bool {
		if active.has(s) && w.overdue(s.spoke) {
			w.fail("a session has been silent for %v, and has had no reset", w.now.Sub(s.spoke))
		}
		return !active.has(s) && w.lose(s, "the active has forgotten a session after a silence of %v", w.now.Sub(s.spoke))
	})
	kept := map[netip.AddrPort]ending{}
	for _, e := range active.list() {
		end, ended := w.ended[e.Client]
		if !ended {
			continue
		}
		if unseen := end.seenBy == "" || end.seenBy == w.round.victim || w.round.wild || w.round.split; !unseen || w.overdue(end.at) {
			w.fail("the active has the entry of a session that has ended %v ago at %q", w.now.Sub(end.at), end.seenBy)
		}
		kept[e.Client] = ending{at: end.at}
	}
	w.ended = kept
	same := func(a, b conntrack.Entry) bool { return a.Flow == b.Flow && a.SameTranslation(b) }
	for _, n := range w.nodes {
		switch t := &n.kernel.tracker; {
		case !reflect.DeepEqual(t.plan, w.nat) || t.active != (t == active):
			w.fail("%s translates to %v as the active: %v; want %v", n.name, t.plan, t.active, w.nat)
		case !slices.EqualFunc(t.list(), active.list(), same):
			w.fail("%s has %d entries, and the active has %d or others", n.name, len(t.entries), len(active.entries))
		case t != active && (!n.replica.Status().InStep || n.replica.Status().Entries != len(t.entries)):
			w.fail("%s has %d entries, and says %+v", n.name, len(t.entries), n.replica.Status())
		}
	}
	for _, s := range w.sessions {
		if s.excused = false; s.silent && w.rng.IntN(2) == 0 {
			s.spoke = w.now
			active.translate(s.addr, false)
			s.silent = w.rng.IntN(2) == 0 // or it makes room for one that begins during a fault
		}
	}
}
