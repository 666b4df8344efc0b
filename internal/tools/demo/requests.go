package demo

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/netip"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tandem-lb/tandem/internal/lab/client"
)

const printInterval = 50 * time.Millisecond

// PrintRequests runs the demo's client against another site until ctx ends. It prints a line for each request that has ended:
// its begin and its end in Unix seconds, and its status, or 000 if no whole answer came.
func PrintRequests(ctx context.Context, target netip.AddrPort, interval time.Duration, out io.Writer) error {
	zero := time.Now()
	log := client.NewLog(zero)
	load, err := client.New(client.Config{Target: target, Interval: interval}, log)
	if err != nil {
		return err
	}
	seconds := func(d time.Duration) float64 { return float64(zero.Add(d).UnixMicro()) / 1e6 }
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return load.Run(ctx) })
	g.Go(func() error {
		w := bufio.NewWriter(out)
		var last time.Duration // the end of the newest request that was seen
		seen := 0              // how many of those that were seen have this end
		for ctx.Err() == nil {
			time.Sleep(printInterval)
			ended := log.Since(last)
			for _, r := range ended[min(seen, len(ended)):] {
				if r.End > last {
					last, seen = r.End, 0
				}
				seen++
				if !r.Good() && r.Fail != client.Status {
					r.Code = 0
				}
				if r.Fail != client.Skipped {
					fmt.Fprintf(w, "%.6f %.6f %03d\n", seconds(r.Start), seconds(r.End), r.Code)
				}
			}
			if err := w.Flush(); err != nil {
				return err
			}
		}
		return nil
	})
	return g.Wait()
}
