// Package supervise owns the processes that every balancer has: the proxies, control, and the runners of hooks. It
// starts them, sends them their configuration, connects them with each other, and decides whether to restart one that
// has ended. Package children runs each single process, and waits between restarts.
//
// The keeper's loop passes the events of these processes to a [Supervisor], and reads a small result. No method blocks,
// and only the loop may call them, unless a comment says otherwise.
//
//	Proxies   notices a proxy that hangs, replaces one without losing a connection, and drains them
//	Orphans   the proxies of an earlier keeper, which are adopted
//	Control   the connection to the control process
//	Change    the part of a reload that happens in these processes
package supervise
