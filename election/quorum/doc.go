// Package quorum gives a lease to at most one node at a time, by the votes of a majority of a fixed list of voters.
//
// Each voter, a balancer or a witness, runs one [Voter]. Each node that may want the lease runs one [Candidate] for each
// group; an election.Machine with Config.Majority has one inside. Both are pure: they are told the time, and return what
// to send. Nothing is stored, and no two clocks are compared.
//
// # The rules
//
//   - Q1, promise: a voter that is asked promises its vote to that boot of that node, for the lease time from then on.
//     Until then it promises nothing to another one.
//   - Q2, restart: a voter promises nothing for [MaxLease] after its start, since it may have forgotten a promise.
//   - Q3, lease: a candidate counts on a vote for nine tenths of the lease time, from when it sent the request. It has
//     the lease while it counts on more than half of the listed voters.
//   - Q4, return: a candidate may give its votes back. From then on it counts on no vote that it asked for before.
//   - Q5, order: a voter takes the requests of a boot only in the order in which they were sent, each one once. It takes
//     those of another boot only after that has shown the voter's current ticket, which then changes. So a replayed
//     request does nothing. A vote names the request that it answers, so a replayed vote prolongs nothing.
//   - Q6, split votes: a candidate without the lease asks only while it hears a majority that is not promised to nodes
//     whose names sort before its own. Otherwise it gives its votes back.
//
// # Guarantees
//
// No two candidates have the lease of a group at the same time, whatever is lost, late, repeated or restarted. If some
// candidates want the lease and can exchange datagrams with a majority, one of them gets it. This rests on four things:
//
//   - No voter's clock runs a tenth faster than a candidate's. What drift leaves of that tenth is the time that the
//     shell has to enforce the end of a lease.
//   - A candidate's clock runs on while the candidate stands still. A virtual machine that is paused together with its
//     clock believes in its lease for the rest of the lease time after it goes on. A voter's clock may stop.
//   - All candidates have the same list of voters. Two lists that differ by one added voter are safe together, since
//     their majorities overlap.
//   - One process at a time votes under a name, and keeps the rules.
//
// # Keys
//
// Requests to a voter, and its votes, are sealed with that voter's key. Balancers derive it from their own ([Key]). A
// witness gets only the result, with which it can neither command a balancer nor speak for another voter.
package quorum
