package imported

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
	testsite "github.com/tandem-lb/tandem/internal/lab/site"
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

// partnerHost runs keepalived, and an app named "old" in place of its HAProxy.
const partnerHost = "web3"

// dialect is one way to speak VRRP, as lines of a vrrp_instance and of [[vrrp]].
type dialect struct{ name, instance, table string }

const (
	onlyIPv4 = "virtual_ipaddress {\n192.168.42.42\n}\nvirtual_ipaddress_excluded {\nfd42::42\n}\n"
	onlyIPv6 = "virtual_ipaddress {\nfd42::42\n}\nvirtual_ipaddress_excluded {\n192.168.42.42\n}\n"
)

var dialects = []dialect{
	{"version 2 with a password", onlyIPv4 + "authentication {\nauth_type PASS\nauth_pass longer-than-8\n}", `password = "longer-than-8"`},
	{"version 2 by unicast", onlyIPv4 + "unicast_peer {\n192.168.42.11\n192.168.42.12\n}", `peers = ["192.168.42.11", "192.168.42.12", "192.168.42.23"]`},
	{"version 3", onlyIPv4 + "version 3\nadvert_int 0.5", "version = 3\ninterval = \"500ms\"\nchecksum = \"message\""}, // it follows the partner's checksum
	{"IPv6", onlyIPv6 + "advert_int 0.5", "addresses = [\"fd42::42\"]\ninterval = \"500ms\""},
	{"IPv6 by unicast", onlyIPv6 + "unicast_src_ip fd42::17\nunicast_peer {\nfd42::b\nfd42::c\n}", "addresses = [\"fd42::42\"]\npeers = [\"fd42::b\", \"fd42::c\", \"fd42::17\"]"},
}

// mixedSite has a keepalived with the priority 101, and balancers with 100 that are its partner.
type mixedSite struct {
	*rig.Site
	dialect
	dir        string
	keepalived *lab.Process
}

func newMixedSite(t *testing.T, d dialect) *mixedSite {
	s := &mixedSite{Site: rig.NewSite(t), dialect: d, dir: t.TempDir()}
	s.Conf = rig.SlowAdverts(`
[cluster]
join = ["192.168.42.11", "192.168.42.12"]
[[vip]]
address = "192.168.42.42"
preempt = true
[[vip]]
address = "fd42::42"
preempt = true
[[frontend]]
listen = ":80"
pool = "web"
[pool.web]
backends = ["192.168.42.21:3000"]
[[vrrp]]
id = 51
` + d.table + "\n")
	s.Start("web1", "webapp", "--listen", ":3000", "--name", "web1")
	s.startPartner()
	s.servedBy(partnerHost)
	return s
}

func (s *mixedSite) write(name, text string) string {
	s.T.Helper()
	path := filepath.Join(s.dir, name)
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		s.T.Fatal(err)
	}
	return path
}

// startPartner starts keepalived. While the file "fault" says 1 it gives the VIP up, and "weight" lowers its priority to 91.
func (s *mixedSite) startPartner() {
	s.T.Helper()
	conf := s.write("keepalived.conf", fmt.Sprintf("track_file fault {\nfile %s\nweight 0\n}\ntrack_file low {\nfile %s\nweight -10\n}\n"+
		"vrrp_instance old {\ninterface eth0\nvirtual_router_id 51\npriority 101\ntrack_file {\nfault\nlow\n}\n%s\n}\n", s.write("fault", "0\n"), s.write("weight", "0\n"), s.instance))
	if s.Procs[partnerHost] == nil {
		s.Start(partnerHost, "webapp", "--listen", ":80", "--name", "old")
	}
	log, pids := new(testsite.Tail), s.T.TempDir()
	s.Logs["keepalived"] = log
	var err error
	s.keepalived, err = s.Hosts[partnerHost].Start(lab.Command{
		Path: rig.RequireProgram(s.T, "keepalived", "keepalived"), Stdout: log, Stderr: log,
		Args: []string{"-n", "-l", "-D", "-f", conf, "-p", filepath.Join(pids, "pid"), "-r", filepath.Join(pids, "vrrp")},
	})
	if err != nil {
		s.T.Fatal(err)
	}
}

