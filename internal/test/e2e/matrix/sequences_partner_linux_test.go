package matrix

import (
	"context"
	"fmt"
	"slices"
	"syscall"

	"github.com/tandem-lb/tandem/internal/lab/fault"
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

// With the feature "vrrp", the first group has a keepalived as its partner. A sequence begins and ends when a handover has
// taken the VIP from it.

// partnerActions need that feature. A fault of keepalived costs nothing while it is the backup.
var partnerActions = []action{
	{name: "stop-partner", part: fault.InHost, toPartner: true, do: ofMatrix(signalPartner(syscall.SIGTERM))},
	{name: "kill-partner", part: fault.InHost, toPartner: true, do: ofMatrix(signalPartner(syscall.SIGKILL))},
	{name: "power-loss-partner", part: fault.InHost, toPartner: true, do: inCluster(fault.PowerLoss)},

	// A keepalived that resumes or is cut off has missed adverts, and takes the VIP.
	{name: "freeze-partner", cost: fault.Everything, part: fault.InHost, toPartner: true, do: ofMatrix(signalPartner(syscall.SIGSTOP))},
	{name: "partner-port-dead", cost: fault.Everything, part: fault.InHost, toPartner: true, do: inCluster(fault.FrontPortDead)},
	{name: "handover-to-partner", cost: fault.Everything, anywhere: true, do: func(c *cluster, _ string) func() {
		for _, lb := range c.balancers { // all but the active one refuse
			c.typeIn(lb, "handover", "--group", "default", "--to", "keepalived")
		}
		return nil
	}},
}

// withPartner has sequences in which the VIP must stay with the balancers, or moves between them and keepalived.
var withPartner = map[string]string{
	"keepalived stays out while keepers fail":     "vrrp | active | keeper-stuck/3s +5s keeper-kill/1s +5s",
	"a keeper that has just started gets the VIP": "vrrp | backup | keeper-kill/100ms +600ms handover +5s",
	"a balancer fails after keepalived":           "vrrp | active | handover-to-partner +1s kill-partner/7s +5s power-loss/1s +3s",
	"keepalived outlives both balancers":          "vrrp | active | power-loss-other/6s power-loss/6s +7s",
}

// oneSideServes returns an error unless either keepalived or the balancers have the VIP, and a client is served.
func (c *cluster) oneSideServes() error {
	c.pause(0)
	if theirs, ours := c.hasVIP(cellPartner), slices.ContainsFunc(c.balancers, c.hasVIP); theirs == ours {
		return fmt.Errorf("keepalived has the VIP: %v; a balancer has it: %v", theirs, ours)
	}
	ctx, cancel := context.WithTimeout(c.T.Context(), rig.Unacknowledged)
	defer cancel()
	return (&cellClients{c: c.cell}).page(ctx, 0)
}

// outrankPartner takes the VIP if keepalived has it. It returns an error while keepalived has it or is going to preempt.
func (c *cluster) outrankPartner() error {
	for _, lb := range c.balancers {
		g := c.group(lb)
		if partnerIsMaster(g) && g.Fitness == 255 {
			c.typeIn(lb, "handover", "--group", "default")
		}
		if len(g.VRRP) == 0 || g.VRRP[0].Priority != 254 || c.hasVIP(cellPartner) {
			return fmt.Errorf("%s does not outrank keepalived: %+v", lb, g)
		}
	}
	return nil
}
