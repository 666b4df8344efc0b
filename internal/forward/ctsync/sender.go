package ctsync

import (
	"errors"
	"io"
	"maps"
	"time"

	"github.com/tandem-lb/tandem/internal/forward/conntrack"
)

const (
	// window is how many messages the active may be ahead of a follower when it begins a step.
	window = 16
	// patience is how long it waits for a follower that makes no progress.
	patience = 500 * time.Millisecond
	// refreshInterval is the longest time between two whole tables, and tablePause the shortest.
	refreshInterval = time.Minute
	tablePause      = 100 * time.Millisecond
	// maxPeers limits the followers that are remembered.
	maxPeers = 64
	// reach compares numbers, which wrap around: a is b or comes after it if a - b < reach.
	reach = 1 << 40
)

// sender is the state of the active.
type sender struct {
	first  uint64 // the stream's number when this node became active
	gap    uint64 // the number that was last left out
	beatAt time.Time
	peers  map[string]*peer
	hinted []conntrack.Entry // named by hints, and not answered yet
	// caughtUp says that the followers know of no connection whose first event is still unread. An entry that was read from
	// the table may be ahead of its events.
	caughtUp bool

	dump         Dump    // nil: no whole table is being sent
	changed      flowSet // since the dump began; it may have older news of them
	begun        uint64  // the number of the last begin
	begunAt      time.Time
	failedBefore uint64
	refreshAt    time.Time
}

// peer is a follower's last acknowledgement.
type peer struct {
	ack
	number   uint64
	heard    time.Time
	advanced time.Time // when number last grew
}

// acknowledged handles a follower's acknowledgement.
func (r *Replica) acknowledged(from string, number uint64, a ack) {
	s := &r.sender
	if number-s.first > r.number-s.first { // it has not heard this stream yet
		delete(s.peers, from)
		s.beatAt = r.now
		return
	}
	p := s.peers[from]
	if p == nil {
		if len(s.peers) >= maxPeers {
			return
		}
		p = &peer{number: s.first}
		s.peers[from] = p
	}
	if number != p.number {
		p.advanced = r.now
	}
	p.ack, p.number, p.heard = a, number, r.now
}

func (r *Replica) windowOpen() bool {
	for _, p := range r.sender.peers {
		if r.number-p.number >= window && r.now.Sub(p.advanced) < patience {
			return false
		}
	}
	return true
}

// leaveGap tells the followers that changes are missing.
func (r *Replica) leaveGap() {
	s := &r.sender
	if s.dump != nil {
		s.refreshAt = r.now
	}
	closeDump(&s.dump)
	r.number++
	s.gap, s.beatAt = r.number, r.now
}

// lead is a step of the active.
func (r *Replica) lead() (more bool) {
	s := &r.sender
	open := r.windowOpen()
	if open {
		if more = r.readEvents(); !more {
			s.caughtUp = s.dump == nil && len(s.hinted) == 0
			r.passOnHints()
		}
	}
	r.flush()
	if !r.now.Before(s.beatAt) {
		s.beatAt = r.now.Add(beatInterval)
		r.broadcast(message{kind: kindBeat})
		maps.DeleteFunc(s.peers, func(_ string, p *peer) bool { return r.now.Sub(p.heard) > silence })
	}
	if !open {
		return false
	}
	// Events that still wait may be older than some that were lost. They must not count as news during a dump.
	if !more && r.tableDue() {
		r.beginTable()
	}
	return r.sendPiece() || more
}

// tableDue says whether to begin a whole table. One that is under way is only given up if no peer is receiving it.
func (r *Replica) tableDue() bool {
	s := &r.sender
	wanted, received := false, false
	for _, p := range s.peers {
		current := p.number-s.begun < reach
		wanted = wanted || current && !p.whole && !p.loading
		received = received || !current && r.now.Sub(p.advanced) < patience || current && p.loading
	}
	switch {
	case r.now.Sub(s.begunAt) < tablePause:
		return false
	case s.dump != nil:
		return wanted && !received
	}
	return wanted || !r.now.Before(s.refreshAt)
}

func (r *Replica) beginTable() {
	s := &r.sender
	closeDump(&s.dump)
	s.begunAt, s.failedBefore = r.now, r.counts.Failed
	dump, err := r.kernel.Dump()
	if !r.check(err) {
		return
	}
	r.broadcast(message{kind: kindBegin})
	s.caughtUp = false
	s.dump, s.changed, s.begun, s.refreshAt = dump, newFlowSet(), r.number, r.now.Add(refreshInterval)
}

// sendPiece sends the next piece of the whole table, and says whether more are left.
func (r *Replica) sendPiece() bool {
	s := &r.sender
	if s.dump == nil {
		return false
	}
	piece := r.changes[:0] // free, since the changes have been sent
	err := s.dump.Next(func(e conntrack.Entry) {
		if !r.mine(e) || e.State == conntrack.SynSent || e.State.Closed() {
			return
		}
		// If this node was active before, its entries know the TCP windows of that time, and the kernel would drop what
		// the connection sends today.
		if !e.UDP && !e.Liberal {
			if err := r.kernel.SetLiberal(e.Flow); !errors.Is(err, conntrack.ErrNotFound) {
				r.check(err)
			}
		}
		if !s.changed.has(e.Flow) {
			piece = append(piece, conntrack.Event{Entry: e})
		}
	})
	r.sendAll(kindEntries, piece)
	r.changes = piece[:0]
	if err == io.EOF {
		closeDump(&s.dump)
		s.changed = flowSet{}
		r.broadcast(message{kind: kindEnd})
		r.tableDone(s.failedBefore)
	} else if !r.check(err) {
		r.leaveGap()
	}
	return s.dump != nil
}
