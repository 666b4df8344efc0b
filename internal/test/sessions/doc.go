// Package sessions keeps long connections of real programs open through a VIP in a lab, and counts those that are
// lost. The benchmarks and the end-to-end tests use it.
//
//	pgbench          transactions against PostgreSQL: the client speaks first
//	LISTEN           idle until Check sends a NOTIFY: the server speaks first
//	LISTEN, at end   idle until Close sends a NOTIFY
//	ssh              a command that prints lines: only the server speaks
//	WebSocket        messages that come back, and are compared
//
// [Resting] connections are of LISTEN and ssh, and carry a megabyte at each check and nothing in between.
//
// No client connects again by itself, so an answer proves that its connection has lived.
package sessions
