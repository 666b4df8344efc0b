package vip

import (
	"context"
	"maps"
	"net"
	"net/netip"
	"slices"
	"time"
)

// Status is a snapshot of a Claimer.
type Status struct {
	Held       bool
	Quiet      bool         // the addresses are held, but not announced or answered for; see Mute
	Addrs      []netip.Addr // the group, held or not
	Since      time.Time    // when Held last changed; zero if it never has
	Renewed    time.Time    // last renewal of the whole group which the kernel acknowledged
	LeaseUntil time.Time    // when the addresses are removed unless they are renewed; zero when not held
	Announced  uint64       // announcements sent so far, summed over all addresses
	Answered   uint64       // requests answered
	Flooded    uint64       // requests not answered because there were too many in one second
	Refused    uint64       // frames that the gate refused; Gate.Refused has the reasons
	IPv4, IPv6 FamilyStatus // who answers ARP and NDP requests; valid once Run or Claim has begun
	Carrier    bool         // as last seen by Run
	Missed     uint64       // frames dropped because this node read too slowly
	Err        error        // why the last renewal or announcement failed; nil when it did not

	// Blocked is why a Claim would fail now, as far as this is known without trying: another program holds an address
	// of the group here, this process lacks a right, or the interface is missing. Run keeps it up to date. While the
	// addresses are held, Blocked only reports a missing interface. The addresses are added again when the interface is
	// back.
	Blocked error
	// Foreign lists addresses of the group that another program has put on this node. The kernel is
	// kept silent about them, and a Claim takes them over.
	Foreign []netip.Prefix
	// Taken has the addresses that are left to other hosts, with their hardware addresses: see Config.SkipTaken.
	Taken map[netip.Addr]net.HardwareAddr
	// Interface is the current state of the interface, with this node's own addresses.
	Interface Interface
}

// FamilyStatus says how requests for the addresses of one family are answered.
type FamilyStatus struct {
	Mode Mode
	// Muting is the state of the Muter for this family. In ModeKeeper it says whether the nftables table is in force
	// now. In ModeLease its Err says why the kernel could not be muted.
	Muting
}

// Status returns a snapshot. It never waits for an operation.
func (c *Claimer) Status() Status {
	muting := c.muting()
	c.mu.Lock()
	defer c.mu.Unlock()
	st := c.summaryLocked(muting.IPv4, muting.IPv6)
	st.Addrs, st.Foreign = slices.Clone(c.st.Addrs), slices.Clone(c.st.Foreign)
	if taken := c.takenLocked(); len(taken) > 0 {
		st.Taken = maps.Clone(taken)
	}
	return st
}

// Summary returns Status without Addrs, Foreign and Taken. It does not allocate.
func (c *Claimer) Summary() Status {
	muting := c.muting()
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.summaryLocked(muting.IPv4, muting.IPv6)
}

func (c *Claimer) summaryLocked(four, six Muting) Status {
	c.followMuter()
	st := c.st
	st.Addrs, st.Foreign = nil, nil
	if st.IPv4.Mode != ModeNone {
		st.IPv4.Muting = four
	}
	if st.IPv6.Mode != ModeNone {
		st.IPv6.Muting = six
	}
	return st
}

// recordError keeps the error for Status. It logs only the first of several in a row.
func (c *Claimer) recordError(ctx context.Context, err error) {
	if err == nil || ctx.Err() != nil {
		return
	}
	c.mu.Lock()
	first := c.st.Err == nil
	c.st.Err = err
	c.mu.Unlock()
	if first {
		c.log.Warn("the addresses could not be renewed or announced", "vip", c.cfg.Addrs, "err", err)
	}
}

func (c *Claimer) countMissed(n uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.st.Missed += n
}

// EventKind says what happened.
type EventKind int

// The events of a Claimer.
const (
	// Conflict: another host claims Addr, which we hold; By is its hardware address.
	Conflict EventKind = iota + 1
	// Lost: something deleted Addr while we held it. It is back and announced again.
	Lost
	// Expired: the lease ended before it was renewed, because this process was paused or the kernel
	// refused. Nothing is claimed any more.
	Expired
	// LinkDown: the interface lost its carrier.
	LinkDown
	// LinkUp: the carrier is back; the claimed addresses are announced again.
	LinkUp
)

// String returns the event's word for logs and the timeline.
func (k EventKind) String() string {
	switch k {
	case Conflict:
		return "conflict"
	case Lost:
		return "lost"
	case Expired:
		return "expired"
	case LinkDown:
		return "link-down"
	case LinkUp:
		return "link-up"
	}
	return "unknown"
}

// Event is something that happened to a Claimer's addresses.
type Event struct {
	Kind EventKind
	At   time.Time        // the time of the newest occurrence
	Addr netip.Addr       // the address concerned; set for Conflict and Lost
	By   net.HardwareAddr // for Conflict, the host that claimed Addr most recently
	Peer bool             // for Conflict, whether By was named in SetPeers
	// Count is how many occurrences this event stands for, at least 1. If the reader is slow, a new event replaces an
	// unread one about the same subject, and takes over its count. The subjects are the carrier, the lease, each
	// address's conflicts and each address's losses. So the queue is bounded, and every occurrence is counted.
	Count int
}

// eventQueue holds the unread events, oldest first. It has at most one event for each subject: a Conflict and a Lost
// for each address, one Expired, and one LinkUp or LinkDown. It belongs to Run's goroutine.
type eventQueue []Event

// subject is what an event is about. The queue keeps only the newest event of each subject.
type subject struct {
	kind EventKind
	addr netip.Addr
}

func (e Event) subject() subject {
	if e.Kind == LinkUp {
		return subject{kind: LinkDown} // LinkUp and LinkDown replace each other
	}
	return subject{kind: e.Kind, addr: e.Addr}
}

// push appends the event, or replaces the older one of the same subject.
func (q *eventQueue) push(e Event) {
	e.Count = 1
	for i, old := range *q {
		if old.subject() == e.subject() {
			e.Count += old.Count
			(*q)[i] = e
			return
		}
	}
	*q = append(*q, e)
}

func (q *eventQueue) pop() {
	*q = append((*q)[:0], (*q)[1:]...)
}
