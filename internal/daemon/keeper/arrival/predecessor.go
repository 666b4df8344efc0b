package arrival

import (
	"fmt"
	"time"
)

// Verdict is what the predecessor says of a move.
type Verdict struct {
	Epoch   uint64 // of the successor's claim
	Outcome Outcome
	Wants   Help
	Why     string // what was seen, as a clause, if the move has failed; with a good Outcome, it was seen too late to undo it
}

// Outcome is the result of a move so far. Its values travel between balancers.
type Outcome uint8

// The outcomes.
const (
	Pending     Outcome = iota
	Unwatched           // one of the balancers does not look
	NoClients           // no new client has come
	Arrived             // the successor serves clients
	Doubtful            // SYNs stay without a sequel, but may be forged
	NotFollowed         // all clients are strays
	Undoing             // the predecessor asks for the VIPs back
	Undone              // it has them
	Failed              // it did not get them
)

// good reports whether a command takes the outcome for a success.
func (o Outcome) good() bool { return o > Pending && o < NotFollowed }

// Help is what the predecessor wants of the successor. Its values travel between balancers.
type Help uint8

// Each includes those before.
const (
	NoHelp Help = iota
	Sightings
	Detours
)

const (
	// How long a command waits for the first new client, on a quiet and on a busy site. Kept connections are closed after a second.
	quietWait, busyWait = 200 * time.Millisecond, 1500 * time.Millisecond
	// followTime is how long the network has to follow. The announcements are repeated meanwhile.
	followTime = 3 * time.Second
	// doubtTime covers the third SYN of a client, and watchTime that of one who has come late.
	doubtTime, watchTime = 5 * time.Second, 8 * time.Second
	// inFlight is how long packets may still come that were sent before the move.
	inFlight = 300 * time.Millisecond
	// strayTime is how long the drain goes on after the last stray.
	strayTime = 5 * time.Second
	// longestGap is the longest time between two clients for which a drain waits.
	longestGap = 16 * time.Second
	// undoTime bounds the attempts to get the VIPs back.
	undoTime = 3 * time.Second
)

// Move describes a planned move.
type Move struct {
	From, To     string
	Epoch        uint64
	At           time.Time
	Ordered      bool // a command reports the first verdict
	SeveralPorts bool // so the first client does not speak for all
	Final        bool // it is not to be undone: it was forced, or is an undoing itself
	Translates   bool // with mode = "nat", strays are not served if their backends have followed
}

// Facts is what the predecessor knows beyond its counts.
type Facts struct {
	Sighting    Sighting
	Blind       bool // the successor is too old to look
	Stopping    bool
	Maintenance bool
	ServedAt    [3]time.Time // the last three seconds in which this balancer has served requests, the oldest first
}

// busy reports whether requests have come about once a second, or more often.
func (f Facts) busy(now time.Time) bool { return now.Sub(f.ServedAt[1]) < 4*time.Second }

// expectsClient reports whether the next client of a quiet site is still to come, judging by the last ones.
func (f Facts) expectsClient(now time.Time) bool {
	gap := min(f.ServedAt[1].Sub(f.ServedAt[0]), f.ServedAt[2].Sub(f.ServedAt[1]))
	return !f.ServedAt[0].IsZero() && gap <= longestGap && now.Sub(f.ServedAt[2]) < 2*gap
}

// Predecessor judges a move on the balancer that drains. It is pure.
type Predecessor struct {
	Move
	verdict  Verdict
	reported bool // as a success, by a command

	counts                Counts
	firstStray, lastStray time.Time
	watchedFrom           time.Time // the move, or when the first client was last awaited
	undoneFrom            time.Time
}

// NewPredecessor begins to judge a move.
func NewPredecessor(m Move) *Predecessor {
	return &Predecessor{Move: m, watchedFrom: m.At, verdict: Verdict{Epoch: m.Epoch}}
}

// Count takes in a reading of the meter.
func (p *Predecessor) Count(c Counts) {
	before := p.counts
	p.counts = c
	if before.At.Sub(p.At) < inFlight || c.Proxied+c.Unproxied == before.Proxied+before.Unproxied {
		return
	}
	p.lastStray = c.At
	if p.firstStray.IsZero() {
		p.firstStray = c.At
	}
}

