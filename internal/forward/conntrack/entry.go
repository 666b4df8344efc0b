// Package conntrack reads and changes the kernel's connection tracking entries for TCP and UDP connections whose
// destination is translated.
//
// It speaks ctnetlink itself. The libraries for that cannot create an entry with address translation, and they return a
// table in one piece, with several allocations for each entry. The keeper has real-time priority, and must work in small
// pieces that leave no garbage.
package conntrack

import (
	"errors"
	"net/netip"
	"time"
)

var (
	// ErrNotFound says that the kernel has no such entry.
	ErrNotFound = errors.New("no such connection tracking entry")
	// ErrExists says that another entry has the same addresses and ports, towards the client or towards the backend.
	ErrExists = errors.New("a connection tracking entry with these addresses exists")
	// ErrOverrun says that the kernel has dropped events, since they were not read in time.
	ErrOverrun = errors.New("connection tracking events were lost")
)

// Flow identifies a connection by what its client sends.
type Flow struct {
	UDP     bool
	Client  netip.AddrPort
	Service netip.AddrPort // the destination before translation
}

// Entry is a connection with its translation. All four addresses are of one family.
type Entry struct {
	Flow
	Backend netip.AddrPort // the destination after translation
	Source  netip.AddrPort // the source that the backend sees

	State   State
	Assured bool          // a full table does not give it up for a new connection
	Liberal bool          // the kernel does not check TCP windows. Entries that this package writes always have it
	Timeout time.Duration // until it expires, if no packet comes

	// Bytes, if the kernel counts them (nf_conntrack_acct). They are not written.
	ToBackend, ToClient uint64
}

// SameTranslation says whether two entries send their packets to the same backend, from the same source.
func (e Entry) SameTranslation(other Entry) bool {
	return e.Backend == other.Backend && e.Source == other.Source
}

// State is the state of a TCP connection, in the kernel's numbers.
type State uint8

// The states, in the order in which a connection goes through them.
const (
	None State = iota // for UDP, and in an event that does not name the state
	SynSent
	SynReceived
	Established
	FinWait
	CloseWait
	LastAck
	TimeWait
	Close
)

// Closed says whether the connection has ended, and its entry only waits for late packets.
func (s State) Closed() bool { return s == TimeWait || s == Close }

// Event says that an entry is new, has changed, or is gone.
type Event struct {
	Entry
	Gone bool // it has expired, or was deleted
}
