package e2e

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
)

// openWhoFrom opens connections from a host's own address, with which they outlive a move of the VIP.
func openWhoFrom(s *site, host string, n int) (all []*whoClient) {
	s.t.Helper()
	for i, to := range []netip.Addr{vip, vip6} {
		dialer := net.Dialer{Timeout: patience, LocalAddr: &net.TCPAddr{IP: place(host).Addrs[i].Addr().AsSlice()}}
		for range n {
			c := new(whoClient)
			err := s.hosts[host].Do(func() (err error) {
				c.Conn, err = dialer.Dial("tcp", netip.AddrPortFrom(to, 7).String())
				return err
			})
			if err == nil {
				s.t.Cleanup(func() { c.Close() })
				c.backend, c.source, err = c.ask(patience)
			}
			if err != nil || c.source != to.String() {
				s.t.Fatalf("a client on %s reaches %q as %q through %v: %v", host, c.backend, c.source, to, err)
			}
			all = append(all, c)
		}
	}
	return all
}

// statefulFirewalls let the balancers' hosts accept only their servers' ports, and what belongs to a tracked connection.
func statefulFirewalls(s *site) {
	for _, lb := range balancers {
		s.runNft(lb, `table inet firewall {
			chain input {
				type filter hook input priority 0; policy drop
				ct state established,related accept
				meta l4proto { icmp, icmpv6 } accept
				ct state invalid drop
				iif lo accept
				meta l4proto { tcp, udp } th dport { 80, 7000, 7946, 7947 } accept
			}
			chain forward { type filter hook forward priority 0; policy drop; ct state invalid drop; ct status dnat accept; }
			chain output { type filter hook output priority 0; meta l4proto tcp ct state invalid drop; }
		}`)
	}
}

func TestTranslationForClientsAndServersOnTheBalancersHosts(t *testing.T) {
	t.Parallel()
	for _, server := range []string{"lb1", "web1"} {
		t.Run("the server is on "+server, func(t *testing.T) {
			s := newSite(t)
			at := place(server).Addrs
			s.conf = translationConf("[[vip]]\naddress = \"fd42::42\"", "", fmt.Sprintf(`backends = ["%v:7000", "[%v]:7000"]`, at[0].Addr(), at[1].Addr()))
			s.serveWho(server)
			if _, err := os.Stat("/proc/sys/net/ipv6/conf/all/force_forwarding"); err != nil { // before Linux 6.17
				for _, lb := range balancers {
					s.netSysctl(lb, "ipv6/conf/all/forwarding", "1")
				}
			}
			statefulFirewalls(s)
			s.startLB(balancers...)
			s.untilTranslates(2, balancers...)
			s.untilBothServe()
			active := s.untilOwnedBy("")
			var surviving, onLB2 []*whoClient
			check := func(when string) {
				t.Helper()
				surviving = append(append(surviving, openWhoFrom(s, "client", 2)...), openWhoFrom(s, "lb1", 2)...)
				onLB2 = append(onLB2, openWhoFrom(s, "lb2", 2)...)
				s.untilCopiedFrom(active, other(active))
				s.checkWho(when, surviving)
				s.checkWho(when, onLB2)
			}
			check("at the start")
			for moves := 0; moves < 2 || active != "lb2"; moves++ {
				s.untilLinked(active)
				active = s.move(active)
				s.untilOwnedBy(active)
				s.untilDrained(other(active))
				check("after a handover to " + active)
			}
			s.power("lb2", false)
			s.untilState("lb1", "active")
			s.checkWho("after a power loss", surviving)
			s.client = s.hosts["lb1"] // the kernel makes the VIP the source of these
			for _, to := range []netip.Addr{vip, vip6} {
				s.wantWho(s.openWho("tcp", to, 2), to.String(), server)
				if server != "lb1" { // there it would have to listen on one address, or it answers from the VIP
					s.wantWho(s.openWho("udp", to, 2), to.String(), server)
				}
			}
		})
	}
}

// A connection of the proxy keeps the former active draining, so it still has the VIP's address.
func TestTranslationOnAHostThatDrains(t *testing.T) {
	s := newSite(t)
	s.conf = translationConf("[[vip]]\naddress = \"fd42::42\"", "", `backends = ["192.168.42.11:7000", "[fd42::b]:7000"]`) +
		"[[frontend]]\nlisten = \":80\"\nmode = \"tcp\"\npool = \"echo\"\n"
	s.serveWho("lb1")
	for _, lb := range balancers {
		s.netSysctl(lb, "ipv6/conf/all/forwarding", "1")
	}
	statefulFirewalls(s)
	s.startLB("lb1")
	s.untilOwnedBy("lb1")
	s.startLB("lb2")
	s.untilTranslates(2, balancers...)
	s.untilBothServe()
	proxied, err := s.client.Dial(t.Context(), "tcp", netip.AddrPortFrom(vip, 80))
	s.must(err)
	defer proxied.Close()
	_, _, err = (&whoClient{Conn: proxied}).ask(patience)
	s.must(err)
	open := func() []*whoClient {
		return slices.Concat(openWhoFrom(s, "client", 2), openWhoFrom(s, "lb1", 2), openWhoFrom(s, "lb2", 2))
	}
	all := open()
	s.untilCopiedFrom("lb1", "lb2")
	s.untilLinked("lb1")
	s.untilOwnedBy(s.move("lb1"))
	s.checkWho("during the drain", all)
	all = append(all, open()...)
	s.untilState("lb1", "draining")

	s.must(proxied.Close())
	s.untilDrained("lb1")
	s.checkWho("after the drain", all)
	s.until("the relay is gone", func() (bool, string) {
		tables, accepts := s.runNft("lb1", "list", "tables"), s.netSysctl("lb1", "ipv4/conf/eth0/accept_local")
		return !strings.Contains(tables, "_relay") && accepts == "0", tables + "accept_local: " + accepts
	})
}

