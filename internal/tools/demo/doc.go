// Package demo shows the main job on one machine: two balancers, three apps and
// a client in a network of namespaces, and five faults under load.
//
// It prints nothing that a daemon says about itself. The client measures outages,
// requests and failures (internal/lab/client). The wire and the hosts' kernels show
// which balancer is active, and how many own the VIP at once (internal/lab/owners).
// The kernel also tells whether a process lives and whether a port has a listener.
//
// There are five faults, in this order. The window of each lasts until the next
// one:
//
//	power-loss      the active balancer's host loses power
//	power-back      it returns with its daemons, and is awaited until it serves
//	app-stop        SIGTERM to one app's agent: it leaves in order
//	app-start       the agent is started again
//	clean-shutdown  SIGTERM to the active balancer: it hands the VIP over, drains and ends
//
// A window lasts at least [windowMin] and until the site is calm again: there is
// one owner, exactly the expected apps answer, nothing has failed for a while, and
// nothing hangs. A request counts in the window in which it ended, and so for the
// last fault before its end. The outage is the longest gap between two good answers
// that overlaps the time from the fault until calm. [Report.Verdict] says which of
// these results are not good enough.
//
// On a busy machine the waits grow. If the machine's own delays explain all that is not good
// enough, the run fails with one sentence that says so.
//
// [Run] must be called inside a lab (lab.Enter). It owns every goroutine and
// process that it starts, and has ended them when it returns.
//
// Where no lab can be built, [RunOnLoopback] shows one failover without a VIP. Its
// balancers are those of package minilb.
package demo
