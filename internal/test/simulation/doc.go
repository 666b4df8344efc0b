// Package simulation runs whole clusters in fake time: the election with its votes, the verdict on who can serve, the
// plan of forwarding with its applier, and the copying of translated connections, over a model of the kernel's tables, a
// router and clients. It has only tests.
//
// A failed schedule prints its seed. TANDEM_SEED=N repeats it with a log, and TANDEM_SCHEDULES=N tries more.
package simulation
