package quorum

import "time"

// Bounds. Changing one changes the protocol.
const (
	MinLease   = 100 * time.Millisecond
	MaxLease   = 2 * time.Second // also how long a voter promises nothing after its start (Q2, restart)
	MaxVoters  = 15
	MaxNameLen = 63 // bytes of the name of a voter, node or group
)

// Wish is what a candidate wants of the voters.
type Wish uint8

// The values go over the wire; they never change their meaning.
const (
	Return Wish = iota // it counts on no vote: a promise to it ends now (Q4, return)
	Lapse              // it still counts on what was promised, but wants no more
	Ask                // it wants a promise, or a longer one
	numWishes
)

// Round identifies one request of a candidate to one voter. The vote repeats it.
type Round struct {
	Voter string
	Group string
	Node  string        // the candidate
	Boot  uint64        // its boot id, never 0
	Sent  time.Duration // since its start, by its clock; above 0, and greater in each round
}

// Request goes from a candidate to a voter.
type Request struct {
	Round
	Wish   Wish
	Lease  time.Duration // MinLease to MaxLease
	Ticket uint64        // of that voter's last vote (Q5, order)
	List   uint64        // the Digest of the candidate's voters; no rule uses it, but a balancer can report one that is not its own
}

// Answer is what a voter says to a request.
type Answer uint8

// The values go over the wire; they never change their meaning.
const (
	NotYet   Answer = iota // it has just started (Q2, restart), or wants to see its ticket (Q5, order)
	Withheld               // this request got no promise: it asked for none, or another node has it
	Granted                // it has promised its vote for Request.Lease
	numAnswers
)

// Vote answers a Request.
type Vote struct {
	Round
	Answer Answer
	Holder string // the node to which the vote is promised now; "" for none
	Ticket uint64 // for the next request
}
