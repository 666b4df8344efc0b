package e2e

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
)

// translationConf translates port 7 of the VIPs to port 7000 of the backends. It takes more VIPs, more keys of the
// frontend, and the keys of the pool.
func translationConf(vips, frontend, pool string) string {
	return slowAdverts(fmt.Sprintf(`
[cluster]
join = ["192.168.42.11", "192.168.42.12"]
[[vip]]
address = "192.168.42.42"
%s
[[frontend]]
listen = ":7"
mode = "nat"
pool = "echo"
%s
[pool.echo]
%s
[pool.echo.check]
tcp = true
interval = "200ms"
timeout = "3s"
`, vips, frontend, pool))
}

// wantNoTranslation fails if a host has a table for translation, or forwards.
func wantNoTranslation(s *site, lb string) {
	s.t.Helper()
	s.until(lb+" has cleaned up", func() (bool, string) {
		tables, forwards := s.runNft(lb, "list", "tables"), s.netSysctl(lb, "ipv4/conf/eth0/forwarding")
		return !strings.Contains(tables, "tandem_nat") && forwards == "0", tables + "forwarding: " + forwards
	})
}

func TestTranslatedConnectionsOutliveASwitchAndTheirKeeper(t *testing.T) {
	s := newSite(t)
	s.conf = translationConf("[[vip]]\naddress = \"fd42::42\"", "", `backends = ["192.168.42.21:7000", "192.168.42.22:7000", "[fd42::15]:7000", "[fd42::16]:7000"]`)
	s.serveWho("web1")
	s.serveWho("web2")
	for _, lb := range balancers {
		if _, err := os.Stat("/proc/sys/net/ipv6/conf/all/force_forwarding"); err != nil { // before Linux 6.17
			s.netSysctl(lb, "ipv6/conf/all/forwarding", "1")
		}
	}
	s.startLB(balancers...)
	s.untilTranslates(4, balancers...)
	active := s.untilOwnedBy("")
	var connections []*whoClient
	for _, to := range []netip.Addr{vip, vip6} {
		s.wantWho(s.openWho("udp", to, 30), to.String(), "web1", "web2")
		opened := s.openWho("tcp", to, 30)
		s.wantWho(opened, to.String(), "web1", "web2")
		connections = append(connections, opened...)
	}
	s.untilLinked(active)
	active = s.move(active)
	s.untilOwnedBy(active)
	s.checkWho("after a switch", connections)
	s.untilDrained(other(active))

	s.signal(other(active), syscall.SIGTERM)
	s.must(s.ended(other(active)))
	wantNoTranslation(s, other(active))
	s.killKeeper(active)
	s.checkWho("without a keeper", connections)
	s.startLB(active)
	s.untilOwnedBy(active)
	s.until("the new keeper has replaced the table", func() (bool, string) {
		st, err := s.status(active)
		tables := s.tables(active)
		return err == nil && len(st.Groups) > 0 && len(st.Groups[0].Forwards) > 0 && strings.Count(tables, "tandem_nat") == 1, fmt.Sprint(tables, err)
	})
	s.checkWho("with a new keeper", connections)
	s.signal(active, syscall.SIGKILL)
	s.ended(active)
	s.run(active, "release")
	wantNoTranslation(s, active)
}

