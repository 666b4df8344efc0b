package quorum

import "time"

// Limits of the protocol. All nodes and voters must agree on them.
const (
	MinLease   = 100 * time.Millisecond
	MaxLease   = 2 * time.Second // also how long a voter grants no votes after its start (rule Q2)
	MaxVoters  = 15
	maxNameLen = 63 // maximum length of a voter, node or group name, in bytes
)

// Wish is what a candidate wants of the voters.
type Wish uint8

// The values of Wish. Their numbers are sent in requests, and must never change.
const (
	Return Wish = iota // the candidate gives up any vote that it has, with immediate effect (rule Q4)
	Lapse              // the candidate keeps its vote until it expires, but does not renew it
	Ask                // the candidate requests a vote, or its renewal
	numWishes
)

// Round identifies one request of a candidate to one voter. The vote repeats it.
type Round struct {
	Voter string
	Group string
	Node  string        // the candidate
	Boot  uint64        // the candidate's boot ID, never 0
	Sent  time.Duration // send time, measured from the candidate's start; positive, and greater in each round
}

// Request goes from a candidate to a voter.
type Request struct {
	Round
	Wish   Wish
	Lease  time.Duration // MinLease to MaxLease
	Ticket uint64        // echoes the Ticket of this voter's last Vote (rule Q5)
	List   uint64        // Digest of the candidate's voter list; used only to report mismatched configurations
}

// Answer is what a voter says to a request.
type Answer uint8

// The values of Answer. Their numbers are sent in votes, and must never change.
const (
	NotYet   Answer = iota // the voter has just started, or the request lacks its ticket (rules Q2 and Q5)
	Withheld               // the request did not ask for the vote, or another candidate has it
	Granted                // the voter has promised its vote for Request.Lease
	numAnswers
)

// Vote answers a Request.
type Vote struct {
	Round
	Answer Answer
	Holder string // the node to which the vote is promised now; "" for none
	Ticket uint64 // a challenge against replays, which the candidate echoes in its next request
}
