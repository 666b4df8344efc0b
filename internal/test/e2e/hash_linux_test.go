package e2e

import (
	"bufio"
	"fmt"
	"net"
	"net/netip"
	"testing"
)

// hashConf hashes clients to three hosts. The ports 7 and 8 are translated, and the proxy relays 9 and 10. Pool echo is at
// port 7000 of the hosts, and pool data at port 7001.
func hashConf() string {
	return translationConf("", "", `policy = "hash"
backends = ["192.168.42.21:7000", "192.168.42.22:7000", "192.168.42.23:7000"]`) + `
[[frontend]]
listen = ":8"
mode = "nat"
pool = "data"
[[frontend]]
listen = ":9"
mode = "tcp"
pool = "data"
[[frontend]]
listen = ":10"
mode = "udp"
pool = "echo"
[pool.data]
policy = "hash"
backends = ["192.168.42.21:7001 nocheck", "192.168.42.22:7001 nocheck", "192.168.42.23:7001 nocheck"]
`
}

// startHashed starts the servers and balancers of hashConf, and returns the addresses of some clients.
func (s *site) startHashed() []netip.Addr {
	s.t.Helper()
	s.conf = hashConf()
	for _, host := range []string{"web1", "web2", "web3"} {
		s.serveWho(host)
		l, err := s.hosts[host].Listen("tcp", netip.AddrPortFrom(netip.IPv4Unspecified(), 7001))
		s.must(err)
		s.t.Cleanup(func() { l.Close() })
		go func() {
			for c, err := l.Accept(); err == nil; c, err = l.Accept() {
				go func() {
					defer c.Close()
					for lines := bufio.NewScanner(c); lines.Scan(); {
						fmt.Fprintln(c, host, "anybody")
					}
				}()
			}
		}()
	}
	s.startLB(balancers...)
	s.untilTranslates(3, balancers...)
	s.untilLinked(s.untilOwnedBy(""))
	return s.addresses("192.168.42.%d", 24)
}

// openWhoFrom opens a connection or a flow to a port of the VIP from each address.
func (s *site) openWhoFrom(network string, port uint16, clients []netip.Addr) (all []*whoClient) {
	s.t.Helper()
	for _, from := range clients {
		d := net.Dialer{LocalAddr: &net.TCPAddr{IP: from.AsSlice()}}
		if network == "udp" {
			d.LocalAddr = &net.UDPAddr{IP: from.AsSlice()}
		}
		conn, err := s.client.DialWith(s.t.Context(), d, network, netip.AddrPortFrom(vip, port))
		s.must(err)
		all = append(all, s.newWhoClient(conn))
	}
	return all
}

func TestAHashedClientMeetsTheSameHostAtEachPort(t *testing.T) {
	s := newSite(t)
	clients := s.startHashed()
	for mode, ports := range map[string][2][]*whoClient{
		"in the kernel": {s.openWhoFrom("udp", 7, clients), s.openWhoFrom("tcp", 8, clients)},
		"in the proxy":  {s.openWhoFrom("udp", 10, clients), s.openWhoFrom("tcp", 9, clients)},
	} {
		hosts := map[string]bool{}
		for i, client := range clients {
			a, b := ports[0][i].backend, ports[1][i].backend
			if hosts[a] = true; a != b {
				t.Errorf("%s, %v meets %s and %s", mode, client, a, b)
			}
		}
		if len(hosts) != 3 {
			t.Errorf("%s, the clients meet only %v", mode, hosts)
		}
	}
}

// Two versions may hash a client to different hosts. Its open connections stay where they are all the same.
func mixedHashes(s *site, old string) {
	clients := s.startHashed()
	active := s.untilOwnedBy("")
	var translated []*whoClient
	open := func() {
		translated = append(append(translated, s.openWhoFrom("tcp", 7, clients)...), s.openWhoFrom("udp", 7, clients)...)
	}
	for range 2 {
		open()
		relayed := s.openWhoFrom("tcp", 9, clients)
		s.untilLinked(active)
		active = s.move(active)
		s.untilOwnedBy(active)
		s.checkWho("after a handover", append(relayed, translated...))
		for _, c := range relayed {
			c.Close()
		}
		s.untilDrained(other(active))
	}
	for range 2 {
		open()
		s.until("the backup has all copies", func() (bool, string) {
			st, err := (&pushSite{site: s}).copiesOn(other(active))
			return st.Copies.InStep && st.Copies.Entries >= len(translated), fmt.Sprintf("%+v, %v", st, err)
		})
		active = losePower(s, active, func() { s.checkWho("after a power loss", translated) })
	}
	upgradeAndRollBack(s, old, func() {
		s.untilTranslates(3, balancers...)
		s.checkWho("after a change of version", translated)
		open()
	})
}
