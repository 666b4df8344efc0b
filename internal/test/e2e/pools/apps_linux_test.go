package pools

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
	testsite "github.com/tandem-lb/tandem/internal/lab/site"
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

// TestAnAppThatEndsUnderLoadCostsNoGET ends one of two apps in each way that leaves its kernel alive to answer for
// it. Clients must not notice.
func TestAnAppThatEndsUnderLoadCostsNoGET(t *testing.T) {
	rig.Tagged(t, rig.Short)
	t.Parallel()
	for _, tc := range []struct {
		name string
		end  func(s *rig.Site)
	}{
		{"the agent is told to stop", func(s *rig.Site) {
			s.Signal("web1", syscall.SIGTERM)
			s.Ended("web1")
		}},
		{"the agent is killed and takes the app along", func(s *rig.Site) {
			s.Signal("web1", syscall.SIGKILL)
			s.Ended("web1")
		}},
		{"the app is killed and started again", func(s *rig.Site) {
			app := s.ChildrenOf(s.Procs["web1"].Pid())
			if len(app) != 1 {
				s.T.Fatalf("the agent has children %v, want the app alone", app)
			}
			if err := syscall.Kill(app[0], syscall.SIGKILL); err != nil {
				s.T.Fatal(err)
			}
			s.Until("the agent has started the app again", func() (bool, string) {
				now := s.ChildrenOf(s.Procs["web1"].Pid())
				return len(now) == 1 && now[0] != app[0], ""
			})
		}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			s := rig.NewSite(t)
			s.StartLB("lb1")
			s.StartApp("web1", "web2")
			s.UntilServedBy("web1", "web2")
			tally := s.Load(func() {
				tc.end(s)
				if tc.name != "the app is killed and started again" {
					s.UntilServedBy("web2")
				} else {
					s.UntilServedBy("web1", "web2")
				}
			})
			if tally.Failed != 0 {
				t.Errorf("%d of %d GETs failed: %v; want none", tally.Failed, tally.Requests, tally.Kinds)
			}
		})
	}
}

// One agent runs two apps and another process, as its file says. It changes its weight while the apps serve, and
// sends its log through the balancer. It is told to leave in the middle of a stream, and the stream still ends
// properly.
func TestAnAgentsAppsAreWeightedReadAndDrainedToTheLastRequest(t *testing.T) {
	rig.Tagged(t, rig.Short)
	s := rig.NewSite(t)
	dir := t.TempDir()
	in := func(name string) string { return filepath.Join(dir, name) }
	if _, err := s.Tandem("client", "keygen", in("gossip.key"), in("balancer.key")); err != nil {
		t.Fatal(err)
	}
	public, err := s.Tandem("client", "keygen", "--public", in("balancer.key"))
	if err != nil {
		t.Fatal(err)
	}
	if err := rig.AppendTo(in("gossip.key"), public); err != nil {
		t.Fatal(err)
	}
	file := fmt.Sprintf(`
[agent]
socket = %q
drain_time = "20s"
[cluster]
join = ["192.168.42.42"]
gossip_key_file = "gossip.key"
[[app]]
pool = "web"
port = 3000
process = "one"
[[app]]
pool = "web"
port = 3001
process = "two"
[process.one]
command = [%[2]q, "webapp", "--listen", ":3000", "--name", "one"]
after = ["beside"]
[process.two]
command = [%[2]q, "webapp", "--listen", ":3001", "--name", "two"]
[process.beside]
command = ["/bin/sh", "-c", "echo here I am; exec sleep 1000"]
`, in("agent.sock"), os.Getenv(rig.BinaryVar))
	if err := os.WriteFile(in("agent.toml"), []byte(file), 0o600); err != nil {
		t.Fatal(err)
	}
	s.Extra = []string{"--gossip-key-file", in("gossip.key"), "--balancer-key-file", in("balancer.key")}
	s.StartLB("lb1", "lb2")
	s.Start("web1", "agent", "--config", in("agent.toml"), "--name", "web1")
	s.UntilServedBy("one", "two")

	socket := http.Client{Transport: &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) {
		return net.Dial("unix", in("agent.sock"))
	}}}
	resp, err := socket.Post("http://agent/v1/weight", "", strings.NewReader(`{"port": 3001, "weight": 10}`))
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	s.Until("one app has ten times the share of the other", func() (bool, string) {
		from := map[string]int{}
		for range 44 {
			app, err := s.Get()
			if err != nil {
				return false, err.Error()
			}
			from[app]++
		}
		return from["two"] >= 1 && from["two"] <= 8 && from["one"]+from["two"] == 44, fmt.Sprint(from)
	})

	for _, lb := range []string{"lb1", "lb2"} {
		s.Until("the agent's log is told on "+lb, func() (bool, string) {
			out, err := s.Tandem(lb, "logs", "web1", "--json")
			for line := range strings.SplitSeq(out, "\n") {
				var l struct{ Node, Process, Text string }
				if json.Unmarshal([]byte(line), &l) == nil && l.Node == "web1" && l.Process == "beside" && l.Text == "here I am" {
					return true, ""
				}
			}
			return false, fmt.Sprint(out, err)
		})
	}

	c, err := s.Dial()
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	stream, err := c.Open("/stream?n=20&ms=100")
	s.Must(err)
	lines := bufio.NewScanner(stream.Body)
	if !lines.Scan() {
		t.Fatal("the stream has no first line")
	}
	leave := make(chan error, 1)
	go func() {
		out, err := s.Tandem("web1", "leave", "--socket", in("agent.sock"))
		if err == nil && !strings.Contains(out, "web1 has") {
			err = fmt.Errorf("tandem leave says %q", out)
		}
		leave <- err
	}()
	n, last := 1, ""
	for lines.Scan() {
		n, last = n+1, lines.Text()
	}
	if err := lines.Err(); err != nil && err != io.EOF || n != 20 {
		t.Errorf("the stream ended after %d of 20 lines (%q), %v", n, last, err)
	}
	begun := time.Now()
	if err := <-leave; err != nil {
		t.Error(err)
	}
	if err := s.Ended("web1"); err != nil {
		t.Errorf("the agent: %v", err)
	}
	t.Logf("the agent ended %v after the last line of the stream", time.Since(begun).Round(time.Millisecond))
	if out := s.Logs["web1"].String(); !strings.Contains(out, "drained: no balancer has a request under way") {
		t.Error("it was not stopped since it was drained")
	}
	if out, err := s.Tandem("lb1", "logs", "web1"); err == nil {
		t.Errorf("an agent that has left told its log: %s", out)
	}
}

