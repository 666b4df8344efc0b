package forwarding

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// wantNoTranslation fails if a host has a table for translation, or forwards.
func wantNoTranslation(s *rig.Site, lb string) {
	s.T.Helper()
	s.Until(lb+" has cleaned up", func() (bool, string) {
		tables, forwards := s.RunNft(lb, "list", "tables"), s.NetSysctl(lb, "ipv4/conf/eth0/forwarding")
		return !strings.Contains(tables, "tandem_nat") && forwards == "0", tables + "forwarding: " + forwards
	})
}

func TestTranslatedConnectionsOutliveASwitchAndTheirKeeper(t *testing.T) {
	rig.Tagged(t, rig.Short)
	s := rig.NewSite(t)
	s.Conf = rig.TranslationConf("[[vip]]\naddress = \"fd42::42\"", "", `backends = ["192.168.42.21:7000", "192.168.42.22:7000", "[fd42::15]:7000", "[fd42::16]:7000"]`)
	s.ServeWho("web1")
	s.ServeWho("web2")
	for _, lb := range rig.Balancers {
		if _, err := os.Stat("/proc/sys/net/ipv6/conf/all/force_forwarding"); err != nil { // before Linux 6.17
			s.NetSysctl(lb, "ipv6/conf/all/forwarding", "1")
		}
	}
	s.StartLB(rig.Balancers...)
	s.UntilTranslates(4, rig.Balancers...)
	active := s.UntilOwnedBy("")
	var connections []*rig.WhoClient
	for _, to := range []netip.Addr{rig.VIP, rig.VIP6} {
		s.WantWho(s.OpenWho("udp", to, 30), to.String(), "web1", "web2")
		opened := s.OpenWho("tcp", to, 30)
		s.WantWho(opened, to.String(), "web1", "web2")
		connections = append(connections, opened...)
	}
	s.UntilLinked(active)
	active = s.Move(active)
	s.UntilOwnedBy(active)
	s.CheckWho("after a switch", connections)
	s.UntilDrained(rig.Other(active))

	s.Signal(rig.Other(active), syscall.SIGTERM)
	s.Must(s.Ended(rig.Other(active)))
	wantNoTranslation(s, rig.Other(active))
	s.KillKeeper(active)
	s.CheckWho("without a keeper", connections)
	s.StartLB(active)
	s.UntilOwnedBy(active)
	s.Until("the new keeper has replaced the table", func() (bool, string) {
		st, err := s.Status(active)
		tables := s.Tables(active)
		return err == nil && len(st.Groups) > 0 && len(st.Groups[0].Forwards) > 0 && strings.Count(tables, "tandem_nat") == 1, fmt.Sprint(tables, err)
	})
	s.CheckWho("with a new keeper", connections)
	s.Signal(active, syscall.SIGKILL)
	s.Ended(active)
	s.Run(active, "release")
	wantNoTranslation(s, active)
}

