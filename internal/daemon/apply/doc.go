// Package apply rolls a configuration out to all balancers: it is both ends of 'tandem apply'. Package rollout decides,
// package accepted keeps the operator's draft apart, and this package gives them files, sockets and a clock.
//
// The applier ([Run]) is a child of the keeper that exists only if the configuration says apply = true. It has no
// capability, but runs as the keeper's user, since it writes the configuration. So the other children cannot reach it:
// it takes requests from that user on a unix socket beside the control socket, and from other balancers by TLS, with a
// key that only keepers and appliers can derive. The command ([Connect]) gets that key and the peers' addresses from
// the local applier, and then talks to each balancer itself.
//
// What it stores is in one directory beside the configuration:
//
//	tandem.toml.applied/ledger.json   the history, and what is under way
//	tandem.toml.applied/versions/     the files of each version, by their sum
//	tandem.toml.applied/copies*       the accepted configuration
//	tandem.toml.applied/merge/        the texts of two versions, for an operator whose file was refused as stale
package apply