func TestBackendsSetByHandAreSoOnBothBalancersAndAfterAFailover(t *testing.T) {
	rig.Tagged(t, rig.Short)
	s, active := rig.NewPair(t)
	backup := rig.Other(active)
	order := func(lb string, args ...string) string {
		t.Helper()
		out, err := s.Tandem(lb, args...)
		if err != nil {
			t.Fatalf("%v on %s: %q, %v", args, lb, out, err)
		}
		return out
	}
	stateOn := func(lb, id string) (state string) {
		st, err := s.Status(lb)
		if err != nil {
			return err.Error()
		}
		for _, p := range st.Pools {
			for _, b := range p.Backends {
				if b.ID == id {
					state = b.State
				}
			}
		}
		return state
	}
	bothSay := func(id, want string) {
		t.Helper()
		for _, lb := range []string{"lb1", "lb2"} {
			s.Until(lb+" says that "+id+" is "+want, func() (bool, string) { got := stateOn(lb, id); return got == want, got })
		}
	}

	// A request under way comes to its end, and new ones go to the other app at once.
	c := s.StartBackgroundClients()
	c.Keep(4, "/slow?ms=1000", 0)
	c.UnderWay()
	if out := order(backup, "drain", "web1-3000"); !strings.Contains(out, active+" did the same") {
		t.Errorf("drain says %q, and not that %s was told", out, active)
	}
	bothSay("web1-3000", "drain")
	s.UntilServedBy("web2")
	c.End()
	if out := order(active, "status"); !strings.Contains(out, "web1-3000: drain by hand, set by uid 0") || !strings.Contains(out, "on "+backup) {
		t.Errorf("status does not say who drained it:\n%s", out)
	}
	if out := order(active, "maint", "192.168.42.22:3000"); !strings.Contains(out, "no backend of this pool is left") {
		t.Errorf("that nobody is left is not told: %q", out)
	}
	bothSay("web2-3000", "maint")
	order(active, "ready", "web1-3000")
	bothSay("web1-3000", "up")
	s.UntilServedBy("web1")

	// The next active has the same state. So has the former one when it comes back, although it has kept nothing.
	s.Signal(active, syscall.SIGKILL)
	s.Ended(active)
	s.UntilServedBy("web1")
	s.StartLB(active)
	bothSay("web2-3000", "maint")
	order(backup, "ready", "web/web2-3000")
	bothSay("web2-3000", "up")

	// Shares.
	order(active, "weight", "web1-3000", "200")
	order(active, "weight", "web2-3000", "50")
	s.Until("web1 has four shares of five", func() (bool, string) {
		from := map[string]int{}
		for range 50 {
			app, err := s.Get()
			if err != nil {
				return false, err.Error()
			}
			from[app]++
		}
		return from["web1"] >= 36 && from["web1"] <= 44, fmt.Sprint(from)
	})
	if out := order(active, "timeline", "--kind", "order"); !strings.Contains(out, "weight 200 web1-3000 by uid 0") {
		t.Errorf("the timeline does not tell who gave the order:\n%s", out)
	}
}

