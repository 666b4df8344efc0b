package membership

import (
	"bytes"
	"cmp"
	"context"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/tandem-lb/tandem/internal/sys/backoff"
)

// Bounds of the table.
const (
	keepFailed      = 24 * time.Hour // how long a failed member is shown and tried again
	keepLeft        = time.Hour      // how long a member that left is shown
	maxAbsent       = 1024           // failed and left members together
	maxIncarnations = 16384          // runs that the table holds at once; further runs are refused
	maxEarly        = 256            // entries in table.early
	maxContenders   = 8              // runs of one name that duplicates returns
)

// incarnation is one run of a member: one life of its process. memberlist treats each run as a separate node.
type incarnation struct {
	wire      string // the wire name, by which memberlist knows this run
	start     int64  // when the run began, in Unix ms by its host's clock; comparable only between runs on one host
	addr      netip.AddrPort
	announced announcement
	raw       []byte // the announcement last gossiped, still encoded; memberlist owns it, so it must not be changed
	alive     bool   // memberlist considers this run alive

	suspect     bool // the run has not answered this node's last probe
	superseded  bool // a later run has the same address, so this run is gone, even while memberlist still lists it
	synced      bool // this node has exchanged its whole state with the run, so the run knows this node
	unreachable bool // Verify has found the run dead, even while memberlist still lists it
}

func (r *incarnation) present() bool {
	return r.alive && !r.superseded && !r.unreachable && !r.announced.leaving
}

// awaitsGossip reports whether Verify has found r dead while memberlist still considers r alive.
func (r *incarnation) awaitsGossip() bool { return r.alive && r.unreachable }

// countedAt returns the address under which admission counts r towards maxPerAddr, or the zero Addr once r has ended.
func (r *incarnation) countedAt() netip.Addr {
	if !r.alive {
		return netip.Addr{}
	}
	return r.addr.Addr()
}

// repeats reports whether n says only what is already known of r.
func (r *incarnation) repeats(n *memberlist.Node) bool {
	ip, ok := netip.AddrFromSlice(n.Addr)
	return ok && r.raw != nil && netip.AddrPortFrom(ip.Unmap(), n.Port) == r.addr && bytes.Equal(r.raw, n.Meta)
}

// node returns r in the form that memberlist needs to send something to it.
func (r *incarnation) node() *memberlist.Node {
	return &memberlist.Node{Name: r.wire, Addr: r.addr.Addr().AsSlice(), Port: r.addr.Port()}
}

// entry is all that is known about one member name.
type entry struct {
	incarnations []*incarnation // the runs that memberlist considers alive, and also current
	current      *incarnation   // the run that represents the member to the user; see choose
	shown        Member         // the Member that the user sees, built from current
	conflict     string         // wire name of the second live run, once an EventConflict has reported it
}

// table combines memberlist's nodes into members, and derives the events. It is pure: it has no lock and no clock. Each
// change is first applied to the runs. Then reconcile compares the resulting Member with the one shown before.
type table struct {
	self         string // this node's wire name
	entries      map[string]*entry
	incarnations map[string]*incarnation // by wire name
	early        map[string]announcement // announcements sent directly by runs that gossip has not reported yet
	entry        *admission
	mayConflict  bool // set when a name may have two live runs; see resolveConflicts
}

func newTable(self string) *table {
	return &table{self: self, entries: map[string]*entry{}, incarnations: map[string]*incarnation{}, early: map[string]announcement{}, entry: newAdmission()}
}

// markAlive records that memberlist considers the run with this wire name alive, at addr and with this announcement.
// The wire name must be valid.
func (t *table) markAlive(wire string, addr netip.AddrPort, announced announcement, now time.Time) []Event {
	name, start, _ := parseWireName(wire)
	r := t.incarnations[wire]
	if r == nil {
		r = &incarnation{wire: wire, start: start, announced: announced}
		t.incarnations[wire] = r
		if early, ok := t.early[wire]; ok && early.seq > announced.seq {
			r.announced = early
		}
		delete(t.early, wire)
	}
	e := t.entries[name]
	if e == nil {
		e = &entry{}
		t.entries[name] = e
	}
	if !slices.Contains(e.incarnations, r) {
		e.incarnations = append(e.incarnations, r)
	}
	if announced.seq >= r.announced.seq { // otherwise a newer announcement has already arrived directly
		r.announced = announced
	}
	t.entry.moved(r.countedAt(), addr.Addr())
	r.addr, r.alive, r.suspect, r.unreachable = addr, true, false, false
	for _, o := range e.incarnations {
		switch {
		case o == r || !o.present():
		case o.addr == addr: // both start times come from one host's clock, so the later run has replaced the earlier
			o.superseded = o.start <= r.start && o.wire != t.self
			r.superseded = !o.superseded
		default:
			t.mayConflict = true
		}
	}
	return t.reconcile(name, e, now)
}

