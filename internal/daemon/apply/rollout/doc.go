// Package rollout decides how a version of the configuration gets to all balancers, or to none.
//
// Each balancer is a [Node] with a [Ledger] on its disk. The command that an operator runs is the [Coordinator]. It
// stores nothing, so it may end at any moment, and the balancers may restart under it:
//
//	check     each balancer says what would change, or why it cannot use the version
//	begin     each stores the version as its trial; a balancer has one trial at most, so two commands exclude each other
//	activate  one after the other, the backups first: the version takes effect, and the coordinator watches it serve
//	hold      only with a time to confirm in: the trial stays without a coordinator
//	commit    the trial becomes the newest version of the balancer's line
//
// Three rules bring the balancers together again after any failure ([Node.Step]):
//
//  1. A trial that a peer has committed is committed. One that a peer has dropped is dropped, and so is one whose
//     coordinator has fallen silent or whose time to confirm is over. Dropping brings back what was in effect before.
//  2. A balancer whose line is the beginning of a peer's line takes that peer's newest version. So one commit anywhere
//     decides for all, even for those that had already gone back.
//  3. Lines that have parted, and changes by hand, are reported and never overwritten without an operator. A balancer
//     that has no line yet has changed no version, so rule 2 holds for it.
//
// Keys only go forward: whenever stored files take effect, they get the present key files ([Keys]).
//
// The package has no clock, file, socket or goroutine: a [Host] and a [Cluster] provide them.
package rollout
