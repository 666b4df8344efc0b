package status

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/doctest"
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

var stateChanged = regexp.MustCompile(`msg="?state changed"?.* from=(\S+) to=(\S+) reason="?([a-z-]+)`)

// untilExplained waits until each change of state that a balancer has logged has exactly one
// entry, in the same order and with the same reason, and returns the last.
func untilExplained(s *rig.Site, host string) (last rig.Entry) {
	s.T.Helper()
	s.Until("each change of state of "+host+" has one entry", func() (bool, string) {
		var logged, told []string
		for _, m := range stateChanged.FindAllStringSubmatch(s.Logs[host].String(), -1) {
			logged = append(logged, strings.Join(m[1:], " "))
		}
		for _, e := range s.Timeline(host, "--kind", "state") {
			told, last = append(told, e.From+" "+e.To+" "+e.Reason), e
		}
		return len(logged) > 0 && slices.Equal(logged, told), "logged:\n" + strings.Join(logged, "\n") + "\nin the timeline:\n" + strings.Join(told, "\n")
	})
	return last
}

// tookOver checks the explanation of a takeover from a node that vanished.
func tookOver(t *testing.T, e rig.Entry, from string) {
	t.Helper()
	if e.From != "backup" || e.To != "active" || e.Reason != "active-silent" || e.Peer != from {
		t.Fatalf("the last entry is %+v; want a takeover from %s, which fell silent", e, from)
	}
	if e.Evidence.Rounds == 0 || e.Evidence.Silence == 0 || len(e.Evidence.Answers) != 0 {
		t.Errorf("evidence %+v; want a silence, queries, and no answer", e.Evidence)
	}
	// The entry does not wait for an announcement that is late. The keeper's tests cover that phase.
	if p := e.Phases; p == nil || p.Detect <= 0 || p.Decide <= 0 || p.Claim <= 0 {
		t.Errorf("phases %+v; want all of them measured", p)
	}
}

func TestTheTimelineExplainsAPowerLoss(t *testing.T) {
	rig.Tagged(t, rig.Smoke)
	s, active := rig.NewPair(t)
	backup := rig.Other(active)
	s.Until("the active has told the backup its part", func() (bool, string) {
		out, err := s.Tandem(backup, "status", "--cluster")
		return regexp.MustCompile(active + ` +\S+ +active `).MatchString(out), fmt.Sprint(out, err)
	})
	s.Power(active, false)
	s.UntilOwnedBy(backup)
	e := untilExplained(s, backup)
	tookOver(t, e, active)
	if e.Evidence.Missed < 3 {
		t.Errorf("%d adverts were missed, want those of an active-down interval", e.Evidence.Missed)
	}
	s.UntilServedBy("web1", "web2")
	s.UntilPrints(backup, "the first request that "+backup+" has served is told", "until the first request was served", "why", rig.VIP.String())
	out, err := s.Tandem(backup, "why", rig.VIP.String())
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{backup + " became active", active + " was active and fell silent", "and never answered", "to decide on the takeover", "is " + active + " up?"} {
		if !strings.Contains(out, want) {
			t.Errorf("why does not say %q:\n%s", want, out)
		}
	}
	t.Logf("tandem why:\n%s", out)

	// The entries of the dead balancer itself are known, too, and so is its death.
	out, err = s.Tandem(backup, "timeline")
	if err != nil || !strings.Contains(out, active+" does not answer (") || !strings.Contains(out, "its entries are") {
		t.Errorf("the timeline does not name the dead: %v\n%s", err, out)
	}
	all, err := s.TimelineAt(backup, "--kind", "state")
	if err != nil || !slices.ContainsFunc(all, func(e rig.Entry) bool { return e.Node == active && e.To == "active" }) {
		t.Errorf("that %s had become active is not told: %+v, %v", active, all, err)
	}
}

