package reach

import "time"

// A spare may drop a probe only because it does not have the VIP: ufw, for one, drops all packets for addresses of other
// hosts. Giving it the VIP for a moment would break the connections that its own programs have with the VIP. So such a
// spare is tried at its own address, and this file decides what that says about the VIP.

// hints are what earlier trials tell a new one about such a spare.
type hints struct {
	ownFirst    bool // the port was open at its own address, so look only whether that still holds
	ownMisleads bool // it drops at its own address what it may pass at the VIP
	justServed  bool // it passed such probes until it gave the VIP up, and the result has not changed since
}

// hintsFor returns the hints for the next trial of a check.
func (r *record) hintsFor(now time.Time, c *check, spare Endpoint) hints {
	return hints{
		ownFirst:    c.result == openAtOwnAddress && now.Sub(c.fullAt) < probeBackoff,
		ownMisleads: r.neededVIPBefore(c),
		justServed:  c.withoutVIP.justServed || r.servedLastRound(c, spare),
	}
}

// neededVIPBefore reports whether an origin that is tried before this check has met rules that apply only with the VIP.
func (r *record) neededVIPBefore(c *check) bool {
	for _, earlier := range r.checks() {
		if earlier == c {
			break
		}
		if earlier.result == needsVIP {
			return true
		}
	}
	return false
}

// servedLastRound reports whether the spare still had the VIP in the last round, and then passed a probe of this check.
func (r *record) servedLastRound(c *check, spare Endpoint) bool {
	return !spare.HasVIP && spare.Served.IsValid() && r.standIn(spare.Served) == c
}

// withoutVIP is what a check remembers of such a spare.
type withoutVIP struct {
	dropsAll   bool // it drops all packets for the VIP, so it could be tried only at its own address
	justServed bool // see hints
}

// after returns what is remembered after a trial. last is the result before it.
func (w withoutVIP) after(t *trial, last result) withoutVIP {
	matters := t.result == needsVIP || t.result == activeDrops
	outdated := w.justServed && t.result != last
	return withoutVIP{dropsAll: t.outcomes[spareState] == Dropped, justServed: t.hints.justServed && matters && !outdated}
}

// compareWithoutVIP goes on after a spare has dropped the probe for a VIP that it does not have. Further probes tell
// whether that is the only reason.
func (t *trial) compareWithoutVIP(passes func(step) bool) result {
	switch {
	case !passes(spareOwn):
		if !passes(activeVIP) {
			return closed
		}
		ownStandsForVIP := !t.hints.justServed && !t.hints.ownMisleads
		if passes(spareState) || (ownStandsForVIP && passes(activeOwn)) {
			return spareDrops
		}
		return needsVIP // the port may be open for the VIP alone
	case passes(spareDecoy): // so a rule names the VIP
		if passes(activeVIP) {
			return spareDrops
		}
		return closed
	case t.spare.OwnOnly || passes(spareState): // the port may be open for its own address alone
		return needsVIP
	case t.spareOnly || passes(activeVIP):
		return openAtOwnAddress
	case passes(activeOwn) && !t.hints.justServed: // a rule of the active names the VIP, and the spare may have it, too
		return needsVIP
	}
	return activeDrops
}
