package quorum_test

import (
	"time"

	"github.com/tandem-lb/tandem/election/quorum"
)

// Everything that release 140785cc exports, with its type. Programs depend on it, so no line may change.
// A constant with another value makes a duplicate key, which does not compile.
var _ = func() {
	_ = (*uint8)(new(quorum.Answer))
	_ = map[bool]int{false: 0, quorum.Ask == 2: 1}
	_ = quorum.Candidate{}
	var _ func(*quorum.Candidate, quorum.Vote) = (*quorum.Candidate).Count
	var _ func(*quorum.Candidate) time.Time = (*quorum.Candidate).Deadline
	var _ func(*quorum.Candidate) time.Time = (*quorum.Candidate).HeardUntil
	var _ func(*quorum.Candidate, time.Time, quorum.Wish) []quorum.Request = (*quorum.Candidate).Requests
	var _ func(*quorum.Candidate, time.Time) int = (*quorum.Candidate).Spare
	var _ func(*quorum.Candidate, time.Time) quorum.Status = (*quorum.Candidate).Status
	var _ func(*quorum.Candidate) time.Time = (*quorum.Candidate).Until
	_ = quorum.Config{Group: *new(string), Node: *new(string), Boot: *new(uint64), Voters: *new([]string), Lease: *new(time.Duration)}
	var _ func(quorum.Config) error = quorum.Config.Check
	var _ func([]string) uint64 = quorum.Digest
	var _ error = quorum.ErrFormat
	var _ error = quorum.ErrTag
	_ = map[bool]int{false: 0, quorum.Granted == 2: 1}
	var _ func([]byte) bool = quorum.IsRequest
	var _ func([]byte) bool = quorum.IsVote
	var _ func([]byte, string) []byte = quorum.Key
	_ = map[bool]int{false: 0, quorum.Lapse == 1: 1}
	_ = map[bool]int{false: 0, quorum.MaxDatagram == 301: 1}
	_ = map[bool]int{false: 0, quorum.MaxLease == 2000000000: 1}
	_ = map[bool]int{false: 0, quorum.MaxNameLen == 63: 1}
	_ = map[bool]int{false: 0, quorum.MaxVoters == 15: 1}
	_ = map[bool]int{false: 0, quorum.MinLease == 100000000: 1}
	var _ func(quorum.Config, time.Time) *quorum.Candidate = quorum.NewCandidate
	var _ func(string, uint64, time.Time) *quorum.Voter = quorum.NewVoter
	_ = map[bool]int{false: 0, quorum.NotYet == 0: 1}
	var _ func([]byte, [][]byte) (quorum.Request, []byte, error) = quorum.OpenRequest
	var _ func([]byte, map[string][][]byte) (quorum.Vote, error) = quorum.OpenVote
	_ = quorum.Request{Round: *new(quorum.Round), Wish: *new(quorum.Wish), Lease: *new(time.Duration), Ticket: *new(uint64), List: *new(uint64)}
	var _ func(quorum.Request, []byte) []byte = quorum.Request.Seal
	_ = map[bool]int{false: 0, quorum.Return == 0: 1}
	_ = quorum.Round{Voter: *new(string), Group: *new(string), Node: *new(string), Boot: *new(uint64), Sent: *new(time.Duration)}
	_ = quorum.Status{Voters: *new([]quorum.VoterStatus), Majority: *new(int), Until: *new(time.Time), Spare: *new(int)}
	_ = quorum.Vote{Round: *new(quorum.Round), Answer: *new(quorum.Answer), Holder: *new(string), Ticket: *new(uint64)}
	var _ func(quorum.Vote, []byte) []byte = quorum.Vote.Seal
	_ = quorum.Voter{}
	var _ func(*quorum.Voter, time.Time, quorum.Request) (quorum.Vote, bool) = (*quorum.Voter).Answer
	var _ func(*quorum.Voter, time.Time, string) string = (*quorum.Voter).Holder
	_ = quorum.VoterStatus{Name: *new(string), Heard: *new(bool), HeardAt: *new(time.Time), Starting: *new(bool), Holder: *new(string)}
	_ = (*uint8)(new(quorum.Wish))
	_ = map[bool]int{false: 0, quorum.Withheld == 1: 1}
}
