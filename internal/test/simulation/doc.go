// Package simulation runs whole clusters in fake time: the election, the verdict on who can serve, and the plan of
// forwarding with its applier, over a model of the kernel's tables, a router and clients. It has only tests.
//
// A failed schedule prints its seed. TANDEM_SEED=N repeats it with a log, and TANDEM_SCHEDULES=N tries more.
package simulation
