package main

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/tandem-lb/tandem/internal/test/kit"
)

var listenerScenarios = []string{"power-loss", "power-loss-ipv6", "drain", "drain-ipv6"}

// measureListeners prints when WebSockets behind a router learn that their connections have ended.
func measureListeners(ctx context.Context, o options, out, _ io.Writer) error {
	fmt.Fprintf(out, "| scenario | pair | clients that know within %v | median, s | last, s |\n|---|---|---|---|---|\n", o.duration)
	for _, scenario := range o.scenarios {
		for _, c := range o.contenders() {
			seconds, err := playAudience(ctx, o, scenario, c)
			if err != nil {
				return fmt.Errorf("%s with %s: %w", scenario, c.name, err)
			}
			times := "|"
			if len(seconds) > 0 {
				s := spreadOf(seconds)
				times = fmt.Sprintf("%.1f | %.1f", s.Median, s.Max)
			}
			fmt.Fprintf(out, "| %s | %s | %d of %d | %s |\n", scenario, c.name, len(seconds), o.n*o.clients, times)
		}
	}
	return nil
}

// playAudience returns the clients' times in all repetitions.
func playAudience(ctx context.Context, o options, scenario string, c contender) (seconds []float64, err error) {
	fault, ipv6 := strings.CutSuffix(scenario, "-ipv6")
	a := kit.Audience{Size: o.clients, IPv6: ipv6, Fault: kit.ActivePowerLoss, Patience: o.duration}
	if fault == "drain" {
		a.Fault, a.Proxy = kit.Handover(), "drain_time = '3s'"
	}
	for i := range o.n {
		cfg, err := o.siteConfig(scenario, c, i)
		if err != nil {
			return nil, err
		}
		learnt, err := a.Play(ctx, cfg)
		if err != nil {
			return nil, err
		}
		for _, d := range learnt {
			seconds = append(seconds, d.Seconds())
		}
	}
	return seconds, nil
}