func TestTheTimelineExplainsADeadKeeperAndSurvivesIt(t *testing.T) {
	rig.Tagged(t, rig.Short, rig.Rights)
	s := rig.NewSite(t)
	state := map[string]string{"lb1": t.TempDir(), "lb2": t.TempDir()}
	start := func(lb string) {
		s.Extra = []string{"--state", state[lb]}
		s.StartLB(lb)
	}
	start("lb1")
	start("lb2")
	active := s.Settled()
	before := untilExplained(s, active)
	s.Kill(s.Process(active, "keeper"))
	s.UntilOwnedBy(rig.Other(active))
	e := untilExplained(s, rig.Other(active))
	tookOver(t, e, active)
	if !slices.ContainsFunc(e.Evidence.Signals, func(w string) bool { return strings.Contains(w, "keeper of "+active+" has ended") }) {
		t.Errorf("signals %q; want that the keeper of %s has ended", e.Evidence.Signals, active)
	}
	start(active)
	s.Until("the new keeper of "+active+" knows what the old one did", func() (bool, string) {
		all, err := s.TimelineAt(active, "--kind", "state", "--node", active)
		return len(all) > 0 && slices.ContainsFunc(all, func(o rig.Entry) bool { return o.Seq == before.Seq && o.To == before.To }) && all[len(all)-1].Seq > before.Seq, fmt.Sprint(all, err)
	})
}

func TestTheTimelineExplainsAHandoverAndNamesWhoAskedForIt(t *testing.T) {
	s, active := rig.NewPair(t)
	if out, err := s.Tandem(active, "handover"); err != nil {
		t.Fatal(out, err)
	}
	s.UntilOwnedBy(rig.Other(active))
	e := untilExplained(s, rig.Other(active))
	if e.To != "active" || e.Reason != "handover" || e.Peer != active || e.Phases == nil || e.Phases.Claim <= 0 {
		t.Errorf("the taker's last entry is %+v; want a handover from %s", e, active)
	}
	s.UntilDrained(active)
	untilExplained(s, active)
	gave := 0
	for _, o := range s.Timeline(active, "--kind", "state") {
		if o.From == "active" && o.To == "draining" && o.Reason == "handover" {
			gave++
		}
	}
	if gave != 1 {
		t.Errorf("the giver tells its part %d times, want once", gave)
	}
	// Each of the two balancers can tell the whole story.
	for _, lb := range []string{"lb1", "lb2"} {
		out, err := s.Tandem(lb, "why")
		if err != nil || !strings.Contains(out, rig.Other(active)+" became active") || !strings.Contains(out, "asked on "+active+" for: handover") {
			t.Errorf("why on %s: %v\n%s", lb, err, out)
		}
		all, err := s.TimelineAt(lb, "--kind", "state")
		gave := slices.IndexFunc(all, func(e rig.Entry) bool { return e.Node == active && e.From == "active" })
		took := slices.IndexFunc(all, func(e rig.Entry) bool { return e.Node != active && e.To == "active" })
		if err != nil || gave < 0 || took < gave {
			t.Errorf("the timeline on %s has the giver's part at %d and the taker's at %d: %v\n%+v", lb, gave, took, err, all)
		}
	}
	orders := s.Timeline(active, "--kind", "order")
	if len(orders) != 2 || orders[0].To != "asked" || orders[1].To != "done" || !strings.HasPrefix(orders[0].Who, "uid ") || orders[0].Subject != "handover" {
		t.Errorf("orders %+v; want who asked for a handover, and that it was done", orders)
	}
}

// When a control process dies, no change of state is lost, and none is reported twice.
func TestTheTimelineOutlivesTheControlProcess(t *testing.T) {
	s, active := rig.NewPair(t)
	untilExplained(s, active)
	s.Kill(s.Process(active, "control"))
	s.UntilRestarted(active, "control", 1)
	untilExplained(s, active)
}

// walkthrough is the document whose console blocks the test runs. ../manual/testdata/symptoms.txtar runs its indented examples.
const walkthrough = "../../../../docs/operate/troubleshoot.md"

// step is a block of the document: a command, and its output.
type step struct {
	line int // of the document
	host string
	args []string
	want []string
}

var prompt = regexp.MustCompile(`^(lb[12])\$ tandem (.*)$`)

// steps reads the blocks that begin with a prompt.
func steps(t *testing.T, text string) (all []step) {
	t.Helper()
	inside := false
	for i, line := range strings.Split(text, "\n") {
		m := prompt.FindStringSubmatch(line)
		switch {
		case line == "```console":
			inside = true
		case line == "```":
			inside = false
		case inside && m != nil:
			all = append(all, step{line: i + 1, host: m[1], args: words(m[2])})
		case inside && len(all) > 0:
			last := &all[len(all)-1]
			last.want = append(last.want, line)
		case inside:
			t.Fatalf("line %d: a block begins without a prompt", i+1)
		}
	}
	return all
}

// words splits a command like a shell, as far as the document needs it.
func words(command string) (all []string) {
	for _, m := range regexp.MustCompile(`"([^"]*)"|(\S+)`).FindAllStringSubmatch(command, -1) {
		all = append(all, m[1]+m[2])
	}
	return all
}

