package quorum

import "time"

// maxSessions limits how many (group, node) pairs a voter tracks. It is about twice the number in the largest cluster.
const maxSessions = 1024

// Voter votes in all groups of one cluster. It needs no list of nodes or groups, and no timer. It is not safe for
// concurrent use.
type Voter struct {
	name     string
	boot     uint64
	readyAt  time.Time
	promises map[string]promise // by group
	sessions map[sessionKey]session
}

// promise records which process has this voter's vote in a group, and until when.
type promise struct {
	node  string
	boot  uint64
	until time.Time
}

type sessionKey struct{ group, node string }

// session is the state with which a voter detects replays of one candidate's requests (rule Q5).
type session struct {
	boot  uint64
	sent  time.Duration // Round.Sent of the last accepted request
	boots uint64        // how many boot IDs of this candidate have been accepted
}

// NewVoter returns a voter that has just started. The boot ID must be random for each start. If name is "", the voter
// answers requests addressed to any name, which is safe if no other voter has the same key.
func NewVoter(name string, boot uint64, now time.Time) *Voter {
	return &Voter{
		name: name, boot: boot, readyAt: now.Add(MaxLease),
		promises: make(map[string]promise), sessions: make(map[sessionKey]session),
	}
}

// Answer returns the vote for a request, which the caller sends back to the request's source. It returns false if there
// is nothing to send: the request is for another voter, is a duplicate or out of order, or the voter tracks too many
// candidates. The given time must not be earlier than the request's arrival.
func (v *Voter) Answer(now time.Time, r Request) (Vote, bool) {
	key := sessionKey{r.Group, r.Node}
	s, known := v.sessions[key]
	switch {
	case r.Voter != v.name && v.name != "", !known && len(v.sessions) >= maxSessions:
		return Vote{}, false
	case r.Boot == s.boot && r.Sent <= s.sent:
		return Vote{}, false
	case r.Boot != s.boot && r.Ticket != v.ticket(s):
		return Vote{Round: r.Round, Answer: NotYet, Ticket: v.ticket(s)}, true
	case r.Boot != s.boot:
		s.boots++
	}
	s.boot = r.Boot
	s.sent = r.Sent
	v.sessions[key] = s
	answer := v.decide(now, r)
	return Vote{Round: r.Round, Answer: answer, Holder: v.holder(now, r.Group), Ticket: v.ticket(s)}, true
}

// ticket returns the challenge that a candidate with a new boot ID must echo. The ticket changes with each accepted
// boot ID and each restart of the voter, so a replayed request carries an outdated one.
func (v *Voter) ticket(s session) uint64 { return v.boot + s.boots }

// decide answers a request, and makes, extends or ends this voter's promise accordingly (rules Q1, Q2 and Q4).
func (v *Voter) decide(now time.Time, r Request) Answer {
	p := v.promises[r.Group]
	own := p.node == r.Node && p.boot == r.Boot
	switch {
	case now.Before(v.readyAt):
		return NotYet
	case r.Wish == Return && own:
		delete(v.promises, r.Group)
	case r.Wish == Ask && (own || !now.Before(p.until)):
		v.promises[r.Group] = promise{node: r.Node, boot: r.Boot, until: now.Add(r.Lease)}
		return Granted
	}
	return Withheld
}

// holder returns the node to which the vote in a group is promised, or "".
func (v *Voter) holder(now time.Time, group string) string {
	if p := v.promises[group]; now.Before(p.until) {
		return p.node
	}
	return ""
}
