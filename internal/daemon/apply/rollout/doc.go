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
// A balancer reloads and restarts with the files that it has accepted, and never with the operator's draft ([Disk]).
// Keys only go forward: whenever stored files take effect, they get the present key files ([Keys]).
//
// Rare cases:
//
//   - A rebuilt balancer with an edited file waits for the next apply if the others were changed by hand since the
//     newest version.
//   - A rollback looks for the renewal of a certificate that is no longer in use only on the balancer where it runs.
//   - If a rollback needs a restart, [[vip]], [node], [cluster], [bgp], [control] and [proxy] return only with the
//     restart, as does all that depends on them.
//   - A failed apply keeps a new gossip key, but undoes a step of the balancer key. A returning balancer that has
//     missed a step of 'tandem keys' restarts to take the keys.
//   - A recorded command is refused after the receiver restarts, after two minutes, or after 12 s if it is a manual
//     setting, a change of keys or an event.
//
// The package has no clock, file, socket or goroutine: a [Host] and a [Cluster] provide them.
package rollout
