package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/admin/diagnose"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/sys/plural"
	"github.com/tandem-lb/tandem/internal/tools/color"
)

// clientFlags are shared by the commands that print what a balancer knows.
type clientFlags struct {
	socket string
	json   bool
}

func (l *clientFlags) add(cmd *cobra.Command) {
	cmd.Flags().StringVar(&l.socket, "socket", api.DefaultSocket, "control socket of the balancer")
	cmd.Flags().BoolVar(&l.json, "json", false, "print JSON")
}

func newStatus() *cobra.Command {
	var (
		opts clientFlags
		node string
		all  bool
		more watchFlag
	)
	cmd := &cobra.Command{
		Use:     "status",
		Short:   "show who is active, the processes, and the backends",
		GroupID: groupShow,
		Args:    cobra.NoArgs,
		Long: `Show first what is wrong, the worst on top, and what to do about it. Then show:

  - which balancer is active, since when and why
  - a line for each balancer, how old its report is (after 3 s it is "unknown"), and
    whether you can reboot it now
  - details of one balancer, the one on this host or --node: its handover test, its
    processes, frontends, pools and backends

--json prints everything, with every counter.`,
		Example: `  tandem status
  tandem status --node lb2
  tandem status --cluster --watch
  tandem status --json | jq '.groups[] | {name, state, active}'`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			client := api.NewClient(opts.socket)
			return more.run(cmd, opts.json, func(ctx context.Context, w io.Writer) error {
				return showStatus(ctx, w, client, node, all, opts.json)
			})
		},
	}
	opts.add(cmd)
	cmd.Flags().StringVar(&node, "node", "", "balancer to show (default the one that answers)")
	cmd.Flags().BoolVar(&all, "cluster", false, "show only the overview of all balancers")
	more.add(cmd)
	return cmd
}

// showStatus shows one balancer (if node is empty, the answering one), or the overview of all.
func showStatus(ctx context.Context, w io.Writer, client *api.Client, node string, all, asJSON bool) error {
	if asJSON && node == "" && !all { // there is no need to wait for the other balancers
		s, err := client.Status(ctx)
		if err != nil {
			return err
		}
		return printJSON(w, s)
	}
	c, err := client.Cluster(ctx)
	if err != nil {
		return err
	}
	v, err := pick(c, node)
	switch {
	case all && asJSON:
		return printJSON(w, c)
	case all:
		err := printCluster(w, c)
		printReboots(w, c)
		return err
	case err != nil:
		return err
	case asJSON:
		return printJSON(w, v.Status)
	}
	if err := printCluster(w, c); err != nil {
		return err
	}
	printReboots(w, c)
	fmt.Fprintln(w)
	return printStatus(w, c, v)
}

func printJSON(w io.Writer, v any) error {
	enc := json.NewEncoder(w)
	enc.SetIndent("", "  ")
	return enc.Encode(v)
}