// wanting is the configuration of a balancer whose pool wants two apps. The socket is where the machine that starts
// apps can reach it.
const wanting = rig.OnePool + `
min_backends = 2
min_backends_after = "1s"
[control]
socket = "%s"
`

// scale starts as many apps as are missing, like a script that uses Docker.
const scale = `echo "$TANDEM_WANTED $TANDEM_UP $TANDEM_MISSING by $TANDEM_NODE" >> %[1]s/raised
n=0
while [ $n -lt "$TANDEM_MISSING" ]; do
	n=$((n + 1))
	port=$((4000 + $(ls %[1]s | wc -l)))
	touch %[1]s/app-$port
	%[2]s agent --pool web --port $port --join 192.168.42.42 -- %[2]s webapp --listen :$port --name app-$port > %[1]s/log-$port 2>&1 &
done
`

// All apps die. A program on another machine watches both balancers, and starts as many apps as the pool wants.
func TestAPoolThatLostItsAppsGetsThemBackFromWhoeverWatches(t *testing.T) {
	s := rig.NewSite(t)
	dir := rig.OpenDir(t)
	for _, lb := range rig.Balancers {
		s.Configured(lb, fmt.Sprintf(wanting, filepath.Join(dir, lb+".sock")))
	}
	active := s.UntilOwnedBy("")
	watch := func(args ...string) []string {
		return append([]string{"watch", "--socket", filepath.Join(dir, "lb1.sock"), "--socket", filepath.Join(dir, "lb2.sock")}, args...)
	}
	met := new(testsite.Tail)
	if _, err := s.Hosts["client"].Start(lab.Command{Path: os.Getenv(rig.BinaryVar), Args: watch("--json", "pool-minimum-met"), Stdout: met, Stderr: met}); err != nil {
		t.Fatal(err)
	}
	s.StartApp("web1", "web2")
	s.UntilServedBy("web1", "web2")
	script := filepath.Join(dir, "scale.sh")
	if err := os.WriteFile(script, []byte(fmt.Sprintf(scale, dir, os.Getenv(rig.BinaryVar))), 0o644); err != nil {
		t.Fatal(err)
	}
	s.Start("web3", watch("pool-below-minimum", "--", "/bin/sh", script)...)
	for _, app := range []string{"web1", "web2"} {
		s.Signal(app, syscall.SIGKILL)
	}
	s.Until("two new apps serve", func() (bool, string) {
		from := map[string]bool{}
		for range 8 {
			app, err := s.Get()
			if err != nil {
				return false, err.Error()
			}
			from[app] = true
		}
		return len(from) == 2 && !from["web1"] && !from["web2"], fmt.Sprint(from)
	})
	raised, _ := os.ReadFile(filepath.Join(dir, "raised"))
	successor := s.UntilOwnedBy("") // the VIP moves if the backup is the first to see a new app
	for line := range strings.Lines(string(raised)) {
		if !strings.HasSuffix(line, " by "+active+"\n") && !strings.HasSuffix(line, " by "+successor+"\n") || !strings.HasPrefix(line, "2 ") {
			t.Errorf("raised: %s", line)
		}
	}
	s.Until("the end of it is told", func() (bool, string) {
		return strings.Contains(met.String(), `"event":"pool-minimum-met"`) && strings.Contains(met.String(), `"wanted":2,"up":2,"missing":0`), met.String()
	})
}

// The lab from which Tandem grew listed an app only if the app started after the balancer, and kept an app listed
// that had left while the balancer was down. These are its four cases.

func TestBalancerFirst(t *testing.T) {
	s := rig.NewSite(t)
	s.StartLB("lb1")
	s.UntilOwnedBy("lb1")
	s.StartApp("web1")
	s.UntilServedBy("web1")
}