func TestTranslationFollowsThePoolAndCounts(t *testing.T) {
	s := newSite(t)
	const pool = `backends = ["192.168.42.21:7000", "192.168.42.22:7000", "192.168.42.23:7000 backup"]` + "\nclose_on_down = true"
	file := filepath.Join(t.TempDir(), "tandem.toml")
	reload := func(conf string) { write(t, file, conf); s.run("lb1", "reload") }
	write(t, file, translationConf("", "", pool))
	web1, web2, web3 := s.serveWho("web1"), s.serveWho("web2"), s.serveWho("web3")
	s.start("lb1", "lb", "--config", file)
	s.untilTranslates(2, "lb1")
	s.untilOwnedBy("lb1")
	connections, flows := s.openWho("tcp", vip, 30), s.openWho("udp", vip, 30)
	s.wantWho(connections, vip.String(), "web1", "web2")
	s.untilTranslation("lb1", "all is counted", func(tr translation) bool {
		const datagram = 20 + 8 + 1 // bytes, with the headers
		return tr.NAT.Connections == 60 && tr.NAT.Open == 60 && tr.NAT.BytesIn > 30*datagram && tr.NAT.BytesOut > 30*datagram
	})

	s.run("lb1", "drain", "192.168.42.21:7000")
	s.untilTranslates(1, "lb1")
	s.wantWho(s.openWho("tcp", vip, 10), vip.String(), "web2")
	s.checkWho("during a drain", slices.Concat(connections, flows))

	web1.listener.Close() // it fails its checks, but would go on with its connections
	for _, c := range connections {
		if c.backend == "web1" {
			c.SetDeadline(time.Now().Add(patience))
			if _, err := c.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
				t.Fatalf("an idle connection to a backend that is down: %v, want a reset", err)
			}
		}
	}
	s.until("web1 gets resets, too", func() (bool, string) { return len(web1.resets) > 0, "none" })
	for _, c := range flows {
		c.backend = "web2"
	}
	connections = slices.DeleteFunc(connections, func(c *whoClient) bool { return c.backend == "web1" })
	s.checkWho("after the failure of web1", slices.Concat(connections, flows))

	refused := func(why string, count func(translation) int) {
		t.Helper()
		// Until the kernel has the new table, a refusal may come from a backend, and is not counted.
		s.untilTranslation("lb1", "a client is refused "+why+", and that is counted", func(tr translation) bool {
			_, err := s.askWho(7)
			return errors.Is(err, syscall.ECONNREFUSED) && count(tr) > 0 && tr.NAT.Connections >= 70
		})
	}
	admitted := func(backend string) {
		t.Helper()
		s.until(backend+" answers", func() (bool, string) { by, err := s.askWho(7); return by == backend, fmt.Sprint(by, err) })
	}
	for _, keys := range []string{`allow = ["10.0.0.0/8"]`, "allow = [\"192.168.42.0/24\"]\ndeny = [\"192.168.42.96/28\"]"} {
		reload(translationConf("", keys, pool))
		refused("by "+keys, func(tr translation) int { return tr.NAT.Denied })
		reload(translationConf("", `allow = ["192.168.42.100/32"]`, pool))
		admitted("web2")
	}
	s.checkWho("after reloads", connections)

	web2.listener.Close()
	admitted("web3")
	web3.listener.Close()
	s.untilTranslates(0, "lb1")
	refused("without a backend", func(tr translation) int { return tr.NAT.NoBackend })

	reload(strings.Replace(translationConf("", "", pool), `mode = "nat"`, `mode = "tcp"`, 1))
	wantNoTranslation(s, "lb1")
}

// The backends are on a network of their own, where the group has a second VIP.
func TestTranslationToABackNetwork(t *testing.T) {
	t.Parallel()
	for source, want := range map[string]string{"vip": "10.1.0.1", "10.1.0.1": "10.1.0.1", "client": "192.168.42.100"} {
		t.Run(source, func(t *testing.T) {
			s := newSiteOn(t, lab.Config{Segments: []string{"lan", "back"}})
			for _, h := range []string{"lb1", "lb2", "web1"} {
				s.must(s.hosts[h].Attach("back", netip.MustParsePrefix(fmt.Sprintf("10.1.0.%d/24", numbers[h]))))
			}
			s.ip("web1", "link set eth0 down")
			if source == "client" {
				s.ip("web1", "route add default via 10.1.0.1")
			}
			s.serveWho("web1")
			s.conf = translationConf("[[vip]]\naddress = \"10.1.0.1\"", fmt.Sprintf("nat_source = %q", source), `backends = ["10.1.0.21:7000"]`)
			s.startLB(balancers...)
			s.untilTranslates(1, balancers...)
			active := s.untilOwnedBy("")
			connections := s.openWho("tcp", vip, 10)
			s.wantWho(slices.Concat(connections, s.openWho("udp", vip, 3)), want, "web1")

			if found, failed := s.doctor(active); failed || !strings.Contains(fmt.Sprint(found), "10.1.0.1 belongs on eth1") {
				t.Errorf("doctor does not agree with the second VIP: %v", found)
			}

			s.ip("client", "route add 10.1.0.0/24 via "+vip.String())
			direct, err := s.client.Dial(t.Context(), "udp", netip.MustParseAddrPort("10.1.0.21:7000"))
			s.must(err)
			defer direct.Close()
			if by, _, err := (&whoClient{Conn: direct}).ask(300 * time.Millisecond); err == nil {
				t.Errorf("the balancer has become a router: %s has answered at its own address", by)
			}

			s.untilLinked(active)
			active = s.move(active)
			s.untilOwnedBy(active)
			s.checkWho("after a switch", connections)
			s.untilDrained(other(active))
			s.untilLinked(active)
			s.power(active, false)
			s.checkWho("after a power loss", connections)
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
			s := newSite(t)
			s.conf = translationConf("", "", `backends = ["192.168.42.21:7000"]`)
			s.serveWho("web1")
			s.runNft(tc.host, "add table inet firewall { chain wall { "+tc.rule+" }; }")
			s.startLB("lb1")
			s.untilTranslates(1, "lb1")
			s.untilOwnedBy("lb1")
			for range 3 {
				go func() {
					if c, err := s.client.Dial(t.Context(), "tcp", netip.AddrPortFrom(vip, 7)); err == nil {
						c.Close()
					}
				}()
			}
			said := func(tr translation) string { return tr.Warnings + tr.Problems["static 192.168.42.21:7000"] }
			s.untilTranslation("lb1", "the problem is reported", func(tr translation) bool { return strings.Contains(said(tr), tc.want) })
			if found, _ := s.doctor("lb1"); !strings.Contains(fmt.Sprint(found), tc.want) {
				t.Errorf("doctor does not name it: %v", found)
			}
			s.runNft(tc.host, "insert rule inet firewall wall "+tc.remedy)
			s.openWho("tcp", vip, 1)
			s.untilTranslation("lb1", "the report ends", func(tr translation) bool { return said(tr) == "" })
		})
	}
}

