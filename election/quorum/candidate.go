package quorum

import (
	"fmt"
	"slices"
	"time"
)

// How many rounds a candidate sends in one lease time.
const (
	calmRounds    = 8
	hurriedRounds = 32
)

// Config describes one candidate.
type Config struct {
	Group, Node string
	Boot        uint64        // random for each start, never 0
	Voters      []string      // 1 to MaxVoters different names, the same on all nodes
	Lease       time.Duration // MinLease to MaxLease; nodes may differ in it
}

// Check returns the first fault of Voters and Lease, or nil.
func (c Config) Check() error {
	if len(c.Voters) == 0 || len(c.Voters) > MaxVoters {
		return fmt.Errorf("%d voters: want 1 to %d", len(c.Voters), MaxVoters)
	}
	for i, name := range c.Voters {
		if !isName(name) {
			return fmt.Errorf("voter %q: want a name of 1 to %d bytes", name, MaxNameLen)
		}
		if slices.Contains(c.Voters[:i], name) {
			return fmt.Errorf("voter %q is listed twice", name)
		}
	}
	if c.Lease < MinLease || c.Lease > MaxLease {
		return fmt.Errorf("lease %v: want %v to %v", c.Lease, MinLease, MaxLease)
	}
	return nil
}

// Candidate asks for the lease of one group, and counts the votes. It sends rounds even while it wants nothing, so that
// it knows which voters it could ask. One goroutine owns it, and the times passed in never decrease.
type Candidate struct {
	cfg      Config
	list     uint64 // the Digest of the voters
	start    time.Time
	voters   []ballot      // in the order of Config.Voters
	wanted   Wish          // by the caller
	said     Wish          // in the last round
	sent     time.Duration // of the last round
	returned time.Duration // of the last round that gave the votes back
	next     time.Time     // when the next round is due
}

// ballot is what one voter has said.
type ballot struct {
	last    Vote          // the answer to the latest round that it has answered
	granted time.Duration // Sent of the latest round that it has granted; 0 for none
}

// NewCandidate returns a candidate whose first round is due. cfg has passed Check.
func NewCandidate(cfg Config, now time.Time) *Candidate {
	cfg.Voters = slices.Clone(cfg.Voters)
	return &Candidate{cfg: cfg, list: Digest(cfg.Voters), start: now, next: now, voters: make([]ballot, len(cfg.Voters))}
}

// Requests returns what to send now, one request for each voter or none. The caller calls it when its wish changes,
// after Count, and at Deadline. With Return, the lease ends here.
func (c *Candidate) Requests(now time.Time, wish Wish) []Request {
	if wish == Ask && c.wanted != Ask { // the holder may just have given its votes back, so asking saves a round
		for i := range c.voters {
			c.voters[i].last.Holder = ""
		}
	}
	c.wanted = wish
	if wish == Ask && !now.Before(c.Until()) && !c.mayWin(now) {
		wish = Return
	}
	if wish == c.said && now.Before(c.next) {
		return nil
	}
	c.said, c.sent, c.next = wish, max(now.Sub(c.start), c.sent+1), now.Add(c.interval(now))
	if wish == Return {
		c.returned = c.sent
	}
	requests := make([]Request, len(c.voters))
	for i, b := range c.voters {
		round := Round{Voter: c.cfg.Voters[i], Group: c.cfg.Group, Node: c.cfg.Node, Boot: c.cfg.Boot, Sent: c.sent}
		requests[i] = Request{Round: round, Wish: wish, Lease: c.cfg.Lease, Ticket: b.last.Ticket, List: c.list}
	}
	return requests
}

// interval returns the time to the next round. It is short while a majority is in reach, but its answers or the votes
// that are wanted are overdue.
func (c *Candidate) interval(now time.Time) time.Duration {
	until := c.HeardUntil()
	inReach := now.Before(until)
	if c.wanted == Ask {
		until = c.Until()
	}
	if inReach && until.Before(now.Add(c.cfg.Lease*2/3)) {
		return c.cfg.Lease / hurriedRounds
	}
	return c.cfg.Lease / calmRounds
}

// Deadline returns when the next round is due.
func (c *Candidate) Deadline() time.Time { return c.next }

