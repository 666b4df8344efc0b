package reach

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

const (
	// ReportLife is how long a report counts if no other one follows.
	ReportLife = 3 * Interval
	// maxListed is how many ports a report names for a balancer.
	maxListed = 16
)

// Report is what an active balancer has found. Its own result comes first.
type Report struct {
	Active string         `json:"active"`
	Nodes  []status.Reach `json:"nodes"`
	Yields bool           `json:"yields,omitzero"` // the active should hand over
}

// Of returns the result of one balancer.
func (r Report) Of(node string) status.Reach { return (&status.Reachability{Nodes: r.Nodes}).Of(node) }

// Blocked returns why a balancer is only a last resort, or "", and whether it has no open port at all. For an active one
// that means a handover, so a blocked port is not enough.
func (r Report) Blocked(node string, active bool) (why string, everywhere bool) {
	n := r.Of(node)
	stays := active && (r.Active != node || !r.Yields)
	if n.Blocked == n.Restricted || stays {
		return "", false
	}
	return "its host " + n.Dropping(), n.Open+n.Untested+n.Restricted == 0
}

// tally builds a status.Reach.
type tally struct{ status.Reach }

func (n *tally) drop(d status.Drop, confirmed bool) {
	if confirmed && n.Blocked == 0 {
		n.Drops = nil
	}
	if (confirmed || n.Blocked == 0) && len(n.Drops) < maxListed {
		n.Drops = append(n.Drops, d)
	}
	if confirmed && d.Restricted {
		n.Restricted++
	}
	if confirmed {
		n.Blocked++
	} else {
		n.Suspect++
	}
}

func (n *tally) untested(ports int, why string) {
	if ports > 0 {
		n.Untested += ports
		n.WhyUntested = cmp.Or(n.WhyUntested, why)
	}
}

// add counts a port at which this balancer does not fail.
func (n *tally) add(p status.Port, c *comparison) {
	r := c.records[p]
	switch result := r.summary(); {
	case result.isOpen() || r.dropping(spareDrops) != nil || r.dropping(activeDrops) != nil:
		n.Open++
		if result == openAtOwnAddress {
			n.AtOwnAddress++
		}
	case result == closed:
		n.Closed++
		if len(n.ClosedPorts) < maxListed {
			n.ClosedPorts = append(n.ClosedPorts, p)
		}
	case result == failed && c.err != nil:
		n.untested(1, fmt.Sprintf("%s (%.200v)", whyUntested[failed], c.err))
	default:
		n.untested(1, whyUntested[result])
	}
}

func dropOf(p status.Port, r *record, c *check, passesAt string) status.Drop {
	return status.Drop{
		Port: p, From: c.origin, Source: c.source, PassesAt: passesAt, Mode: string(r.mode),
		AtOwnAddress: c.withoutVIP.dropsAll && c.result == spareDrops,
		Restricted:   r.admitsSome(c.result) && r.client.result != c.result,
	}
}

// report sums the records up. beyond is the number of ports above maxPorts.
func (t *Tracker) report(now time.Time, spares []Spare, beyond int) Report {
	all := []tally{t.ownTally(spares)}
	for _, s := range spares {
		all = append(all, t.spareTally(s.Name, spares))
	}
	report := Report{Active: t.node}
	for _, n := range all {
		n.untested(beyond, fmt.Sprintf("only the first %d ports of a group are tried", maxPorts))
		report.Nodes = append(report.Nodes, n.Reach)
	}
	own := &report.Nodes[0]
	t.term.wasHealthy = t.term.wasHealthy || (own.Open > 0 && len(own.Drops) == 0)
	if own.Blocked > 0 {
		own.Stays = t.whyStay(now, report)
		report.Yields = own.Stays == ""
	}
	t.keepDeparted(now, &report)
	return report
}

// keepDeparted keeps a blocked spare in the report for some time after it has gone, since its restart mends no firewall.
func (t *Tracker) keepDeparted(now time.Time, report *Report) {
	leftAt := make(map[string]time.Time)
	for _, n := range t.last.Nodes {
		since := cmp.Or(t.term.leftAt[n.Node], now)
		departed := n.Node != t.node && t.term.spares[n.Node] == nil
		if n.Blocked > 0 && departed && now.Sub(since) < ReportLife {
			leftAt[n.Node] = since
			report.Nodes = append(slices.DeleteFunc(report.Nodes, func(o status.Reach) bool { return o.Node == n.Node }), n)
		}
	}
	t.term.leftAt = leftAt
}

// ownDrop returns how the active fails at a port, compared with any spare. The check is nil if it does not.
func (t *Tracker) ownDrop(p status.Port, spares []Spare) (d status.Drop, found *check) {
	for _, s := range spares {
		if s.Host == nil {
			continue
		}
		r := t.term.spares[s.Name].records[p]
		if c := r.dropping(activeDrops); c != nil && c.surerThan(found) {
			d, found = dropOf(p, r, c, s.Name), c
			d.Always = !t.hasStopped(p, r)
		}
	}
	return d, found
}

// hasStopped reports whether the active drops probes for a port of which clients may know that it was open.
func (t *Tracker) hasStopped(p status.Port, r *record) bool {
	for _, c := range r.checks() {
		wasOpen := c.origin == status.FromClient || t.own.HasPassed(p, c.origin) || t.term.inherits(p, c.origin)
		if c.result == activeDrops && wasOpen {
			return true
		}
	}
	return false
}

// TakesNoPart is the reason for ports that are untested because of a peer.
func TakesNoPart(spare string) string {
	return spare + " takes no part: it has probe_frontends = false, or its keeper is not connected"
}

func (t *Tracker) ownTally(spares []Spare) tally {
	n := tally{status.Reach{Node: t.node}}
	for _, p := range t.term.ports {
		var best *comparison
		for _, s := range spares {
			if c := t.term.spares[s.Name]; c != nil && (best == nil || !best.records[p].summary().compared()) {
				best = c
			}
		}
		inherited := slices.IndexFunc(t.term.inherited, func(d status.Drop) bool { return d.Port == p })
		switch d, c := t.ownDrop(p, spares); {
		case c != nil:
			n.drop(d, c.confirmed)
		case inherited >= 0:
			n.drop(t.term.inherited[inherited], true)
		case best != nil:
			n.add(p, best)
		case len(spares) > 0:
			n.untested(1, TakesNoPart(spares[0].Name))
		default:
			n.untested(1, "no other balancer is there to send probes")
		}
	}
	n.AtOwnAddress = 0 // it has the VIPs
	return n
}

func (t *Tracker) spareTally(name string, spares []Spare) tally {
	n, compared := tally{status.Reach{Node: name}}, t.term.spares[name]
	if compared == nil {
		n.untested(len(t.term.ports), TakesNoPart(name))
		return n
	}
	for _, p := range t.term.ports {
		r := compared.records[p]
		d, own := t.ownDrop(p, spares)
		switch c := r.dropping(spareDrops); {
		case c != nil:
			n.drop(dropOf(p, r, c, t.node), c.confirmed)
		case own != nil && !d.Always && r.check(own.origin).result == closed:
			// It has the active's fault, and a third balancer has not. That must count before the active hands over.
			n.drop(d, own.confirmed || own.trials >= confirmTrials-1)
		default:
			n.add(p, compared)
		}
	}
	return n
}
