package reach

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

// This file runs one round. It sets both traps, and then takes the origins in turn: outside, the VIP's subnet, a real client.
// For each of them it
//
//  1. plans a trial for each port that needs this origin (plan),
//  2. sends the probes of all trials together, to the spare and the active in turn (send),
//  3. repeats the trials with a surprising result, from another source (needRetry),
//  4. and adds the results to the records.

// round tries some ports at the active balancer and one spare.
type round struct {
	*Tracker
	*comparison
	now   time.Time
	spare Host
	inUse func() map[netip.Addr]bool
}

func (r *round) run(ctx context.Context, ports []status.Port) {
	r.inUse = sync.OnceValue(r.own.InUse)
	maps.DeleteFunc(r.clientProbedAt, func(_ netip.Addr, at time.Time) bool { return r.now.Sub(at) >= Interval })
	// Where a firewall limits the rate of packets, the same ports must not always come last.
	r.sources.rand.Shuffle(len(ports), func(i, j int) { ports[i], ports[j] = ports[j], ports[i] })
	templates := r.prepare(ctx, ports)
	for _, origin := range origins {
		var trials []*trial
		for _, template := range templates {
			if t := r.plan(template, origin); t != nil {
				trials = append(trials, t)
			}
		}
		r.send(ctx, trials)
		r.send(ctx, r.needRetry(trials))
		for _, t := range trials {
			c := r.records[t.port].check(origin)
			c.add(r.now, t)
			if c.result == activeDrops && r.term.inherits(t.port, origin) {
				c.confirmed = true
			}
		}
	}
}

// prepare sets both traps, and returns a trial without a source for each port.
func (r *round) prepare(ctx context.Context, ports []status.Port) (templates []trial) {
	var active, spare []Endpoint
	active, r.err = r.own.Prepare(ctx, ports)
	if r.err == nil {
		spare, r.err = r.spare.Prepare(ctx, ports)
	}
	for i, p := range ports {
		t := trial{port: p}
		rec := r.records[p]
		rec.triedAt = r.now
		if r.err == nil {
			t.active, t.spare = active[i], spare[i]
			rec.network = t.active.Own
			rec.mode = t.active.Mode
		}
		templates = append(templates, t)
	}
	return templates
}

// plan returns the trial of a port from one origin; nil if none is due.
func (r *round) plan(t trial, origin status.Origin) *trial {
	rec := r.records[t.port]
	c := rec.check(origin)
	t.origin = origin
	t.source = c.source
	t.hints = rec.hintsFor(r.now, c, t.spare)
	t.source = r.nextSource(&t)
	if !t.source.IsValid() {
		*c = check{origin: origin}
		return nil
	}
	if _, usedLately := r.clientProbedAt[t.source]; usedLately || rec.backsOff(r.now, c) {
		return nil
	}
	if origin == status.FromClient {
		if !c.protectClient(r.now, &t, r.term.traffic.ports[t.port]) {
			return nil
		}
		r.clientProbedAt[t.source] = r.now
	}
	return &t
}

// nextSource returns the source that follows the trial's present one; invalid if its origin has none, or is not needed.
func (r *round) nextSource(t *trial) netip.Addr {
	switch rec := r.records[t.port]; {
	case t.origin != status.FromOutside && !rec.needsMore():
		return netip.Addr{}
	case t.origin == status.FromClient:
		client := r.term.traffic.ports[t.port].client
		if client == t.spare.Own.Addr() || client == t.port.Addr.Addr() { // a host drops packets from its own addresses
			return rec.usefulClient(t.source)
		}
		return rec.usefulClient(client, t.source)
	case rec.servedLastRound(rec.check(t.origin), t.spare):
		return t.spare.Served
	}
	return r.draw(t)
}

// draw returns a made-up source other than the trial's present one; invalid if there is none.
func (r *round) draw(t *trial) netip.Addr {
	if t.origin == status.FromOutside {
		return r.sources.outside(t.port.Addr.Addr())
	}
	taken := func(a netip.Addr) bool { return a == t.source || a == t.spare.Own.Addr() || r.inUse()[a] }
	return r.sources.unused(r.records[t.port].network, taken)
}

// needRetry gives another source to the trials that speak for a new difference, or against a confirmed one, and returns them.
// A rule may have singled out the first source.
func (r *round) needRetry(trials []*trial) (again []*trial) {
	for _, t := range trials {
		c := r.records[t.port].check(t.origin)
		surprising := t.result.differs()
		if c.confirmed && c.result.differs() {
			surprising = t.result != c.result
		}
		if !surprising || t.origin == status.FromClient {
			continue
		}
		if source := r.draw(t); source.IsValid() {
			t.source = source
			again = append(again, t)
		}
	}
	return again
}

// send sends probes until each trial has its result.
func (r *round) send(ctx context.Context, trials []*trial) {
	ports := make(map[*trial][]uint16)
	for _, t := range trials {
		t.outcomes = make(map[step]Outcome)
		// A host tells probes apart by their source. Both hosts get the same for the VIP, so they choose the same backend.
		vip, own := r.sources.nextPort(), r.sources.nextPort()
		ports[t] = []uint16{spareVIP: vip, activeVIP: vip, spareOwn: own, activeOwn: own, spareDecoy: r.sources.nextPort(), spareState: r.sources.nextPort()}
	}
	unfinished := slices.Clone(trials)
	for atActive := false; r.err == nil && len(unfinished) > 0; atActive = !atActive {
		var probes []Probe
		var waiting []*trial
		for _, t := range unfinished {
			if s := t.next(); s != done && s.atActive() == atActive {
				probes = append(probes, t.probe(s, ports[t][s]))
				waiting = append(waiting, t)
			}
		}
		for i, outcome := range r.exchange(ctx, probes, atActive) {
			waiting[i].outcomes[waiting[i].next()] = outcome
		}
		unfinished = slices.DeleteFunc(unfinished, func(t *trial) bool { return t.next() == done })
	}
	for _, t := range unfinished {
		t.result = failed
	}
}

// exchange sends probes from one host to the other. If it fails, it sets r.err and returns nothing.
func (r *round) exchange(ctx context.Context, probes []Probe, atActive bool) (outcomes []Outcome) {
	if len(probes) == 0 {
		return nil
	}
	from, to := Host(r.own), r.spare
	if atActive {
		from, to = to, from
	}
	r.err = from.Send(ctx, probes)
	if r.err == nil {
		outcomes, r.err = to.Collect(ctx, probes)
	}
	return outcomes
}
