package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"
)

// promisesPage is the page of the manual that has all promised times.
const promisesPage = "docs/failover/failures.md"

// A promise is a time on that page, and the experiments that must stay within it.
type promise struct {
	after       string // the text before the time
	experiments []experiment
}

func promised(after string, experiments ...experiment) promise { return promise{after, experiments} }

// nothingMeans is the text before the pause that the page allows where it promises "nothing".
const nothingMeans = "responses pause for"

var promises = []promise{
	promised(nothingMeans, outageOf("nothing")),

	promised("or has a dead port or cable |", outageOf("power-loss"), outageOf("node-freeze"), outageOf("link-down-up"), cellOf("nat,one-network,power-loss")),
	promised("or after another fault |", outageOf("power-loss-later"), cellOf("proxy,one-network,early-power-loss"), cellOf("proxy,ipv6,early-power-loss"),
		simulated("power loss just after the backup's start"), simulated("power loss just before the backup finds a backend")),
	promised("to probe it |", outageOf("power-loss-again")),
	promised("while the backup is still starting |", simulated("power loss while the backup starts")),
	promised("until its votes expire |", cellOf("safety,ipv6,power-loss")),
	promised("it is cut off, with the link up |", outageOf("isolate-active"), outageOf("mute-active")),
	promised("it receives nothing, but sends |", outageOf("deaf-active")),
	promised("with fewer than two other hosts on the segment,", simulated("receives nothing, beside one host")),
	promised("SIGTERM, upgrade, reboot |", gapOf("upgrade")),
	promised("or replaces its proxy |", gapOf("handovers"), gapOf("reload-proxy"), cellOf("address,ipv6,handover")),
	promised("that pause lasts", gapOf("preempt")),
	promised("the backup receives nothing, or dies |", outageOf("deaf-backup")),
	promised("and start a second later |", outageOf("restart-both")),
	promised("is silent, a start takes", simulated("both restart, and a seed is silent")),
	promised("keeps serving, and hands over after", simulated("fewer backends"), simulated("a track fails")),
	promised("It tells the clients to reconnect after", simulated("clients are told to reconnect")),
	promised("the pair recovers within", simulated("the switch stalls")),

	promised("proxy crashes or is killed |", outageOf("proxy-kill")),
	promised("| its proxy hangs |", outageOf("proxy-freeze")),
	promised("one thread of its proxy hangs |", outageOf("loop-stuck")),
	promised("its keeper is killed, or hangs |", outageOf("keeper-kill"), outageOf("keeper-stuck")),
	promised("its control process is killed |", outageOf("control-kill")),
	promised("the only balancer's proxy is killed |", outageOf("proxy-kill-alone")),
	promised("the only balancer's keeper is killed |", figureOf("keeper-kill-alone", ", without an answer to ARP", func(t Trial) float64 { return t.NoneMS })),

	promised("agents and clients reach both |", outageOf("advert-path-cut")),
	promised("resets the keepers' TCP port |", outageOf("adverts-filtered"), outageOf("state-port")),
	promised("with apps in both |", outageOf("partition")),
	promised("the split heals |", figureOf("partition", ", when it heals", func(t Trial) float64 { return t.ReturnMS })),
	promised("runs on the active balancer |", outageOf("nft-flush")),
	promised("closes a frontend's port |", outageOf("port-closed")),

	promised("its front port loses the link |", cellOf("proxy,two-networks,front-link-down")),
	promised("its front port is dead, with the link up |", cellOf("proxy,two-networks,front-port-dead")),
	promised("its back port loses the link |", cellOf("proxy,two-networks,back-link-down")),
	promised("until its health checks fail:", cellOf("proxy,two-networks,back-port-dead")),
	promised("of only some pools |", simulated("only some pools are reached")),
	promised("the backup's front port is dead |", cellOf("proxy,two-networks,backups-front-port-dead")),
	promised("`announce = \"all\"`,", cellOf("spread,two-networks,backups-front-port-dead")),
	promised("in none of its subnets |", cellOf("bgp,one-network,session-shut")),

	promised("an app is stopped gracefully |", slowestOf("leave")),
	promised("all processes of its host are killed |", slowestOf("kill")),
	promised("some answers take", slowestOf("power")),
}

// A bound is what the page allows.
type bound struct {
	time     time.Duration
	lossless bool // no request may fail
}

// pattern finds the promise on a page without line breaks. Its groups are the number and the unit, or empty for "nothing".
func (p promise) pattern() *regexp.Regexp {
	return regexp.MustCompile(regexp.QuoteMeta(p.after) + ` (?:nothing|(?:up to )?([\d.]+) (m?s)\b)`)
}

func (p promise) boundOn(page string) (bound, error) {
	found := p.pattern().FindAllStringSubmatch(page, -1)
	if len(found) != 1 {
		return bound{}, fmt.Errorf("%s has %d times after %q, want one", promisesPage, len(found), p.after)
	}
	if found[0][1] == "" && p.after != nothingMeans {
		pause, err := promised(nothingMeans).boundOn(page)
		return bound{time: pause.time, lossless: true}, err
	}
	d, err := time.ParseDuration(found[0][1] + found[0][2])
	return bound{time: d}, err
}

// check returns an error unless all runs stayed within the bound.
func (b bound) check(o observed) error {
	switch {
	case len(o.ms) == 0:
		return errors.New("nothing was measured")
	case slices.Max(o.ms) > millis(b.time):
		return fmt.Errorf("it took %.1f ms, and the manual promises %v", slices.Max(o.ms), b.time)
	case b.lossless && o.failed > 0:
		return fmt.Errorf("%d requests failed, and the manual promises that none does", o.failed)
	}
	return nil
}

// readUnwrapped returns a file's text on one line.
func readUnwrapped(file string) (string, error) {
	text, err := os.ReadFile(file)
	return strings.Join(strings.Fields(string(text)), " "), err
}

// checkPromises runs the experiments of all promises, prints a row for each, and returns the broken promises as its error.
func checkPromises(ctx context.Context, o options, out, errOut io.Writer) error {
	page, err := readUnwrapped(promisesPage)
	if err != nil {
		return fmt.Errorf("%w; run this in the repository's root", err)
	}
	work, err := prepare(o.tandem)
	if err != nil {
		return err
	}
	defer os.RemoveAll(work)
	r := &runner{ctx: ctx, n: o.n, logs: o.logs, progress: errOut, outputs: map[string][]byte{}}
	fmt.Fprint(out, "| experiment | promised, ms | measured, ms | failed requests |\n|---|---|---|---|\n")
	var broken []error
	for _, p := range promises {
		b, err := p.boundOn(page)
		if err != nil {
			return err
		}
		for _, e := range p.experiments {
			seen, err := e.run(r)
			if ctx.Err() != nil {
				return errors.Join(append(broken, ctx.Err())...)
			}
			if err == nil {
				fmt.Fprintf(out, "| %s | %d | %s |\n", e.name, b.time.Milliseconds(), seen.cells())
				err = b.check(seen)
			}
			if err != nil {
				broken = append(broken, fmt.Errorf("%s: %w", e.name, err))
			}
		}
	}
	return errors.Join(broken...)
}
