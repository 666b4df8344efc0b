package quorum

import (
	"fmt"
	"slices"
	"time"
)

// The number of request rounds per lease time: normally, and while replies or votes are overdue.
const (
	calmRounds    = 8
	hurriedRounds = 32
)

// Config describes one candidate.
type Config struct {
	Group, Node string
	Boot        uint64        // the boot ID: random for each start of the process, and never 0
	Voters      []string      // 1 to MaxVoters different names, the same on all nodes
	Lease       time.Duration // the lease time, from MinLease to MaxLease; need not be the same on all nodes
}

// Check validates Voters and Lease, and returns the first error, or nil.
func (c Config) Check() error {
	if len(c.Voters) == 0 || len(c.Voters) > MaxVoters {
		return fmt.Errorf("%d voters: want 1 to %d", len(c.Voters), MaxVoters)
	}
	for i, name := range c.Voters {
		if !isName(name) {
			return fmt.Errorf("voter %q: want a name of 1 to %d bytes", name, maxNameLen)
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

// Candidate requests the lease of one group, and counts the votes. It sends requests even while it does not want the
// lease, to learn which voters are reachable. It is not safe for concurrent use, and the times passed to it must never
// decrease.
type Candidate struct {
	cfg      Config
	list     uint64 // the Digest of the voters
	start    time.Time
	voters   []ballot      // in the order of Config.Voters
	wanted   Wish          // the wish that the caller last passed to Requests
	said     Wish          // the wish that was sent in the last round
	sent     time.Duration // when the last round was sent, measured from start
	returned time.Duration // when the votes were last returned, measured from start
	next     time.Time     // when the next round is due
}

// ballot records the replies of one voter.
type ballot struct {
	last    Vote          // the voter's most recent reply
	granted time.Duration // Round.Sent of the latest request that the voter has granted; 0 for none
}

// NewCandidate returns a candidate whose first round of requests is due immediately. cfg must have passed Check.
func NewCandidate(cfg Config, now time.Time) *Candidate {
	cfg.Voters = slices.Clone(cfg.Voters)
	return &Candidate{
		cfg:    cfg,
		list:   Digest(cfg.Voters),
		start:  now,
		next:   now,
		voters: make([]ballot, len(cfg.Voters)),
	}
}

// Requests returns one request for each voter if a round is due, and otherwise nil. It must be called whenever the wish
// changes, after Count, and at Deadline. Passing [Return] ends this candidate's lease immediately.
func (c *Candidate) Requests(now time.Time, wish Wish) []Request {
	// When this candidate starts to ask for votes, forget which node had them. That node may just have returned them,
	// and waiting for the voters to confirm this would cost a round.
	if wish == Ask && c.wanted != Ask {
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
	c.said = wish
	c.sent = max(now.Sub(c.start), c.sent+1)
	c.next = now.Add(c.interval(now))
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

// interval returns the time until the next round. Rounds are more frequent while a majority is reachable, but its
// replies or the requested votes are overdue.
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

// Count records a vote. The vote must answer a request of this candidate, and be newer than the voter's last one. Any
// other vote is ignored.
func (c *Candidate) Count(v Vote) {
	i := slices.Index(c.cfg.Voters, v.Voter)
	forOther := v.Group != c.cfg.Group || v.Node != c.cfg.Node || v.Boot != c.cfg.Boot
	if i < 0 || forOther || v.Sent > c.sent {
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

// Until returns when this candidate's lease expires (rule Q3). Without a lease, the result is in the past, or zero.
func (c *Candidate) Until() time.Time {
	sent := c.byMajority(func(b *ballot) time.Duration { return b.granted })
	if sent <= c.returned {
		return time.Time{}
	}
	return c.expiry(sent)
}

// HeardUntil returns until when a majority of the voters counts as reachable, whether or not they granted their votes.
// The result is never before Until.
func (c *Candidate) HeardUntil() time.Time {
	return c.expiry(c.byMajority(func(b *ballot) time.Duration { return b.last.Sent }))
}

// expiry returns when the replies to a round expire, given its Round.Sent. For 0, it returns the zero time.
func (c *Candidate) expiry(sent time.Duration) time.Time {
	if sent == 0 {
		return time.Time{}
	}
	return c.start.Add(sent + c.cfg.Lease*9/10)
}

func (c *Candidate) majority() int { return len(c.voters)/2 + 1 }

// byMajority returns the latest Round.Sent that a majority of the ballots has reached or passed. The given function
// selects which timestamp of each ballot counts.
func (c *Candidate) byMajority(round func(*ballot) time.Duration) time.Duration {
	rounds := make([]time.Duration, 0, MaxVoters)
	for i := range c.voters {
		rounds = append(rounds, round(&c.voters[i]))
	}
	slices.Sort(rounds)
	return rounds[len(rounds)-c.majority()]
}

// mayWin reports whether this candidate could get a majority. It counts the voters that are ready, except those
// promised to a rival whose name sorts before this node's. A candidate that cannot win returns its votes, which
// resolves a split vote (rule Q6).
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

// ready reports whether a voter has replied recently, and is able to vote.
func (c *Candidate) ready(now time.Time, b *ballot) bool {
	return now.Before(c.expiry(b.last.Sent)) && b.last.Answer != NotYet
}

// Status is what a candidate knows of the voters.
type Status struct {
	Voters   []VoterStatus // in the order of Config.Voters
	Majority int           // how many votes a lease needs
	Until    time.Time     // when this node's lease ends; zero if it has none

	// Spare is how many more voters may fail: the number that are reachable and ready, minus Majority. At 0, the
	// failure of any of them leaves the VIP without an owner. Below 0, this node cannot get the lease.
	Spare int
}

// VoterStatus is what a candidate knows of one voter.
type VoterStatus struct {
	Name     string
	Heard    bool      // the voter has replied within the lease time
	HeardAt  time.Time // when the last request that the voter answered was sent; zero if there is none
	Starting bool      // the voter replies, but does not vote yet
	Holder   string    // the node that has the voter's vote; "" if none has, or if Heard is false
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
			v.Starting = b.last.Answer == NotYet
			v.Holder = b.last.Holder
		}
		s.Voters = append(s.Voters, v)
	}
	return s
}