// pushed records an announcement that the run with this wire name has sent directly, not by gossip.
func (t *table) pushed(wire string, announced announcement, now time.Time) []Event {
	r := t.incarnations[wire]
	if r == nil {
		if len(t.early) < maxEarly || t.early[wire].seq != 0 {
			t.early[wire] = announced
		}
		return nil
	}
	if announced.seq <= r.announced.seq {
		return nil
	}
	r.announced = announced
	name, _, _ := parseWireName(wire)
	return t.reconcile(name, t.entries[name], now)
}

// gone records that memberlist considers the run with this wire name dead.
func (t *table) gone(wire string, now time.Time) []Event {
	r := t.incarnations[wire]
	if r == nil {
		return nil
	}
	t.entry.moved(r.countedAt(), netip.Addr{})
	r.alive = false
	name, _, _ := parseWireName(wire)
	e := t.entries[name]
	for _, o := range e.incarnations {
		if o.addr == r.addr {
			// If that host's clock was set back, markAlive has marked the newer run as superseded. Undo that.
			o.superseded = false
		}
	}
	return t.reconcile(name, e, now)
}

// suspect records whether the run with this wire name has missed this node's last probe. It causes no event.
func (t *table) suspect(wire string, suspect bool, now time.Time) {
	r := t.incarnations[wire]
	if r == nil || r.suspect == suspect || wire == t.self {
		return
	}
	r.suspect = suspect
	name, _, _ := parseWireName(wire)
	t.reconcile(name, t.entries[name], now)
}

// markUnreachable records whether Verify considers the run with this wire name dead. A run stays unreachable if another
// run has replaced it at its address, because the sign of life then came from that other run.
func (t *table) markUnreachable(wire string, unreachable bool, now time.Time) []Event {
	r := t.incarnations[wire]
	if r == nil {
		return nil
	}
	name, _, _ := parseWireName(wire)
	e := t.entries[name]
	r.unreachable = unreachable || e.current != r && e.current.addr == r.addr
	return t.reconcile(name, e, now)
}

// reconcile chooses the run that represents the member, updates e.shown, and returns the event for that change, if any.
func (t *table) reconcile(name string, e *entry, now time.Time) []Event {
	e.current = t.choose(e)
	e.incarnations = slices.DeleteFunc(e.incarnations, func(r *incarnation) bool {
		drop := !r.alive && r != e.current
		if drop {
			t.drop(r)
		}
		return drop
	})
	was := e.shown
	e.shown = t.show(name, e.current)
	e.shown.Since, e.shown.Started = was.Since, time.UnixMilli(e.current.start)
	if was.State != e.shown.State {
		e.shown.Since = now
	}
	ev := Event{Member: e.shown, At: now}
	switch before, after := was.State.Present(), e.shown.State.Present(); {
	case !before && after:
		ev.Kind = EventJoin
	case before && !after && e.shown.State == StateLeft:
		ev.Kind = EventLeave
	case before && !after:
		ev.Kind = EventFail
	case before && after && addrOrMetaDiffers(was, e.shown):
		ev.Kind = EventUpdate
	default:
		return nil
	}
	return []Event{ev}
}

func addrOrMetaDiffers(a, b Member) bool {
	return a.Addr != b.Addr || a.Port != b.Port || !a.Meta.Equal(b.Meta)
}

// choose returns the run that represents the member. In order of preference that is: this node's own run; the current
// run, as long as it is present; the present run that started last; the current run, although it is absent.
func (t *table) choose(e *entry) *incarnation {
	if e.current != nil && (e.current.wire == t.self || e.current.present()) {
		return e.current
	}
	var best *incarnation
	for _, r := range e.incarnations {
		if r.wire == t.self {
			return r
		}
		if r.present() && (best == nil || r.start > best.start) {
			best = r
		}
	}
	if best == nil && e.current != nil {
		return e.current
	}
	if best == nil {
		return e.incarnations[0]
	}
	return best
}

func (t *table) show(name string, r *incarnation) Member {
	m := Member{Name: name, Addr: r.addr.Addr(), Port: r.addr.Port(), Meta: r.announced.meta, Self: r.wire == t.self}
	switch {
	case r.announced.leaving:
		m.State = StateLeft
	case !r.present():
		m.State = StateFailed
	case r.suspect:
		m.State = StateSuspect
	default:
		m.State = StateAlive
	}
	return m
}

// duplicates returns the names that have more than one present run, each with those runs. The runs of a name differ in
// their address. For all other names it clears the reported conflict.
func (t *table) duplicates() map[string][]incarnation {
	found := map[string][]incarnation{}
	for name, e := range t.entries {
		var present []incarnation
		for _, r := range e.incarnations {
			if r.present() && len(present) < maxContenders {
				present = append(present, *r)
			}
		}
		if len(present) > 1 {
			found[name] = present
		} else {
			e.conflict = ""
		}
	}
	return found
}