func TestTranslationFollowsThePoolAndCounts(t *testing.T) {
	s := rig.NewSite(t)
	const pool = `backends = ["192.168.42.21:7000", "192.168.42.22:7000", "192.168.42.23:7000 backup"]` + "\nclose_on_down = true"
	file := filepath.Join(t.TempDir(), "tandem.toml")
	reload := func(conf string) { rig.Write(t, file, conf); s.Run("lb1", "reload") }
	rig.Write(t, file, rig.TranslationConf("", "", pool))
	web1, web2, web3 := s.ServeWho("web1"), s.ServeWho("web2"), s.ServeWho("web3")
	s.Start("lb1", "lb", "--config", file)
	s.UntilTranslates(2, "lb1")
	s.UntilOwnedBy("lb1")
	connections, flows := s.OpenWho("tcp", rig.VIP, 30), s.OpenWho("udp", rig.VIP, 30)
	s.WantWho(connections, rig.VIP.String(), "web1", "web2")
	s.UntilTranslation("lb1", "all is counted", func(tr rig.Translation) bool {
		const datagram = 20 + 8 + 1 // bytes, with the headers
		return tr.NAT.Connections == 60 && tr.NAT.Open == 60 && tr.NAT.BytesIn > 30*datagram && tr.NAT.BytesOut > 30*datagram
	})

	s.Run("lb1", "drain", "192.168.42.21:7000")
	s.UntilTranslates(1, "lb1")
	s.WantWho(s.OpenWho("tcp", rig.VIP, 10), rig.VIP.String(), "web2")
	s.CheckWho("during a drain", slices.Concat(connections, flows))

	web1.Listener.Close() // it fails its checks, but would go on with its connections
	for _, c := range connections {
		if c.Backend == "web1" {
			c.SetDeadline(time.Now().Add(testenv.Patience))
			if _, err := c.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
				t.Fatalf("an idle connection to a backend that is down: %v, want a reset", err)
			}
		}
	}
	s.Until("web1 gets resets, too", func() (bool, string) { return len(web1.Resets) > 0, "none" })
	for _, c := range flows {
		c.Backend = "web2"
	}
	connections = slices.DeleteFunc(connections, func(c *rig.WhoClient) bool { return c.Backend == "web1" })
	s.CheckWho("after the failure of web1", slices.Concat(connections, flows))

	refused := func(why string, count func(rig.Translation) int) {
		t.Helper()
		// Until the kernel has the new table, a refusal may come from a backend, and is not counted.
		s.UntilTranslation("lb1", "a client is refused "+why+", and that is counted", func(tr rig.Translation) bool {
			_, err := s.AskWho(7)
			return errors.Is(err, syscall.ECONNREFUSED) && count(tr) > 0 && tr.NAT.Connections >= 70
		})
	}
	admitted := func(backend string) {
		t.Helper()
		s.Until(backend+" answers", func() (bool, string) { by, err := s.AskWho(7); return by == backend, fmt.Sprint(by, err) })
	}
	for _, keys := range []string{`allow = ["10.0.0.0/8"]`, "allow = [\"192.168.42.0/24\"]\ndeny = [\"192.168.42.96/28\"]"} {
		reload(rig.TranslationConf("", keys, pool))
		refused("by "+keys, func(tr rig.Translation) int { return tr.NAT.Denied })
		reload(rig.TranslationConf("", `allow = ["192.168.42.100/32"]`, pool))
		admitted("web2")
	}
	s.CheckWho("after reloads", connections)

	web2.Listener.Close()
	admitted("web3")
	web3.Listener.Close()
	s.UntilTranslates(0, "lb1")
	refused("without a backend", func(tr rig.Translation) int { return tr.NAT.NoBackend })

	reload(strings.Replace(rig.TranslationConf("", "", pool), `mode = "nat"`, `mode = "tcp"`, 1))
	wantNoTranslation(s, "lb1")
}

// The backends are on a network of their own, where the group has a second VIP.
func TestTranslationToABackNetwork(t *testing.T) {
	rig.Tagged(t, rig.Short)
	t.Parallel()
	for source, want := range map[string]string{"vip": "10.1.0.1", "10.1.0.1": "10.1.0.1", "client": "192.168.42.100"} {
		t.Run(source, func(t *testing.T) {
			s := rig.NewSiteOn(t, lab.Config{Segments: []string{"lan", "back"}})
			for _, h := range []string{"lb1", "lb2", "web1"} {
				s.Must(s.Hosts[h].Attach("back", netip.MustParsePrefix(fmt.Sprintf("10.1.0.%d/24", rig.Numbers[h]))))
			}
			s.IP("web1", "link set eth0 down")
			if source == "client" {
				s.IP("web1", "route add default via 10.1.0.1")
			}
			s.ServeWho("web1")
			s.Conf = rig.TranslationConf("[[vip]]\naddress = \"10.1.0.1\"", fmt.Sprintf("nat_source = %q", source), `backends = ["10.1.0.21:7000"]`)
			s.StartLB(rig.Balancers...)
			s.UntilTranslates(1, rig.Balancers...)
			active := s.UntilOwnedBy("")
			connections := s.OpenWho("tcp", rig.VIP, 10)
			s.WantWho(slices.Concat(connections, s.OpenWho("udp", rig.VIP, 3)), want, "web1")

			if found, failed := s.Doctor(active); failed || !strings.Contains(fmt.Sprint(found), "10.1.0.1 belongs on eth1") {
				t.Errorf("doctor does not agree with the second VIP: %v", found)
			}

			s.IP("client", "route add 10.1.0.0/24 via "+rig.VIP.String())
			direct, err := s.Client.Dial(t.Context(), "udp", netip.MustParseAddrPort("10.1.0.21:7000"))
			s.Must(err)
			defer direct.Close()
			if by, _, err := (&rig.WhoClient{Conn: direct}).Ask(300 * time.Millisecond); err == nil {
				t.Errorf("the balancer has become a router: %s has answered at its own address", by)
			}

			s.UntilLinked(active)
			active = s.Move(active)
			s.UntilOwnedBy(active)
			s.CheckWho("after a switch", connections)
			s.UntilDrained(rig.Other(active))
			s.UntilLinked(active)
			s.Power(active, false)
			s.CheckWho("after a power loss", connections)
		})
	}
}

