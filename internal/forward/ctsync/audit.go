package ctsync

import (
	"io"
	"time"

	"github.com/tandem-lb/tandem/internal/forward/conntrack"
)

const (
	// auditInterval is the shortest pause between two audits, unless something calls for one. With many entries, the pause
	// is auditPause times as long as the audit.
	auditInterval = 2 * time.Second
	auditPause    = 10
)

// audit is a follower's comparison of its kernel's table with what the active has sent.
type audit struct {
	dump    Dump    // nil: none is under way
	found   flowSet // the known copies that the kernel has
	began   time.Time
	due     time.Time
	hurried bool // the next one does not wait until it is due
}

func (r *Replica) beginAudit() {
	f := &r.follower
	dump, err := r.kernel.Dump()
	f.audit = audit{began: r.now, due: r.now.Add(auditInterval)}
	if !r.check(err) {
		f.loading = false
		return
	}
	f.audit.dump, f.audit.found = dump, f.known.fresh()
}

// auditPiece compares the next piece of the kernel's table, and says whether more pieces are left. An entry that the
// active has not sent is deleted only if the active once had it. The others are offered to the active.
func (r *Replica) auditPiece() bool {
	f := &r.follower
	a := &f.audit
	if a.dump == nil && r.inStep() && !f.loading && (a.hurried || !r.now.Before(a.due)) {
		r.beginAudit()
	}
	if a.dump == nil {
		return false
	}
	err := a.dump.Next(func(e conntrack.Entry) {
		switch {
		case !r.mine(e):
		case f.known.has(e.Flow):
			a.found.set(e.Flow, true)
		case f.earlier.has(e.Flow), e.State.Closed(), e.State == conntrack.SynSent:
			r.check(r.kernel.Delete(e.Flow))
		default:
			if e, err := r.kernel.Get(e.Flow); err == nil { // the piece may be older than a close
				r.note(conntrack.Event{Entry: e})
			}
		}
	})
	r.flush()
	if err == nil {
		return true
	}
	closeDump(&a.dump)
	a.due = r.now.Add(max(auditInterval, auditPause*r.now.Sub(a.began)))
	f.whole = err == io.EOF || r.check(err)
	if f.whole && len(a.found.hashes) < len(f.known.hashes) { // somebody has deleted copies
		f.known, f.whole = a.found, false
	}
	if f.loading {
		f.earlier = f.known.fresh()
		r.tableDone(f.failedBefore)
	}
	f.loading, f.before, a.found = false, 0, flowSet{}
	r.acknowledge()
	return false
}
