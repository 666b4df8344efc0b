package forwarding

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
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// openWhoFrom opens connections from a host's own address, with which they outlive a move of the VIP.
func openWhoFrom(s *rig.Site, host string, n int) (all []*rig.WhoClient) {
	s.T.Helper()
	for i, to := range []netip.Addr{rig.VIP, rig.VIP6} {
		dialer := net.Dialer{Timeout: testenv.Patience, LocalAddr: &net.TCPAddr{IP: rig.Place(host).Addrs[i].Addr().AsSlice()}}
		for range n {
			c := new(rig.WhoClient)
			err := s.Hosts[host].Do(func() (err error) {
				c.Conn, err = dialer.Dial("tcp", netip.AddrPortFrom(to, 7).String())
				return err
			})
			if err == nil {
				s.T.Cleanup(func() { c.Close() })
				c.Backend, c.Source, err = c.Ask(testenv.Patience)
			}
			if err != nil || c.Source != to.String() {
				s.T.Fatalf("a client on %s reaches %q as %q through %v: %v", host, c.Backend, c.Source, to, err)
			}
			all = append(all, c)
		}
	}
	return all
}

// statefulFirewalls let the balancers' hosts accept only their servers' ports, and what belongs to a tracked connection.
func statefulFirewalls(s *rig.Site) {
	for _, lb := range rig.Balancers {
		s.RunNft(lb, `table inet firewall {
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
			s := rig.NewSite(t)
			at := rig.Place(server).Addrs
			s.Conf = rig.TranslationConf("[[vip]]\naddress = \"fd42::42\"", "", fmt.Sprintf(`backends = ["%v:7000", "[%v]:7000"]`, at[0].Addr(), at[1].Addr()))
			s.ServeWho(server)
			if _, err := os.Stat("/proc/sys/net/ipv6/conf/all/force_forwarding"); err != nil { // before Linux 6.17
				for _, lb := range rig.Balancers {
					s.NetSysctl(lb, "ipv6/conf/all/forwarding", "1")
				}
			}
			statefulFirewalls(s)
			s.StartLB(rig.Balancers...)
			s.UntilTranslates(2, rig.Balancers...)
			s.UntilBothServe()
			active := s.UntilOwnedBy("")
			var surviving, onLB2 []*rig.WhoClient
			check := func(when string) {
				t.Helper()
				surviving = append(append(surviving, openWhoFrom(s, "client", 2)...), openWhoFrom(s, "lb1", 2)...)
				onLB2 = append(onLB2, openWhoFrom(s, "lb2", 2)...)
				s.UntilCopiedFrom(active, rig.Other(active))
				s.CheckWho(when, surviving)
				s.CheckWho(when, onLB2)
			}
			check("at the start")
			for moves := 0; moves < 2 || active != "lb2"; moves++ {
				s.UntilLinked(active)
				active = s.Move(active)
				s.UntilOwnedBy(active)
				s.UntilDrained(rig.Other(active))
				check("after a handover to " + active)
			}
			s.Power("lb2", false)
			s.UntilState("lb1", "active")
			s.CheckWho("after a power loss", surviving)
			s.Client = s.Hosts["lb1"] // the kernel makes the VIP the source of these
			for _, to := range []netip.Addr{rig.VIP, rig.VIP6} {
				s.WantWho(s.OpenWho("tcp", to, 2), to.String(), server)
				if server != "lb1" { // there it would have to listen on one address, or it answers from the VIP
					s.WantWho(s.OpenWho("udp", to, 2), to.String(), server)
				}
			}
		})
	}
}

// A connection of the proxy keeps the former active draining, so it still has the VIP's address.
func TestTranslationOnAHostThatDrains(t *testing.T) {
	s := rig.NewSite(t)
	s.Conf = rig.TranslationConf("[[vip]]\naddress = \"fd42::42\"", "", `backends = ["192.168.42.11:7000", "[fd42::b]:7000"]`) +
		"[[frontend]]\nlisten = \":80\"\nmode = \"tcp\"\npool = \"echo\"\n"
	s.ServeWho("lb1")
	for _, lb := range rig.Balancers {
		s.NetSysctl(lb, "ipv6/conf/all/forwarding", "1")
	}
	statefulFirewalls(s)
	s.StartLB("lb1")
	s.UntilOwnedBy("lb1")
	s.StartLB("lb2")
	s.UntilTranslates(2, rig.Balancers...)
	s.UntilBothServe()
	proxied, err := s.Client.Dial(t.Context(), "tcp", netip.AddrPortFrom(rig.VIP, 80))
	s.Must(err)
	defer proxied.Close()
	_, _, err = (&rig.WhoClient{Conn: proxied}).Ask(testenv.Patience)
	s.Must(err)
	open := func() []*rig.WhoClient {
		return slices.Concat(openWhoFrom(s, "client", 2), openWhoFrom(s, "lb1", 2), openWhoFrom(s, "lb2", 2))
	}
	all := open()
	s.UntilCopiedFrom("lb1", "lb2")
	s.UntilLinked("lb1")
	s.UntilOwnedBy(s.Move("lb1"))
	s.CheckWho("during the drain", all)
	all = append(all, open()...)
	s.UntilState("lb1", "draining")

	s.Must(proxied.Close())
	s.UntilDrained("lb1")
	s.CheckWho("after the drain", all)
	s.Until("the relay is gone", func() (bool, string) {
		tables, accepts := s.RunNft("lb1", "list", "tables"), s.NetSysctl("lb1", "ipv4/conf/eth0/accept_local")
		return !strings.Contains(tables, "_relay") && accepts == "0", tables + "accept_local: " + accepts
	})
}

// publishedSite has a server on web1 as a container of lb1, which publishes its port as Docker does. lb2 is active.
func publishedSite(t *testing.T) *rig.Site {
	s := rig.NewSiteOn(t, lab.Config{Segments: []string{"lan", "bridge"}})
	s.Must(s.Hosts["lb1"].Attach("bridge", netip.MustParsePrefix("172.17.0.1/16")))
	s.Must(s.Hosts["web1"].Attach("bridge", netip.MustParsePrefix("172.17.0.2/16")))
	s.IP("web1", "link set eth0 down")
	s.IP("web1", "route add default via 172.17.0.1")
	s.NetSysctl("lb1", "ipv4/ip_forward", "1")
	s.RunNft("lb1", `table ip docker {
		chain publish { meta l4proto { tcp, udp } th dport 7000 dnat to 172.17.0.2; }
		chain pre { type nat hook prerouting priority -100; fib daddr type local jump publish; }
		chain out { type nat hook output priority -100; fib daddr type local jump publish; }
		chain post { type nat hook postrouting priority 100; ip saddr 172.17.0.0/16 oifname eth0 masquerade; }
	}`)
	s.ServeWho("web1")
	s.ServeWho("web2")
	s.Conf = rig.TranslationConf("", "", `backends = ["192.168.42.11:7000", "192.168.42.22:7000 backup"]`)
	s.StartLB("lb2")
	s.UntilOwnedBy("lb2")
	s.StartLB("lb1")
	s.UntilBothServe()
	return s
}

func TestTranslationToAPublishedPortOfABalancersHost(t *testing.T) {
	s := publishedSite(t)
	s.UntilTranslation("lb2", "the container is up", func(f rig.Translation) bool { return f.Backends["static 192.168.42.11:7000"] == 100 })
	s.UntilTranslates(1, "lb2")
	s.UntilTranslation("lb1", "it translates", func(rig.Translation) bool { return true })
	all := s.OpenWho("tcp", rig.VIP, 8)
	s.UntilCopiedFrom("lb2", "lb1")
	all = append(all, s.OpenWho("udp", rig.VIP, 4)...)
	s.WantWho(all, rig.VIP.String(), "web1")
	s.CheckWho("on the backup's host", all)

	// The kernel translates a destination only once, so on the active's host it takes a program such as docker-proxy.
	s.UntilTranslation("lb1", "it names the backend", func(f rig.Translation) bool {
		return strings.Contains(f.Problems["static 192.168.42.11:7000"], "DNAT")
	})
	s.ServeWho("lb1")
	s.UntilTranslation("lb1", "a program listens", func(f rig.Translation) bool { return len(f.Problems) == 0 })
	s.UntilLinked("lb2")
	s.UntilOwnedBy(s.Move("lb2"))
	s.WantWho(s.OpenWho("tcp", rig.VIP, 4), rig.VIP.String(), "lb1")

	s.UntilLinked("lb1")
	s.UntilOwnedBy(s.Move("lb1"))
	s.UntilDrained("lb1")
	s.WantWho(s.OpenWho("tcp", rig.VIP, 4), rig.VIP.String(), "web1")
	s.RunNft("lb1", "delete table ip docker")
	all = s.OpenWho("tcp", rig.VIP, 4)
	s.WantWho(all, rig.VIP.String(), "lb1")
	s.UntilCopiedFrom("lb2", "lb1")
	s.CheckWho("when the server runs on the host itself", all)
}

func TestTranslationEndsAClientWhoseSourceIsTheVIPWhenItMoves(t *testing.T) {
	s := rig.NewSite(t)
	s.Conf = rig.TranslationConf("[[vip]]\naddress = \"fd42::42\"", "", `backends = ["192.168.42.21:7000", "[fd42::15]:7000"]`)
	server := s.ServeWho("web1")
	for _, lb := range rig.Balancers {
		s.NetSysctl(lb, "ipv6/conf/all/forwarding", "1")
	}
	s.StartLB(rig.Balancers...)
	s.UntilTranslates(2, rig.Balancers...)
	s.UntilBothServe()
	active := s.UntilOwnedBy("")
	bound := openWhoFrom(s, active, 1)
	s.Client = s.Hosts[active]
	unbound := append(s.OpenWho("tcp", rig.VIP, 1), s.OpenWho("tcp", rig.VIP6, 1)...)
	s.Client = s.Hosts["client"]
	s.UntilTranslation(active, "it warns", func(f rig.Translation) bool { return strings.Count(f.Warnings, "a VIP as its source") == 2 })
	s.UntilCopiedFrom(active, rig.Other(active))
	s.UntilLinked(active)
	s.UntilOwnedBy(s.Move(active))
	for _, c := range unbound {
		c.SetDeadline(time.Now().Add(testenv.Patience))
		if _, err := c.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNABORTED) && !errors.Is(err, syscall.ECONNRESET) {
			t.Errorf("the idle client %v gets %v", c.LocalAddr(), err)
		}
	}
	s.Until("the server gets its resets", func() (bool, string) { return len(server.Resets) == len(unbound), fmt.Sprint(len(server.Resets)) })
	s.CheckWho("after the handover", bound)
}

func TestEachBalancerNamesABackendThatCannotWorkOnABalancersHost(t *testing.T) {
	t.Parallel()
	for setting, conf := range map[string]string{
		"spread":     rig.TranslationConf("spread = true", "", `backends = ["192.168.42.11:7000"]`),
		"nat_source": rig.TranslationConf("", `nat_source = "client"`, `backends = ["192.168.42.11:7000"]`),
	} {
		t.Run(setting, func(t *testing.T) {
			s := rig.NewSite(t)
			s.Conf = conf
			s.ServeWho("lb1")
			s.StartLB(rig.Balancers...)
			for _, lb := range rig.Balancers {
				s.UntilTranslation(lb, "it names the backend", func(f rig.Translation) bool {
					return strings.Contains(f.Problems["static 192.168.42.11:7000"], "does not work with "+setting)
				})
			}
		})
	}
}
