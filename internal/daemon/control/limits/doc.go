// Package limits makes limits by source hold for all proxies of all balancers.
//
// Each proxy reports what it has allowed. [Shared] adds that to its ledger, lowers the buckets of the other proxies, and
// passes the report on to the other balancers, which do the same. A proxy or balancer that is new, or has missed
// something, gets all buckets. Everything is sent as a signed request; nothing is taken from a response but the number of
// the run. [Request] and [Response] are exported only as the formats of these messages.
package limits
