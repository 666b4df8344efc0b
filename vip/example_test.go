package vip_test

import (
	"context"
	"fmt"
	"log"
	"log/slog"
	"net/netip"
	"slices"

	"github.com/tandem-lb/tandem/vip"
	"github.com/tandem-lb/tandem/vip/viptest"
)

// A host claims an address and releases it. The host is simulated, so this needs no rights. On a real one, the link and
// the wire come from [vip.OpenLink] and [vip.OpenWire].
func Example() {
	host := viptest.NewSegment().Station()
	addr := netip.MustParsePrefix("10.77.0.42/32")
	cfg := vip.Config{Addrs: []netip.Addr{addr.Addr()}}
	claimer, err := vip.NewClaimer(cfg, host.Link(), host.Wire(), slog.New(slog.DiscardHandler))
	if err != nil {
		log.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.Background())
	ended := make(chan error)
	go func() { ended <- claimer.Run(ctx) }()
	defer func() { stop(); <-ended }()

	if err := claimer.Claim(ctx); err != nil {
		log.Fatal(err)
	}
	addrs, _ := host.Addrs()
	fmt.Println("after Claim:", slices.Contains(addrs, addr))

	if err := claimer.Release(ctx); err != nil {
		log.Fatal(err)
	}
	addrs, _ = host.Addrs()
	fmt.Println("after Release:", slices.Contains(addrs, addr))
	// Output:
	// after Claim: true
	// after Release: false
}
