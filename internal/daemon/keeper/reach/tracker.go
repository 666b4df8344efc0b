package reach

import (
	"context"
	"math/rand/v2"
	"net/netip"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

// The pauses between rounds.
const (
	Interval        = 15 * time.Second // at rest
	blockedInterval = 4 * time.Second  // while a port is blocked
	retryInterval   = 2 * time.Second  // while a result is uncertain or missing
)

// maxPorts is how many ports of a group are tried. Further ones are reported as untested.
const maxPorts = 8192

// Spare is another balancer.
type Spare struct {
	Name string
	Host Host // nil: it takes no part
}

// Tracker keeps the results of one group on one balancer.
type Tracker struct {
	// Forced says that an operator has made this balancer active in spite of its faults. It then stays, until they are mended.
	Forced bool

	node    string
	own     OwnHost
	sources sources
	holdoff holdoff

	last   Report // of any active balancer
	lastAt time.Time
	term   *term // nil: this balancer is not active
}

// term is what a balancer has learned since it became active.
type term struct {
	ports      []status.Port
	spares     map[string]*comparison
	inherited  []status.Drop        // its own, from the report of the former active
	leftAt     map[string]time.Time // of blocked spares that take no part any more
	traffic    trafficLog
	wasHealthy bool // it has had no blocked port at some time
}

// comparison has the records of one spare.
type comparison struct {
	records        map[status.Port]*record
	clientProbedAt map[netip.Addr]time.Time // when probes last bore a real client's address
	err            error                    // of the last round
}

func (c *comparison) record(p status.Port) *record {
	if c.records[p] == nil {
		c.records[p] = newRecord()
	}
	return c.records[p]
}

// NewTracker returns the tracker of a balancer that is not active yet.
func NewTracker(node string, own OwnHost, r *rand.Rand) *Tracker {
	return &Tracker{node: node, own: own, sources: sources{rand: r, port: r.IntN(portCount)}}
}

// Follow takes the report of an active balancer.
func (t *Tracker) Follow(now time.Time, r Report) {
	t.last, t.lastAt = r, now
	t.holdoff.observe(now, r)
}

// StepDown says that this balancer is not active.
func (t *Tracker) StepDown(now time.Time) {
	if t.term == nil {
		return
	}
	if t.last.Active == t.node && t.last.Yields {
		t.holdoff.yielded(now)
	}
	t.own.Meter(false)
	t.term = nil
}

// Round tries the ports that are due, as the active balancer. It returns the pause until the next round.
func (t *Tracker) Round(ctx context.Context, now time.Time, ports []status.Port, spares []Spare) (Report, time.Duration) {
	if t.term == nil {
		t.beginTerm(now)
	}
	t.term.update(ports[:min(len(ports), maxPorts)], spares, t.last)
	t.meter(now)
	pause := Interval
	for _, s := range spares {
		if c := t.term.spares[s.Name]; s.Host != nil && len(ports) > 0 {
			r := round{Tracker: t, comparison: c, now: now, spare: s.Host}
			r.run(ctx, c.due(t.term.ports))
			pause = min(pause, c.interval())
		}
	}
	if t.term.needsMeter() && t.term.traffic.readAt.IsZero() {
		t.meter(now)
		pause = retryInterval // for the first real client
	}
	t.term.forgetRefuted()
	t.Follow(now, t.report(now, spares, len(ports)-len(t.term.ports)))
	return t.last, pause
}

// beginTerm takes over what the former active has found. Otherwise a blocked balancer would be fit again after each move.
func (t *Tracker) beginTerm(now time.Time) {
	t.term = new(term)
	if now.Sub(t.lastAt) > ReportLife {
		t.last = Report{}
	}
	if own := t.last.Of(t.node); own.Blocked > 0 {
		t.term.inherited = slices.DeleteFunc(slices.Clone(own.Drops), func(d status.Drop) bool { return d.Always })
	}
}

// newComparison begins with the blocked ports of a spare's last result.
func newComparison(last status.Reach) *comparison {
	c := &comparison{records: make(map[status.Port]*record), clientProbedAt: make(map[netip.Addr]time.Time)}
	for _, d := range last.Drops {
		if last.Blocked > 0 {
			check := c.record(d.Port).check(d.From)
			check.result = spareDrops
			check.source = d.Source
			check.confirmed = true
		}
	}
	return c
}

// update leaves one record for each port and each spare that takes part.
func (t *term) update(ports []status.Port, spares []Spare, last Report) {
	present := make(map[string]*comparison)
	for _, s := range spares {
		if s.Host == nil {
			continue
		}
		c, known := t.spares[s.Name]
		if !known {
			c = newComparison(last.Of(s.Name))
		}
		present[s.Name] = c
		if !known || !slices.Equal(ports, t.ports) {
			kept := make(map[status.Port]*record, len(ports))
			for _, p := range ports {
				kept[p] = c.record(p)
			}
			c.records = kept
		}
	}
	t.ports, t.spares = ports, present
}

// inherits reports whether this balancer dropped such a probe before it became active.
func (t *term) inherits(p status.Port, o status.Origin) bool {
	return slices.ContainsFunc(t.inherited, func(d status.Drop) bool { return d.Port == p && d.From == o })
}

// forgetRefuted drops what was inherited once probes show otherwise. Without a spare, only real clients can.
func (t *term) forgetRefuted() {
	t.inherited = slices.DeleteFunc(t.inherited, func(d status.Drop) bool {
		if !slices.Contains(t.ports, d.Port) {
			return true
		}
		compared := false
		for _, c := range t.spares {
			if c.records[d.Port].dropping(activeDrops) != nil {
				return false
			}
			compared = compared || c.records[d.Port].summary().compared()
		}
		return compared || !t.traffic.ports[d.Port].passedAt.IsZero()
	})
}

// due returns the ports of the next round: up to half of them are in doubt or blocked, and the others take turns.
func (c *comparison) due(ports []status.Port) (due []status.Port) {
	var others []status.Port
	for _, p := range ports {
		if len(due) < maxBatch/2 && c.records[p].interval() < Interval {
			due = append(due, p)
		} else {
			others = append(others, p)
		}
	}
	slices.SortStableFunc(others, func(a, b status.Port) int { return c.records[a].triedAt.Compare(c.records[b].triedAt) })
	return append(due, others[:min(len(others), maxBatch-len(due))]...)
}

func (c *comparison) interval() time.Duration {
	shortest := Interval
	for _, r := range c.records {
		if r.triedAt.IsZero() {
			return retryInterval
		}
		shortest = min(shortest, r.interval())
	}
	return shortest
}