// servedBy waits until one of these hosts is the only owner of the VIP, and clients are served through it.
func (s *mixedSite) servedBy(hosts ...string) (owner string) {
	s.T.Helper()
	s.Until(fmt.Sprint("one of ", hosts, " owns the VIP and serves"), func() (bool, string) {
		if owner = s.Net.Owner(); !slices.Contains(hosts, owner) {
			return false, fmt.Sprintf("the owner is %q", owner)
		}
		app, err := s.Get()
		return err == nil && (app == "old") == (owner == partnerHost), fmt.Sprint(app, err)
	})
	return owner
}

// handOver repeats the command until it succeeds, since a keepalived that has just started may not listen yet.
func (s *mixedSite) handOver(lb, prints string, args ...string) {
	s.T.Helper()
	s.UntilPrints(lb, "the handover succeeds", prints, append([]string{"handover"}, args...)...)
}

// untilBackup waits until a balancer could serve, and knows that the partner has the VIP.
func (s *mixedSite) untilBackup(lb string) {
	s.T.Helper()
	s.UntilPrints(lb, "the status names the partner", "has the VIP, with priority 101", "status")
	s.Until(lb+" sees its backend", func() (bool, string) {
		st, err := s.Status(lb)
		return err == nil && st.Groups[0].Fitness == 255, fmt.Sprint(st.Groups, err)
	})
}

// mixedFaults take the VIP from the partner. Each returns its repair.
var mixedFaults = []struct {
	name   string
	inject func(s *mixedSite) (repair func())
}{
	{"its proxy fails", func(s *mixedSite) func() { s.write("fault", "1\n"); return func() { s.write("fault", "0\n") } }},
	{"a script lowers its priority", func(s *mixedSite) func() { s.write("weight", "1\n"); return func() { s.write("weight", "0\n") } }},
	{"it is stopped", func(s *mixedSite) func() {
		if err := s.keepalived.Signal(syscall.SIGTERM); err != nil {
			s.T.Fatal(err)
		}
		return func() { <-s.keepalived.Done(); s.startPartner() }
	}},
	{"it loses its power", func(s *mixedSite) func() {
		s.Power(partnerHost, false)
		return func() { s.Power(partnerHost, true); delete(s.Procs, partnerHost); s.startPartner() }
	}},
}

func TestABalancerAndAKeepalivedAreAPairInEachDialect(t *testing.T) {
	for i, d := range dialects {
		t.Run(d.name, func(t *testing.T) {
			if i == 0 {
				rig.Tagged(t, rig.Short)
			}
			s := newMixedSite(t, d)
			s.StartLB("lb2")
			s.untilBackup("lb2")

			repair := mixedFaults[i%len(mixedFaults)].inject(s)
			s.servedBy("lb2")
			repair()
			s.servedBy(partnerHost)

			s.handOver("lb2", "lb2 is active")
			s.servedBy("lb2")
			s.handOver("lb2", "keepalived at ")
			s.servedBy(partnerHost)
			if log := strings.Join(s.Logs["keepalived"].Last(300), "\n"); strings.Contains(strings.ToLower(log), "invalid") {
				t.Errorf("keepalived has discarded an advert")
			}
		})
	}
}

func TestTwoBalancersAreOneVRRPRouterThroughARandomSequence(t *testing.T) {
	for seed := range uint64(2) {
		t.Run(fmt.Sprint("seed-", seed), func(t *testing.T) {
			r := rand.New(rand.NewPCG(seed, 0))
			s := newMixedSite(t, dialects[2+seed])
			s.StartLB(rig.Balancers...)
			for range 2 {
				s.untilBackup("lb1")
				s.untilBackup("lb2")
				fault := mixedFaults[r.IntN(len(mixedFaults))]
				t.Log(fault.name)
				repair := fault.inject(s)
				s.servedBy(rig.Balancers...)
				repair()
				s.servedBy(partnerHost)

				s.handOver(rig.Balancers[r.IntN(2)], " is active")
				active := s.servedBy(rig.Balancers...)
				s.UntilLinked(active)
				active = s.Move(active) // the priority of the handover goes along
				s.Stays(active, 3*time.Second)

				for _, lb := range []string{rig.Other(active), active} {
					if r.IntN(2) == 0 {
						t.Log(lb, "loses its power")
						s.Power(lb, false)
						s.Power(lb, true)
					} else {
						t.Log(lb, "is stopped")
						s.Signal(lb, syscall.SIGTERM)
						_ = s.Ended(lb)
					}
				}
				s.servedBy(partnerHost)
				s.StartLB(rig.Balancers...)
			}
		})
	}
}