// duplicated takes the results of probing the runs of name; answered is keyed by wire name. If the current run was
// silent and another run has answered, that other run becomes current. If both are alive, that is a conflict, which is
// reported once.
func (t *table) duplicated(name string, answered map[string]bool, now time.Time) []Event {
	e := t.entries[name]
	if e == nil {
		return nil
	}
	var other *incarnation
	for _, r := range e.incarnations {
		liveRival := r != e.current && r.present() && answered[r.wire]
		if liveRival && (other == nil || r.start > other.start) {
			other = r
		}
	}
	switch {
	case other == nil:
		return nil
	case e.current.wire != t.self && !answered[e.current.wire]:
		e.current = other
		return t.reconcile(name, e, now)
	case e.conflict == other.wire:
		return nil
	}
	e.conflict = other.wire
	return []Event{{Kind: EventConflict, Member: e.shown, Other: other.addr, At: now}}
}

// members returns all members, sorted by name.
func (t *table) members() []Member {
	all := make([]Member, 0, len(t.entries))
	for _, e := range t.entries {
		m := e.shown
		if other := t.incarnations[e.conflict]; other != nil && other != e.current && other.present() {
			m.Namesake = other.addr
		}
		all = append(all, m)
	}
	slices.SortFunc(all, func(a, b Member) int { return cmp.Compare(a.Name, b.Name) })
	return all
}

// expire drops members that have been absent for too long. If more than maxAbsent remain, it drops those that would
// expire first. So members that keep joining and leaving do not displace a failed member, which the rejoin loop still
// tries to reach.
func (t *table) expire(now time.Time) {
	var absent []string
	for name, e := range t.entries {
		switch {
		case e.shown.State.Present():
		case e.current.awaitsGossip(): // memberlist still lists this run, and would not report it again if it were dropped
		case now.After(e.keptUntil()):
			t.forget(name)
		default:
			absent = append(absent, name)
		}
	}
	if len(absent) <= maxAbsent {
		return
	}
	slices.SortFunc(absent, func(a, b string) int {
		return t.entries[a].keptUntil().Compare(t.entries[b].keptUntil())
	})
	for _, name := range absent[:len(absent)-maxAbsent] {
		t.forget(name)
	}
}

// keptUntil returns when an absent member is forgotten.
func (e *entry) keptUntil() time.Time {
	if e.shown.State == StateLeft {
		return e.shown.Since.Add(keepLeft)
	}
	return e.shown.Since.Add(keepFailed)
}

func (t *table) forget(name string) {
	for _, r := range t.entries[name].incarnations {
		t.drop(r)
	}
	delete(t.entries, name)
}

func (t *table) drop(r *incarnation) {
	if t.incarnations[r.wire] == r {
		t.entry.moved(r.countedAt(), netip.Addr{})
		delete(t.incarnations, r.wire)
	}
}

// The runs of a name that has several present runs are probed again after firstConflictCheck. The pause then doubles
// each time, up to lastConflictCheck.
const (
	firstConflictCheck = time.Second
	lastConflictCheck  = 30 * time.Second
	maxConflicts       = 8 // names whose runs are probed in one round
)

// resolveConflicts finds out which runs are alive when two runs use one name at different addresses. If only one is
// alive, the member was restarted elsewhere, and that run is shown at once. If both are alive, it is a conflict.
func (c *Cluster) resolveConflicts(ctx context.Context) {
	retry := backoff.Backoff{Min: firstConflictCheck, Max: lastConflictCheck}
	for ctx.Err() == nil {
		if c.conflictRound(ctx) == 0 {
			retry.Reset()
			select {
			case <-c.conflictSignal:
			case <-ctx.Done():
			}
			continue
		}
		wait := time.NewTimer(retry.Next())
		select {
		case <-c.conflictSignal:
			retry.Reset()
		case <-wait.C:
		case <-ctx.Done():
		}
		wait.Stop()
	}
}

// conflictRound probes the runs of names that have several present runs, and returns how many such names there are.
func (c *Cluster) conflictRound(ctx context.Context) int {
	c.mu.Lock()
	found := c.table.duplicates()
	c.mu.Unlock()
	looked := 0
	for name, runs := range found {
		if looked++; looked > maxConflicts {
			break
		}
		answered := c.probeIncarnations(ctx, runs)
		if ctx.Err() != nil {
			return 0
		}
		c.updateTable(func(now time.Time) []Event { return c.table.duplicated(name, answered, now) })
	}
	return len(found)
}

func (c *Cluster) probeIncarnations(ctx context.Context, runs []incarnation) map[string]bool {
	var mu sync.Mutex // protects answered
	answered := map[string]bool{c.wire: true}
	var wg sync.WaitGroup
	for _, r := range runs {
		if r.wire == c.wire {
			continue
		}
		wg.Go(func() {
			if c.probe(ctx, r.wire, r.addr) {
				mu.Lock()
				answered[r.wire] = true
				mu.Unlock()
			}
		})
	}
	wg.Wait()
	return answered
}