// publishedSite has a server on web1 as a container of lb1, which publishes its port as Docker does. lb2 is active.
func publishedSite(t *testing.T) *site {
	s := newSiteOn(t, lab.Config{Segments: []string{"lan", "bridge"}})
	s.must(s.hosts["lb1"].Attach("bridge", netip.MustParsePrefix("172.17.0.1/16")))
	s.must(s.hosts["web1"].Attach("bridge", netip.MustParsePrefix("172.17.0.2/16")))
	s.ip("web1", "link set eth0 down")
	s.ip("web1", "route add default via 172.17.0.1")
	s.netSysctl("lb1", "ipv4/ip_forward", "1")
	s.runNft("lb1", `table ip docker {
		chain publish { meta l4proto { tcp, udp } th dport 7000 dnat to 172.17.0.2; }
		chain pre { type nat hook prerouting priority -100; fib daddr type local jump publish; }
		chain out { type nat hook output priority -100; fib daddr type local jump publish; }
		chain post { type nat hook postrouting priority 100; ip saddr 172.17.0.0/16 oifname eth0 masquerade; }
	}`)
	s.serveWho("web1")
	s.serveWho("web2")
	s.conf = translationConf("", "", `backends = ["192.168.42.11:7000", "192.168.42.22:7000 backup"]`)
	s.startLB("lb2")
	s.untilOwnedBy("lb2")
	s.startLB("lb1")
	s.untilBothServe()
	return s
}

func TestTranslationToAPublishedPortOfABalancersHost(t *testing.T) {
	s := publishedSite(t)
	s.untilTranslation("lb2", "the container is up", func(f translation) bool { return f.Backends["static 192.168.42.11:7000"] == 100 })
	s.untilTranslates(1, "lb2")
	s.untilTranslation("lb1", "it translates", func(translation) bool { return true })
	all := s.openWho("tcp", vip, 8)
	s.untilCopiedFrom("lb2", "lb1")
	all = append(all, s.openWho("udp", vip, 4)...)
	s.wantWho(all, vip.String(), "web1")
	s.checkWho("on the backup's host", all)

	// The kernel translates a destination only once, so on the active's host it takes a program such as docker-proxy.
	s.untilTranslation("lb1", "it names the backend", func(f translation) bool {
		return strings.Contains(f.Problems["static 192.168.42.11:7000"], "DNAT")
	})
	s.serveWho("lb1")
	s.untilTranslation("lb1", "a program listens", func(f translation) bool { return len(f.Problems) == 0 })
	s.untilLinked("lb2")
	s.untilOwnedBy(s.move("lb2"))
	s.wantWho(s.openWho("tcp", vip, 4), vip.String(), "lb1")

	s.untilLinked("lb1")
	s.untilOwnedBy(s.move("lb1"))
	s.untilDrained("lb1")
	s.wantWho(s.openWho("tcp", vip, 4), vip.String(), "web1")
	s.runNft("lb1", "delete table ip docker")
	all = s.openWho("tcp", vip, 4)
	s.wantWho(all, vip.String(), "lb1")
	s.untilCopiedFrom("lb2", "lb1")
	s.checkWho("when the server runs on the host itself", all)
}

func TestTranslationEndsAClientWhoseSourceIsTheVIPWhenItMoves(t *testing.T) {
	s := newSite(t)
	s.conf = translationConf("[[vip]]\naddress = \"fd42::42\"", "", `backends = ["192.168.42.21:7000", "[fd42::15]:7000"]`)
	server := s.serveWho("web1")
	for _, lb := range balancers {
		s.netSysctl(lb, "ipv6/conf/all/forwarding", "1")
	}
	s.startLB(balancers...)
	s.untilTranslates(2, balancers...)
	s.untilBothServe()
	active := s.untilOwnedBy("")
	bound := openWhoFrom(s, active, 1)
	s.client = s.hosts[active]
	unbound := append(s.openWho("tcp", vip, 1), s.openWho("tcp", vip6, 1)...)
	s.client = s.hosts["client"]
	s.untilTranslation(active, "it warns", func(f translation) bool { return strings.Count(f.Warnings, "a VIP as its source") == 2 })
	s.untilCopiedFrom(active, other(active))
	s.untilLinked(active)
	s.untilOwnedBy(s.move(active))
	for _, c := range unbound {
		c.SetDeadline(time.Now().Add(patience))
		if _, err := c.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNABORTED) && !errors.Is(err, syscall.ECONNRESET) {
			t.Errorf("the idle client %v gets %v", c.LocalAddr(), err)
		}
	}
	s.until("the server gets its resets", func() (bool, string) { return len(server.resets) == len(unbound), fmt.Sprint(len(server.resets)) })
	s.checkWho("after the handover", bound)
}

func TestEachBalancerNamesABackendThatCannotWorkOnABalancersHost(t *testing.T) {
	t.Parallel()
	for setting, conf := range map[string]string{
		"spread":     translationConf("spread = true", "", `backends = ["192.168.42.11:7000"]`),
		"nat_source": translationConf("", `nat_source = "client"`, `backends = ["192.168.42.11:7000"]`),
	} {
		t.Run(setting, func(t *testing.T) {
			s := newSite(t)
			s.conf = conf
			s.serveWho("lb1")
			s.startLB(balancers...)
			for _, lb := range balancers {
				s.untilTranslation(lb, "it names the backend", func(f translation) bool {
					return strings.Contains(f.Problems["static 192.168.42.11:7000"], "does not work with "+setting)
				})
			}
		})
	}
}