// shows reports whether an output has these lines, in their command. Within a line, … stands for any
// text, and several spaces count as one. A line with only … stands for any lines.
func shows(out string, want []string) (ok bool, missing string) {
	lines := strings.Split(strings.TrimRight(out, "\n"), "\n")
	at, skip := 0, false
	for _, w := range want {
		if strings.TrimSpace(w) == "…" {
			skip = true
			continue
		}
		fields := strings.Fields(w)
		for i, f := range fields {
			fields[i] = strings.ReplaceAll(regexp.QuoteMeta(f), "…", ".*")
		}
		is := regexp.MustCompile(`^\s*` + strings.Join(fields, `\s+`) + `\s*$`)
		for skip && at < len(lines) && !is.MatchString(lines[at]) {
			at++
		}
		if at >= len(lines) || !is.MatchString(lines[at]) {
			return false, w
		}
		at, skip = at+1, false
	}
	if at < len(lines) && !skip {
		return false, "an end before: " + lines[at]
	}
	return true, ""
}

func TestShowsSaysNo(t *testing.T) {
	for _, c := range []struct {
		out  string
		want string
		ok   bool
	}{
		{"a b\nc\n", "a   b\nc", true},
		{"a b\nc\n", "a …\nc", true},
		{"a b\nc\nd\n", "…\nd", true},
		{"a b\nc\nd\n", "a b\n…", true},
		{"a b\nc\n", "a b", false},
		{"a b\nc\n", "a b\nd", false},
		{"a b\nc\n", "c\na b", false},
		{"a.b\n", "a+b", false},
		{"a b x\n", "a b", false},
		{"", "a", false},
	} {
		if ok, missing := shows(c.out, strings.Split(c.want, "\n")); ok != c.ok {
			t.Errorf("%q shows %q: %v, missing %q", c.out, c.want, ok, missing)
		}
	}
}

// prepareWalkthrough plays the events of the document: an operator drains web2 and forgets it, lb1 loses its
// power and comes back, and web3's host dies.
func prepareWalkthrough(s *rig.Site) {
	t := s.T
	t.Helper()
	state := map[string]string{"lb1": t.TempDir(), "lb2": t.TempDir()}
	start := func(lb string) {
		s.Env = append(os.Environ(), "STATE_DIRECTORY="+state[lb]) // as systemd does; with --state the configurations would differ
		s.StartLB(lb)
		s.Env = nil
	}
	start("lb1")
	s.UntilOwnedBy("lb1")
	start("lb2")
	s.StartApp("web1", "web2", "web3")
	s.UntilServedBy("web1", "web2", "web3")
	s.UntilLinked("lb1")
	if out, err := s.Tandem("lb1", "drain", "web2-3000"); err != nil || !strings.Contains(out, "lb2 did the same") {
		t.Fatal(out, err)
	}
	s.Until("lb1 has stored the result", func() (bool, string) { // a power cut loses the timeline's last second
		stored, err := os.ReadFile(filepath.Join(state["lb1"], "timeline.0"))
		return strings.Contains(string(stored), "lb2 did the same"), fmt.Sprint(string(stored), err)
	})
	s.Power("lb1", false)
	s.UntilOwnedBy("lb2")
	s.UntilServedBy("web1", "web3")
	s.UntilPrints("lb2", "gossip has found out", "lb1: failed", "timeline", "--kind", "member", "--node", "lb2")
	s.Power("lb1", true)
	start("lb1")
	s.Until("lb1 sees web3 up again", func() (bool, string) {
		st, err := s.Status("lb1")
		return err == nil && len(st.Pools) == 1 && slices.ContainsFunc(st.Pools[0].Backends, func(b struct{ ID, State string }) bool { return b.ID == "web3-3000" && b.State == "up" }), fmt.Sprint(st.Pools, err)
	})
	if err := s.Hosts["web3"].PowerOff(); err != nil {
		t.Fatal(err)
	}
	s.UntilPrints("lb1", "gossip has found out", "web3-3000: failed", "timeline", "--kind", "member", "--node", "lb1")
	s.UntilPrints("lb1", "lb1 could take over from lb2 again", "lb1 can take over without loss", "status", "--cluster")
}

