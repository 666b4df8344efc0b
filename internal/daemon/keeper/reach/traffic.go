package reach

import (
	"net/netip"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

// floodRate is how many dropped packets a second count as a flood. A firewall with one limit for all packets then drops
// probes, too, and would do the same at a spare. The scans that each public address gets stay well below it.
const floodRate = 5

// trafficLog is what the active balancer knows of real clients. They are counted only while a port is not open to all.
type trafficLog struct {
	since     time.Time // from then on no packet was missed
	readAt    time.Time // zero: nothing is counted
	floodedAt time.Time
	ports     map[status.Port]portLog
}

type portLog struct {
	passedAt  time.Time
	droppedAt time.Time
	client    netip.Addr // the last one that is known to have passed
	turnsAway bool       // packets have come since the last round, and none has passed
}

// idle reports whether a port is known to have served no new client for confirmTime.
func (l *trafficLog) idle(now time.Time, p status.Port) bool {
	return !l.readAt.IsZero() && now.Sub(l.since) >= confirmTime && now.Sub(l.ports[p].passedAt) >= confirmTime
}

// turnsAllAway reports whether a port is idle although real clients have tried it lately.
func (l *trafficLog) turnsAllAway(now time.Time, p status.Port) bool {
	return l.idle(now, p) && now.Sub(l.ports[p].droppedAt) <= Interval
}

func (t *term) needsMeter() bool {
	for _, c := range t.spares {
		for _, r := range c.records {
			if r.needsMore() {
				return true
			}
		}
	}
	return len(t.inherited) > 0
}

// meter brings the log up to date, and starts or ends the counting.
func (t *Tracker) meter(now time.Time) {
	log, on := &t.term.traffic, t.term.needsMeter()
	counted := t.own.Meter(on)
	switch {
	case !on:
		*log = trafficLog{}
		return
	case counted == nil || log.readAt.IsZero():
		*log = trafficLog{since: now, readAt: now, ports: make(map[status.Port]portLog)}
		return
	}
	unexplained := counted.Dropped
	for p, n := range counted.Ports {
		entry := log.ports[p]
		entry.turnsAway = n.Passed == 0 && n.Dropped > 0
		if n.Passed > 0 {
			entry.passedAt = now
		}
		if entry.turnsAway {
			entry.droppedAt = now
		}
		if n.Client.IsValid() {
			entry.client = n.Client
		}
		log.ports[p] = entry
		if entry.turnsAway && !t.term.closedEverywhere(p) {
			unexplained -= n.Dropped // these are the clients of a blocked port
		}
	}
	if float64(unexplained) > floodRate*max(now.Sub(log.readAt).Seconds(), 1) {
		log.floodedAt = now
	}
	log.readAt = now
}

func (t *term) closedEverywhere(p status.Port) bool {
	for _, c := range t.spares {
		if r := c.records[p]; r != nil && (r.summary() != closed || r.dropping(activeDrops) != nil) {
			return false
		}
	}
	return len(t.spares) > 0
}