// A keepalived that is killed falls silent, and its host goes on answering for the VIP.
func TestABalancerTakesOverFromASilentKeepalivedThatHasTheVIP(t *testing.T) {
	s := newMixedSite(t, dialects[2])
	s.StartLB("lb2")
	s.untilBackup("lb2")
	s.Until("the doctor knows the partner without the balancer's file", func() (bool, string) {
		out, err := s.Tandem("lb2", "doctor", "--json", "--wire", "1s")
		return strings.Contains(out, "vrrp-partner"), fmt.Sprint(out, err)
	})
	s.Nft(partnerHost, "table ip mute { chain output { type filter hook output priority 0; ip protocol 112 drop; }; }")
	s.UntilPrints("lb2", "the balancer takes over", "lb2 is active", "status")
	s.UntilServedBy("web1")
	s.Nft(partnerHost, "delete table ip mute")
	s.servedBy(partnerHost)
}

func TestABalancerGivesWayToAKeepalivedThatIgnoresIt(t *testing.T) {
	t.Run("another password", func(t *testing.T) {
		s := newMixedSite(t, dialect{instance: dialects[0].instance, table: `password = "other"`})
		s.StartLB("lb2")
		s.UntilPrints("lb2", "the status names the cause", "since it has another password", "status")
		if out, err := s.Tandem("lb2", "handover"); err == nil || !strings.Contains(err.Error(), "another password") {
			t.Errorf("a handover: %s, %v", out, err)
		}
		s.servedBy(partnerHost)
	})
	t.Run("a firewall", func(t *testing.T) {
		s := newMixedSite(t, dialects[2])
		s.StartLB("lb2")
		s.untilBackup("lb2")
		s.handOver("lb2", "lb2 is active")
		s.Nft(partnerHost, "table ip deaf { chain input { type filter hook input priority 0; ip protocol 112 drop; }; }")
		s.UntilPrints("lb2", "the status names the cause", "does not react to the VRRP adverts of lb2", "status")
		s.servedBy(partnerHost)
	})
}

func TestAHandoverWithATargetGivesNoGroupBackDuringAMigration(t *testing.T) {
	// The second instance has a lower priority than the balancer, so each host has one group.
	s := newMixedSite(t, dialect{
		instance: onlyIPv4 + "version 3\nadvert_int 0.3\n}\nvrrp_instance b {\ninterface eth0\nvirtual_router_id 52\npriority 99\nversion 3\nadvert_int 0.3\nvirtual_ipaddress {\n192.168.42.43\n}",
		table: `group = "default"
version = 3
interval = "300ms"
[[vrrp]]
id = 52
group = "b"
version = 3
interval = "300ms"
[[vip]]
address = "192.168.42.43"
group = "b"
preempt = true`,
	})
	s.StartLB("lb2")
	s.untilBackup("lb2")
	untilStates := func(want string) {
		t.Helper()
		s.Until("lb2 is "+want, func() (bool, string) { got := s.States("lb2"); return got == want, got })
	}
	untilStates("backup active")
	s.UntilSays("lb2", "status --cluster", "to take it: tandem handover --to lb2, on lb2")
	s.Run("lb2", "handover", "--to", "lb2")
	untilStates("active active")

	s.Run("lb2", "handover", "--group", "default")
	untilStates("backup active")
	s.FollowRebootAdvice("lb2", "no: It is active")
	untilStates("backup backup")
	s.servedBy(partnerHost)
}