func TestTheWalkThroughAnswersItsQuestions(t *testing.T) {
	text, err := os.ReadFile(walkthrough)
	if err != nil {
		t.Fatal(err)
	}
	all := steps(t, string(text))
	if len(all) < 8 {
		t.Fatalf("%s has %d commands", walkthrough, len(all))
	}
	s := rig.NewSite(t)
	prepareWalkthrough(s)
	for _, st := range all {
		var out string
		s.Until("the output is as documented", func() (bool, string) { // the effect of a command may take a moment to show
			var err error
			out, err = s.Tandem(st.host, st.args...)
			ok, missing := shows(out, st.want)
			instead := fmt.Sprintf("%s:%d: %s$ tandem %s: %v; it does not show %q:\n%s", walkthrough, st.line, st.host, strings.Join(st.args, " "), err, missing, out)
			if ok && err != nil || !ok && st.order() {
				t.Fatal(instead)
			}
			return ok, instead
		})
		t.Logf("%s$ tandem %s\n%s", st.host, strings.Join(st.args, " "), out)
	}
}

// order reports whether the command changes something.
func (st step) order() bool { return st.args[0] == "ready" || st.args[0] == "handover" }

func ids(found []rig.Finding) (all []string) {
	for _, f := range found {
		if f.Level != "good" {
			all = append(all, f.ID)
		}
	}
	return all
}

// vrrpAdvert is an advert of keepalived: version 2, VRID 51, priority 150, for 192.168.42.42.
var vrrpAdvert = []byte{0x21, 51, 150, 1, 0, 1, 0, 0, 192, 168, 42, 42, 0, 0, 0, 0, 0, 0, 0, 0}

func TestDoctorNamesTheFaultsOfALab(t *testing.T) {
	s := rig.NewSite(t)
	peers := []string{"--vip", rig.VIP.String(), "--join", "192.168.42.11,192.168.42.12,192.168.42.99"}
	s.Start("web3", "lb", "--vip", rig.VIP.String(), "--listen", ":80", "--pool", "x", "--status", "off", "--name", "stranger")
	s.Start("lb1", "webapp", "--listen", ":7946", "--name", "swarm")
	s.Until("the stranger has the VIP", func() (bool, string) {
		st, err := s.Status("web3")
		return err == nil && len(st.Groups) == 1 && st.Groups[0].State == "active", "it has not"
	})
	stop := make(chan struct{})
	defer close(stop)
	speakVRRP(t, s, stop)

	// lb2 runs, with a smaller MTU and a firewall.
	s.Command("lb2", "/sbin/ip", "link", "set", "eth0", "mtu", "1400")
	s.Command("lb2", "/usr/sbin/nft", "table inet fw {\n chain in {\n type filter hook input priority 0\n udp dport 7947 drop\n }\n}")
	found, failed := s.Doctor("lb1", append(peers, "--wire", "1500ms")...)
	for _, want := range []string{"port-taken", "vip-owner", "vrrp-same-vip", "peer-not-started", "peer-silent", "path-mtu", "udp-filtered"} {
		if !slices.Contains(ids(found), want) {
			t.Errorf("%s is not found; instead %v", want, ids(found))
		}
	}
	if !failed {
		t.Error("there are errors, and it ended with 0")
	}
	for _, f := range found {
		if f.ID == "port-taken" && !strings.Contains(f.What, "7946") {
			t.Errorf("%+v", f)
		}
	}
	if _, owner, ok := strings.Cut(what(found, "vip-owner"), ":"); !ok || owner == "" {
		t.Errorf("who answers for the VIP is not told: %q", what(found, "vip-owner"))
	}
}

func what(found []rig.Finding, id string) string {
	for _, f := range found {
		if f.ID == id {
			return f.What
		}
	}
	return ""
}

