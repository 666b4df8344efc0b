package e2e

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
	"github.com/tandem-lb/tandem/internal/test/testenv"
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
	*site
	dialect
	dir        string
	keepalived *lab.Process
}

func newMixedSite(t *testing.T, d dialect) *mixedSite {
	s := &mixedSite{site: newSite(t), dialect: d, dir: t.TempDir()}
	s.conf = slowAdverts(`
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
	s.start("web1", "webapp", "--listen", ":3000", "--name", "web1")
	s.startPartner()
	s.servedBy(partnerHost)
	return s
}

func (s *mixedSite) write(name, text string) string {
	s.t.Helper()
	path := filepath.Join(s.dir, name)
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		s.t.Fatal(err)
	}
	return path
}

// startPartner starts keepalived. While the file "fault" says 1 it gives the VIP up, and "weight" lowers its priority to 91.
func (s *mixedSite) startPartner() {
	s.t.Helper()
	conf := s.write("keepalived.conf", fmt.Sprintf("track_file fault {\nfile %s\nweight 0\n}\ntrack_file low {\nfile %s\nweight -10\n}\n"+
		"vrrp_instance old {\ninterface eth0\nvirtual_router_id 51\npriority 101\ntrack_file {\nfault\nlow\n}\n%s\n}\n", s.write("fault", "0\n"), s.write("weight", "0\n"), s.instance))
	if s.procs[partnerHost] == nil {
		s.start(partnerHost, "webapp", "--listen", ":80", "--name", "old")
	}
	log, pids := new(testsite.Tail), s.t.TempDir()
	s.logs["keepalived"] = log
	var err error
	s.keepalived, err = s.hosts[partnerHost].Start(lab.Command{
		Path: requireProgram(s.t, "keepalived", "keepalived"), Stdout: log, Stderr: log,
		Args: []string{"-n", "-l", "-D", "-f", conf, "-p", filepath.Join(pids, "pid"), "-r", filepath.Join(pids, "vrrp")},
	})
	if err != nil {
		s.t.Fatal(err)
	}
}

// servedBy waits until one of these hosts is the only owner of the VIP, and clients are served through it.
func (s *mixedSite) servedBy(hosts ...string) (owner string) {
	s.t.Helper()
	s.until(fmt.Sprint("one of ", hosts, " owns the VIP and serves"), func() (bool, string) {
		if owner = s.net.Owner(); !slices.Contains(hosts, owner) {
			return false, fmt.Sprintf("the owner is %q", owner)
		}
		app, err := s.get()
		return err == nil && (app == "old") == (owner == partnerHost), fmt.Sprint(app, err)
	})
	return owner
}

// handOver repeats the command until it succeeds, since a keepalived that has just started may not listen yet.
func (s *mixedSite) handOver(lb, prints string, args ...string) {
	s.t.Helper()
	s.untilPrints(lb, "the handover succeeds", prints, append([]string{"handover"}, args...)...)
}

// untilBackup waits until a balancer could serve, and knows that the partner has the VIP.
func (s *mixedSite) untilBackup(lb string) {
	s.t.Helper()
	s.untilPrints(lb, "the status names the partner", "has the VIP, with priority 101", "status")
	s.until(lb+" sees its backend", func() (bool, string) {
		st, err := s.status(lb)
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
			s.t.Fatal(err)
		}
		return func() { <-s.keepalived.Done(); s.startPartner() }
	}},
	{"it loses its power", func(s *mixedSite) func() {
		s.power(partnerHost, false)
		return func() { s.power(partnerHost, true); delete(s.procs, partnerHost); s.startPartner() }
	}},
}

func TestABalancerAndAKeepalivedAreAPairInEachDialect(t *testing.T) {
	for i, d := range dialects {
		t.Run(d.name, func(t *testing.T) {
			if i > 0 {
				testenv.ForFullCI(t)
			}
			s := newMixedSite(t, d)
			s.startLB("lb2")
			s.untilBackup("lb2")

			repair := mixedFaults[i%len(mixedFaults)].inject(s)
			s.servedBy("lb2")
			repair()
			s.servedBy(partnerHost)

			s.handOver("lb2", "lb2 is active")
			s.servedBy("lb2")
			s.handOver("lb2", "keepalived at ")
			s.servedBy(partnerHost)
			if log := strings.Join(s.logs["keepalived"].Last(300), "\n"); strings.Contains(strings.ToLower(log), "invalid") {
				t.Errorf("keepalived has discarded an advert")
			}
		})
	}
}

func TestTwoBalancersAreOneVRRPRouterThroughARandomSequence(t *testing.T) {
	testenv.ForFullCI(t)
	for seed := range uint64(2) {
		t.Run(fmt.Sprint("seed-", seed), func(t *testing.T) {
			r := rand.New(rand.NewPCG(seed, 0))
			s := newMixedSite(t, dialects[2+seed])
			s.startLB(balancers...)
			for range 2 {
				s.untilBackup("lb1")
				s.untilBackup("lb2")
				fault := mixedFaults[r.IntN(len(mixedFaults))]
				t.Log(fault.name)
				repair := fault.inject(s)
				s.servedBy(balancers...)
				repair()
				s.servedBy(partnerHost)

				s.handOver(balancers[r.IntN(2)], " is active")
				active := s.servedBy(balancers...)
				s.untilLinked(active)
				active = s.move(active) // the priority of the handover goes along
				s.stays(active, 3*time.Second)

				for _, lb := range []string{other(active), active} {
					if r.IntN(2) == 0 {
						t.Log(lb, "loses its power")
						s.power(lb, false)
						s.power(lb, true)
					} else {
						t.Log(lb, "is stopped")
						s.signal(lb, syscall.SIGTERM)
						_ = s.ended(lb)
					}
				}
				s.servedBy(partnerHost)
				s.startLB(balancers...)
			}
		})
	}
}

// A keepalived that is killed falls silent, and its host goes on answering for the VIP.
func TestABalancerTakesOverFromASilentKeepalivedThatHasTheVIP(t *testing.T) {
	s := newMixedSite(t, dialects[2])
	s.startLB("lb2")
	s.untilBackup("lb2")
	s.until("the doctor knows the partner without the balancer's file", func() (bool, string) {
		out, err := s.tandem("lb2", "doctor", "--json", "--wire", "1s")
		return strings.Contains(out, "vrrp-partner"), fmt.Sprint(out, err)
	})
	s.nft(partnerHost, "table ip mute { chain output { type filter hook output priority 0; ip protocol 112 drop; }; }")
	s.untilPrints("lb2", "the balancer takes over", "lb2 is active", "status")
	s.untilServedBy("web1")
	s.nft(partnerHost, "delete table ip mute")
	s.servedBy(partnerHost)
}

func TestABalancerGivesWayToAKeepalivedThatIgnoresIt(t *testing.T) {
	t.Run("another password", func(t *testing.T) {
		s := newMixedSite(t, dialect{instance: dialects[0].instance, table: `password = "other"`})
		s.startLB("lb2")
		s.untilPrints("lb2", "the status names the cause", "since it has another password", "status")
		if out, err := s.tandem("lb2", "handover"); err == nil || !strings.Contains(err.Error(), "another password") {
			t.Errorf("a handover: %s, %v", out, err)
		}
		s.servedBy(partnerHost)
	})
	t.Run("a firewall", func(t *testing.T) {
		s := newMixedSite(t, dialects[2])
		s.startLB("lb2")
		s.untilBackup("lb2")
		s.handOver("lb2", "lb2 is active")
		s.nft(partnerHost, "table ip deaf { chain input { type filter hook input priority 0; ip protocol 112 drop; }; }")
		s.untilPrints("lb2", "the status names the cause", "does not react to the VRRP adverts of lb2", "status")
		s.servedBy(partnerHost)
	})
}
