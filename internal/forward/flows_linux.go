package forward

import (
	"errors"
	"slices"

	"github.com/tandem-lb/tandem/internal/forward/dsr"
)

// Flows are copied in rounds, one each refreshInterval.
const (
	// listEvery is after how many rounds the active sends all its connections again. That repairs the copies of a balancer
	// that has started, has missed a message, or has taken a backend for down.
	listEvery = 10
	// forgetAfter is in how many rounds others must have sent flows, but not a certain one, until that counts as ended.
	forgetAfter = 3 * listEvery
	// flowsPerRound paces the work. No more are sent in a round, since the queue to a peer takes little more. A table with
	// half as many connections is read only in some of the rounds, and these alone count.
	flowsPerRound = 16 << 10
)

// flowCopies keeps the balancers' knowledge of forwarded flows together. Each balancer sends the connections that it has
// seen first. The active's word replaces what a backup knows. What a backup sends only adds to what the active knows, or
// renews it.
type flowCopies struct {
	table DirectTable // nil: there is none
	send  func([]dsr.Flow)

	active        bool
	hasExceptions bool // some flows may have another backend than the table would choose
	snapshotStale bool // the backends have changed since the table's snapshot of them
	roundDue      bool // they have just changed, so the peers' hash no longer finds the youngest connections

	known     map[dsr.Flow]int // the table's connections, each with the round in which a peer last sent it; 0: it is an own one
	heard     int              // counts the rounds in which peers have sent flows, from 1
	receiving bool             // they have in this round
	untilList int              // rounds until the active sends all connections, or until a backup stops offering its own
	unsent    []dsr.Flow       // what is left for the next rounds
	pause     int              // rounds to leave out
}

// use begins with another table, or with none.
func (c *flowCopies) use(table DirectTable) {
	c.table, c.known, c.heard, c.unsent = table, make(map[dsr.Flow]int), 1, nil
}

// setActive makes the next round send all connections if the role has changed. Those of the former active are now this
// node's own; those of a node that has handed over may be unknown to the new active.
func (c *flowCopies) setActive(active bool) (changed bool) {
	if changed = active != c.active; changed {
		c.active, c.pause, c.unsent, c.untilList = active, 0, nil, listEvery
		clear(c.known)
	}
	return changed
}

// backendsChanged records that the hash gives some flows another backend than before.
func (c *flowCopies) backendsChanged() {
	c.hasExceptions, c.snapshotStale, c.roundDue = true, true, true
}

// snapshotBackends renews the table's snapshot at a takeover. A backup renews it after each change, since packets arrive
// before the plan of a takeover does. With ECMP so does the active, which gets the youngest connections of a peer that leaves.
func (c *flowCopies) snapshotBackends(tookOver, ecmp bool) (err error) {
	if c.table != nil && (tookOver || (!c.active || ecmp) && c.snapshotStale) {
		err = c.table.SnapshotBackends()
		c.snapshotStale = err != nil
	}
	return err
}

// receive stores the flows that peers have sent. backends are those of each port.
func (c *flowCopies) receive(flows []dsr.Flow, backends map[uint16][]dsr.Backend) error {
	if c.table == nil || len(flows) == 0 {
		return nil
	}
	c.hasExceptions = true
	if c.active {
		// The clients of a backend that has gone must get a reset from another one.
		return c.table.Merge(slices.DeleteFunc(flows, func(x dsr.Flow) bool {
			return !slices.ContainsFunc(backends[x.Port], func(b dsr.Backend) bool { return b.Addr == x.Backend })
		}))
	}
	c.receiving = true
	for _, x := range flows {
		if !x.UDP && len(c.known) < maxPendingFlows {
			c.known[x] = c.heard
		}
	}
	// With ECMP a backup carries connections that the active never sees. It sends them again, or the active's copies would expire.
	carried, err := c.table.Import(flows)
	for _, x := range carried {
		delete(c.known, x)
	}
	return err
}

// round sends what the peers do not know yet.
func (c *flowCopies) round() (err error) {
	c.roundDue = false
	if c.pause--; c.table != nil && c.pause < 0 && len(c.unsent) == 0 {
		err = c.read()
	}
	if n := min(len(c.unsent), flowsPerRound); n > 0 {
		c.send(c.unsent[:n])
		c.unsent = c.unsent[n:]
	}
	return err
}

// read finds the flows to send, and forgets the copies of connections that have ended.
func (c *flowCopies) read() error {
	open, err := c.table.Connections()
	if err != nil {
		return err
	}
	if c.untilList--; c.active && c.untilList <= 0 {
		c.untilList = listEvery
		clear(c.known)
	}
	var news, ended []dsr.Flow
	before := c.known
	c.known = make(map[dsr.Flow]int, len(open))
	for _, x := range open {
		heard, known := before[x]
		switch {
		case !known, !c.active && heard == 0 && c.untilList > 0: // after a split, the channel to the active may not be up yet
			news = append(news, x)
		case heard > 0 && c.heard-heard > forgetAfter:
			ended = append(ended, x)
		}
		c.known[x] = heard
	}
	if c.receiving {
		c.heard, c.receiving = c.heard+1, false
	}
	c.pause = 2 * len(open) / flowsPerRound
	// The exceptions are sent in every round, because a peer soon forgets those of UDP flows.
	if c.active && c.hasExceptions {
		var exceptions []dsr.Flow
		exceptions, err = c.table.Exceptions()
		c.hasExceptions, news = err != nil || len(exceptions) > 0, append(exceptions, news...)
	}
	c.unsent = news
	if len(ended) > 0 {
		err = errors.Join(err, c.table.Forget(ended))
	}
	return err
}
