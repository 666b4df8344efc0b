package control

import (
	"strings"

	"github.com/tandem-lb/tandem/membership"
)

// This file has what exists only for older releases. Each piece names the releases that need it.

// knowsNoSteppedDown reports whether err is the response of version 1.0 to the request stepped-down. That version takes
// the request for one of an agent, and never confirms.
func knowsNoSteppedDown(err error) bool {
	return err != nil && strings.Contains(err.Error(), "agent protocol: malformed message")
}

// hashMark begins an announced hash of a configuration. Releases before 1.0 announce theirs without it, and report every
// hash that is not their own as another configuration.
const hashMark = "2:"

// misreadsHashes reports whether a balancer runs a release before 1.0, to which no hash must be announced.
func misreadsHashes(m membership.Member) bool {
	return m.Meta.Config != "" && !strings.HasPrefix(m.Meta.Config, hashMark)
}
