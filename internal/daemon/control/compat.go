package control

import (
	"strings"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/membership"
)

// This file has what exists only for older releases. Each piece names the releases that need it.

// knowsNoSteppedDown reports whether err is the response of version 1.0 to the request stepped-down. That version takes
// the request for one of an agent, and never confirms. Earlier releases have no votes, so they are never asked.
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

// cannotList reports whether an entry is one that the sender of r leaves out of its inventory, so that its absence is no
// difference. Version 1.0 lists no switches.
func cannotList(r inventoryResponse, e *settings.Entry) bool { return e.Switch && !r.Switches }
