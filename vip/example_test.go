package vip_test

import (
	"context"
	"fmt"
	"log"
	"log/slog"
	"net/netip"

	"github.com/tandem-lb/tandem/vip"
	"github.com/tandem-lb/tandem/vip/viptest"
)

// A host claims an address and releases it. The host is simulated, so this needs no rights. On a real one, the link and
// the wire come from [vip.OpenLink] and [vip.OpenWire].
func Example() {
	host := viptest.NewSegment().Station()
	cfg := vip.Config{Addrs: []netip.Addr{netip.MustParseAddr("10.77.0.42")}}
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
	fmt.Println("claimed:", addrs)

	if err := claimer.Release(ctx); err != nil {
		log.Fatal(err)
	}
	addrs, _ = host.Addrs()
	fmt.Println("released:", addrs)
	// Output:
	// claimed: [10.77.0.1/24 fd77::1/64 10.77.0.42/32]
	// released: [10.77.0.1/24 fd77::1/64]
}
