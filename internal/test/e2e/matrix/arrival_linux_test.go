package matrix

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

var routedIPv4, routedIPv6 = surroundings{name: "ipv4"}, surroundings{name: "ipv6", ipv6: true}

// healthyPair starts the balancers of a cell, and returns them once a handover would be lossless.
func (c *cell) healthyPair() (active, spare string) {
	c.startBalancers()
	c.untilSteady()
	active = c.untilHealthy()
	c.UntilLossless(active)
	return active, rig.Other(active)
}

// dropAnswers lets no answer of a balancer's port 80 out, which no probe foresees.
func dropAnswers(s *rig.Site, lb string) {
	s.Nft(lb, "table inet spoiled { chain out { type filter hook output priority 0; oif != lo tcp sport 80 drop; }; }")
}

// dropFrames drops some frames before a host sees them, as a switch would.
func dropFrames(s *rig.Site, host, match string) {
	s.Nft(host, "table netdev switch { chain in { type filter hook ingress device eth0 priority -500; "+match+" drop; }; }")
}

func TestAHandoverThatServesNobodyIsUndone(t *testing.T) {
	t.Parallel()
	for _, network := range []surroundings{routedIPv4, routedIPv6} {
		t.Run(network.name, func(t *testing.T) {
			if !network.ipv6 {
				rig.Tagged(t, rig.Short)
			}
			c := newCell(t, modes[0], network)
			active, spare := c.healthyPair()
			clients := c.startClients()
			clients.untilServed()
			dropAnswers(c.Site, spare)

			c.WantRefusal(active, "the handover was undone", "maint", "on")
			c.UntilSays(spare, "status", spare+" served none of the clients that tried", "no other balancer could take over")
			c.UntilSays(active, "why", active+" undid its handover")
			c.WantRefusal(spare, "the handover was undone", "handover")
			clients.untilServed()
			clients.checkStreams()

			c.RunNft(spare, "delete table inet spoiled")
			c.mustRun(active, "handover")
			clients.stop()
			c.untilHealthy()
			if out := c.mustRun(active, "status"); strings.Contains(out, "served none") {
				t.Errorf("the status after a good handover: got\n%s\nwant no word of the failed one", out)
			}
		})
	}
}

func TestAFailureAfterTheCommandIsReportedAndNotUndone(t *testing.T) {
	c := newCell(t, modes[0], routedIPv4)
	active, spare := c.healthyPair()
	idle, err := rig.Connect(t.Context(), c.Client, c.sources[0], netip.AddrPortFrom(c.vip, 80))
	c.Must(err)
	_, err = fmt.Fprint(idle, "GET / HTTP/1.1\r\nHost: site\r\n\r\n") // it keeps the drain going
	c.Must(err)
	dropAnswers(c.Site, spare)
	c.mustRun(active, "maint", "on")

	go c.KeepConnecting(c.sources[0], netip.AddrPortFrom(c.vip, 80))
	c.UntilSays(spare, "status", spare+" served none of the clients", "tandem maint off, on "+active+"; tandem handover --to "+active)
	c.RunNft(spare, "delete table inet spoiled")
	idle.Close()
	go c.KeepConnecting(c.sources[1], netip.AddrPortFrom(c.vip, 80)) // the first client still takes the detour
	c.Until("the drain has ended", func() (bool, string) { g := c.group(active); return g.State != "draining", string(g.State) })
	if got := c.group(spare).State; got != "active" {
		t.Errorf("the successor after a command that has succeeded: got %s, want it still active", got)
	}
}

func TestPortChecksCountAsClientsThatHaveArrived(t *testing.T) {
	t.Parallel()
	for _, network := range []surroundings{routedIPv4, routedIPv6} {
		t.Run(network.name, func(t *testing.T) {
			c := newCell(t, modes[0], network)
			active, _ := c.healthyPair()
			// As with HAProxy's check, the server gets a reset in place of the end of the handshake.
			c.Nft("router", "table inet checks { chain back { type filter hook forward priority 0; tcp sport 80 reject with tcp reset; }; }")
			go c.KeepConnecting(c.sources[0], netip.AddrPortFrom(c.vip, 80))
			if out := c.mustRun(active, "handover"); strings.Contains(out, "no attempt to connect") {
				t.Errorf("a handover under port checks: got %q, want no doubt", out)
			}
		})
	}
}

func TestForgedSYNsUndoNoHandover(t *testing.T) {
	c := newCell(t, modes[0], routedIPv4)
	active, spare := c.healthyPair()
	dropFrames(c.Site, "router", "tcp sport 80") // to the balancers, a client who gets no answer looks like a forged one
	go c.KeepConnecting(c.sources[0], netip.AddrPortFrom(c.vip, 80))
	c.mustRun(active, "handover")
	if got := c.untilHealthy(); got != spare {
		t.Errorf("the active after a handover under forged SYNs: got %s, want %s", got, spare)
	}
}

