// Command minilb runs the example balancer of internal/tools/minilb. In a laboratory, start it as root on two hosts,
// each with its own address, and start an agent beside each app:
//
//	minilb -addr 192.168.42.11 -vip 192.168.42.42 -join 192.168.42.11,192.168.42.12
//	tandem agent --pool web --port 3000 --join 192.168.42.11,192.168.42.12
//
// A balancer that is killed leaves the VIP on its interface for up to a minute, but its host answers no ARP for it.
package main

import (
	"context"
	"flag"
	"log"
	"log/slog"
	"net"
	"net/netip"
	"os/signal"
	"strings"
	"syscall"

	"github.com/tandem-lb/tandem/internal/tools/minilb"
	"github.com/tandem-lb/tandem/lbcore"
	"github.com/tandem-lb/tandem/membership"
	"github.com/tandem-lb/tandem/vip"
)

func main() {
	var own, shared netip.Addr
	flag.TextVar(&own, "addr", own, "this host's own `address`")
	flag.TextVar(&shared, "vip", shared, "the `address` that the balancers share")
	join := flag.String("join", "", "the `addresses` of the balancers, with commas between them")
	flag.Parse()
	if !own.Is4() || !shared.Is4() || *join == "" {
		log.Fatal("-addr, -vip and -join need IPv4 addresses; see -help")
	}
	b := must(minilb.New(own.String(), netip.AddrPortFrom(own, membership.DefaultPort), strings.Split(*join, ",")))

	// Each balancer listens all the time. Clients reach the one that has the VIP.
	listeners := []net.Listener{must(net.Listen("tcp", ":80"))}
	check(b.Proxy.SetFrontends([]lbcore.FrontendConfig{{Name: "http", NetListeners: listeners, Pool: minilb.Pool}}))

	ifi := must(vip.Find(shared, ""))                   // the interface in the VIP's subnet
	link := must(vip.OpenLink(ifi))                     // netlink: adds and removes the VIP
	wire := must(vip.OpenWire(ifi))                     // ARP: tells the neighbours where it is
	muter := must(vip.OpenMuter(ifi, "minilb", shared)) // nftables: the kernel must not answer for a dead balancer
	config := vip.Config{Addrs: []netip.Addr{shared}, Muter: muter, Gate: b.Gate.Allow}
	claimer := must(vip.NewClaimer(config, link, wire, slog.Default()))

	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	check(b.Run(ctx, claimer))
	check(claimer.Unmute(context.Background()))
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
