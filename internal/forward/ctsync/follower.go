package ctsync

import (
	"errors"
	"io"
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
	loading bool      // it has had a begin, and every message since; the sweep is not done

	known        flowSet // the copies that are up to date, since the last begin
	before       int     // how many there were then
	failedBefore uint64
	sweep        Dump // after an end: looks for the other entries
}

func (f *follower) entries() int { return max(len(f.known.hashes), f.before) }

// fallBehind makes the follower ask for the whole table.
func (f *follower) fallBehind() {
	f.whole, f.loading = false, false
	closeDump(&f.sweep)
}

func (r *Replica) inStep() bool { return r.follower.whole && r.now.Sub(r.follower.heard) < silence }

// follow handles a message of the active's stream.
func (r *Replica) follow(m *message) {
	f := &r.follower
	if f.number != 0 && f.number-m.number < reach { // an earlier connection has delivered it late
		return
	}
	gap := m.number != f.number+1
	f.number, f.heard = m.number, r.now
	if gap {
		f.fallBehind()
	}
	switch m.kind {
	case kindBegin:
		closeDump(&f.sweep)
		f.loading, f.before, f.known, f.failedBefore = true, f.entries(), newFlowSet(), r.counts.Failed
	case kindEnd:
		if f.loading && f.sweep == nil {
			dump, err := r.kernel.Dump()
			if f.loading = r.check(err); f.loading {
				f.sweep = dump
			}
		}
	}
	for _, c := range m.changes {
		switch {
		case !r.mine(c.Entry):
		case ends(c):
			r.check(r.kernel.Delete(c.Flow))
			f.known.set(c.Flow, false)
		default:
			f.known.set(c.Flow, r.check(r.put(c.Entry)))
		}
	}
	if gap || len(m.changes) == 0 || m.number%ackInterval == 0 {
		r.acknowledge()
	}
}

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
	if err := r.kernel.Delete(conntrack.Flow{UDP: e.UDP, Client: e.Backend, Service: e.Source}); err != nil {
		return err
	}
	return r.kernel.Create(e)
}

// sweep deletes those entries of the next piece that the active does not have, and says whether more pieces are left.
func (r *Replica) sweep() bool {
	f := &r.follower
	if f.sweep == nil {
		return false
	}
	err := f.sweep.Next(func(e conntrack.Entry) {
		if r.mine(e) && !f.known.has(e.Flow) {
			r.check(r.kernel.Delete(e.Flow))
		}
	})
	if err == nil {
		return true
	}
	closeDump(&f.sweep)
	f.loading, f.before, f.whole = false, 0, err == io.EOF || r.check(err)
	r.tableDone(f.failedBefore)
	r.acknowledge()
	return false
}