// printStatus prints the details of one balancer.
func printStatus(w io.Writer, c status.Cluster, v status.NodeView) error {
	ink, s := color.To(w), *v.Status
	if !v.Fresh() {
		fmt.Fprintf(w, "%s What follows was true %v ago.\n", ink.Yellow(v.Node+" does not report."), (v.Age + s.KeeperAge).Round(time.Second))
	}
	fmt.Fprintf(w, "%s  tandem %s, up %s, adverts every %v %s, gossip %s\n", ink.Bold(s.Node), s.Version, ago(s.At, s.Since), s.AdvertInterval,
		either(s.Authenticated, "authenticated", "unauthenticated"), either(s.Encrypted, "encrypted", "unencrypted"))
	if len(s.Config.Others) > 0 {
		fmt.Fprintf(w, ink.Yellow("configuration %s differs from that of %s")+"\n", s.Config.Hash, strings.Join(s.Config.Others, ", "))
	}
	if !s.Maint.IsZero() {
		fmt.Fprintf(w, ink.Yellow("in maintenance")+" for %s: it takes no VIP until 'tandem maint off'\n", ago(s.At, s.Maint))
	}
	if at := s.ShortOfCPU; !at.IsZero() && s.At.Sub(at) < status.ShortOfCPUFor {
		fmt.Fprintf(w, ink.Yellow("this host was short of processor time")+": the proxy waited for a processor until %s ago; see what takes it (top)\n", ago(s.At, at))
	}
	for _, g := range s.Groups {
		printGroup(w, &s, g, diagnose.Handovers(c, v, g))
		printCopies(w, s.Node, g)
	}
	for _, t := range s.Tracks {
		switch t.State {
		case "down":
			groups := ""
			if len(t.Groups) > 0 {
				groups = " for " + strings.Join(t.Groups, ", ")
			}
			fmt.Fprintf(w, "track %s: %s since %s, which costs %d of the fitness%s: %s\n", t.Name, ink.Red("down"), ago(s.At, t.Since), t.Weight, groups, t.Reason)
		case "up":
			fmt.Fprintf(w, "track %s: %s since %s\n", t.Name, ink.Green("up"), ago(s.At, t.Since))
		default:
			fmt.Fprintf(w, "track %s: not known yet\n", t.Name)
		}
	}
	for _, n := range s.Neighbours {
		if n.Up {
			fmt.Fprintf(w, "router %v (AS %d): %s since %s, %s sent\n", n.Addr, n.AS, ink.Green("up"), ago(s.At, n.Since), plural.Count(n.Routes, "VIP"))
		} else {
			fmt.Fprintf(w, "router %v (AS %d): %s since %s: %s\n", n.Addr, n.AS, ink.Red("down"), ago(s.At, n.Since), n.Error)
		}
	}
	printLabels(w, s.Labels)
	if r := s.Rehearsal; r != nil {
		fmt.Fprintf(w, "rehearsed %s ago: %s\n", ago(s.At, r.At), either(r.OK, ink.Green(r.Text), ink.Red(r.Text)))
	}
	if c := s.Consul; c != nil {
		fmt.Fprintf(w, "consul: %s, %s\n", plural.Count(c.Answers, "answer"), counted(ink, c.Failures, plural.Count(c.Failures, "failure")))
	}
	fmt.Fprintln(w)
	t := newTable(w, "PROCESS", "PID", "UP", "RESTARTS", "READY", "UID", "NO_NEW_PRIVS", "MEMORY", "CAPABILITIES")
	for _, p := range s.Processes {
		uid := fmt.Sprint(p.UID)
		if p.UserNote != "" {
			uid += " (" + p.UserNote + ")"
		}
		name := p.Name
		if p.Doing != "" && p.Doing != "serving" {
			name = fmt.Sprintf("%s, %s, %s", p.Name, p.Doing, plural.Count(p.Clients, "client"))
		}
		t.row(name, fmt.Sprint(p.PID), ago(s.At, p.Since), fmt.Sprint(p.Restarts), either(p.Ready, "yes", ink.Yellow("no")),
			uid, either(p.NoNewPriv, "yes", ink.Yellow("no")), fmt.Sprintf("%.1f MiB", float64(p.RSSBytes)/(1<<20)), capabilities(p.CapEff))
	}
	if err := t.flush(); err != nil {
		return err
	}
	for _, f := range s.Frontends {
		fmt.Fprintf(w, "\nfrontend %s: %s, %s now, %s, 4xx %d\n", ink.Bold(f.Name), plural.Count(f.Requests, "request"), plural.Count(f.Current, "connection"),
			counted(ink, f.Status["5xx"], fmt.Sprintf("5xx %d", f.Status["5xx"])), f.Status["4xx"])
		if r := refusedBy(f.Errors); r != "" {
			fmt.Fprintf(w, "  %s %s\n", ink.Yellow("refused:"), r)
		}
		printCertificates(w, s.Certificates, f.Name, s.At)
		if t := f.TLS; t != nil {
			fmt.Fprintf(w, "  TLS: %s, %d of them resumed; failed:%s\n", plural.Count(t.Handshakes, "handshake"), t.Resumed, reasons(t.Failed))
		}
		for _, p := range []struct {
			name string
			*status.HTTP2
		}{{"HTTP/2", f.HTTP2}, {"HTTP/3", f.HTTP3}} {
			if h := p.HTTP2; h != nil {
				fmt.Fprintf(w, "  %s: %s, %d open, %s; resets:%s; ended:%s\n", p.name, plural.Count(h.Connections, "connection"), h.Current, plural.Count(h.Streams, "stream"), reasons(h.Resets), reasons(h.GoAways))
			}
		}
	}
	for _, p := range s.Pools {
		if err := printPool(w, p, s.Failed, s.At); err != nil {
			return err
		}
	}
	if len(s.Hooks) > 0 {
		if err := printHooks(w, s.Hooks, s.At); err != nil {
			return err
		}
	}
	if len(s.Templates) > 0 {
		return printTemplates(w, s.Templates, s.At)
	}
	return nil
}

