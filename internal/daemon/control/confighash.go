package control

import (
	"slices"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/membership"
)

// The hash of a configuration covers every key that its version knows. So hashes of two versions may differ for one and
// the same file, and only equal ones prove something.

// presentBalancers returns the other balancers that are alive or suspect.
func presentBalancers(members []membership.Member) []membership.Member {
	return slices.DeleteFunc(slices.Clone(members), func(m membership.Member) bool {
		return m.Meta.Role != membership.RoleBalancer || !m.State.Present() || m.Self
	})
}

// hashMark begins the hash that a balancer announces. It is part of the protocol.
const hashMark = "2:"

// compareConfigs compares this balancer's configuration with what the others announce.
func compareConfigs(own *ipc.ControlStart, members []membership.Member) status.Config {
	c := status.Config{Hash: own.ConfigHash, Digest: own.Inventory.Digest}
	for _, m := range presentBalancers(members) {
		switch hash := strings.TrimPrefix(m.Meta.Config, hashMark); {
		case hash == "" || hash == own.ConfigHash:
		case m.Meta.Version == own.Version:
			c.Others = append(c.Others, m.Name)
		default:
			c.NotCompared = append(c.NotCompared, m.Name)
		}
	}
	return c
}

// driftTime is how long configurations may differ before this is logged. Reloading one balancer after the other takes
// a moment.
const driftTime = 30 * time.Second

// configDrift watches the balancers with another configuration, so that each difference is logged once.
type configDrift struct {
	others []string
	since  time.Time
	logged bool
}

// update records which balancers differ now. It returns true when a message must be logged: with names, that they differ;
// without any, that they no longer do.
func (d *configDrift) update(others []string, now time.Time) (add bool) {
	if len(others) == 0 {
		add = d.logged
		*d = configDrift{}
		return add
	}
	if len(d.others) == 0 {
		d.since = now
	}
	if !slices.Equal(d.others, others) {
		d.others, d.logged = others, false
	}
	if d.logged || now.Sub(d.since) < driftTime {
		return false
	}
	d.logged = true
	return true
}
