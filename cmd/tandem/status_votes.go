package main

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/sys/plural"
	"github.com/tandem-lb/tandem/internal/tools/color"
)

// printVotes says which voters answer, and what the next failure would cost.
func printVotes(w io.Writer, v *status.Votes) {
	if v == nil {
		return
	}
	ink, ready := color.To(w), v.Ready()
	cost := ink.Green(plural.Count(v.Spare, "more voter") + " may fail")
	switch {
	case v.Spare < 0:
		cost = ink.Red("this balancer cannot hold the VIP")
	case v.Spare == 0:
		cost = ink.Red("the failure of " + strings.Join(ready, " or ") + " is an outage")
	}
	fmt.Fprintf(w, "  policy safety: %d of %d voters are ready, and %d are a majority; %s\n", len(ready), len(v.Voters), v.Majority, cost)
	for _, voter := range v.Voters {
		says := "backs " + cmp.Or(voter.Backs, "no balancer")
		switch {
		case voter.Starting:
			says = ink.Yellow("has just started") + ", and does not vote yet"
		case !voter.Answers && voter.HeardAgo == 0:
			says = ink.Red("has never answered")
		case !voter.Answers:
			says = fmt.Sprintf("%s for %v", ink.Red("has not answered"), voter.HeardAgo.Round(100*time.Millisecond))
		}
		fmt.Fprintf(w, "  voter %s (%s): %s\n", voter.Name, voter.Addr, says)
	}
}
