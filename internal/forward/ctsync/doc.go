// Package ctsync copies the connection tracking entries of a VIP group's translated connections between balancers, so
// that the connections outlive the active one. A [Replica] decides, and has no clock, goroutine or socket. A [Runner]
// connects it with the kernel.
//
// # Protocol
//
// The active broadcasts one numbered stream of messages: the changes that its kernel reports, a beat four times a second,
// and at times its whole table between a begin and an end. A follower writes all that into its own kernel at once, so a
// takeover has nothing left to do. A connection that begins and ends between two messages is left out.
//
// There is one repair for everything. A follower that finds a gap in the numbers says in its acknowledgements that it
// lacks the table, and the active sends it again. That covers a start, a lost message, a new connection between the
// keepers and a new active. If the active's kernel has dropped events, the active leaves out a number.
//
// The table is also sent once a minute. The kernel does not report that packets have renewed an entry, so the copies
// would otherwise expire.
//
// The active sends only a few messages ahead of the acknowledgements. Meanwhile the events wait in the kernel, whose
// buffer is the only long queue. A follower that stops acknowledging is not waited for.
//
// # Audits
//
// After a whole table, and every few seconds, a follower reads its kernel's table. If copies are missing there, as after
// conntrack -F, it asks for the table again. An entry that the active has not sent is deleted only if this same active
// has sent it earlier, and so knows that it has ended. The follower offers any other entry as a hint, until the active
// answers with its own entry or with the connection's end. So tables are merged when a split heals, or when a balancer
// becomes active without one. All nodes remember the ends that a peer has missed, and the active refuses those offers.
//
// # Hints
//
// Packets still reach a former active for a moment, and it may have events left that it has not sent. A node that is not
// active sends its kernel's changes as hints. A hint adds a missing entry, moves a connection on to a later state, or
// closes it. It changes a translation only if the active has guessed one and got no answer. An entry that merely expired
// is no hint. The changes of a second active count as hints, too.
package ctsync
