package matrix

import (
	"context"
	"fmt"
	"net/netip"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/lab/fault"
	"github.com/tandem-lb/tandem/internal/test/kit"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// cellInside is the host that has the VIP as its gateway in the mode "gateway". It connects to the client's host, and that
// connects to it by a forwarded port.
const cellInside = "inside"

// gatewayEvents are faults of the backup, which must cost the clients of a gateway nothing.
var gatewayEvents = []incident{
	{name: "backups-power-loss", backup: true, outage: always(0), do: inCell(fault.PowerLoss)},
	// The active cannot know whether the backup has taken over meanwhile, and so forwards to it for a while.
	{name: "backup-killed-and-active-cut-off", backup: true, keepsStreams: true, outage: always(testenv.Patience), do: func(c *cell, backup string) (string, func()) {
		active := c.group(backup).Active
		inCell(fault.KillAll)(c, backup)
		_, reattach := inCell(fault.FrontPortDead)(c, active)
		c.Until(active+" knows that it is cut off", func() (bool, string) { g := c.group(active); return g.State == "fault", g.State })
		reattach()
		return "", func() { c.startBalancer(backup) }
	}},
}

func (c *cell) addInside() {
	host, err := c.network.Host(cellInside, subnetOf(c.onLAN(cellInside)))
	c.Must(err)
	c.Hosts[cellInside] = host
	c.sysctl(cellInside, map[string]string{
		"ipv4/conf/all/accept_redirects": "0", "ipv4/conf/eth0/accept_redirects": "0", "ipv6/conf/eth0/accept_redirects": "0",
	})
	for _, client := range c.sources {
		c.IP(cellInside, fmt.Sprintf("route add %v via %v", client, c.vip))
	}
	for _, h := range []*lab.Host{host, c.Client} {
		server, err := kit.ServeEcho(h)
		c.Must(err)
		c.T.Cleanup(func() { server.Close() })
	}
}

// cellCrossers are the clients that cross the gateway. The other modes have none.
type cellCrossers struct {
	c    *cell
	all  []*kit.Crosser
	stop context.CancelFunc
}

func (c *cell) startCrossers() cellCrossers {
	ctx, stop := context.WithCancel(c.T.Context())
	cs := cellCrossers{c: c, stop: stop}
	if c.gateway {
		cs.all = []*kit.Crosser{
			{From: c.Hosts[cellInside], To: netip.AddrPortFrom(c.sources[0], kit.EchoPort)},
			{From: c.Client, To: netip.AddrPortFrom(c.vip, kit.ForwardedPort)},
		}
	}
	for _, one := range cs.all {
		c.Must(one.Start(ctx))
	}
	return cs
}

// finish waits until each client has a new connection served, and stops it. With keepsSessions, it must have lost none.
func (cs cellCrossers) finish(keepsSessions bool) {
	cs.c.T.Helper()
	from := time.Now()
	for _, one := range cs.all {
		cs.c.Until(fmt.Sprint("a new connection to ", one.To, " is served"), func() (bool, string) { return one.ServedAt().After(from), "" })
	}
	cs.stop()
	for _, one := range cs.all {
		if keepsSessions && one.Wait().Cut > 0 {
			cs.c.T.Errorf("sessions to %v were cut: %+v", one.To, one.Wait())
		}
	}
}
