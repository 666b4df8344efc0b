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
	maxAbsent       = 1024           // the most members kept that have failed or left
	maxIncarnations = 16384          // the most incarnations in the table; further ones are refused
	maxEarly        = 256            // the most entries in table.early
	maxContenders   = 8              // the most incarnations that table.duplicates returns for one name
)

// incarnation is one life of a member's process: each restart begins a new incarnation. memberlist treats each
// incarnation as a separate node.
type incarnation struct {
	wire      string // the wire name, by which memberlist knows this incarnation
	start     int64  // start time in Unix ms, by its host's clock; not comparable between hosts
	addr      netip.AddrPort
	announced announcement
	raw       []byte // the announcement last gossiped, still encoded; memberlist owns it, so it must not be changed
	alive     bool   // memberlist considers this incarnation alive

	suspect     bool // this incarnation has not answered this node's last probe
	superseded  bool // a newer incarnation has taken over the address, though memberlist may still list this one
	synced      bool // this node has exchanged its whole state with this incarnation, which therefore knows it
	unreachable bool // Verify has found this incarnation dead, though memberlist may still list it
}

func (r *incarnation) present() bool {
	return r.alive && !r.superseded && !r.unreachable && !r.announced.leaving
}

// awaitsGossip reports whether Verify has found r dead while memberlist still considers r alive.
func (r *incarnation) awaitsGossip() bool { return r.alive && r.unreachable }

// countedAt returns the IP address at which r counts towards the limit maxPerAddr. It returns the zero Addr once
// memberlist considers r dead.
func (r *incarnation) countedAt() netip.Addr {
	if !r.alive {
		return netip.Addr{}
	}
	return r.addr.Addr()
}

// repeats reports whether n has the same address and the same encoded announcement as r.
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
	incarnations []*incarnation // those that memberlist considers alive, plus e.current even if it is dead
	current      *incarnation   // the incarnation that represents the member to the user; see choose
	shown        Member         // the Member that the user sees, built from current
	conflict     string         // wire name of the rival incarnation that an EventConflict has reported, if any
}

// table combines memberlist's nodes into members, and derives the events. It is pure: it has no lock and no clock. Each
// change is first applied to the incarnations. Then reconcile compares the resulting Member with the one shown before.
type table struct {
	self         string // this node's wire name
	entries      map[string]*entry
	incarnations map[string]*incarnation // by wire name
	early        map[string]announcement // announcements that arrived by TCP before gossip reported their sender
	entry        *admission
	mayConflict  bool // set when a name may have two live incarnations; see resolveConflicts
}

func newTable(self string) *table {
	return &table{self: self, entries: map[string]*entry{}, incarnations: map[string]*incarnation{}, early: map[string]announcement{}, entry: newAdmission()}
}

// markAlive records that memberlist considers the incarnation called wire alive, at addr and with this announcement.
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
		case o.addr == addr: // on one host the start times are comparable, and the later start wins
			o.superseded = o.start <= r.start && o.wire != t.self
			r.superseded = !o.superseded
		default:
			t.mayConflict = true
		}
	}
	return t.reconcile(name, e, now)
}

// pushed records an announcement that the incarnation called wire has sent directly, not by gossip.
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

// gone records that memberlist considers the incarnation called wire dead.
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
			// If the host's clock was set back before a restart, markAlive took the new incarnation for the older one
			// and marked it as superseded. Undo that.
			o.superseded = false
		}
	}
	return t.reconcile(name, e, now)
}

// suspect records whether the incarnation called wire has missed this node's last probe. It causes no event.
func (t *table) suspect(wire string, suspect bool, now time.Time) {
	r := t.incarnations[wire]
	if r == nil || r.suspect == suspect || wire == t.self {
		return
	}
	r.suspect = suspect
	name, _, _ := parseWireName(wire)
	t.reconcile(name, t.entries[name], now)
}

// markUnreachable records whether Verify considers the incarnation called wire dead. If the member has restarted at the
// same address, the old incarnation stays unreachable, because any answer came from the new one.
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

// reconcile chooses the incarnation that represents the member, updates e.shown, and returns the event for that change,
// if any.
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

// choose returns the incarnation that represents the member. This node's own incarnation always wins. Otherwise
// e.current is kept while it is live, and then replaced by the live incarnation that started last. If none is live,
// e.current is kept.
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

// duplicates returns each member name that has several live incarnations, with those incarnations. They are at
// different addresses. As a side effect, it clears entry.conflict for all other names.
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

// duplicated applies the results of probing the incarnations that share name. answered says, by wire name, which of
// them have answered. If only an incarnation other than e.current has answered, it replaces e.current. If both have
// answered, that is a conflict, which is reported once.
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

// expire drops members that failed or left too long ago. If more than maxAbsent such members remain, it drops those
// that would expire first. So members that keep joining and leaving do not displace a failed member, which the rejoin
// loop still tries to reach.
func (t *table) expire(now time.Time) {
	var absent []string
	for name, e := range t.entries {
		switch {
		case e.shown.State.Present():
		case e.current.awaitsGossip(): // keep it: memberlist still lists it, so would not report it again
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

// keptUntil returns when a member that has failed or left is forgotten.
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

// While several live incarnations share a member name, they are probed repeatedly. The first pause is
// firstConflictCheck. The pause then doubles each time, up to lastConflictCheck.
const (
	firstConflictCheck = time.Second
	lastConflictCheck  = 30 * time.Second
	maxConflicts       = 8 // the most member names that one round probes
)

// resolveConflicts probes incarnations that use the same member name at different addresses, until ctx ends. If only
// one answers, the member was restarted elsewhere, and that incarnation represents it from then on. If both answer, it
// is a conflict.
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

// conflictRound probes the live incarnations that share a member name, and returns how many names are shared.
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
