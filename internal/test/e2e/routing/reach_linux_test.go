package routing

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
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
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
%spool = "web"
[pool.web]
backends = ["192.168.42.21:3000"]
check = { tcp = true, timeout = "10s" }
`, cluster, rig.Mode(cmp.Or(mode, "http")))
}

// startProbed starts a pair, and returns the active balancer when all ports are open.
func startProbed(s *rig.Site, conf string) (active string) {
	s.T.Helper()
	s.Conf = conf
	s.Start("web1", "webapp", "--listen", ":3000", "--name", "web1")
	routeProbes(s)
	s.StartLB(rig.Balancers...)
	s.Until("one balancer is active, and both are fit", func() (bool, string) {
		st, err := s.Status("lb1")
		if err != nil || len(st.Groups) == 0 {
			return false, fmt.Sprint(err)
		}
		g := st.Groups[0]
		active = g.Active
		return active != "" && g.Fitness == 255 && len(g.Peers) == 1 && g.Peers[0].Fitness == 255, fmt.Sprint(g)
	})
	s.UntilAllOpen(active)
	return active
}

// routeProbes adds a route to the sources of probes, which a host needs if it checks the reverse path.
func routeProbes(s *rig.Site) {
	s.T.Helper()
	for _, lb := range rig.Balancers {
		s.IP(lb, "route add 198.18.0.0/15 via 192.168.42.100")
	}
}

// knockUntilOwnedBy sends clients meanwhile, since probes alone move no VIP.
func knockUntilOwnedBy(s *rig.Site, lb string) {
	s.T.Helper()
	s.LoadWithin(200*time.Millisecond, func() { s.UntilOwnedBy(lb) })
}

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
protocol = "both"
allow = ["0.0.0.0/0", "::/0"]
pool = "both"
[[frontend]]
listen = ":3000"
mode = "forward"
protocol = "both"
pool = "both"
[pool.both]
backends = ["192.168.42.21:3000", "[fd42::15]:3000"]
check = { tcp = true, timeout = "10s" }
`

func TestProbesTryEachProtocolAndModeUnnoticed(t *testing.T) {
	rig.Tagged(t, rig.Short, rig.Kernel)
	s := rig.NewSite(t)
	const probed = "ip %[1]s 198.18.0.0/15 counter; ip6 %[1]s 2001:2::/48 counter; "
	s.Wall("client", "prerouting priority 0", fmt.Sprintf(probed, "daddr")) // it is the gateway to these
	s.Wall("web1", "prerouting priority 0", fmt.Sprintf(probed, "saddr")+"ip saddr 192.168.42.42 counter; udp dport 3000 counter")
	for _, lb := range rig.Balancers {
		s.NetSysctl(lb, "ipv6/conf/all/forwarding", "1")
		s.IP(lb, "route add 2001:2::/48 via fd42::64")
	}
	active := startProbed(s, probedConf("", "")+allModes)
	s.UntilPorts(active, rig.Other(active), "open", func(r rig.PortResults) bool { return r.Open == 14 })
	for _, tc := range []struct {
		hook, rule string
		ports      int
	}{
		{rig.AtInput, "tcp dport 80 reject with tcp reset", 2},
		{rig.AtInput, "ip daddr 192.168.42.42 tcp dport 81 drop", 1},
		{rig.AtInput, "udp dport 53 reject", 2},
		{"prerouting priority -300", "meta nfproto ipv6 tcp dport { 7, 80 } drop", 2},
		{"forward priority 0", "reject", 4},
		{"postrouting priority 0", "ct status dnat meta l4proto udp drop", 2},
		{"ingress device eth0 priority -100", "tcp dport 3000 drop", 2},
	} {
		for _, lb := range rig.Balancers {
			s.Wall(lb, tc.hook, tc.rule)
			s.UntilPorts(active, lb, "dropped by "+tc.rule, func(r rig.PortResults) bool { return r.Suspect+r.Blocked == tc.ports && r.Open == 14-tc.ports })
			wantTablesCanBeSaved(s, lb)
			s.Nft(lb, "delete table inet wall")
			s.ProbeNow(active)
		}
	}
	for _, host := range []string{"client", "web1"} {
		if rules := s.RunNft(host, "list", "table", "inet", "wall"); regexp.MustCompile(`packets [1-9]`).MatchString(rules) {
			t.Errorf("%s has got packets from probes:\n%s", host, rules)
		}
	}
	for _, lb := range rig.Balancers {
		st, err := s.Status(lb)
		s.Must(err)
		for _, f := range st.Frontends {
			if f.Connections+f.Requests > 0 {
				t.Errorf("the proxy of %s has counted probes: %+v", lb, f)
			}
		}
		for table := range strings.SplitSeq(s.RunNft(lb, "list", "ruleset"), "table ") {
			if !strings.HasPrefix(table, "inet tandem_probe_") && regexp.MustCompile(`\. 7 counter|198\.18\.|2001:2:`).MatchString(table) {
				t.Errorf("a table of %s has counted or remembered probes:\n%s", lb, table)
			}
		}
		if tracked := s.Translated(lb); len(tracked) > 0 {
			t.Errorf("%s tracks probes: %v", lb, tracked)
		}
	}
}