func TestBalancerLeavesWhileAnAppJoins(t *testing.T) {
	s := rig.NewSite(t)
	s.StartLB("lb1", "lb2")
	active := s.UntilOwnedBy("")
	s.StartApp("web1")
	s.UntilServedBy("web1")
	s.StartApp("web2")
	s.Signal(active, syscall.SIGTERM)
	if err := s.Ended(active); err != nil {
		t.Errorf("the balancer that was told to leave ended with: %v", err)
	}
	s.UntilOwnedBy(rig.Other(active))
	s.UntilServedBy("web1", "web2")
}

func TestBalancerDownWhileAnAppJoins(t *testing.T) {
	s := rig.NewSite(t)
	s.StartLB("lb1")
	s.StartApp("web1")
	s.UntilServedBy("web1")
	s.Power("lb1", false)
	s.StartApp("web2")
	s.Signal("web1", syscall.SIGTERM) // one app leaves meanwhile
	if err := s.Ended("web1"); err != nil {
		t.Errorf("the agent that was told to leave ended with: %v", err)
	}
	s.Power("lb1", true)
	s.StartLB("lb1")
	s.UntilServedBy("web2")
}

func TestAppsBeforeTheBalancer(t *testing.T) {
	s := rig.NewSite(t)
	s.StartApp("web1", "web2")
	s.Until("both apps wait for a balancer", func() (bool, string) {
		for _, h := range []string{"web1", "web2"} {
			if s.Logs[h].String() == "" {
				return false, h + " has written nothing yet"
			}
		}
		return true, ""
	})
	s.StartLB("lb1", "lb2")
	s.UntilOwnedBy("")
	s.UntilServedBy("web1", "web2")
}

// Two balancers without a list of seeds find each other on the VIP's segment, so only one of them is active.
func TestBalancersFindEachOtherWithoutAList(t *testing.T) {
	s := rig.NewSite(t)
	for _, lb := range []string{"lb1", "lb2"} {
		s.Start(lb, "lb", "--vip", rig.VIP.String(), "--listen", ":80", "--pool", "web", "--backend", "192.168.42.21:3000")
	}
	s.Start("web1", "webapp", "--listen", ":3000", "--name", "web1")
	active := s.UntilOwnedBy("")
	for _, lb := range []string{"lb1", "lb2"} {
		s.Until(lb+" knows who is active", func() (bool, string) {
			st, err := s.Status(lb)
			if err != nil || len(st.Groups) == 0 {
				return false, "no status"
			}
			return st.Groups[0].Active == active, st.Groups[0].Active
		})
	}
	s.UntilServedBy("web1")
	s.Power(active, false)
	s.UntilOwnedBy(rig.Other(active))
	s.UntilServedBy("web1")
}

// A restarted balancer asks the apps that it knew. This app would never find the balancer by itself.
func TestABalancerRemembersTheAppsInItsStateDirectory(t *testing.T) {
	rig.Tagged(t, rig.Short)
	s := rig.NewSite(t)
	s.Extra = []string{"--state", t.TempDir()}
	s.StartLB("lb1")
	s.StartApp("web1")
	s.UntilServedBy("web1")
	for _, host := range []string{"lb1", "web1"} {
		s.Signal(host, syscall.SIGTERM)
		if err := s.Ended(host); err != nil {
			t.Errorf("%s: %v", host, err)
		}
	}
	nobody := "192.168.42.99"
	s.StartAppJoining(nobody, "web1")
	s.StartLB("lb1")
	s.UntilServedBy("web1")
}