func printTemplates(w io.Writer, templates []status.Template, now time.Time) error {
	fmt.Fprintln(w)
	t := newTable(w, "TEMPLATE FOR", "WRITTEN", "FAILED", "LAST", "LAST ERROR")
	for _, f := range templates {
		t.row(f.Target, fmt.Sprint(f.Changed), counted(t.ink, f.Failed, fmt.Sprint(f.Failed)), ago(now, f.Last), f.LastErr)
	}
	return t.flush()
}

// reasons lists the counters that are not 0, sorted by name.
func reasons(counts map[string]uint64) string {
	var b strings.Builder
	for _, reason := range slices.Sorted(maps.Keys(counts)) {
		if counts[reason] > 0 {
			fmt.Fprintf(&b, " %s %d", reason, counts[reason])
		}
	}
	return cmp.Or(b.String(), " none")
}

func printHooks(w io.Writer, hooks []status.Hook, now time.Time) error {
	fmt.Fprintln(w)
	t := newTable(w, "HOOK", "RUNS", "FAILED", "TIMED OUT", "RUNNING", "WAITING", "DROPPED", "LAST", "LAST ERROR")
	for _, h := range hooks {
		t.row(h.Name, fmt.Sprint(h.Runs), counted(t.ink, h.Failed, fmt.Sprint(h.Failed)), counted(t.ink, h.TimedOut, fmt.Sprint(h.TimedOut)), fmt.Sprint(h.Running), fmt.Sprint(h.Waiting),
			counted(t.ink, h.Dropped, fmt.Sprint(h.Dropped)), ago(now, h.Last), h.LastErr)
	}
	return t.flush()
}

func printGroup(w io.Writer, s *status.Status, g status.Group, handovers []status.SelfTest) {
	ink, now := color.To(w), s.At
	active := g.Active
	if active == "" {
		active = ink.Red("none")
	}
	reason := ""
	if g.State != "active" { // for the active node, the reason is already above, as a sentence
		reason = " (" + g.Reason + ")"
	}
	fmt.Fprintf(w, "vip %s on %s: %s since %s%s; active is %s, epoch %d, priority %d, fitness %d\n",
		ink.Bold(addrs(g.VIPs)), g.Interface, state(ink, g.State), ago(now, g.Since), reason, active, g.Epoch, g.Priority, g.Fitness)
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
	case g.State == "draining":
		fmt.Fprintf(w, "  handover: draining, %s left\n", plural.Count(g.Left, "connection"))
	}
	for _, t := range handovers {
		if t.Lossless {
			fmt.Fprintf(w, "  handover to %s: %s\n", t.Peer, ink.Green("lossless"))
		} else {
			fmt.Fprintf(w, "  handover to %s: %s: %s\n", t.Peer, ink.Yellow("not lossless"), t.Why)
		}
	}
	printVotes(w, g.Votes)
	printSpread(w, g.Spread)
	printRoutes(w, g.Routes)
	printForwards(w, g.Forwards)
	if g.Tracking != nil {
		for _, warning := range g.Tracking.Warnings {
			fmt.Fprintf(w, "  %s\n", color.To(w).Red(warning))
		}
	}
	if t := g.Tickle; t.Told+t.Known > 0 || t.Sent+t.Unsent > 0 {
		fmt.Fprintf(w, "  reconnecting clients after a crash: the others know %s of this balancer; it knows %d of theirs, and has prompted %s to reconnect\n", plural.Count(t.Told, "connection"), t.Known, plural.Count(t.Sent, "client"))
	}
	if g.Fenced && g.State != "draining" { // a balancer that drains never answers for the VIP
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
			p.Node, p.Addr, state(ink, p.State), p.HeardAgo.Round(time.Millisecond), p.Priority, p.Fitness)
	}
}