// wantTablesCanBeSaved checks that nft reads what it lists of the probes' tables. Otherwise a saved firewall would not load.
func wantTablesCanBeSaved(s *rig.Site, lb string) {
	s.T.Helper()
	for table := range strings.SplitSeq(s.RunNft(lb, "list", "ruleset"), "table ") {
		if strings.HasPrefix(table, "inet tandem_probe_") {
			s.Nft("web3", "flush ruleset\ntable "+table)
		}
	}
}

// An ordinary user's lab is a user namespace, as an unprivileged container is.
func TestProbesWorkInAnUnprivilegedContainer(t *testing.T) {
	rig.Tagged(t, rig.Rights)
	s := rig.NewSite(t)
	active := startProbed(s, probedConf("", "")+"[[vip]]\naddress = \"fd42::42\"\n")
	for _, forwarding := range []string{"0", "1"} {
		for _, lb := range rig.Balancers {
			s.NetSysctl(lb, "ipv4/ip_forward", forwarding)
			s.Wall(lb, rig.AtInput, "tcp dport 80 drop")
			s.UntilPorts(active, lb, "dropped", func(r rig.PortResults) bool { return r.Suspect+r.Blocked == 2 })
			s.Nft(lb, "delete table inet wall")
			s.UntilAllOpen(active)
		}
	}
}

func TestProbesMakeABlockedSpareALastResort(t *testing.T) {
	s := rig.NewSite(t)
	active := startProbed(s, probedConf("", "")+"[[frontend]]\nlisten = \":81\"\npool = \"web\"\n")
	backup := rig.Other(active)
	s.Wall(backup, rig.AtInput, "tcp dport 81 drop")
	s.UntilSays(backup, "status", "this balancer cannot serve: its host drops packets for TCP 192.168.42.42:81") // by the regular rounds
	if page := s.Fetch(fmt.Sprintf("http://192.168.42.%d:1936/metrics", rig.Numbers[backup])); !strings.Contains(page, `tandem_vip_ports{group="default",result="blocked"} 1`) {
		t.Errorf("the metrics lack the blocked port:\n%s", page)
	}
	s.Power(active, false)
	s.UntilOwnedBy(backup)
	s.UntilServedBy("web1")
	s.UntilSays(backup, "status", "The host of "+backup+" drops packets for TCP 192.168.42.42:81", "It stays active")
	s.Power(active, true)
	s.StartLB(active)
	go s.KeepConnecting(netip.IPv4Unspecified(), netip.AddrPortFrom(rig.VIP, 81)) // the VIP moves only if real clients are turned away
	s.UntilOwnedBy(active)
}

func TestProbesLeaveTheLastWordToTheOperator(t *testing.T) {
	s := rig.NewSite(t)
	active := startProbed(s, probedConf("", ""))
	backup := rig.Other(active)
	s.Wall(backup, rig.AtInput, "tcp dport 80 drop")
	s.UntilPorts(active, backup, "blocked", func(r rig.PortResults) bool { return r.Blocked == 1 })
	s.WantRefusal(active, "drops packets for TCP 192.168.42.42:80", "handover")
	s.UntilSays(active, "handover --force", backup+" is active")
	s.UntilOwnedBy(backup)
	s.Stays(backup, 3*time.Second)
}

func TestProbesKeepABlockedHostFromPreemptingUntilItsPortIsOpen(t *testing.T) {
	s := rig.NewSite(t)
	s.Conf = strings.Replace(probedConf("", ""), "[[vip]]", "[node.lb1]\npriority = 150\n[[vip]]\npreempt = true", 1) +
		"[[frontend]]\nlisten = \":81\"\npool = \"web\"\n"
	s.Start("web1", "webapp", "--listen", ":3000", "--name", "web1")
	routeProbes(s)
	s.StartLB("lb2")
	s.UntilServedBy("web1")
	epoch := s.Epoch("lb2")

	s.Wall("lb1", rig.AtInput, "tcp dport 81 drop") // as after a reboot that has lost a rule
	s.StartLB("lb1")
	s.UntilPorts("lb2", "lb1", "blocked", func(r rig.PortResults) bool { return r.Blocked == 1 })
	s.Stays("lb2", 2*time.Second)
	if s.Epoch("lb2") != epoch {
		t.Fatal("the VIP has been at the blocked host")
	}

	s.Nft("lb1", "delete table inet wall")
	s.ProbeNow("lb2")
	s.UntilOwnedBy("lb1")
	s.UntilServedBy("web1")
	s.UntilSays("lb2", "status", "First: tandem maint on, on lb1") // a handover would not last
}

