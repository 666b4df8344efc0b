package rollout

import (
	"errors"
	"time"
)

// ErrEnding is the error of a [Host] whose balancer is ending. That says nothing about the version: the next start
// goes on.
var ErrEnding = errors.New("the balancer is ending")

// Host is the machine of a [Node]. Its methods may be called at the same time.
type Host interface {
	Disk
	Keys
	Now() time.Time

	// Save stores the ledger atomically. Files that it does not refer to may then be forgotten.
	Save(*Ledger) error
	// Keep stores the files of a version, and returns their sum.
	Keep(bundle []byte) (sum string, err error)
	// Bundle returns files that are stored or in effect.
	Bundle(sum string) ([]byte, error)
	// InEffect returns the sum of the files that the balancer uses.
	InEffect() string

	// Check says what a version would change, or why this machine cannot use it.
	Check(bundle []byte) (Report, error)
	// Compare returns the difference from the files with a sum to a bundle.
	Compare(sum string, bundle []byte) (Report, error)

	// Reload puts the accepted files into effect.
	Reload() error
	// ReloadLive does so for those tables that never need a restart, such as frontends and pools.
	ReloadLive() error
	// Restart makes the balancer hand over, end, and start with the accepted files. It may return before that. With
	// ifClientsFollow, it fails and the balancer stays if they do not arrive at its successor.
	Restart(ifClientsFollow bool) error
	// Hurry ends the wait of that restart for open connections, which are cut.
	Hurry()
	Health() Health

	// Ask sends a request to all peers, and returns the answers of those that give one.
	Ask(Request) []Response
	// Publish tells the balancer how it stands, and Record what has happened.
	Publish(State)
	Record(Event)
}

// Disk holds the files that a balancer has accepted, apart from the operator's draft. A [Node] calls one of its methods
// at a time.
type Disk interface {
	// Accept makes stored files the accepted ones, atomically. It changes no draft. If the files that were accepted
	// until now are given up, failure says why.
	Accept(w Want, failure string) error
	// Adopt makes the files in effect the accepted ones.
	Adopt() error
	// SetAside keeps a start and a reload from reading those edits of the draft that a bundle has. tried says
	// that the bundle has been in effect somewhere.
	SetAside(bundle []byte, why string, tried bool) error
	// UpdateDraft gives the accepted contents to those files of the draft that have no edit.
	UpdateDraft() error
}

// State is how a balancer stands among the others.
type State struct {
	Version   int
	Busy      bool
	ConfirmBy time.Time
	Outdated  string // why it should not become active beside a healthy peer, as a clause
	Trouble   string // what needs an operator, as a clause
}

// Event is something for the timeline.
type Event struct {
	What    Outcome
	Version Version
	Why     string // it was refused or given up
	Echo    bool   // the balancer on which the version was applied has the same event
}

// Outcome is what has become of a version, in the words of the timeline.
type Outcome string

const (
	Refused Outcome = "refused" // it has no number
	Applied Outcome = "applied"
	Fetched Outcome = "fetched"
	GivenUp Outcome = "given up" // this balancer must still go back
	Undone  Outcome = "undone"
)
