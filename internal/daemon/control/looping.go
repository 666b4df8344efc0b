package control

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/control/loops"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/sys/subnets"
	"github.com/tandem-lb/tandem/membership"
)

// siteOf returns what decides where requests go. The peers are those of the keeper, since any member can claim in gossip
// to be a balancer. keeper may be nil.
func siteOf(start *ipc.ControlStart, routes []settings.Routes, keeper *ipc.KeeperState) loops.Site {
	site := loops.Site{Routes: routes, Pools: start.Pools, Shared: slices.Clone(start.Near), Own: subnets.Addrs}
	if keeper != nil {
		for _, g := range keeper.Groups {
			for _, peer := range g.Peers {
				site.Shared = append(site.Shared, peer.Addr)
			}
		}
	}
	return site
}

// loopRefusals says why these backends are in no pool.
func loopRefusals(all []loops.Loop) (refused []refusal) {
	for _, l := range all {
		why := fmt.Sprintf("%s is the balancers' own frontend %s, so requests would loop", l.Backend.Addr, l.Frontend)
		refused = append(refused, refusal{l.Backend.ID, l.Pool, why, looping})
	}
	return refused
}

// loopOutside describes a backend that loops for the status.
func loopOutside(r refusal) status.Outside {
	o := status.Outside{Pool: r.Pool, Refused: true, Why: r.sentence()}
	var isStatic bool
	if o.App, isStatic = strings.CutPrefix(r.App, staticPrefix); !isStatic {
		o.Member = membership.AppMember(r.App)
	}
	return o
}
