// Package simulation runs whole clusters in fake time: the election with its votes, the verdict on who can serve, the
// plan of forwarding with its applier, and the copying of connections at layer 4, over a model of the kernel's tables and
// their timeouts, a router and clients. It has only tests.
//
// A seed gives a cluster and a sequence of steps that overlap: faults, commands of an operator, and quiet times of up to
// two hours. Busy and silent connections are open throughout. While only one balancer is harmed, none may be lost unless
// docs/failover/failures.md says so. A fault of the backup never costs the active's clients anything, including those for which
// it is a gateway. At each check all faults end. Then there must be one owner, a real spare, and nothing left over.
//
// A failure prints its seed and the shortest sequence that still fails. TANDEM_SEED=N repeats that with a log, and
// TANDEM_SCHEDULES=N tries more seeds.
//
// The model has one or two networks, and one VIP group. Groups share only the keeper's shell, which the model replaces, so
// several of them are left to the lab.
package simulation