// Judge returns the verdict at now, and whether the drain must go on.
func (p *Predecessor) Judge(now time.Time, f Facts) (_ Verdict, hold bool) {
	v, sees := &p.verdict, Blind
	if f.Sighting.Epoch == p.Epoch {
		sees = f.Sighting.Sees
	}
	judges := !p.Final && !f.Stopping
	mayUndo := judges && !p.reported && !f.Maintenance
	awaited := judges && sees == Nothing && f.expectsClient(now)
	if awaited {
		p.watchedFrom = now
	}
	young := now.Sub(p.watchedFrom) < watchTime
	if v.Outcome < Undoing {
		v.Why = p.failure(now, sees)
	}
	failed := v.Why != ""
	switch {
	case v.Outcome == Undoing && now.Sub(p.undoneFrom) >= undoTime:
		v.Outcome = Failed
	case v.Outcome >= Undoing:
	case failed && mayUndo:
		v.Outcome, p.undoneFrom = Undoing, now
	case v.Outcome == Pending, v.Outcome == NotFollowed, p.allStray(sees):
		v.Outcome = p.outcome(now, sees, f)
	}
	p.reported = p.reported || p.Ordered && v.Outcome.good()

	allStray := p.allStray(sees) && !f.Stopping
	switch needed := young || allStray || p.counts.Rescued.IsValid(); {
	case !needed:
		v.Wants = NoHelp
	case judges:
		v.Wants = Detours
	default:
		v.Wants = Sightings
	}
	undecided := awaited || v.Outcome == Pending || v.Outcome == Undoing || sees == Unserved && (young || failed)
	return *v, undecided && judges || allStray || now.Sub(p.lastStray) < strayTime
}

// allStray reports whether clients have come here again and again, and none to the successor.
func (p *Predecessor) allStray(sees Sight) bool {
	return p.lastStray.Sub(p.firstStray) >= retryGap && (sees == Nothing || sees == Unheard)
}

// failure returns the evidence that the move has failed, or "".
func (p *Predecessor) failure(now time.Time, sees Sight) string {
	switch {
	case sees == Unserved && p.counts.Rescued.IsValid():
		return fmt.Sprintf("%s served none of the clients that tried %v, while %s could", p.To, p.counts.Rescued, p.From)
	case sees == Unheard && p.allStray(sees):
		return fmt.Sprintf("no client reached %s, since its answers to ARP or NDP did not get to them", p.To)
	case p.Translates && p.allStray(sees) && now.Sub(p.At) >= followTime:
		return fmt.Sprintf("no client reached %s, since the network did not follow", p.To)
	}
	return ""
}

func (p *Predecessor) outcome(now time.Time, sees Sight, f Facts) Outcome {
	after := func(wait time.Duration, o Outcome) Outcome {
		if now.Sub(p.At) < wait {
			return Pending
		}
		return o
	}
	clientWait := quietWait
	if f.busy(now) || sees == OldOnly || sees == Serving {
		clientWait = busyWait
	}
	switch {
	case p.Final || f.Blind:
		return Unwatched
	case sees == Blind:
		return after(followTime, Unwatched)
	case sees == Serving && p.SeveralPorts:
		return after(clientWait, Arrived)
	case sees == Serving:
		return Arrived
	case sees == Unserved:
		return after(doubtTime, Doubtful)
	case p.allStray(sees):
		return after(followTime, NotFollowed)
	case sees != OldOnly && p.counts.Proxied+p.counts.Unproxied > 0:
		return after(followTime, NoClients)
	}
	return after(clientWait, NoClients)
}

// HasStrays reports whether clients still come here, although the network has had its time to follow.
func (p *Predecessor) HasStrays(now time.Time) bool {
	late := p.lastStray.Sub(p.At) >= followTime && now.Sub(p.lastStray) < strayTime
	return late || p.verdict.Outcome == NotFollowed
}

// End returns the last verdict. active says whether this balancer has the VIPs again.
func (p *Predecessor) End(active bool) Verdict {
	v := p.verdict
	v.Wants = NoHelp
	switch {
	case v.Outcome == Pending:
		v.Outcome = Unwatched
	case v.Outcome >= Undoing && active:
		v.Outcome = Undone
	case v.Outcome == Undoing:
		v.Outcome = Failed
	}
	return v
}
