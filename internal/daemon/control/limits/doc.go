// Package limits makes limits by source hold for all proxies of all balancers.
//
// Each proxy reports what it has allowed. [Shared] adds that to its ledger, lowers the buckets of the other proxies, and
// passes the report on to the other balancers, which do the same. A proxy or balancer that is new, or has missed
// something, gets all buckets. Everything is sent as a signed request; nothing is taken from a response but the number of
// the run. [Request] and [Response] are exported only as the formats of these messages.
//
// Counts go to the members that gossip knows as balancers and, if there is a VIP, that also send adverts. A balancer
// without a balancer key takes none. Keys travel as digests, whose salt is derived from the first balancer key.
//
// # The error of a rate
//
// Each proxy decides alone, so that no request waits for another process, and reports four times a second. A source can
// therefore exceed its rate in two cases. The bounds hold while a report arrives within a quarter of a second.
//
// When the VIP moves or a new proxy starts, the source may repeat the requests of the last half second, which may not
// have been reported. It may also get one more second of its rate: 100 requests at "100/s burst 200", and none at "5/m".
//
// When several balancers serve the source at once, each beyond the first may add one burst and half a second of the
// rate. The extra second comes on top. With two balancers, that makes at most 200 + 50 + 100 = 350 extra requests at
// "100/s burst 200", and 5 at "5/m".
//
// The excess is a debt for which the source waits, so it does not add up. A request that a single balancer would allow is
// not refused, except that one report may be counted twice when a process gets all counts anew.
//
// # Very many sources
//
// Beyond each of these bounds, the sources that have used least are left out. That makes a limit looser and never
// stricter, so a flood of addresses locks nobody out. Keys count as sources, and all limits get an equal share.
//
//   - A report has 4,096 sources. The others count only at their own proxy.
//   - The ledger has 131,072 sources, and forgets half of them when it is full.
//   - A new proxy or balancer gets 65,536 sources.
//   - The connections of 1,300 sources count at other balancers.
package limits