// The backend passes its health check, but translated clients do not get through. The status says so, and stops saying so
// when the fault is gone.
func TestABrokenTranslationIsReported(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct{ name, host, rule, remedy, want string }{
		{"the balancer's firewall", "lb1", "type filter hook forward priority 0; policy drop;", "ct status dnat accept", "do not leave this host"},
		{"the backend's firewall", "web1", "type filter hook input priority 0; ip saddr 192.168.42.42 drop;", "accept", "no answer to connections from 192.168.42.42"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			s := rig.NewSite(t)
			s.Conf = rig.TranslationConf("", "", `backends = ["192.168.42.21:7000"]`)
			s.ServeWho("web1")
			s.RunNft(tc.host, "add table inet firewall { chain wall { "+tc.rule+" }; }")
			s.StartLB("lb1")
			s.UntilTranslates(1, "lb1")
			s.UntilOwnedBy("lb1")
			for range 3 {
				go func() {
					if c, err := s.Client.Dial(t.Context(), "tcp", netip.AddrPortFrom(rig.VIP, 7)); err == nil {
						c.Close()
					}
				}()
			}
			said := func(tr rig.Translation) string { return tr.Warnings + tr.Problems["static 192.168.42.21:7000"] }
			s.UntilTranslation("lb1", "the problem is reported", func(tr rig.Translation) bool { return strings.Contains(said(tr), tc.want) })
			if found, _ := s.Doctor("lb1"); !strings.Contains(fmt.Sprint(found), tc.want) {
				t.Errorf("doctor does not name it: %v", found)
			}
			s.RunNft(tc.host, "insert rule inet firewall wall "+tc.remedy)
			s.OpenWho("tcp", rig.VIP, 1)
			s.UntilTranslation("lb1", "the report ends", func(tr rig.Translation) bool { return said(tr) == "" })
		})
	}
}

// All frontends that a configuration may have translate, one of them with the longest lists of clients. With spread, the
// tables towards the other balancer leave their packets alone.
func TestAllFrontendsTranslateBesideSpread(t *testing.T) {
	s := rig.NewSite(t)
	allow, deny := []string{`"192.168.42.100/32"`}, []string{`"192.168.42.101/32"`}
	for i := range 999 {
		allow, deny = append(allow, fmt.Sprintf(`"10.%d.%d.0/24"`, i/256, i%256)), append(deny, fmt.Sprintf(`"fd00:%x::/32"`, i))
	}
	s.Conf = rig.TranslationConf("spread = true", fmt.Sprintf("allow = [%s]\ndeny = [%s]", strings.Join(allow, ","), strings.Join(deny, ",")),
		"policy = \"hash\"\n"+`backends = ["192.168.42.21:7000", "192.168.42.22:7000"]`)
	s.Conf += "[[frontend]]\nlisten = \":80\"\nmode = \"tcp\"\npool = \"echo\"\n"
	const firstPort, ports = 2000, 254
	for i := range ports {
		s.Conf += fmt.Sprintf("[[frontend]]\nlisten = \":%d\"\npool = \"echo\"\n", firstPort+i) + rig.Mode("nat")
	}
	s.ServeWho("web1")
	s.ServeWho("web2")
	s.StartLB(rig.Balancers...)
	active := s.UntilOwnedBy("")
	s.UntilSpread(active)
	for i := range uint16(ports) {
		s.Until("each port is translated", func() (bool, string) {
			by, err := s.AskWho(firstPort + i)
			return err == nil, fmt.Sprint(firstPort+i, by, err)
		})
	}
	s.UntilTranslation(active, "both backends are up", func(tr rig.Translation) bool { return len(tr.Backends) == 2 })
	s.Until("with a hash of the address, one backend gets all of a client's connections", func() (bool, string) {
		all := s.OpenWho("tcp", rig.VIP, 20)
		return !slices.ContainsFunc(all, func(c *rig.WhoClient) bool { return c.Backend != all[0].Backend || c.Source != rig.VIP.String() }), "both do"
	})
}

