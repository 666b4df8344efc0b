package handover

import (
	"bufio"
	"fmt"
	"net"
	"net/netip"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

// hashConf hashes clients to three hosts. The ports 7 and 8 are translated, and the proxy relays 9 and 10. Pool echo is at
// port 7000 of the hosts, and pool data at port 7001.
func hashConf() string {
	return rig.TranslationConf("", "", `policy = "hash"
backends = ["192.168.42.21:7000", "192.168.42.22:7000", "192.168.42.23:7000"]`) + `
[[frontend]]
listen = ":8"
mode = "nat"
protocol = "both"
allow = ["0.0.0.0/0", "::/0"]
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
func startHashed(s *rig.Site) []netip.Addr {
	s.T.Helper()
	s.Conf = hashConf()
	for _, host := range []string{"web1", "web2", "web3"} {
		s.ServeWho(host)
		l, err := s.Hosts[host].Listen("tcp", netip.AddrPortFrom(netip.IPv4Unspecified(), 7001))
		s.Must(err)
		s.T.Cleanup(func() { l.Close() })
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
	s.StartLB(rig.Balancers...)
	s.UntilTranslates(3, rig.Balancers...)
	s.UntilLinked(s.UntilOwnedBy(""))
	return s.Addresses("192.168.42.%d", 24)
}

// openWhoFrom opens a connection or a flow to a port of the VIP from each address.
func openWhoFrom(s *rig.Site, network string, port uint16, clients []netip.Addr) (all []*rig.WhoClient) {
	s.T.Helper()
	for _, from := range clients {
		d := net.Dialer{LocalAddr: &net.TCPAddr{IP: from.AsSlice()}}
		if network == "udp" {
			d.LocalAddr = &net.UDPAddr{IP: from.AsSlice()}
		}
		conn, err := s.Client.DialWith(s.T.Context(), d, network, netip.AddrPortFrom(rig.VIP, port))
		s.Must(err)
		all = append(all, s.NewWhoClient(conn))
	}
	return all
}

func TestAHashedClientMeetsTheSameHostAtEachPort(t *testing.T) {
	s := rig.NewSite(t)
	clients := startHashed(s)
	for mode, ports := range map[string][2][]*rig.WhoClient{
		"in the kernel": {openWhoFrom(s, "udp", 7, clients), openWhoFrom(s, "tcp", 8, clients)},
		"in the proxy":  {openWhoFrom(s, "udp", 10, clients), openWhoFrom(s, "tcp", 9, clients)},
	} {
		hosts := map[string]bool{}
		for i, client := range clients {
			a, b := ports[0][i].Backend, ports[1][i].Backend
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
func mixedHashes(s *rig.Site, old string) {
	clients := startHashed(s)
	active := s.UntilOwnedBy("")
	var translated []*rig.WhoClient
	open := func() {
		translated = append(append(translated, openWhoFrom(s, "tcp", 7, clients)...), openWhoFrom(s, "udp", 7, clients)...)
	}
	for range 2 {
		open()
		relayed := openWhoFrom(s, "tcp", 9, clients)
		s.UntilLinked(active)
		active = s.Move(active)
		s.UntilOwnedBy(active)
		s.CheckWho("after a handover", append(relayed, translated...))
		for _, c := range relayed {
			c.Close()
		}
		s.UntilDrained(rig.Other(active))
	}
	for range 2 {
		open()
		s.Until("the backup has all copies", func() (bool, string) {
			st, err := s.CopiesOn(rig.Other(active))
			return st.Copies.InStep && st.Copies.Entries >= len(translated), fmt.Sprintf("%+v, %v", st, err)
		})
		active = s.LosePower(active, func() { s.CheckWho("after a power loss", translated) })
	}
	upgradeAndRollBack(s, old, func() {
		s.UntilTranslates(3, rig.Balancers...)
		s.CheckWho("after a change of version", translated)
		open()
	})
}
