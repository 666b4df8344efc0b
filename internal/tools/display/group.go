package display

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

func printGroup(w io.Writer, s *status.Status, g status.Group, handovers []status.SelfTest, caveats func(peer string) string) {
	ink, now := color.To(w), s.At
	active := g.Active
	if m := g.Master(); m != nil && active == "" {
		active = "keepalived at " + m.Addr.String()
	} else if active == "" {
		active = ink.Red("none")
	}
	reason := ""
	if g.State != status.GroupActive { // for the active node, the reason is already above, as a sentence
		reason = " (" + g.Reason + ")"
	}
	fmt.Fprintf(w, "vip %s on %s: %s since %s%s; active is %s, epoch %d, priority %d, fitness %d\n",
		ink.Bold(addrs(g.VIPs)), g.Interface, State(ink, g.State), ago(now, g.Since), reason, active, g.Epoch, g.Priority, g.Fitness)
	who := g.Answers.IPv4
	if who == "none" {
		who = g.Answers.IPv6
	}
	note := ""
	if g.Answers.Note != "" {
		note = " (" + g.Answers.Note + ")"
	}
	if who == "hook" {
		fmt.Fprintln(w, "  moved by: hook")
	} else {
		fmt.Fprintf(w, "  ARP and NDP answered by: %s%s; %s, %d withheld\n", who, note, plural.Count(g.Answers.Given, "answer"), g.Answers.Refused)
	}
	printVRRP(w, g)
	if g.CannotServe != "" {
		fmt.Fprintf(w, "  %s: %s\n", ink.Red("this balancer cannot serve"), g.CannotServe)
	}
	if g.ForwardError != "" {
		fmt.Fprintf(w, "  %s: %s\n", ink.Red("the kernel does not forward as planned"), g.ForwardError)
	}
	for _, route := range g.MissingRoutes {
		fmt.Fprintf(w, "  %s: %s\n", ink.Red("the kernel refuses a route"), route)
	}
	if g.Blocked != "" {
		fmt.Fprintf(w, "  %s: %s\n", ink.Red("this balancer could not take the VIP now"), g.Blocked)
	}
	switch {
	case g.Lossy != "":
		fmt.Fprintf(w, "  handover: %s: %s\n", ink.Yellow("not lossless"), g.Lossy)
	case g.OpenDrain:
		fmt.Fprintf(w, "  keeps %s from when it was active, without a time limit\n", plural.Count(g.Left, "connection"))
	case g.State == status.GroupDraining:
		fmt.Fprintf(w, "  handover: draining, %s left\n", plural.Count(g.Left, "connection"))
	}
	for _, t := range handovers {
		if t.Lossless {
			fmt.Fprintf(w, "  handover to %s: %s%s\n", t.Peer, ink.Green("lossless"), caveats(t.Peer))
		} else {
			fmt.Fprintf(w, "  handover to %s: %s: %s\n", t.Peer, ink.Yellow("not lossless"), t.Why)
		}
	}
	printReach(w, now, g.Reach)
	printVotes(w, g.Votes)
	printSpread(w, g.Spread)
	printRoutes(w, g.Routes)
	printForwards(w, s, g.Forwards)
	if g.Tracking != nil {
		for _, warning := range g.Tracking.Warnings {
			fmt.Fprintf(w, "  %s\n", color.To(w).Red(warning))
		}
	}
	if t := g.Tickle; t.Told+t.Known > 0 || t.Sent+t.Unsent > 0 {
		fmt.Fprintf(w, "  reconnecting clients after a crash: the others know %s of this balancer; it knows %d of theirs, and has prompted %s to reconnect\n", plural.Count(t.Told, "connection"), t.Known, plural.Count(t.Sent, "client"))
	}
	if g.Fenced && g.State != status.GroupDraining { // a balancer that drains never answers for the VIP
		fmt.Fprintln(w, ink.Yellow("  fenced:")+" this balancer stood still, hears no other host, or lacks votes; it does not answer for the VIP until it knows more")
	}
	if g.Degraded != "" {
		fmt.Fprintf(w, "  %s the active's adverts do not arrive; it answers by %s\n", ink.Yellow("path degraded:"), g.Degraded)
	}
	for _, p := range g.Peers {
		if !s.Hears(p) {
			fmt.Fprintf(w, "  peer %s (%s): %s for %v\n", p.Node, p.Addr, ink.Yellow("silent"), p.HeardAgo.Round(100*time.Millisecond))
			continue
		}
		fmt.Fprintf(w, "  peer %s (%s): %s, heard %v ago, priority %d, fitness %d\n",
			p.Node, p.Addr, State(ink, p.State), p.HeardAgo.Round(time.Millisecond), p.Priority, p.Fitness)
	}
}

// printReach says whether clients would get through the host of each balancer.
func printReach(w io.Writer, now time.Time, r *status.Reachability) {
	if r == nil {
		return
	}
	ink := color.To(w)
	if r.Why != "" {
		fmt.Fprintf(w, "  ports: %s (%s)\n", ink.Yellow("not tested"), r.Why)
	}
	for _, n := range r.Nodes {
		summary := n.Summary()
		switch {
		case summary == "":
			continue
		case n.Blocked > 0:
			summary = ink.Red(summary)
		case n.Suspect+n.Untested > 0:
			summary = ink.Yellow(summary)
		}
		fmt.Fprintf(w, "  ports on %s, %s ago: %s\n", n.Node, ago(now, r.At), summary)
	}
}

// printSpread says which balancers carry the VIPs' connections, if all of them do.
func printSpread(w io.Writer, s *status.Spread) {
	if s == nil {
		return
	}
	how := color.To(w).Green("on")
	if !s.On {
		how = color.To(w).Yellow("off") + ": " + s.Why
	}
	var carriers []string
	for _, c := range s.Carriers {
		shown := fmt.Sprintf("%s gets %d%% of new clients and has %s", c.Node, c.Percent, plural.Count(c.Connections, "connection"))
		if c.Why != "" {
			shown += " (" + c.Why + ")"
		}
		carriers = append(carriers, shown)
	}
	fmt.Fprintf(w, "  spread: %s; %s\n", how, strings.Join(carriers, ", "))
}

// printRoutes says what is announced to routers about the VIPs.
func printRoutes(w io.Writer, r *status.Routes) {
	switch {
	case r == nil:
	case r.Why == "":
		fmt.Fprintf(w, "  routes to the VIPs: %s\n", color.To(w).Green("sent"))
	case r.All:
		fmt.Fprintf(w, "  routes to the VIPs: %s: %s\n", color.To(w).Yellow("not sent"), r.Why)
	default:
		fmt.Fprintf(w, "  routes to the VIPs: not sent: %s\n", r.Why)
	}
}

// printCopies says whether translated connections would outlive the active balancer.
func printCopies(w io.Writer, node string, g status.Group) {
	ink := color.To(w)
	for _, p := range g.Standbys(node) {
		state := ink.Green("in step")
		if !p.InStep {
			state = ink.Yellow("not in step")
		}
		fmt.Fprintf(w, "  copies on %s: %s, %s\n", p.Node, state, plural.Count(p.Entries, "connection"))
	}
	if g.Copies != nil && g.Copies.Error != "" {
		fmt.Fprintf(w, "  %s %s\n", ink.Red("copying connections fails:"), g.Copies.Error)
	}
}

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
