package handover_test

import (
	"context"
	"fmt"
	"net/netip"
	"os/exec"
	"testing"

	"github.com/tandem-lb/tandem/internal/forward/handover"
	"github.com/tandem-lb/tandem/internal/lab/site"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// gateway is a testbed in which both nodes are the gateway of a host inside. They forward port 2222 of the VIPs to it.
type gateway struct {
	*testbed
	inside node
}

func newGateway(t *testing.T) gateway {
	g := gateway{testbed: newTestbed(t)}
	for _, program := range []string{"nft", "ip"} {
		if _, err := exec.LookPath(program); err != nil {
			testenv.Missing(t, "%s: apt-get install nftables iproute2", program)
		}
	}
	g.inside.own = []netip.Addr{netip.MustParseAddr("192.168.42.50"), netip.MustParseAddr("fd42::50")}
	var err error
	g.inside.Host, err = g.lab.Host("inside", netip.PrefixFrom(g.inside.own[0], 24), netip.PrefixFrom(g.inside.own[1], 64))
	check(t, err)
	g.serve(g.inside)
	g.serve(g.client)
	g.shell(g.inside, "cd /proc/sys/net; echo 0 | tee ipv4/conf/*/accept_redirects ipv6/conf/*/accept_redirects")
	for _, n := range []node{g.a, g.b} {
		g.shell(n, `cd /proc/sys/net; echo 1 | tee ipv4/ip_forward ipv6/conf/all/forwarding; nft 'table inet gateway {
			chain out { type nat hook postrouting priority 100
				ip saddr 192.168.42.50 tcp dport 80 snat ip to 192.168.42.42; ip6 saddr fd42::50 tcp dport 80 snat ip6 to fd42::42; }
			chain in { type nat hook prerouting priority -100
				tcp dport 2222 dnat ip to 192.168.42.50:80; tcp dport 2222 dnat ip6 to [fd42::50]:80; }
		}'`)
	}
	return g
}

func (g gateway) shell(n node, script string) {
	g.t.Helper()
	if out, err := site.Run(context.Background(), n.Host, "/bin/sh", "-ec", "PATH=$PATH:/usr/sbin:/sbin; "+script); err != nil {
		g.t.Fatal(out, err)
	}
}

// routeBy makes the hosts on both sides send to this node.
func (g gateway) routeBy(n node) {
	g.point(n)
	for i, outside := range g.client.own {
		g.shell(g.inside, fmt.Sprintf("ip route replace %v via %v", outside, n.own[i]))
	}
}

// cross opens a connection out and one to the forwarded port, in each family. The result uses them all.
func (g gateway) cross() (use func()) {
	g.t.Helper()
	fromInside := &testbed{t: g.t, client: g.inside}
	servers := map[*clientConn]node{}
	for i, vip := range []netip.Addr{vip4, vip6} {
		servers[fromInside.dial(netip.AddrPortFrom(g.client.own[i], 80))] = g.client
		servers[g.dial(netip.AddrPortFrom(vip, 2222))] = g.inside
	}
	use = func() {
		g.t.Helper()
		for conn, server := range servers {
			conn.wantServer(server)
		}
	}
	use()
	return use
}

func (g gateway) wantNothingForwarded(table *handover.Table) {
	g.t.Helper()
	if st := stats(g.t, table); st.Forwarded > 0 || table.Unlisted() != nil {
		g.t.Errorf("got %+v and %v, want that all packets stay", st, table.Unlisted())
	}
}

func TestTheConnectionsThatANodeTranslatesStay(t *testing.T) {
	for name, step := range map[string]handover.Step{"this kernel": {}, "without an egress hook": {NoEgress: true}} {
		t.Run(name, func(t *testing.T) {
			g := newGateway(t)
			g.routeBy(g.a)
			useOld := g.cross()
			check(t, g.b.PowerOff())
			cfg := g.config(g.b)
			cfg.ListTracked = true
			var table *handover.Table
			check(t, g.a.Do(func() (err error) {
				table, err = handover.OpenWith(context.Background(), cfg, step)
				return err
			}))
			defer table.Close()
			useOld()
			g.cross()
			g.wantNothingForwarded(table)
		})
	}
}

func TestAConnectionThatANodeRoutesFromItsMiddleStays(t *testing.T) {
	g := newGateway(t)
	needEgressHook(t, g.b)
	g.routeBy(g.a)
	fromInside := &testbed{t: t, client: g.inside}
	var conns []*clientConn
	for _, outside := range g.client.own {
		conn := fromInside.dial(netip.AddrPortFrom(outside, 80))
		conn.wantServer(g.client)
		conns = append(conns, conn)
	}
	g.forward(g.b, g.a)
	check(t, g.a.PowerOff())
	g.routeBy(g.b)
	for _, conn := range conns {
		conn.wantServer(g.client)
	}
}
