package ctsync

import (
	"errors"
	"maps"
	"time"

	"github.com/tandem-lb/tandem/internal/forward/conntrack"
)

const (
	// margin is how much longer than its original a copy lives. It covers the time until the next whole table, and the two
	// minutes that the kernel may give a closing connection for a packet meanwhile.
	margin = refreshInterval + 3*time.Minute
	// ackInterval is how many messages with changes or entries share an acknowledgement.
	ackInterval = window / 4
)

// follower is the state of a node that is not active.
type follower struct {
	number  uint64    // of the active's last message
	heard   time.Time // when it came, or when this node began to wait for the first
	whole   bool      // it has had the whole table, and every message since
	loading bool      // it has had a begin, and every message since; the audit is not done

	known        flowSet // the copies that are up to date, since the last begin
	earlier      flowSet // those that this stream has brought before it, until the audit after the end
	before       int     // how many there were then
	failedBefore uint64
	audit        audit
}

func (f *follower) entries() int { return max(len(f.known.hashes), f.before) }

// fallBehind makes the follower ask for the whole table.
func (f *follower) fallBehind() {
	f.whole, f.loading = false, false
	closeDump(&f.audit.dump)
}

// record notes whether the kernel has a copy of a flow.
func (f *follower) record(flow conntrack.Flow, has bool) {
	f.known.set(flow, has)
	f.earlier.set(flow, false)
	if f.audit.dump != nil {
		f.audit.found.set(flow, has)
	}
}

// given says whether an entry is a copy from the present stream. Only then has the active the last word on it.
func (f *follower) given(flow conntrack.Flow) bool { return f.known.has(flow) || f.earlier.has(flow) }

func (r *Replica) inStep() bool { return r.follower.whole && r.now.Sub(r.follower.heard) < silence }

// follow handles a message of the active's stream.
func (r *Replica) follow(m *message) {
	f := &r.follower
	if f.number != 0 && f.number-m.number < reach { // an earlier connection has delivered it late
		return
	}
	gap := m.number != f.number+1
	if m.number-f.number >= reach { // another keeper has that name now, and may know nothing
		f.known, f.earlier = f.known.fresh(), f.known.fresh()
	}
	f.number, f.heard = m.number, r.now
	if gap {
		f.fallBehind()
	}
	switch m.kind {
	case kindBegin:
		closeDump(&f.audit.dump)
		f.loading, f.before, f.failedBefore = true, f.entries(), r.counts.Failed
		maps.Copy(f.known.hashes, f.earlier.hashes)
		f.known, f.earlier = f.known.fresh(), f.known
	case kindEnd:
		if f.loading && f.audit.dump == nil {
			r.beginAudit()
		}
	}
	for _, c := range m.changes {
		switch r.ended.note(r.now, c); {
		case !r.mine(c.Entry):
		case !f.given(c.Flow) && r.disputes(c):
		case ends(c):
			r.check(r.kernel.Delete(c.Flow))
			f.record(c.Flow, false)
		default:
			f.record(c.Flow, r.check(r.put(c.Entry)))
		}
	}
	if gap || len(m.changes) == 0 || m.number%ackInterval == 0 {
		r.acknowledge()
	}
}

// disputes offers this node's entry of a live connection whose backend the active has only guessed, since a packet has
// reached it before the entry. It says whether there is one.
func (r *Replica) disputes(c conntrack.Event) bool {
	if c.Assured || c.UDP || c.State == conntrack.SynReceived {
		return false
	}
	have, err := r.kernel.Get(c.Flow)
	if err != nil || have.Flow != c.Flow || !proven(have) || have.SameTranslation(c.Entry) {
		return false
	}
	r.note(conntrack.Event{Entry: have})
	return true
}

// proven says whether both ends of a TCP connection have spoken through an entry, and neither has closed.
func proven(e conntrack.Entry) bool { return e.Assured && e.State == conntrack.Established }

func (r *Replica) acknowledge() {
	f := &r.follower
	r.broadcast(message{kind: kindAck, number: f.number, ack: ack{
		to: r.settings.Active, whole: f.whole, loading: f.loading, failing: r.counts.Error != "", entries: uint32(f.entries()),
	}})
}

// copyOf returns the entry to write for an original of one of the services. The original's next packet may renew it in
// full, without an event.
func (r *Replica) copyOf(e conntrack.Entry) conntrack.Entry {
	switch s := r.serviceOf(e); {
	case e.UDP:
		e.Timeout = max(e.Timeout, s.UDP)
	case e.State == conntrack.Established:
		e.Assured, e.Timeout = true, max(e.Timeout, s.TCP)
	}
	e.Timeout += margin
	return e
}

// put writes an entry of the active, in place of any that is in its way.
func (r *Replica) put(e conntrack.Entry) error {
	e = r.copyOf(e)
	have, err := r.kernel.Get(e.Flow)
	if err == nil && have.Flow == e.Flow && have.SameTranslation(e) {
		e.Assured = e.Assured || have.Assured
		err = r.kernel.Update(e)
	} else if err == nil {
		if err = r.kernel.Delete(e.Flow); err == nil {
			err = conntrack.ErrNotFound
		}
	}
	if !errors.Is(err, conntrack.ErrNotFound) {
		return err
	}
	if err = r.kernel.Create(e); !errors.Is(err, conntrack.ErrExists) {
		return err
	}
	// An earlier connection had the same source port.
	if err := r.kernel.Delete(answers(e)); err != nil {
		return err
	}
	return r.kernel.Create(e)
}

// answers returns the flow of the backend's packets.
func answers(e conntrack.Entry) conntrack.Flow {
	return conntrack.Flow{UDP: e.UDP, Client: e.Backend, Service: e.Source}
}