// speakVRRP makes web2 tell lb1 that it has the VIP, until stop is closed.
func speakVRRP(t *testing.T, s *rig.Site, stop <-chan struct{}) {
	t.Helper()
	var c net.PacketConn
	err := s.Hosts["web2"].Do(func() (err error) {
		c, err = net.ListenPacket("ip4:112", "0.0.0.0")
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	to := net.IPAddr{IP: netip.MustParseAddr("192.168.42.11").AsSlice()}
	go func() {
		defer c.Close()
		for tick := time.Tick(100 * time.Millisecond); ; {
			c.WriteTo(vrrpAdvert, &to) // a lost advert is followed by others
			select {
			case <-stop:
				return
			case <-tick:
			}
		}
	}()
}

func TestDoctorIsContentWithAPairThatRuns(t *testing.T) {
	s, active := rig.NewPair(t)
	s.Until("doctor finds no error, and that the VIP can be handed over", func() (bool, string) {
		found, failed := s.Doctor(active, "--vip", rig.VIP.String(), "--wire", "300ms")
		lossless := slices.ContainsFunc(found, func(f rig.Finding) bool { return f.ID == "handover" && f.Level == "good" })
		return !failed && lossless && slices.Contains(ids(found), "unauthenticated"), strings.Join(ids(found), " ")
	})
}

// needsABalancer lists the commands that ask a running balancer.
var needsABalancer = []string{
	"status", "members", "backends", "timeline", "why", "logs", "route", "join", "event", "keys",
	"handover", "reload", "drain", "ready", "maint", "weight",
}

// forBalancer returns the command lines in the documents that need a balancer, each once, in their
// order. The migration guide, the lab and the script that deploys to each $host have their own tests.
func forBalancer(t *testing.T) (all [][]string) {
	t.Helper()
	files, err := doctest.Files("../../../..")
	if err != nil {
		t.Fatal(err)
	}
	seen := map[string]bool{}
	for _, f := range files {
		d, err := doctest.Read(f)
		if err != nil {
			t.Fatal(err)
		}
		if filepath.Base(f) == "migrate.md" || strings.HasSuffix(f, "/deploy/docker/lab/README.md") {
			continue
		}
		for _, b := range d.Blocks {
			for _, line := range b.Lines {
				if strings.Contains(line, "$host") {
					continue
				}
				for _, w := range doctest.Words(line) {
					if w[0] != "tandem" || len(w) < 2 || !slices.Contains(needsABalancer, w[1]) || slices.Contains(w, "--follow") || seen[strings.Join(w, " ")] {
						continue
					}
					seen[strings.Join(w, " ")] = true
					all = append(all, w[1:])
				}
			}
		}
	}
	return all
}

// The test runs all commands that the documents tell an operator to type, in their command, on one
// balancer of a pair. Each must end with exit code 0.
func TestTheCommandsOfTheDocumentsAreDone(t *testing.T) {
	s := rig.NewSite(t)
	dir := t.TempDir()
	gossip, balancer := filepath.Join(dir, "gossip.key"), filepath.Join(dir, "balancer.key")
	if _, err := s.Tandem("client", "keygen", gossip, balancer); err != nil {
		t.Fatal(err)
	}
	public, err := s.Tandem("client", "keygen", "--public", balancer)
	if err != nil {
		t.Fatal(err)
	}
	key, err := os.ReadFile(gossip)
	if err == nil {
		err = os.WriteFile(gossip, append(key, public...), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	conf := documentsSite + "gossip_key_file = \"" + gossip + "\"\nbalancer_key_file = \"" + balancer + "\"\n"
	for _, lb := range rig.Balancers {
		s.Configured(lb, conf)
	}
	for _, web := range []string{"web1", "web2", "web3"} {
		s.Start(web, "agent", "--pool", "web", "--port", "3000", "--join", rig.VIP.String(), "--gossip-key-file", gossip,
			"--", os.Getenv(rig.BinaryVar), "webapp", "--listen", ":3000", "--name", web)
	}
	s.UntilServedBy("web1", "web2", "web3")
	s.UntilLinked(s.UntilOwnedBy(""))
	n := 0
	for _, c := range forBalancer(t) {
		n++
		if out, err := s.Tandem("lb1", c...); err != nil {
			t.Errorf("tandem %s: %v\n%s", strings.Join(c, " "), err, out)
		}
		if c[0] == "handover" || c[0] == "maint" {
			s.Until("one owns the VIP and the other has drained", func() (bool, string) {
				owner := s.Net.Owner()
				if owner == "" {
					return false, "nobody owns it"
				}
				st, err := s.Status(rig.Other(owner))
				if err != nil || len(st.Groups) == 0 {
					return false, fmt.Sprint(err)
				}
				return st.Groups[0].State == "backup", rig.Other(owner) + " is " + st.Groups[0].State
			})
		}
	}
	if n < 8 {
		t.Errorf("only %d commands were found", n)
	}
}

const documentsSite = `
[[vip]]
address = "192.168.42.42"

[[frontend]]
listen = ":80"
pool = "web"

[pool.web]
check = { http = "/healthz" }

[[frontend]]
listen = ":5432"
mode = "tcp"
pool = "db"

[pool.db]
backends = ["192.168.42.21:8080 nocheck", "192.168.42.22:5432 nocheck", "192.168.42.21:6379 nocheck"]

[cluster]
join = ["192.168.42.11", "192.168.42.12"]
`
