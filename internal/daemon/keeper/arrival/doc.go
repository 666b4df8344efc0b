// Package arrival finds out whether clients have arrived after a planned move of the VIPs.
//
// No probe foresees every fault, so both balancers look at the result while the former active still drains. Each has a
// [Meter] in its kernel. The [Successor] reports what it sees as a [Sighting], and the [Predecessor] gives the [Verdict].
//
// Clients that still come to the predecessor are strays: the network has not followed. The drain goes on for them.
//
// A move is undone only on evidence that forged packets cannot give. If a port of the successor serves nobody, a client that
// got no answer there gets a detour to the predecessor. If that one serves it, the client is real, and the fault is the
// successor's. A move is also undone if all clients are strays that the predecessor cannot go on serving.
//
// A client must try three times to count as evidence. If HTTP requests have come at least every 15 s, the drain waits for
// the next request. With mode nat, a move that no client follows is undone, since the backends may have followed. A
// predecessor that is being stopped serves strays for drain_time at most.
//
// Once a command has reported success, its operator may be rebooting the predecessor. So later evidence is only reported, and
// the detours go on.
package arrival