// printForwards says where packets go that bypass the proxy.
func printForwards(w io.Writer, all []status.Forward) {
	for _, f := range all {
		if f.Error != "" && f.Frontend == "" {
			fmt.Fprintf(w, "  %s: %s\n", color.To(w).Red("packets are not forwarded to backends"), f.Error)
			continue
		}
		if f.Error != "" {
			fmt.Fprintf(w, "  %s: %s\n", color.To(w).Yellow("some packets for "+f.Frontend+" still go to earlier backends"), f.Error)
		}
		var to, not []string
		for _, id := range slices.Sorted(maps.Keys(f.Backends)) {
			to = append(to, fmt.Sprintf("%s (%d%%)", id, f.Backends[id]))
		}
		for _, id := range slices.Sorted(maps.Keys(f.LeftOut)) {
			not = append(not, fmt.Sprintf("%s (%s)", id, f.LeftOut[id]))
		}
		fmt.Fprintf(w, "  packets for %s go to %s", f.Frontend, cmp.Or(strings.Join(to, ", "), color.To(w).Red("no backend")))
		if len(not) > 0 {
			fmt.Fprintf(w, "; not to %s", strings.Join(not, ", "))
		}
		fmt.Fprintln(w)
		if n := f.NAT; n != nil {
			fmt.Fprintf(w, "    connections: %d open, %d in all, %d denied, %d without a backend; bytes: %d in, %d out; %.0f%% of the source ports in use\n",
				n.Open, n.Connections, n.Denied, n.NoBackend, n.BytesIn, n.BytesOut, 100*n.PortsUsed)
		}
		problems := f.AllProblems()
		for _, id := range slices.Sorted(maps.Keys(problems)) {
			fmt.Fprintf(w, "  %s: %s; see 'tandem doctor'\n", color.To(w).Red(id), problems[id])
		}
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

// refusedBy says how much a frontend's limits have refused; "" if nothing.
func refusedBy(errors map[string]uint64) string {
	var shown []string
	for _, r := range []struct{ reason, what string }{
		{"source_denied", "by network"}, {"source_rate", "by source_rate"}, {"source_maxconn", "by source_maxconn"}, {"max_body_bytes", "by max_body_bytes"},
	} {
		if n := errors[r.reason]; n > 0 {
			shown = append(shown, fmt.Sprintf("%d %s", n, r.what))
		}
	}
	if n := errors["maxconn"]; n > 0 {
		shown = append(shown, "maxconn reached "+plural.Count(n, "time"))
	}
	return strings.Join(shown, ", ")
}

func printPool(w io.Writer, p status.Pool, failed []status.FailedApp, now time.Time) error {
	about := p.Policy
	if p.Expected > 0 {
		about += fmt.Sprintf(", %d up, %d expected", p.Up(), p.Expected)
	}
	if p.Present != "" {
		about += ", present server " + strings.TrimPrefix(p.Present, status.StaticPrefix)
	}
	fmt.Fprintf(w, "\npool %s (%s)%s\n", color.To(w).Bold(p.Name), about, color.To(w).Yellow(exceptional(p)))
	t := newTable(w, "BACKEND", "ADDRESS", "STATE", "SINCE", "WEIGHT", "REQUESTS", "NOW", "ERRORS", "LAST CHECK")
	for _, b := range p.Backends {
		t.row(b.ID, b.Endpoint(), state(t.ink, b.State)+either(b.Backup, ", backup", ""), ago(now, b.Since), weight(b), fmt.Sprint(b.Requests),
			inFlight(b), counted(t.ink, b.Errors, fmt.Sprint(b.Errors)), b.Reason)
	}
	for _, a := range failed {
		if b := failedRow(a); a.Pool == p.Name {
			t.row(b.ID, either(b.Addr.IsValid(), b.Endpoint(), ""), state(t.ink, b.State), ago(now, b.Since), "", "", "", "", "")
		}
	}
	if err := t.flush(); err != nil {
		return err
	}
	for _, b := range p.Backends {
		if b.Override != nil {
			fmt.Fprintln(w, "  "+color.To(w).Yellow(describeOverride(b, now)))
		}
	}
	return nil
}

// failedRow returns an app that has failed as a row of its pool.
func failedRow(a status.FailedApp) status.Backend {
	return status.Backend{ID: a.App, Addr: a.Addr, State: "failed", Since: a.Since, Why: "Its agent vanished without leaving."}
}

// exceptional returns what is unusual about a pool.
func exceptional(p status.Pool) string {
	var what []string
	switch {
	case p.Panic:
		what = append(what, "too few are up, so all get requests")
	case p.OnBackup && p.Present != "":
		what = append(what, "it is a backup")
	case p.OnBackup:
		what = append(what, "only backups are up")
	}
	if p.Waiting > 0 {
		what = append(what, plural.Count(p.Waiting, "request")+" queued")
	}
	if n := p.Sticky; n != nil {
		what = append(what, fmt.Sprintf("sticky: %d kept, %d lost, %d new", n["kept"], n["lost"], n["new"]))
	}
	if len(what) == 0 {
		return ""
	}
	return ": " + strings.Join(what, "; ")
}

// inFlight returns the number of running requests of a backend, and its limit.
func inFlight(b status.Backend) string {
	if b.MaxConn > 0 {
		return fmt.Sprintf("%d of %d", b.Current, b.MaxConn)
	}
	return fmt.Sprint(b.Current)
}

// weight returns a backend's weight, and its present weight during a slow start.
func weight(b status.Backend) string {
	if b.Share > 0 && b.Share != b.Weight {
		return fmt.Sprintf("%d of %d", b.Share, b.Weight)
	}
	return fmt.Sprint(b.Weight)
}

// describeOverride says what operators have set for a backend, and who did it.
func describeOverride(b status.Backend, now time.Time) string {
	var what []string
	if b.Override.State != "" {
		what = append(what, b.Override.State)
	}
	if b.Override.Weight != 0 {
		what = append(what, fmt.Sprintf("weight %d", b.Override.Weight))
	}
	if b.Override.MaxConn != 0 {
		what = append(what, fmt.Sprintf("maxconn %d", b.Override.MaxConn))
	}
	if b.Override.Addr.IsValid() {
		what = append(what, fmt.Sprintf("at %v", b.Override.Addr))
	}
	return fmt.Sprintf("%s: %s by hand, set by %s on %s %s ago", b.ID, strings.Join(what, " and "), b.Override.Who, b.Override.Node, ago(now, b.Override.At))
}

func either(is bool, yes, no string) string {
	if is {
		return yes
	}
	return no
}

// capabilityNames are the capabilities that a balancer may have, by number (capabilities(7)).
var capabilityNames = map[int]string{
	1: "dac_override", 2: "dac_read_search", 5: "kill", 6: "setgid", 7: "setuid", 8: "setpcap", 10: "net_bind_service",
	12: "net_admin", 13: "net_raw", 21: "sys_admin", 23: "sys_nice", 24: "sys_resource",
}

// capabilities names the capabilities in a mask from /proc/PID/status.
func capabilities(mask string) string {
	bits, err := strconv.ParseUint(mask, 16, 64)
	switch {
	case err != nil:
		return mask
	case bits == 0:
		return "none"
	case bits&(bits+1) == 0 && bits > 1<<30:
		return "all"
	}
	var names []string
	for i := range 64 {
		if bits&(1<<i) != 0 {
			names = append(names, cmp.Or(capabilityNames[i], fmt.Sprintf("number %d", i)))
		}
	}
	return strings.Join(names, " ")
}

func addrs(list []netip.Addr) string {
	words := make([]string, len(list))
	for i, a := range list {
		words[i] = a.String()
	}
	return strings.Join(words, ", ")
}

// ago rounds a time in the past to a precision that is useful to people.
func ago(now, then time.Time) string {
	d := max(0, now.Sub(then)) // the clock may have been set back
	switch {
	case then.IsZero():
		return "-"
	case d < time.Minute:
		return d.Round(time.Millisecond * 100).String()
	case d < 48*time.Hour:
		return d.Round(time.Second).String()
	}
	return fmt.Sprintf("%dd", int(d.Hours()/24))
}

// printCluster prints which balancer is active and why, and a line for each balancer and group.
func printCluster(w io.Writer, c status.Cluster) error {
	fmt.Fprintf(w, "%s answers for %s\n\n", c.Node, plural.Count(len(c.Nodes), "balancer"))
	printTrouble(w, append(diagnose.Exposure(c), diagnose.Of(c)...))
	printActive(w, c)
	t := newTable(w, "BALANCER", "VIP", "STATE", "SINCE", "EPOCH", "FITNESS", "SAFE TO REBOOT", "REPORT")
	for _, v := range c.Nodes {
		if v.Status == nil {
			t.row(v.Node, "", state(t.ink, either(v.Member == "left", "stopped", "unknown")), "", "", "", safe(t.ink, v.Reboot), noReport(v))
			continue
		}
		for _, g := range v.Status.Groups {
			if !v.Fresh() { // the figures of its last moment say nothing of the present
				t.row(v.Node, addrs(g.VIPs), state(t.ink, diagnose.State(c, v, g)), "", "", "", safe(t.ink, v.Reboot), reportAge(c, v))
				continue
			}
			t.row(v.Node, addrs(g.VIPs), state(t.ink, diagnose.State(c, v, g)), ago(v.Status.At, g.Since), fmt.Sprint(g.Epoch), fmt.Sprint(g.Fitness), safe(t.ink, v.Reboot), reportAge(c, v))
		}
		if len(v.Status.Groups) == 0 {
			t.row(v.Node, "", "", "", "", "", safe(t.ink, v.Reboot), reportAge(c, v))
		}
	}
	return t.flush()
}

// printTrouble prints the problems, and what to do about them.
func printTrouble(w io.Writer, all []diagnose.Trouble) {
	ink := color.To(w)
	for _, t := range all {
		word := ink.Yellow("note:")
		if t.Bad {
			word = ink.Red("trouble:")
		}
		fmt.Fprintf(w, "%s %s Next: %s.\n", word, t.What, t.Do)
	}
	if len(all) > 0 {
		fmt.Fprintln(w)
	}
}

// printReboots says for each balancer whether it can be rebooted.
func printReboots(w io.Writer, c status.Cluster) {
	fmt.Fprintln(w)
	for _, v := range c.Nodes {
		fmt.Fprintf(w, "reboot %s? %s: %s", v.Node, safe(color.To(w), v.Reboot), v.Reboot.Why)
		if v.Reboot.First != "" {
			fmt.Fprintf(w, " First: %s.", v.Reboot.First)
		}
		fmt.Fprintln(w)
	}
}

// printSources says which balancer answers, and how old the reports of the others are.
func printSources(w io.Writer, c status.Cluster) {
	words := []string{fmt.Sprintf("%s answers", c.Node)}
	for _, v := range c.Nodes {
		switch {
		case v.Status == nil:
			words = append(words, v.Node+" has said "+noReport(v))
		case v.Node != c.Node || v.Status.KeeperAge > status.StaleAfter:
			words = append(words, fmt.Sprintf("%s said this %s", v.Node, reportAge(c, v)))
		}
		if n := omittedBackends(v); n > 0 {
			words = append(words, fmt.Sprintf("its report had no room for %s: ask on %s itself", plural.Count(n, "healthy backend"), v.Node))
		}
	}
	fmt.Fprintln(w, strings.Join(words, "; "))
}

// omittedBackends returns how many backends are missing in a node's report, since there was no room for them.
func omittedBackends(v status.NodeView) (n int) {
	if v.Status != nil {
		for _, p := range v.Status.Pools {
			n += p.MoreUp
		}
	}
	return n
}

// printActive says for each group which balancer is active, since when, and why.
func printActive(w io.Writer, c status.Cluster) {
	known := map[string]bool{}
	for _, v := range c.Nodes {
		if v.Status == nil {
			continue
		}
		for _, g := range v.Status.Groups {
			if known[g.Name] {
				continue
			}
			known[g.Name] = true
			fmt.Fprintf(w, "%s: %s\n", color.To(w).Bold(addrs(heldVIPs(c, g))), strings.Join(activeIn(c, g.Name), "; "))
		}
	}
	if len(known) > 0 {
		fmt.Fprintln(w)
	}
}

// heldVIPs returns the VIPs that a group has on its active balancer, whose file may differ. Without one, they are those of g.
func heldVIPs(c status.Cluster, g status.Group) []netip.Addr {
	for _, v := range c.Nodes {
		if there := v.Group(g.Name); there != nil && v.Fresh() && c.StateOf(v, *there) == "active" {
			return there.VIPs
		}
	}
	return g.VIPs
}

// activeIn returns, for each active node of a group, since when it is active, and why.
func activeIn(c status.Cluster, group string) (all []string) {
	foreign := ""
	for _, v := range c.Nodes {
		if !v.Fresh() {
			continue
		}
		for _, g := range v.Status.Groups {
			if g.Name == group {
				foreign = cmp.Or(foreign, g.Foreign)
			}
			if g.Name == group && c.StateOf(v, g) == "active" {
				why := cmp.Or(g.Why, "The reason was "+g.Reason+".")
				all = append(all, fmt.Sprintf("%s is active since %s (%s ago). %s", v.Node, g.Since.Local().Format("2006-01-02 15:04:05 MST"), ago(v.Status.At, g.Since), why))
			}
		}
	}
	if h, ok := c.AdvertisedActive(group); ok && len(all) == 0 {
		return []string{fmt.Sprintf("%v; %s has no report from %s", h, c.Node, h.Active)}
	}
	if len(all) == 0 && foreign != "" {
		return []string{"no balancer is active: " + foreign + " has the address; the balancers check that every second"}
	}
	if len(all) == 0 {
		return []string{"no balancer is known to be active; 'tandem why' shows what happened"}
	}
	return all
}

// reportAge returns the age of a node's report.
func reportAge(c status.Cluster, v status.NodeView) string {
	var words []string
	if v.Node == c.Node {
		words = append(words, "now")
	} else {
		words = append(words, v.Age.Round(100*time.Millisecond).String()+" ago")
	}
	if v.Status.KeeperAge > status.StaleAfter {
		words = append(words, "keeper silent for "+v.Status.KeeperAge.Round(time.Second).String())
	}
	if v.Status.ProxyAge > status.StaleAfter {
		words = append(words, "proxy silent for "+v.Status.ProxyAge.Round(time.Second).String())
	}
	if v.Member != "alive" {
		words = append(words, v.Member)
	}
	return strings.Join(words, ", ")
}

func noReport(v status.NodeView) string {
	if v.Error != "" {
		return "nothing: " + v.Error
	}
	return "nothing yet, " + v.Member
}

// pick returns the status of one balancer; if node is empty, of the answering one.
func pick(c status.Cluster, node string) (status.NodeView, error) {
	if node == "" {
		node = c.Node
	}
	var names []string
	for _, v := range c.Nodes {
		names = append(names, v.Node)
	}
	name, err := resolveName("balancer", node, names)
	if err != nil {
		return status.NodeView{}, err
	}
	v, _ := c.Find(name)
	if v.Status == nil {
		return v, fmt.Errorf("%s has sent %s no status: %s; ask on %s itself", node, c.Node, noReport(v), node)
	}
	return v, nil
}
