// Package owners counts, from outside, how many hosts own an address.
//
// It does not ask the daemons, which might be wrong about themselves. Every 5 ms it
// broadcasts an ARP request for the address, and records which MAC answers. It also
// reads from each host's kernel whether the host has the address on an interface.
//
// # Owner
//
// A host owns the address at an instant if it has the address AND answers ARP
// for it. An answer that crossed the wire is also the proof that the host is
// reachable: a host without power, or behind a dead port, cannot give one. So:
//
//   - An answer counts if the host had the address, by its kernel's own news, at
//     some time between the request and the answer. A MAC that belongs to no
//     known host counts without that, under its own name: its kernel cannot be
//     asked, and it draws the traffic.
//   - A run is a longest series of successive requests that one host answered.
//     It proves ownership from its first answer's arrival to its last request's
//     departure: the host owned the address before the one and after the other.
//   - Owners at once is the number of runs whose proven stretches share an
//     instant.
//
// It would be too simple to count two MACs that have answered. In an orderly move
// the old owner may answer a request, and the new one finds the same request in its
// queue a moment later. Those two answers prove no common instant. Runs count two
// hosts together only if each was seen to own the address after the other had
// begun. An overlap shorter than two requests, 10 ms, may go unnoticed.
// [Report.Doubled] counts the single requests that two hosts answered, whether or
// not that proves an overlap.
//
// # The request does not repair what it watches
//
// Requests have MACs and an address of the watcher's own as their sender, so the
// answers do not reach the client's own ARP cache. A client that was not told of a
// move keeps sending to the dead owner, and its outage shows. Each request has its
// own MAC ([macs] in turn), which the answer repeats. So each answer can be matched
// to its request.
//
// [History] is the pure bookkeeping; [Watch] fills one from sockets (Linux). Run and
// Follow own their goroutines and sockets and have ended them when they return.
package owners
