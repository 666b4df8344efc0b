// Package reach finds out whether a client's packet would get through each balancer's host, by sending one.
//
// The active balancer of a group leads. For each port of each VIP it sends a probe to a spare's hardware address, and has
// that spare send it the same one. On both hosts a table, the trap, notes that a probe has arrived, lets it go through the
// host's firewall, notes whether it comes out, and drops it just before a listener or a backend would get it. So no rule of
// a firewall is ever read.
//
// Only a difference between two hosts counts, since nothing else tells an intended rule from a mistake. The result is a
// [Report], which all balancers get, and of which package readiness takes one fact.
//
// If the test addresses are blocked, probes bear an unused address of the VIP's subnet, or a recent client's address. A
// difference for such a source never moves the VIP, because fail2ban may have banned the client on one host. A firewall that
// limits the number of all connections looks like a closed port while the limit is reached. A rule for addresses of the
// host, such as a published container port, shows only once that host has the VIP.
//
// A probe is one packet. A trial is the few probes that compare both hosts at one port, from one source. A round has the
// trials that are due. A check has the results of one origin over time, and a record the three checks of a port.
//
//	trial.go     which probes decide about one port, and what their outcomes mean
//	sources.go   whose addresses the probes bear
//	record.go    when a difference is believed
//	tracker.go   when a port is tried; round.go tries it
//	traffic.go   what real clients get meanwhile
//	report.go    what follows for each balancer
//	yield.go     when the active gives the VIPs up
//
// These files are pure, and see the hosts through [Host]. [Kernel] is the host of this process, and [Tester] runs the
// rounds and carries the requests between keepers.
package reach
