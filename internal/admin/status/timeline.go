package status

import (
	"fmt"
	"time"

	"github.com/tandem-lb/tandem/internal/sys/plural"
)

// Entry is one event on a node. Fields that do not apply to its kind are empty.
type Entry struct {
	Seq      uint64    `json:"seq"` // number of the entry on its node; later ones are higher, also after a restart
	Time     time.Time `json:"time"`
	Node     string    `json:"node"`
	Kind     string    `json:"kind"`              // one of timeline.Kinds
	Group    string    `json:"group,omitempty"`   // VIP group; for a backend: its pool
	Subject  string    `json:"subject,omitempty"` // the member, backend, process or order
	From     string    `json:"from,omitempty"`
	To       string    `json:"to,omitempty"`
	Reason   string    `json:"reason,omitempty"` // a fixed word
	Peer     string    `json:"peer,omitempty"`
	Detail   string    `json:"detail,omitempty"` // for people
	Epoch    uint64    `json:"epoch,omitempty"`
	Who      string    `json:"who,omitempty"` // for a command: its author, as reported by the kernel
	Evidence *Evidence `json:"evidence,omitempty"`
	Phases   *Phases   `json:"phases,omitempty"`
	Why      string    `json:"why,omitempty"` // for a change of state: the reason as a sentence; not stored in the file

	FirstRun  bool `json:"first_run,omitempty"` // the process has not been restarted
	Agent     bool `json:"agent,omitempty"`     // the member is one
	Unchecked bool `json:"unchecked,omitempty"` // the backend has had no check yet

	Name     string    `json:"name,omitempty"`     // of the backend, from the configuration
	Incident *Incident `json:"incident,omitempty"` // for clients that no longer fail
	Alert    *Alert    `json:"alert,omitempty"`    // for a trouble; the admin API leaves it out

	// Boot and ID identify a transition, so that it is not written twice: the keeper run that saw it, and its number
	// there. Any other entry has those of the last transition before it. The admin API leaves them out.
	Boot uint64 `json:"boot,omitempty"`
	ID   uint64 `json:"id,omitempty"`
}

// Incident is a time in which the clients of a frontend or pool have failed.
type Incident struct {
	Began  time.Time     `json:"began"`  // the first failure
	Length time.Duration `json:"length"` // until the last one
	Failed uint64        `json:"failed"` // requests or connections; those that were never accepted are not counted
}

// String returns the total and the length as a clause.
func (i Incident) String() string {
	length := max(time.Second, i.Length.Round(time.Second))
	if i.Failed == 0 {
		return fmt.Sprintf("it lasted %v", length)
	}
	return fmt.Sprintf("%s failed in %v", plural.Count(i.Failed, "request"), length)
}

// Evidence is what a node knew when a group changed its state.
type Evidence struct {
	Silence     time.Duration  `json:"silence,omitempty"`    // since the peer was last heard
	Missed      int            `json:"missed,omitempty"`     // adverts due in that time
	Rounds      int            `json:"rounds,omitempty"`     // of queries in that silence
	Answers     map[string]int `json:"answers,omitempty"`    // answers to the queries, by path: direct, wire or relay
	Proof       bool           `json:"proof,omitempty"`      // in that time, this node proved that it receives frames
	Bare        bool           `json:"bare,omitempty"`       // no host except balancers was heard on the segment recently
	Signals     []string       `json:"signals,omitempty"`    // for people
	Observed    []Signal       `json:"observed,omitempty"`   // the same for programs
	Fitness     int            `json:"fitness"`              // of this node
	PeerFitness int            `json:"peer_fitness"`         // from the peer's last report; -1: no peer
	PeerState   GroupState     `json:"peer_state,omitempty"` // likewise
}

// Phases contains the duration of each step of a claim, by the clock of one node.
type Phases struct {
	Detect   time.Duration `json:"detect,omitempty"`   // last heard → first query
	Decide   time.Duration `json:"decide,omitempty"`   // first query → claim begun
	Claim    time.Duration `json:"claim,omitempty"`    // claim begun → done
	Announce time.Duration `json:"announce,omitempty"` // claim done → first announcement sent
	Serve    time.Duration `json:"serve,omitempty"`    // claim done → first request served; only in entries of kind served
}

// Total is the time until the announcement.
func (p *Phases) Total() time.Duration { return p.Detect + p.Decide + p.Claim + p.Announce }

// Timeline contains the events on all balancers, or on one, as far as the answering balancer could find them out.
type Timeline struct {
	Node    string         `json:"node"` // the balancer that answers
	At      time.Time      `json:"at"`
	Nodes   []NodeTimeline `json:"nodes"`   // the origins of the entries
	Entries []Entry        `json:"entries"` // oldest first, with times by the answering node's clock
}

// NodeTimeline says where the entries of one balancer come from.
type NodeTimeline struct {
	Node    string        `json:"node"`
	Entries int           `json:"entries"`
	Age     time.Duration `json:"age"`             // of its report; 0: it was asked now
	Error   string        `json:"error,omitempty"` // why there is no newer report
	Cut     bool          `json:"cut,omitempty"`   // older entries are missing here
	// ClockOffset is how far its clock is ahead. ClockExact is the possible error, in either direction. Both are 0 for
	// the answering node, and for a node that never answered. If the clocks may agree, the node's entries keep their
	// times.
	ClockOffset time.Duration `json:"clock_offset"`
	ClockExact  time.Duration `json:"clock_exact"`
}

// Story explains the last change of a group, or why a backend gets no requests, as a person would.
type Story struct {
	Headline string         `json:"headline"`
	Events   []Entry        `json:"events"` // around the change, oldest first
	Why      string         `json:"why"`
	Sure     []string       `json:"sure"`           // the evidence, and what was not known
	Took     []string       `json:"took,omitempty"` // the measured phases
	Next     []string       `json:"next"`           // what to look at
	Complete bool           `json:"complete"`       // the timeline goes back far enough
	Nodes    []NodeTimeline `json:"nodes"`          // the balancers whose entries were used

	Unserved []Finding `json:"unserved,omitempty"` // the clients that are not served now
}