// All frontends that a configuration may have translate, one of them with the longest lists of clients. With spread, the
// tables towards the other balancer leave their packets alone.
func TestAllFrontendsTranslateBesideSpread(t *testing.T) {
	s := newSite(t)
	allow, deny := []string{`"192.168.42.100/32"`}, []string{`"192.168.42.101/32"`}
	for i := range 999 {
		allow, deny = append(allow, fmt.Sprintf(`"10.%d.%d.0/24"`, i/256, i%256)), append(deny, fmt.Sprintf(`"fd00:%x::/32"`, i))
	}
	s.conf = translationConf("spread = true", fmt.Sprintf("allow = [%s]\ndeny = [%s]", strings.Join(allow, ","), strings.Join(deny, ",")),
		"policy = \"hash\"\n"+`backends = ["192.168.42.21:7000", "192.168.42.22:7000"]`)
	s.conf += "[[frontend]]\nlisten = \":80\"\nmode = \"tcp\"\npool = \"echo\"\n"
	const firstPort, ports = 2000, 254
	for i := range ports {
		s.conf += fmt.Sprintf("[[frontend]]\nlisten = \":%d\"\nmode = \"nat\"\npool = \"echo\"\n", firstPort+i)
	}
	s.serveWho("web1")
	s.serveWho("web2")
	s.startLB(balancers...)
	active := s.untilOwnedBy("")
	s.untilSpread(active)
	for i := range uint16(ports) {
		s.until("each port is translated", func() (bool, string) {
			by, err := s.askWho(firstPort + i)
			return err == nil, fmt.Sprint(firstPort+i, by, err)
		})
	}
	s.untilTranslation(active, "both backends are up", func(tr translation) bool { return len(tr.Backends) == 2 })
	s.until("with a hash of the address, one backend gets all of a client's connections", func() (bool, string) {
		all := s.openWho("tcp", vip, 20)
		return !slices.ContainsFunc(all, func(c *whoClient) bool { return c.backend != all[0].backend || c.source != vip.String() }), "both do"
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
	s := newSite(t)
	s.conf = translationConf("", "", `backends = ["192.168.42.21:7000"]`)
	l, err := s.hosts["web1"].Listen("tcp", netip.MustParseAddrPort("192.168.42.21:7000"))
	s.must(err)
	defer l.Close()
	s.startLB("lb1")
	s.untilTranslates(1, "lb1")
	s.untilOwnedBy("lb1")
	client, err := s.client.Dial(t.Context(), "tcp", netip.AddrPortFrom(vip, 7))
	s.must(err)
	defer client.Close()
	var backend net.Conn
	for backend == nil || !strings.HasPrefix(backend.RemoteAddr().String(), vip.String()) { // the others are health checks
		backend, err = l.Accept()
		s.must(err)
		defer backend.Close()
	}
	s.must(s.hosts["lb1"].Do(flushConntrack))
	s.untilTranslation("lb1", "it is forgotten", func(tr translation) bool { return tr.NAT.Connections == 1 && tr.NAT.Open == 0 })
	for _, c := range []net.Conn{backend, client} {
		c.SetDeadline(time.Now().Add(patience))
		_, err := fmt.Fprintln(c, "hello")
		s.must(err)
	}
	for name, c := range map[string]net.Conn{"backend": backend, "client": client} {
		if line, err := bufio.NewReader(c).ReadString('\n'); line != "hello\n" {
			t.Errorf("the %s has read %q, %v", name, line, err)
		}
	}
}

func TestTranslationGoesOnWhileARestartedProxyChecks(t *testing.T) {
	s := newSite(t)
	s.serveWho("web1")
	s.serveWho("web2")
	conf := translationConf("", "", `backends = ["192.168.42.21:7000", "192.168.42.22:7000"]`)
	s.configured("lb1", strings.Replace(conf, "tcp = true", `command = ["/bin/sleep", "0.5"]`, 1))
	s.untilTranslates(2, "lb1")
	s.untilOwnedBy("lb1")
	const serves = "serving=true"
	before := strings.Count(s.logs["lb1"].String(), serves)
	s.kill(s.process("lb1", "proxy"))
	s.until("the next proxy serves", func() (bool, string) {
		if _, err := s.askWho(7); err != nil {
			t.Fatalf("a new connection: %v", err)
		}
		out := s.logs["lb1"].String()
		return strings.Count(out, serves) > before, out
	})
	s.run("lb1", "drain", "192.168.42.21:7000") // the kernel follows that proxy
	s.untilTranslates(1, "lb1")
}