// Count takes in a vote. It ignores one that answers no request of this candidate, or is no news.
func (c *Candidate) Count(v Vote) {
	i := slices.Index(c.cfg.Voters, v.Voter)
	if i < 0 || v.Group != c.cfg.Group || v.Node != c.cfg.Node || v.Boot != c.cfg.Boot || v.Sent > c.sent {
		return
	}
	b := &c.voters[i]
	if v.Sent <= b.last.Sent {
		return
	}
	b.last = v
	if v.Answer == Granted {
		b.granted = v.Sent
	}
}

// Until returns when the lease ends (Q3, lease). Without a lease that is in the past, or the zero time.
func (c *Candidate) Until() time.Time {
	sent := c.byMajority(func(b *ballot) time.Duration { return b.granted })
	if sent <= c.returned {
		return time.Time{}
	}
	return c.expiry(sent)
}

// HeardUntil returns until when a majority counts as heard, whatever its answers were. It is never before Until.
func (c *Candidate) HeardUntil() time.Time {
	return c.expiry(c.byMajority(func(b *ballot) time.Duration { return b.last.Sent }))
}

// expiry returns until when the answer to a round counts; the zero time for no round.
func (c *Candidate) expiry(sent time.Duration) time.Time {
	if sent == 0 {
		return time.Time{}
	}
	return c.start.Add(sent + c.cfg.Lease*9/10)
}

func (c *Candidate) majority() int { return len(c.voters)/2 + 1 }

// byMajority returns the latest round that a majority has reached.
func (c *Candidate) byMajority(round func(*ballot) time.Duration) time.Duration {
	rounds := make([]time.Duration, 0, MaxVoters)
	for i := range c.voters {
		rounds = append(rounds, round(&c.voters[i]))
	}
	slices.Sort(rounds)
	return rounds[len(rounds)-c.majority()]
}

// mayWin reports whether this candidate should ask (Q6, split votes). Of those that hold votes, the one whose name sorts
// last either wins or gives them back, so no tie lasts.
func (c *Candidate) mayWin(now time.Time) bool {
	open := 0
	for _, b := range c.voters {
		before := b.last.Holder != "" && b.last.Holder < c.cfg.Node
		if c.ready(now, &b) && !before {
			open++
		}
	}
	return open >= c.majority()
}

// Spare returns Status().Spare without allocating.
func (c *Candidate) Spare(now time.Time) int {
	spare := -c.majority()
	for i := range c.voters {
		if c.ready(now, &c.voters[i]) {
			spare++
		}
	}
	return spare
}

// ready reports whether a voter is heard, and votes.
func (c *Candidate) ready(now time.Time, b *ballot) bool {
	return now.Before(c.expiry(b.last.Sent)) && b.last.Answer != NotYet
}

// Status is what a candidate knows of the voters.
type Status struct {
	Voters   []VoterStatus // in the order of Config.Voters
	Majority int           // how many votes a lease needs
	Until    time.Time     // when this node's lease ends; zero if it has none

	// Spare is how many more voters may fail: those that are heard and ready, less Majority. At 0, the failure of any
	// of them leaves the VIP without an owner. Below 0, this node cannot get the lease.
	Spare int
}

// VoterStatus is what a candidate knows of one voter.
type VoterStatus struct {
	Name     string
	Heard    bool      // it has answered within the lease time
	HeardAt  time.Time // when the last request that it answered was sent; zero for never
	Starting bool      // it is heard, but does not vote yet
	Holder   string    // the node that it backs; "" for none, or if it is not heard
}

// Status returns a snapshot.
func (c *Candidate) Status(now time.Time) Status {
	s := Status{Majority: c.majority(), Spare: c.Spare(now)}
	if until := c.Until(); now.Before(until) {
		s.Until = until
	}
	for i, b := range c.voters {
		v := VoterStatus{Name: c.cfg.Voters[i], Heard: now.Before(c.expiry(b.last.Sent))}
		if b.last.Sent > 0 {
			v.HeardAt = c.start.Add(b.last.Sent)
		}
		if v.Heard {
			v.Starting, v.Holder = b.last.Answer == NotYet, b.last.Holder
		}
		s.Voters = append(s.Voters, v)
	}
	return s
}
