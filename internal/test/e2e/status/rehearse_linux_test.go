package status

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

// rehearsal is what 'tandem rehearse --json' prints.
type rehearsal struct {
	Node  string
	Steps []struct {
		Name, Verdict    string
		Requests, Failed int
		Outage           time.Duration
	}
	LeftOut  []string `json:"left_out"`
	Stopped  string
	Findings []rehearsalFinding
}

type rehearsalFinding struct{ What, Do string }

// rehearse makes a balancer rehearse these steps, and returns its report.
func rehearse(s *rig.Site, lb string, steps string) (r rehearsal, good bool) {
	s.T.Helper()
	out, err := s.Tandem(lb, "rehearse", "--yes", "--json", "--only", steps)
	if jerr := json.Unmarshal([]byte(out), &r); jerr != nil {
		s.T.Fatalf("%v in %q; %v", jerr, out, err)
	}
	s.T.Logf("%s\n%v", out, err)
	return r, err == nil
}

// passed fails the test if a step found a defect, or if the exit code disagrees with the steps. A step may be slower
// than documented: those times are for 20 ms between adverts, and the pairs of these tests have 50 ms.
func (r rehearsal) passed(t *testing.T, good bool) {
	t.Helper()
	slower := false
	for _, step := range r.Steps {
		slower = slower || step.Verdict == "slower than documented"
		if !strings.HasSuffix(step.Verdict, " documented") {
			t.Errorf("%+v", step)
		}
	}
	if good == slower || r.Stopped != "" {
		t.Errorf("%+v, success: %v; want success exactly if no step was slower", r, good)
	}
}

// found fails the test unless the rehearsal reports a defect with these words.
func (r rehearsal) found(t *testing.T, good bool, words ...string) {
	t.Helper()
	if good {
		t.Error("the rehearsal found nothing to mend")
	}
	for _, f := range r.Findings {
		all := f.Do != ""
		for _, w := range words {
			all = all && strings.Contains(f.What, w)
		}
		if all {
			return
		}
	}
	t.Errorf("no finding has %q: %+v", words, r.Findings)
}

// startKeyed starts an agent with keys on each host. The agent runs command, or the usual app.
func startKeyed(s *rig.Site, gossip, command string, hosts ...string) {
	s.T.Helper()
	for _, h := range hosts {
		app := fmt.Sprintf(`exec %s webapp --listen :3000 --name %s`, os.Getenv(rig.BinaryVar), h)
		if command != "" {
			app = fmt.Sprintf(command, strings.TrimPrefix(app, "exec "))
		}
		s.Start(h, "agent", "--pool", "web", "--port", "3000", "--join", "192.168.42.11,192.168.42.12", "--gossip-key-file", gossip, "--stop-timeout", "2s", "--", "/bin/sh", "-c", app)
	}
}

// keyedPair is a site with keys, two balancers and an agent in front of each app.
func keyedPair(t *testing.T, vip, command string, apps ...string) *rig.Site {
	t.Helper()
	s := rig.NewSite(t)
	gossip := s.Keyed(vip, "")
	s.StartLB("lb1", "lb2")
	startKeyed(s, gossip, command, apps...)
	s.UntilServedBy(apps...)
	return s
}

// staticPair has no agents. The file lists its apps, with words after each address.
func staticPair(t *testing.T, words string) *rig.Site {
	t.Helper()
	s := rig.NewSite(t)
	s.Keyed("", fmt.Sprintf(`backends = ["192.168.42.21:3000%s", "192.168.42.22:3000%s"]`, words, words))
	s.StartLB("lb1", "lb2")
	for _, h := range []string{"web1", "web2"} {
		s.Start(h, "webapp", "--listen", ":3000", "--name", h)
	}
	s.UntilServedBy("web1", "web2")
	for _, lb := range []string{"lb1", "lb2"} { // a rehearsal starts from the state that the balancers report
		s.Until(lb+" reports two backends up", func() (bool, string) {
			st, err := s.Status(lb)
			up := 0
			for _, p := range st.Pools {
				for _, b := range p.Backends {
					if b.State == "up" {
						up++
					}
				}
			}
			return up == 2, fmt.Sprint(st.Pools, err)
		})
	}
	return s
}

const allSteps = "switch,drain,stop,death,proxy,keeper,power"

func TestARehearsalGoesThroughAllFaultsOfAHealthyPair(t *testing.T) {
	s := keyedPair(t, "", "", "web1", "web2", "web3")
	active := s.UntilOwnedBy("")
	out, err := s.Tandem("lb1", "rehearse", "--dry-run")
	if err != nil || !strings.Contains(out, "cut the links of the active balancer") || s.UntilOwnedBy("") != active {
		t.Errorf("a dry run: %v\n%s", err, out)
	}
	r, good := rehearse(s, "lb1", allSteps)
	for range 2 { // a rehearsal judges real times: on a busy machine its requests time out, or it stops at a long outage
		if !slices.ContainsFunc(r.Findings, func(f rehearsalFinding) bool {
			return strings.Contains(f.What, "requests failed") || r.Stopped != "" && strings.Contains(f.What, "no answer for")
		}) {
			break
		}
		r, good = rehearse(s, "lb1", allSteps)
	}
	if r.passed(t, good); len(r.Steps) != 7 || len(r.LeftOut) > 0 {
		t.Errorf("%+v: want seven steps", r)
	}
	if out, err := s.Tandem("lb1", "timeline", "--kind", "order"); !strings.Contains(out, "rehearse power") {
		t.Errorf("the timeline lacks the order by which 'tandem why' knows a rehearsal: %s%v", out, err)
	}
	s.UntilOwnedBy(active)
	s.UntilServedBy("web1", "web2", "web3")
	if text := s.Fetch(rig.PageOf("lb1") + "/metrics"); !strings.Contains(text, fmt.Sprintf("\ntandem_rehearsal_good %d\n", map[bool]int{true: 1}[good])) {
		t.Error("the metrics do not tell of the rehearsal")
	}
}

