// Package loop is an event loop on epoll for one locked OS thread: descriptors, timers, deferred work and
// messages from other goroutines. It knows nothing of HTTP.
//
// # What it promises
//
//   - A [Handler] gets edge-triggered events of its own descriptor only. The number of a closed descriptor may
//     be used again while an event for the old one is still queued. Each event carries a generation, so such an
//     event is dropped.
//   - Nothing blocks except for the one epoll_wait of an idle loop, which takes at most [MaxSleep]. The
//     progress word moves before each, at most once in a millisecond.
//   - Timers fire late by at most MaxSleep, never early, and cost no system call. Events that are ready when a
//     timer is due are handled first, and after a standstill of the loop all timers wait 50 ms. So a peer that
//     answers in time does not count as late.
//   - No event, timer or deferred call allocates.
//   - Bytes of a socket keep their order, although a busy round makes its reads and writes together (see
//     batches).
//
// # Rules
//
// Use the loop's methods to read, write and end a registered socket, not the functions of the same names. Those
// do not know what the loop has read ahead, or has still to write.
//
// A method must be called from handlers, timers and posted functions, that is on the loop's own thread, unless it says
// otherwise, as [Loop.Post] does. Run owns that thread and every registered descriptor. When it ends, it closes the
// descriptors that are left. System calls that cannot sleep are raw, so that the Go scheduler need not be told.
//
// All times come from a [Clock]. A test can give the loop a manual one, and so decide when each timer is due.
//
// The clock and the timer wheel are portable; the rest needs Linux.
package loop