// stuckClients starts a pair, and clients behind a router that hears no ARP of the spare for the VIP.
func (c *cell) stuckClients() (active string, _ *cellClients) {
	active, spare := c.healthyPair()
	clients := c.startClients()
	c.IP("router", fmt.Sprintf("neighbour replace %v lladdr %v dev eth0", c.vip, c.Hosts[active].MAC()))
	dropFrames(c.Site, "router", fmt.Sprintf("ether saddr %v arp saddr ip %v", c.Hosts[spare].MAC(), c.vip))
	clients.untilServed()
	return active, clients
}

func TestClientsThatDoNotFollowAreServed(t *testing.T) {
	c := newCell(t, modes[0], routedIPv4)
	active, clients := c.stuckClients()
	c.WantRefusal(active, "the network has not followed", "handover")
	c.UntilSays(rig.Other(active), "status", "The network has not followed")
	clients.untilServed()
	clients.checkRequests()

	c.IP("router", fmt.Sprintf("neighbour delete %v dev eth0", c.vip)) // now it asks, and hears no answer
	c.UntilState(active, "active")
	clients.untilServed()
}

func TestTranslatedClientsThatDoNotFollowGetTheVIPBack(t *testing.T) {
	c := newCell(t, mode{name: "nat", frontend: "nat"}, routedIPv4)
	active, clients := c.stuckClients()
	c.WantRefusal(active, "the handover was undone", "handover")
	clients.untilServed()
	clients.checkStreams()
}

func TestASpareWithoutADefaultRouteGetsNoHandover(t *testing.T) {
	t.Parallel()
	for flag, network := range map[string]surroundings{"-4": routedIPv4, "-6": routedIPv6} {
		t.Run(network.name, func(t *testing.T) {
			c := newCell(t, modes[0], network)
			active, spare := c.healthyPair()
			c.IP(spare, flag+" route delete default")
			c.UntilSays(spare, "status", spare+" has no default route for IPv"+flag[1:])
			c.WantRefusal(active, "clients would not be served", "handover")

			// Policy routing will do.
			c.IP(spare, fmt.Sprintf("%s rule add from %v table 7", flag, c.vip))
			c.IP(spare, fmt.Sprintf("%s route add default via %v table 7", flag, c.onLAN("router")))
			c.Until("the handover succeeds", func() (bool, string) { out, err := c.Tandem(active, "handover"); return err == nil, out })
		})
	}
}

func TestPreemptionIsUndoneOnce(t *testing.T) {
	c := newCell(t, modes[0], routedIPv4)
	rig.Write(t, c.file, strings.Replace(c.Conf, "[[vip]]\n", "[[vip]]\npreempt = true\n", 1)+"[node.lb2]\npriority = 200\n")
	dropAnswers(c.Site, "lb2")
	c.startBalancer("lb1")
	clients := c.startClients()
	c.startBalancer("lb2")
	c.UntilSays("lb1", "status", "The last handover")
	c.UntilState("lb1", "active")
	epoch := c.group("lb1").Epoch
	for range 12 { // longer than the hold-down
		clients.untilServed()
	}
	if got := c.group("lb1").Epoch; got != epoch {
		t.Errorf("the epoch after a preemption was undone: got %d, want still %d", got, epoch)
	}
}

func TestApplyDoesNotRestartTheOnlyBalancerThatServes(t *testing.T) {
	p := rig.NewApplyPair(rig.NewSite(t))
	active := p.Ready()
	dropAnswers(p.Site, rig.Other(active))
	p.Put(p.File(active), p.Conf+rig.SecondVIP)
	p.LoadWithin(time.Second, func() { p.WantRefusal(active, "served none of the clients", "apply") })
	p.UntilServedBy("web1")
}

func TestEachHalfOfASplitFrontNetworkHasAnActive(t *testing.T) {
	c := newCell(t, modes[0], allSurroundings[1])
	active, spare := c.healthyPair()

	// A firewall between the two is no split.
	for _, lb := range c.balancers {
		dropFrames(c.Site, lb, "udp dport 7947")
	}
	clients := c.startClients()
	for range 5 {
		clients.untilServed()
	}
	if got := c.group(spare).State; got != "backup" {
		t.Fatalf("the spare behind a firewall: got %s, want backup", got)
	}

	// The spare's half has no clients, though a gateway answers there.
	dropFrames(c.Site, "router", fmt.Sprintf("ether saddr %v arp saddr ip %v", c.Hosts[spare].MAC(), c.vip))
	for _, lb := range c.balancers {
		dropFrames(c.Site, lb, fmt.Sprint("ether saddr ", c.Hosts[rig.Other(lb)].MAC()))
	}
	c.UntilState(spare, "active")
	c.UntilSays(active, "status", "no longer hear each other", "may be the only balancer that clients reach")
	c.UntilSays(spare, "why", "The VIP's network had split")
	clients.untilServed()

	for _, lb := range c.balancers {
		c.RunNft(lb, "delete table netdev switch")
	}
	c.UntilState(spare, "backup")
	c.RunNft("router", "delete table netdev switch")
	clients.untilServed()
	clients.checkStreams()
}