func TestARehearsalNamesAMissingSpare(t *testing.T) {
	s := rig.NewSite(t)
	gossip := s.Keyed("", "")
	s.StartLB("lb1")
	startKeyed(s, gossip, "", "web1", "web2")
	s.UntilServedBy("web1", "web2")
	r, good := rehearse(s, "lb1", allSteps)
	r.found(t, good, "No spare")
	if len(r.Steps) > 0 {
		t.Errorf("%+v was done all the same", r.Steps)
	}
}

func TestARehearsalNamesADeafBackup(t *testing.T) {
	s := keyedPair(t, "", "", "web1", "web2")
	active := s.UntilOwnedBy("")
	deaf := rig.Other(active)
	s.UntilBackup(deaf)
	s.UntilStatusSays(active, "reboot "+active+"? after a handover")
	s.Must(s.Hosts[deaf].Deafen())
	r, good := rehearse(s, active, allSteps)
	r.found(t, good, "No spare", deaf)
	s.Must(s.Hosts[deaf].Undeafen())
}

func TestARehearsalNamesAWrongPrefixOfTheVIP(t *testing.T) {
	s := keyedPair(t, "prefix = 16", "", "web1", "web2")
	r, good := rehearse(s, "lb1", allSteps)
	r.found(t, good, "192.168.42.42 has the prefix /16")
}

func TestARehearsalNamesACheckThatNeverFails(t *testing.T) {
	s := staticPair(t, " nocheck")
	r, good := rehearse(s, "lb1", "death")
	r.found(t, good, "The check of web/192.168.42.2", "never fails")
	s.UntilServedBy("web1", "web2")
}

func TestARehearsalNamesAnAppThatIgnoresSIGTERM(t *testing.T) {
	s := keyedPair(t, "", `trap "" TERM; %s & while :; do sleep 1; done`, "web1", "web2")
	r, good := rehearse(s, "lb1", "stop")
	r.found(t, good, "web/web", "ignores SIGTERM")
	s.UntilServedBy("web1", "web2")
}

// The backup's firewall lets clients connect, but drops the responses. Only a client sees that.
func TestARehearsalStopsAndSwitchesBackWhenTheBackupServesNobody(t *testing.T) {
	s := keyedPair(t, "", "", "web1", "web2")
	s.Must(s.HandOver("lb1"))
	s.Nft("lb2", "table inet firewall {\n chain out {\n type filter hook output priority 0\n tcp sport 80 ip length > 80 drop\n }\n}\n")
	r, good := rehearse(s, "lb1", "switch,power")
	r.found(t, good, "did not answer", "while lb2 was active")
	if len(r.Steps) != 1 {
		t.Errorf("it went on: %+v", r.Steps)
	}
	s.UntilOwnedBy("lb1")
}

// No process is left that could undo the step: the command is killed, and on one balancer the keeper, too.
func TestWhatARehearsalDisturbsIsPutBackWithoutIt(t *testing.T) {
	s := staticPair(t, " nocheck")
	s.UntilOwnedBy("")
	keeper := s.Procs["lb1"]
	command := s.Start("lb1", "rehearse", "--yes", "--only", "death")
	disturbed := func(want bool, lbs ...string) {
		t.Helper()
		for _, lb := range lbs {
			s.Until(fmt.Sprintf("%s is disturbed: %v", lb, want), func() (bool, string) {
				tables := s.RunNft(lb, "list", "tables")
				return strings.Contains(tables, "tandem-rehearsal") == want, tables
			})
		}
	}
	disturbed(true, "lb1", "lb2")
	s.Must(command.Signal(syscall.SIGKILL))
	s.Must(keeper.Signal(syscall.SIGKILL))
	disturbed(false, "lb1", "lb2")
	s.StartLB("lb1")
	s.UntilServedBy("web1", "web2")
}

// The user presses Ctrl-C in the middle of a step.
func TestAnInterruptedRehearsalPutsEverythingBack(t *testing.T) {
	s := staticPair(t, " nocheck")
	active := s.UntilOwnedBy("")
	command := s.Start("lb1", "rehearse", "--yes", "--only", "death")
	s.Until("lb2 is disturbed", func() (bool, string) {
		tables := s.RunNft("lb2", "list", "tables")
		return strings.Contains(tables, "tandem-rehearsal"), tables
	})
	s.Must(command.Signal(syscall.SIGINT))
	if err := s.Ended("lb1"); err == nil {
		t.Error("an interrupted rehearsal ended well")
	}
	for _, lb := range rig.Balancers {
		if tables := s.RunNft(lb, "list", "tables"); strings.Contains(tables, "tandem-rehearsal") {
			t.Errorf("%s is still disturbed when the command has ended", lb)
		}
	}
	s.UntilOwnedBy(active)
	s.UntilPrints("lb1", "the timeline tells of it", "rehearsal", "timeline")
}

// Without an agent, the rehearsal's client runs on the balancer itself. That balancer must be without the VIP to see
// anything.
func TestARehearsalWithoutAgentsSeesTheOtherBalancerFail(t *testing.T) {
	s := staticPair(t, "")
	s.Must(s.HandOver("lb1"))
	r, good := rehearse(s, "lb1", "stop,keeper,power")
	if r.passed(t, good); len(r.Steps) != 2 || len(r.LeftOut) != 1 {
		t.Errorf("%+v: want two steps, and no app stopped", r)
	}
	s.UntilOwnedBy("lb1")
}
