// Package fence makes the kernel drop the packets of a group's VIPs, except during a lease that the keeper renews.
//
// With policy "safety" a balancer must stop serving before another one can be elected. A keeper that is frozen or dead
// cannot see to that, and its proxy would serve on. So the kernel does it.
//
// # How a lease is renewed
//
// The lease is an element with a timeout in an nftables set. A transaction of nftables is a bad way to renew it: it
// waits for every other program that changes the ruleset, and interrupts those that read it. So the keeper sends
// datagrams with a mark to itself, and the table's own rules change the set and drop the datagram.
//
// A timeout counts from when the kernel gets it. If the keeper stood still between reading the clock and sending, the
// lease would end too late. Therefore a renewal takes two datagrams. The first one makes a ticket that is good for
// 20 ms. Then the keeper reads the clock, and the second datagram, which needs the ticket, sets the lease.
//
// # Limits
//
// Timeouts count the kernel's ticks. A machine that is suspended, or a virtual machine whose clock is stopped, goes on
// with the rest of its lease. Before Linux 5.12 other programs can take the table out of force; [Fence.OpenUntil] notices that.
package fence
