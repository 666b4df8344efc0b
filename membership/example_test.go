package membership_test

import (
	"context"
	"fmt"
	"log"
	"net/netip"

	"github.com/tandem-lb/tandem/membership"
	"github.com/tandem-lb/tandem/membership/membershiptest"
)

// An agent joins a balancer, which learns of its app. The network is simulated; without a Transport, members use sockets.
func Example() {
	network := membershiptest.New(1)
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	start := func(name, addr string, meta membership.Meta, seeds ...string) *membership.Cluster {
		c, err := membership.Open(membership.Config{Name: name, Meta: meta, Seeds: seeds, Transport: network.Listen(addr)})
		if err != nil {
			log.Fatal(err)
		}
		go c.Run(ctx)
		return c
	}
	balancer := start("lb1", "192.0.2.11", membership.Meta{Role: membership.RoleBalancer})
	defer balancer.Close()
	apps := []membership.App{{Pool: "web", Addr: netip.MustParseAddrPort("192.0.2.21:3000")}}
	agent := start("web1", "192.0.2.21", membership.Meta{Role: membership.RoleAgent, Apps: apps}, "192.0.2.11")
	defer agent.Close()

	for ev := range balancer.Events() {
		if m := ev.Member; m.Meta.Role == membership.RoleAgent {
			fmt.Println(ev.Kind, m.Name, m.Meta.Apps[0].Addr)
			break
		}
	}
	// Output: join web1 192.0.2.21:3000
}
