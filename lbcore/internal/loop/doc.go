// Package loop is an event loop on epoll for one locked OS thread: descriptors, timers, deferred work and
// messages from other goroutines. It knows nothing of HTTP.
//
// # What it promises
//
//   - A [Handler] gets edge-triggered events of its own descriptor only. The number of a closed descriptor may
//     be used again while an event for the old one is still queued. Each event carries a generation, so such an
//     event is dropped.
//   - Nothing blocks except for the one epoll_wait of an idle loop, which takes at most [MaxSleep]. The
//     progress counter (see [New]) advances before each wait, but at most once in a millisecond.
//   - Timers fire late by at most MaxSleep, never early, and cost no system call. Events that are ready when a
//     timer is due are handled first, and after the loop has stalled all timers wait 50 ms. So a peer that
//     answers in time does not count as late.
//   - No event, timer or deferred call allocates.
//   - Bytes of a socket keep their order, although a busy round batches its reads and writes (see
//     batch_linux.go).
//
// # Rules
//
// To read, write or close a registered socket, use the methods of [Loop], not the package's functions of the same
// names. The functions do not know which bytes the loop has read ahead, or has still to write.
//
// Unless its documentation says otherwise, as that of [Loop.Post] does, a method must be called on the loop's own
// thread: from a handler, a timer or a posted function. Run owns that thread and every registered descriptor. When Run
// ends, it closes the descriptors that are left. System calls that cannot block are made with RawSyscall, which saves
// the cost of notifying the Go scheduler.
//
// All times come from a [Clock]. A test can give the loop a manual one, and so decide when each timer is due.
//
// The clock and the timer wheel are portable; the rest needs Linux.
package loop