// A check of something that a balancer needs fails only at the active. The active hands over without a loss, and the
// peer stays active when the check passes again.
func TestE10AFailingTrackHandsTheVIPToAFitterPeer(t *testing.T) {
	s := rig.NewSite(t)
	dir := t.TempDir()
	for _, d := range []string{dir, filepath.Dir(dir)} { // the programs may run as another user
		if err := os.Chmod(d, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	s.Conf = strings.ReplaceAll(rig.Tracked, "DIR", dir)
	active := s.Pair()
	state := func(want string) {
		t.Helper()
		s.Until("the track of "+active+" is "+want, func() (bool, string) {
			st, err := s.Status(active)
			if err != nil || len(st.Tracks) != 1 {
				return false, "no track in the status"
			}
			return st.Tracks[0].State == want, st.Tracks[0].State + " " + st.Tracks[0].Reason
		})
	}
	state("up")
	unwell := filepath.Join(dir, active+"-is-unwell")
	rig.NoFailures(t, s, func() {
		if err := os.WriteFile(unwell, nil, 0o644); err != nil {
			t.Fatal(err)
		}
		state("down")
		s.UntilOwnedBy(rig.Other(active))
	})
	if err := os.Remove(unwell); err != nil {
		t.Fatal(err)
	}
	state("up")
	if st, err := s.Status(rig.Other(active)); err != nil || !strings.Contains(st.Groups[0].Reason, active) {
		t.Errorf("the peer is active because %q (%v), want that %s gave it up", st.Groups[0].Reason, err, active)
	}
}

// cloud stands for an API that routes a floating address. It is a folder that every host sees. The file owner has the
// name of the node that has the address.
type cloud struct {
	s   *rig.Site
	dir string
}

// hooked is the configuration of a balancer whose VIP is moved by a script.
const hooked = `
[cluster]
join = ["192.168.42.11", "192.168.42.12"]
[[vip]]
address = "192.168.42.42"
claim = "hook"
hook = ["/bin/sh", "%s", "%s"]
[[frontend]]
listen = ":80"
pool = "web"
[pool.web]
`

// The very first call fails, as calls of an API do. Release removes the address only from its own node.
const floating = `cd "$1" && cat > "$TANDEM_NODE.$TANDEM_ACTION.json"
mkdir tried 2>/dev/null && { echo "try again later"; exit 1; }
case $TANDEM_ACTION in
claim) echo "$TANDEM_NODE" > owner.new && mv owner.new owner ;;
release) test "$(cat owner)" != "$TANDEM_NODE" || rm owner ;;
esac
`

func newCloud(s *rig.Site) *cloud {
	s.T.Helper()
	dir, err := os.MkdirTemp("", "tandem-cloud-") // t.TempDir is closed to other users
	if err != nil {
		s.T.Fatal(err)
	}
	s.T.Cleanup(func() { os.RemoveAll(dir) })
	script := filepath.Join(dir, "floating")
	if err := os.WriteFile(script, []byte(floating), 0o644); err != nil {
		s.T.Fatal(err)
	}
	if err := os.Chmod(dir, 0o777); err != nil {
		s.T.Fatal(err)
	}
	for _, lb := range rig.Balancers {
		s.Configured(lb, fmt.Sprintf(hooked, script, dir))
	}
	return &cloud{s, dir}
}

func (c *cloud) owner() string {
	b, err := os.ReadFile(filepath.Join(c.dir, "owner"))
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(b))
}

// untilRoutedTo waits until the address is routed to a node ("" for any), and only that node says that it is active.
func (c *cloud) untilRoutedTo(lb string) string {
	c.s.T.Helper()
	c.s.Until("the address is routed to the active "+lb, func() (bool, string) {
		owner := c.owner()
		if owner == "" || lb != "" && owner != lb {
			return false, fmt.Sprintf("to %q", owner)
		}
		st, err := c.s.Status(owner)
		if err != nil || len(st.Groups) == 0 {
			return false, fmt.Sprint(err)
		}
		g := st.Groups[0]
		return g.State == "active" && g.Answers.IPv4 == "hook", fmt.Sprintf("%+v", g)
	})
	return c.owner()
}

func TestAHookMovesTheVIPInPlaceOfARP(t *testing.T) {
	s := rig.NewSite(t)
	c := newCloud(s)
	active := c.untilRoutedTo("")
	b, err := os.ReadFile(filepath.Join(c.dir, active+".claim.json"))
	if err != nil {
		t.Fatal(err)
	}
	var order struct {
		Action, Node, Address string
		VIPs                  []string
	}
	if err := json.Unmarshal(b, &order); err != nil || order.Node != active || len(order.VIPs) != 1 || order.VIPs[0] != rig.VIP.String() {
		t.Errorf("the hook was told %s (%v)", b, err)
	}
	if owner := s.Net.Owner(); owner != "" {
		t.Errorf("%s answers for the VIP", owner)
	}
	s.Kill(s.Process(active, "keeper")) // a dead node cannot release: the peer's claim moves it
	s.Ended(active)
	c.untilRoutedTo(rig.Other(active))
	s.Signal(rig.Other(active), syscall.SIGTERM)
	if err := s.Ended(rig.Other(active)); err != nil {
		t.Errorf("the balancer that was told to end: %v", err)
	}
	if owner := c.owner(); owner != "" {
		t.Errorf("after an orderly end the address is routed to %s", owner)
	}
}
