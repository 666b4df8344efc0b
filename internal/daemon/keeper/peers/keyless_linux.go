package peers

import (
	"errors"
	"net/netip"
	"time"
)

var errOutsider = errors.New("no balancer key, and outside this host's subnets")

// turnsAway reports whether the adverts and connections of a host are refused. Without a balancer key only its address
// can speak for it: it must be in one of this host's subnets, in cluster.join, or that of a balancer that gossip knows.
// One such host a minute is named in the log.
func (c *Channel) turnsAway(addr netip.Addr) bool {
	if len(*c.keys.Load()) > 0 || c.isPeer(addr.WithZone("")) || c.network.InOwnSubnet(addr) {
		return false
	}
	if minute := time.Now().Unix() / 60; c.turnedAwayIn.Swap(minute) != minute {
		c.log.Warn("a host is turned away as a peer: there is no balancer key, and the host is in none of this host's subnets", "host", addr,
			"remedy", "if it is yours, give all balancers a balancer key, or name it in cluster.join")
	}
	return true
}
