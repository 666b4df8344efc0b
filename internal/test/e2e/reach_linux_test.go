package e2e

import (
	"cmp"
	"fmt"
	"net/netip"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// probedConf serves web1 at port 80. It takes more keys of [cluster], and the mode. Adverts are slow, so that only probes
// move the VIP.
func probedConf(cluster, mode string) string {
	return fmt.Sprintf(`
[cluster]
join = ["192.168.42.11", "192.168.42.12"]
advert_interval = "200ms"
%s
[[vip]]
address = "192.168.42.42"
[[frontend]]
listen = ":80"
mode = %q
pool = "web"
[pool.web]
backends = ["192.168.42.21:3000"]
check = { tcp = true, timeout = "10s" }
`, cluster, cmp.Or(mode, "http"))
}

// startProbed starts a pair, and returns the active balancer when all ports are open.
func (s *site) startProbed(conf string) (active string) {
	s.t.Helper()
	s.conf = conf
	s.start("web1", "webapp", "--listen", ":3000", "--name", "web1")
	routeProbes(s)
	s.startLB(balancers...)
	s.until("one balancer is active, and both are fit", func() (bool, string) {
		st, err := s.status("lb1")
		if err != nil || len(st.Groups) == 0 {
			return false, fmt.Sprint(err)
		}
		g := st.Groups[0]
		active = g.Active
		return active != "" && g.Fitness == 255 && len(g.Peers) == 1 && g.Peers[0].Fitness == 255, fmt.Sprint(g)
	})
	s.untilAllOpen(active)
	return active
}

// routeProbes adds a route to the sources of probes, which a host needs if it checks the reverse path.
func routeProbes(s *site) {
	s.t.Helper()
	for _, lb := range balancers {
		s.ip(lb, "route add 198.18.0.0/15 via 192.168.42.100")
	}
}

// knockUntilOwnedBy sends clients meanwhile, since probes alone move no VIP.
func (s *site) knockUntilOwnedBy(lb string) {
	s.t.Helper()
	s.loadWithin(200*time.Millisecond, func() { s.untilOwnedBy(lb) })
}

const atInput = "input priority 0"

// allModes adds IPv6, and frontends for UDP, nat and forward: seven ports on each VIP.
const allModes = `
[[vip]]
address = "fd42::42"
[[frontend]]
listen = ":53"
mode = "udp"
pool = "both"
[[frontend]]
listen = ":81"
mode = "tcp"
pool = "both"
[[frontend]]
listen = ":7"
mode = "nat"
pool = "both"
[[frontend]]
listen = ":3000"
mode = "forward"
pool = "both"
[pool.both]
backends = ["192.168.42.21:3000", "[fd42::15]:3000"]
check = { tcp = true, timeout = "10s" }
`

func TestProbesTryEachProtocolAndModeUnnoticed(t *testing.T) {
	tagged(t, kernel)
	s := newSite(t)
	const probed = "ip %[1]s 198.18.0.0/15 counter; ip6 %[1]s 2001:2::/48 counter; "
	s.wall("client", "prerouting priority 0", fmt.Sprintf(probed, "daddr")) // it is the gateway to these
	s.wall("web1", "prerouting priority 0", fmt.Sprintf(probed, "saddr")+"ip saddr 192.168.42.42 counter; udp dport 3000 counter")
	for _, lb := range balancers {
		s.netSysctl(lb, "ipv6/conf/all/forwarding", "1")
		s.ip(lb, "route add 2001:2::/48 via fd42::64")
	}
	active := s.startProbed(probedConf("", "") + allModes)
	s.untilPorts(active, other(active), "open", func(r portResults) bool { return r.Open == 14 })
	for _, tc := range []struct {
		hook, rule string
		ports      int
	}{
		{atInput, "tcp dport 80 reject with tcp reset", 2},
		{atInput, "ip daddr 192.168.42.42 tcp dport 81 drop", 1},
		{atInput, "udp dport 53 reject", 2},
		{"prerouting priority -300", "meta nfproto ipv6 tcp dport { 7, 80 } drop", 2},
		{"forward priority 0", "reject", 4},
		{"postrouting priority 0", "ct status dnat meta l4proto udp drop", 2},
		{"ingress device eth0 priority -100", "tcp dport 3000 drop", 2},
	} {
		for _, lb := range balancers {
			s.wall(lb, tc.hook, tc.rule)
			s.untilPorts(active, lb, "dropped by "+tc.rule, func(r portResults) bool { return r.Suspect+r.Blocked == tc.ports && r.Open == 14-tc.ports })
			wantTablesCanBeSaved(s, lb)
			s.nft(lb, "delete table inet wall")
			s.probeNow(active)
		}
	}
	for _, host := range []string{"client", "web1"} {
		if rules := s.runNft(host, "list", "table", "inet", "wall"); regexp.MustCompile(`packets [1-9]`).MatchString(rules) {
			t.Errorf("%s has got packets from probes:\n%s", host, rules)
		}
	}
	for _, lb := range balancers {
		st, err := s.status(lb)
		s.must(err)
		for _, f := range st.Frontends {
			if f.Connections+f.Requests > 0 {
				t.Errorf("the proxy of %s has counted probes: %+v", lb, f)
			}
		}
		for table := range strings.SplitSeq(s.runNft(lb, "list", "ruleset"), "table ") {
			if !strings.HasPrefix(table, "inet tandem_probe_") && regexp.MustCompile(`\. 7 counter|198\.18\.|2001:2:`).MatchString(table) {
				t.Errorf("a table of %s has counted or remembered probes:\n%s", lb, table)
			}
		}
		if tracked := s.translated(lb); len(tracked) > 0 {
			t.Errorf("%s tracks probes: %v", lb, tracked)
		}
	}
}

// wantTablesCanBeSaved checks that nft reads what it lists of the probes' tables. Otherwise a saved firewall would not load.
func wantTablesCanBeSaved(s *site, lb string) {
	s.t.Helper()
	for table := range strings.SplitSeq(s.runNft(lb, "list", "ruleset"), "table ") {
		if strings.HasPrefix(table, "inet tandem_probe_") {
			s.nft("web3", "flush ruleset\ntable "+table)
		}
	}
}

// An ordinary user's lab is a user namespace, as an unprivileged container is.
func TestProbesWorkInAnUnprivilegedContainer(t *testing.T) {
	tagged(t, rights)
	s := newSite(t)
	active := s.startProbed(probedConf("", "") + "[[vip]]\naddress = \"fd42::42\"\n")
	for _, forwarding := range []string{"0", "1"} {
		for _, lb := range balancers {
			s.netSysctl(lb, "ipv4/ip_forward", forwarding)
			s.wall(lb, atInput, "tcp dport 80 drop")
			s.untilPorts(active, lb, "dropped", func(r portResults) bool { return r.Suspect+r.Blocked == 2 })
			s.nft(lb, "delete table inet wall")
			s.untilAllOpen(active)
		}
	}
}

func TestProbesMakeABlockedSpareALastResort(t *testing.T) {
	testenv.ForFullCI(t)
	s := newSite(t)
	active := s.startProbed(probedConf("", "") + "[[frontend]]\nlisten = \":81\"\npool = \"web\"\n")
	backup := other(active)
	s.wall(backup, atInput, "tcp dport 81 drop")
	s.untilSays(backup, "status", "this balancer cannot serve: its host drops packets for TCP 192.168.42.42:81") // by the regular rounds
	if page := s.fetch(fmt.Sprintf("http://192.168.42.%d:1936/metrics", numbers[backup])); !strings.Contains(page, `tandem_vip_ports{group="default",result="blocked"} 1`) {
		t.Errorf("the metrics lack the blocked port:\n%s", page)
	}
	s.power(active, false)
	s.untilOwnedBy(backup)
	s.untilServedBy("web1")
	s.untilSays(backup, "status", "The host of "+backup+" drops packets for TCP 192.168.42.42:81", "It stays active")
	s.power(active, true)
	s.startLB(active)
	go s.keepConnecting(netip.IPv4Unspecified(), netip.AddrPortFrom(vip, 81)) // the VIP moves only if real clients are turned away
	s.untilOwnedBy(active)
}

func TestProbesLeaveTheLastWordToTheOperator(t *testing.T) {
	s := newSite(t)
	active := s.startProbed(probedConf("", ""))
	backup := other(active)
	s.wall(backup, atInput, "tcp dport 80 drop")
	s.untilPorts(active, backup, "blocked", func(r portResults) bool { return r.Blocked == 1 })
	s.wantRefusal(active, "drops packets for TCP 192.168.42.42:80", "handover")
	s.untilSays(active, "handover --force", backup+" is active")
	s.untilOwnedBy(backup)
	s.stays(backup, 3*time.Second)
}

func TestProbesKeepABlockedHostFromPreemptingUntilItsPortIsOpen(t *testing.T) {
	testenv.ForFullCI(t)
	s := newSite(t)
	s.conf = strings.Replace(probedConf("", ""), "[[vip]]", "[node.lb1]\npriority = 150\n[[vip]]\npreempt = true", 1) +
		"[[frontend]]\nlisten = \":81\"\npool = \"web\"\n"
	s.start("web1", "webapp", "--listen", ":3000", "--name", "web1")
	routeProbes(s)
	s.startLB("lb2")
	s.untilServedBy("web1")
	epoch := s.epoch("lb2")

	s.wall("lb1", atInput, "tcp dport 81 drop") // as after a reboot that has lost a rule
	s.startLB("lb1")
	s.untilPorts("lb2", "lb1", "blocked", func(r portResults) bool { return r.Blocked == 1 })
	s.stays("lb2", 2*time.Second)
	if s.epoch("lb2") != epoch {
		t.Fatal("the VIP has been at the blocked host")
	}

	s.nft("lb1", "delete table inet wall")
	s.probeNow("lb2")
	s.untilOwnedBy("lb1")
	s.untilServedBy("web1")
	s.untilSays("lb2", "status", "First: tandem maint on, on lb1") // a handover would not last
}

func TestProbesUseARealClientForAPortThatIsOnlyForACDN(t *testing.T) {
	testenv.ForFullCI(t)
	s := newSite(t)
	active, cdn := s.startProbed(probedConf("", "")), netip.MustParseAddr("10.9.0.1")
	s.ip("client", "address add 10.9.0.1/32 dev eth0")
	s.wall("client", "prerouting priority 0", "tcp dport >= 61000 counter")
	for _, lb := range balancers {
		s.ip(lb, "route add 10.9.0.0/16 via 192.168.42.100")
		s.wall(lb, atInput, "tcp dport 80 ip saddr != 10.9.0.0/16 drop")
	}
	s.untilPorts(active, other(active), "closed", func(r portResults) bool { return r.Closed == 1 })
	s.untilNoTrouble(active)
	c, err := connect(t.Context(), s.client, cdn, netip.AddrPortFrom(vip, 80))
	s.must(err)
	c.Close()
	s.untilAllOpen(active)
	s.wall(other(active), atInput, "tcp dport 80 reject with tcp reset")
	s.untilPorts(active, other(active), "blocked", func(r portResults) bool { return r.Blocked == 1 })
	s.untilSays(active, "status", "drops the packets of the client 10.9.0.1")
	if rules := s.runNft("client", "list", "table", "inet", "wall"); !strings.Contains(rules, "packets 0 ") {
		t.Errorf("the client has got answers to probes:\n%s", rules)
	}
}

func TestProbesLeaveTheVIPWhereNewClientsAreServed(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{"http", "nat"} {
		t.Run(mode, func(t *testing.T) {
			s := newSite(t)
			active := s.startProbed(probedConf("", mode))
			noFailures(t, s, func() {
				s.wall(active, "prerouting priority -200", "tcp dport 80 ip saddr 198.18.0.0/15 drop")
				s.untilPorts(active, active, "blocked", func(r portResults) bool { return r.Blocked == 1 })
				s.probeNow(active)
				s.untilSays(active, "status", "it looks intended, and moves no VIP", "!let the firewall")
			})
		})
	}
}

func TestProbesPromiseNothingWithoutATest(t *testing.T) {
	s := newSite(t)
	active := s.startProbed(probedConf("", ""))
	backup := other(active)
	s.untilSays(active, "status", backup+" can take over without loss.")

	// Like a switch that filters source addresses, this comes before all of the host's rules.
	s.nft(backup, "table netdev switch { chain c { type filter hook ingress device eth0 priority -2147483648; ip saddr 198.18.0.0/15 drop; }; }")
	s.untilPorts(active, backup, "untested", func(r portResults) bool { return r.Untested == 1 })
	s.untilSays(active, "status", "the probes do not arrive", "without loss, if clients can reach "+backup+", which is not tested")
	s.untilNoTrouble(active)

	s.conf = probedConf("probe_frontends = false", "")
	s.restart(backup)
	s.untilSays(backup, "status", "ports: not tested (probe_frontends is false)")
	s.untilSays(active, "status", backup+" takes no part")
	if tables := s.runNft(backup, "list", "tables"); strings.Contains(tables, "tandem_probe") {
		t.Errorf("there is a table for probes:\n%s", tables)
	}
	s.untilSays(active, "handover --to "+backup, "whether clients can reach it is not tested")
}

func TestAnHAProxyThatSharesAPortIsNamed(t *testing.T) {
	s := newSite(t)
	haproxy, err := exec.LookPath("haproxy")
	if err != nil {
		testenv.Missing(t, "haproxy: apt-get install haproxy")
	}
	active := s.startProbed(probedConf("", ""))
	backup, file := other(active), filepath.Join(t.TempDir(), "haproxy.cfg")
	write(t, file, "global\n maxconn 100\nfrontend old\n mode http\n timeout client 5s\n bind :80\n http-request return status 410\n")
	old, err := s.hosts[backup].Start(lab.Command{Path: haproxy, Args: []string{"-db", "-f", file}})
	s.must(err)
	named := "Another program on " + backup
	s.untilSays(active, "status", "trouble: "+named+", probably haproxy", "listens on TCP 0.0.0.0:80", "reboot "+active+"? no")
	if out, err := s.tandem(backup, "doctor"); err == nil || !strings.Contains(out, named+", haproxy (process ") {
		t.Errorf("doctor: %v\n%s", err, out)
	}
	s.wantRefusal(active, "shares port 80 with another program", "handover")
	s.must(old.Signal(syscall.SIGKILL))
	s.untilNoTrouble(active)
}

func TestProbesKeepApplyFromRestartingTheActiveBesideABlockedSpare(t *testing.T) {
	testenv.ForFullCI(t)
	p := newApplyPair(newSite(t))
	active := p.ready()
	p.wall(other(active), atInput, "tcp dport 80 drop")
	p.untilPorts(active, other(active), "blocked", func(r portResults) bool { return r.Blocked == 1 })
	p.put(p.file(active), strings.Replace(p.conf, `"50ms"`, `"60ms"`, 1))
	p.refused(active, "drops packets for TCP 192.168.42.42:80", "apply")
	p.bothHave(p.conf)
	p.untilOwnedBy(active)
}
