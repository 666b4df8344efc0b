package quorum

import "time"

// maxSessions bounds the pairs of group and node that a voter remembers: twice what a cluster can have at one time.
const maxSessions = 1024

// Voter votes in all groups of one cluster. It needs no list of nodes or groups, and no timer. One goroutine owns it.
type Voter struct {
	name     string
	boot     uint64
	readyAt  time.Time
	promises map[string]promise // by group
	sessions map[sessionKey]session
}

// promise is a vote that is given to one boot of a node.
type promise struct {
	node  string
	boot  uint64
	until time.Time
}

type sessionKey struct{ group, node string }

// session is what a voter knows of one candidate's requests (Q5, order).
type session struct {
	boot  uint64
	sent  time.Duration // of the last request taken
	boots uint64        // how many have been admitted
}

// NewVoter returns a voter that has just started. boot is random for each start. Without a name it votes under
// any, which suits a voter whose key no other one has.
func NewVoter(name string, boot uint64, now time.Time) *Voter {
	return &Voter{
		name: name, boot: boot, readyAt: now.Add(MaxLease),
		promises: make(map[string]promise), sessions: make(map[sessionKey]session),
	}
}

// Answer returns the vote for a request, which the shell sends back to where the request came from. It returns false if
// there is nothing to send: the request is for another voter, repeated or overtaken. now must not be earlier than the
// request's arrival.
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
	s.boot, s.sent = r.Boot, r.Sent
	v.sessions[key] = s
	answer := v.decide(now, r)
	return Vote{Round: r.Round, Answer: answer, Holder: v.Holder(now, r.Group), Ticket: v.ticket(s)}, true
}

// ticket returns a number that no request has shown before this voter gave it out.
func (v *Voter) ticket(s session) uint64 { return v.boot + s.boots }

// decide makes, prolongs or ends a promise (Q1, promise; Q2, restart; Q4, return).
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

// Holder returns the node to which the vote in a group is promised, or "".
func (v *Voter) Holder(now time.Time, group string) string {
	if p := v.promises[group]; now.Before(p.until) {
		return p.node
	}
	return ""
}