// flushConntrack deletes all tracked connections of the calling thread's network namespace.
func flushConntrack() error {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.NETLINK_NETFILTER)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	const ctDelete, length = 2, unix.SizeofNlMsghdr + 4 // IPCTNL_MSG_CT_DELETE, with an empty nfgenmsg
	request := make([]byte, length)
	if _, err := binary.Encode(request, binary.NativeEndian, unix.NlMsghdr{
		Len: length, Type: unix.NFNL_SUBSYS_CTNETLINK<<8 | ctDelete, Flags: unix.NLM_F_REQUEST,
	}); err != nil {
		return err
	}
	return unix.Sendto(fd, request, 0, &unix.SockaddrNetlink{Family: unix.AF_NETLINK})
}

// The balancer forgets a connection, as if its copy had not come yet. The backend speaks first, and gets no reset. The
// client's next segment restores the connection.
func TestAForgottenTranslationIsRestoredWithoutAReset(t *testing.T) {
	s := rig.NewSite(t)
	s.Conf = rig.TranslationConf("", "", `backends = ["192.168.42.21:7000"]`)
	l, err := s.Hosts["web1"].Listen("tcp", netip.MustParseAddrPort("192.168.42.21:7000"))
	s.Must(err)
	defer l.Close()
	s.StartLB("lb1")
	s.UntilTranslates(1, "lb1")
	s.UntilOwnedBy("lb1")
	client, err := s.Client.Dial(t.Context(), "tcp", netip.AddrPortFrom(rig.VIP, 7))
	s.Must(err)
	defer client.Close()
	var backend net.Conn
	for backend == nil || !strings.HasPrefix(backend.RemoteAddr().String(), rig.VIP.String()) { // the others are health checks
		backend, err = l.Accept()
		s.Must(err)
		defer backend.Close()
	}
	s.Must(s.Hosts["lb1"].Do(flushConntrack))
	s.UntilTranslation("lb1", "it is forgotten", func(tr rig.Translation) bool { return tr.NAT.Connections == 1 && tr.NAT.Open == 0 })
	for _, c := range []net.Conn{backend, client} {
		c.SetDeadline(time.Now().Add(testenv.Patience))
		_, err := fmt.Fprintln(c, "hello")
		s.Must(err)
	}
	for name, c := range map[string]net.Conn{"backend": backend, "client": client} {
		if line, err := bufio.NewReader(c).ReadString('\n'); line != "hello\n" {
			t.Errorf("the %s has read %q, %v", name, line, err)
		}
	}
}

func TestTranslationGoesOnWhileARestartedProxyChecks(t *testing.T) {
	s := rig.NewSite(t)
	s.ServeWho("web1")
	s.ServeWho("web2")
	conf := rig.TranslationConf("", "", `backends = ["192.168.42.21:7000", "192.168.42.22:7000"]`)
	s.Configured("lb1", strings.Replace(conf, "tcp = true", `command = ["/bin/sleep", "0.5"]`, 1))
	s.UntilTranslates(2, "lb1")
	s.UntilOwnedBy("lb1")
	const serves = "serving=true"
	before := strings.Count(s.Logs["lb1"].String(), serves)
	s.Kill(s.Process("lb1", "proxy"))
	s.Until("the next proxy serves", func() (bool, string) {
		if _, err := s.AskWho(7); err != nil {
			t.Fatalf("a new connection: %v", err)
		}
		out := s.Logs["lb1"].String()
		return strings.Count(out, serves) > before, out
	})
	s.Run("lb1", "drain", "192.168.42.21:7000") // the kernel follows that proxy
	s.UntilTranslates(1, "lb1")
}
