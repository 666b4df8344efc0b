package diagnose

import (
	"net/netip"
	"testing"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

func probed(lb1, lb2 status.Reach) status.Cluster {
	c := pair()
	lb1.Node, lb2.Node = "lb1", "lb2"
	for _, v := range c.Nodes {
		v.Status.Groups[0].Reach = &status.Reachability{Nodes: []status.Reach{lb1, lb2}}
	}
	return c
}

func TestTheAdviceFollowsTheProbes(t *testing.T) {
	open := status.Reach{Open: 1}
	drops := func(passesAt, mode string) []status.Drop {
		return []status.Drop{{Port: status.Port{Addr: netip.MustParseAddrPort("10.0.0.42:80")}, PassesAt: passesAt, Mode: mode}}
	}
	says(t, advice(probed(open, open)), "lb2 can take over", "!not tested")
	says(t, advice(probed(open, status.Reach{Untested: 1, WhyUntested: "no"})), "if clients can reach lb2, which is not tested")
	closed := probed(status.Reach{Closed: 1}, status.Reach{Closed: 1})
	says(t, advice(closed), "!port-blocked")
	says(t, Reboot(closed, closed.Nodes[1]).Why, "!serves all clients", "closed to the probes")
	says(t, advice(probed(open, status.Reach{Blocked: 1, Drops: drops("lb1", "nat")})), "port-blocked", "ct status dnat accept", "Safe:no")

	suspect := probed(open, status.Reach{Suspect: 1, Drops: drops("lb1", "proxy")})
	says(t, advice(suspect), "!port-blocked", "Safe:no", "firewall of lb2 accept TCP port 80")
	if HasSuccessor(suspect, "default") || !HasSuccessor(probed(open, open), "default") {
		t.Error("apply does not heed the probes")
	}

	stays := probed(status.Reach{Blocked: 1, Drops: drops("lb2", "proxy"), Stays: "it has clients"}, open)
	says(t, advice(stays), "It stays active, since it has clients", "tandem handover --to lb2; then")
	says(t, Reboot(stays, stays.Nodes[1]).Why, "does not get all clients")
}