func TestProbesUseARealClientForAPortThatIsOnlyForACDN(t *testing.T) {
	s := rig.NewSite(t)
	active, cdn := startProbed(s, probedConf("", "")), netip.MustParseAddr("10.9.0.1")
	s.IP("client", "address add 10.9.0.1/32 dev eth0")
	s.Wall("client", "prerouting priority 0", "tcp dport >= 61000 counter")
	for _, lb := range rig.Balancers {
		s.IP(lb, "route add 10.9.0.0/16 via 192.168.42.100")
		s.Wall(lb, rig.AtInput, "tcp dport 80 ip saddr != 10.9.0.0/16 drop")
	}
	s.UntilPorts(active, rig.Other(active), "closed", func(r rig.PortResults) bool { return r.Closed == 1 })
	s.UntilNoTrouble(active)
	c, err := rig.Connect(t.Context(), s.Client, cdn, netip.AddrPortFrom(rig.VIP, 80))
	s.Must(err)
	c.Close()
	s.UntilAllOpen(active)
	s.Wall(rig.Other(active), rig.AtInput, "tcp dport 80 reject with tcp reset")
	s.UntilPorts(active, rig.Other(active), "blocked", func(r rig.PortResults) bool { return r.Blocked == 1 })
	s.UntilSays(active, "status", "drops the packets of the client 10.9.0.1")
	if rules := s.RunNft("client", "list", "table", "inet", "wall"); !strings.Contains(rules, "packets 0 ") {
		t.Errorf("the client has got answers to probes:\n%s", rules)
	}
}

func TestProbesLeaveTheVIPWhereNewClientsAreServed(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{"http", "nat"} {
		t.Run(mode, func(t *testing.T) {
			s := rig.NewSite(t)
			active := startProbed(s, probedConf("", mode))
			rig.NoFailures(t, s, func() {
				s.Wall(active, "prerouting priority -200", "tcp dport 80 ip saddr 198.18.0.0/15 drop")
				s.UntilPorts(active, active, "blocked", func(r rig.PortResults) bool { return r.Blocked == 1 })
				s.ProbeNow(active)
				s.UntilSays(active, "status", "it looks intended, and moves no VIP", "!let the firewall")
			})
		})
	}
}

func TestProbesPromiseNothingWithoutATest(t *testing.T) {
	s := rig.NewSite(t)
	active := startProbed(s, probedConf("", ""))
	backup := rig.Other(active)
	s.UntilSays(active, "status", backup+" can take over without loss.")

	// Like a switch that filters source addresses, this comes before all of the host's rules.
	s.Nft(backup, "table netdev switch { chain c { type filter hook ingress device eth0 priority -2147483648; ip saddr 198.18.0.0/15 drop; }; }")
	s.UntilPorts(active, backup, "untested", func(r rig.PortResults) bool { return r.Untested == 1 })
	s.UntilSays(active, "status", "the probes do not arrive", "without loss, if clients can reach "+backup+", which is not tested")
	s.UntilNoTrouble(active)

	s.Conf = probedConf("probe_frontends = false", "")
	s.Restart(backup)
	s.UntilSays(backup, "status", "ports: not tested (probe_frontends is false)")
	s.UntilSays(active, "status", backup+" takes no part")
	if tables := s.RunNft(backup, "list", "tables"); strings.Contains(tables, "tandem_probe") {
		t.Errorf("there is a table for probes:\n%s", tables)
	}
	s.UntilSays(active, "handover --to "+backup, "whether clients can reach it is not tested")
}

func TestAnHAProxyThatSharesAPortIsNamed(t *testing.T) {
	s := rig.NewSite(t)
	haproxy, err := exec.LookPath("haproxy")
	if err != nil {
		testenv.Missing(t, "haproxy: apt-get install haproxy")
	}
	active := startProbed(s, probedConf("", ""))
	backup, file := rig.Other(active), filepath.Join(t.TempDir(), "haproxy.cfg")
	rig.Write(t, file, "global\n maxconn 100\nfrontend old\n mode http\n timeout client 5s\n bind :80\n http-request return status 410\n")
	old, err := s.Hosts[backup].Start(lab.Command{Path: haproxy, Args: []string{"-db", "-f", file}})
	s.Must(err)
	named := "Another program on " + backup
	s.UntilSays(active, "status", "trouble: "+named+", probably haproxy", "listens on TCP 0.0.0.0:80", "reboot "+active+"? no")
	if out, err := s.Tandem(backup, "doctor"); err == nil || !strings.Contains(out, named+", haproxy (process ") {
		t.Errorf("doctor: %v\n%s", err, out)
	}
	s.WantRefusal(active, "shares port 80 with another program", "handover")
	s.Must(old.Signal(syscall.SIGKILL))
	s.UntilNoTrouble(active)
}

func TestProbesKeepApplyFromRestartingTheActiveBesideABlockedSpare(t *testing.T) {
	p := rig.NewApplyPair(rig.NewSite(t))
	active := p.Ready()
	p.Wall(rig.Other(active), rig.AtInput, "tcp dport 80 drop")
	p.UntilPorts(active, rig.Other(active), "blocked", func(r rig.PortResults) bool { return r.Blocked == 1 })
	p.Put(p.File(active), strings.Replace(p.Conf, `"50ms"`, `"60ms"`, 1))
	p.Refused(active, "drops packets for TCP 192.168.42.42:80", "apply")
	p.BothHave(p.Conf)
	p.UntilOwnedBy(active)
}
