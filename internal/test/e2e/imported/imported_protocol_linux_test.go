package imported

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

// IPVS takes only the protocol that a virtual server names. The other one belongs to the director's own host.
func TestAnImportedVirtualServerOpensOnlyItsProtocol(t *testing.T) {
	rig.Tagged(t, rig.Short)
	for _, kind := range []string{"NAT", "DR"} {
		t.Run(kind, func(t *testing.T) {
			s := rig.NewSite(t)
			if kind == "DR" {
				s.Must(s.Hosts["web1"].Do(func() error { return os.WriteFile("/proc/sys/net/ipv4/conf/all/arp_ignore", []byte("1"), 0) }))
				s.Must(s.Hosts["web1"].Do(func() error { return os.WriteFile("/proc/sys/net/ipv4/conf/all/arp_announce", []byte("2"), 0) }))
				s.IP("web1", "address add 192.168.42.42/32 dev lo")
			}
			old := "vrrp_instance web {\n interface eth0\n virtual_ipaddress {\n  192.168.42.42\n }\n}\n"
			for _, service := range []struct {
				port     uint16
				protocol string
			}{{3000, "TCP"}, {3001, "UDP"}, {3002, "TCP"}, {3002, "UDP"}} {
				old += fmt.Sprintf("virtual_server 192.168.42.42 %d {\n lb_kind %s\n protocol %s\n real_server 192.168.42.21 %[1]d {\n }\n}\n", service.port, kind, service.protocol)
			}
			for port := uint16(3000); port <= 3002; port++ {
				answerWithName(s, "web1", port)
				answerWithName(s, "lb1", port)
			}
			// The server is on the client's segment, so it has to see the VIP.
			conf := rig.SlowAdverts(strings.ReplaceAll(importKeepalived(s, t.TempDir(), old), "nat_source = \"client\"\n", ""))
			file := filepath.Join(t.TempDir(), "tandem.toml")
			rig.Write(t, file, conf)
			s.Start("lb1", "lb", "--config", file)
			s.UntilState("lb1", "active")
			s.Until("each protocol reaches its own host", func() (bool, string) {
				var got []string
				for port := uint16(3000); port <= 3002; port++ {
					got = append(got, nameOverTCP(s, port)+"/"+nameOverUDP(s, port))
				}
				return fmt.Sprint(got) == "[web1/lb1 lb1/web1 web1/web1]", fmt.Sprint(got)
			})

			// A reload that closes a protocol also ends its flows.
			rig.Write(t, file, strings.Replace(conf, `protocol = "both"`, `protocol = "tcp"`, 1))
			s.Run("lb1", "reload")
			s.Until("only TCP reaches the server", func() (bool, string) {
				got := nameOverTCP(s, 3002) + "/" + nameOverUDP(s, 3002)
				return got == "web1/lb1", got
			})
		})
	}
}

// answerWithName makes a host answer each connection and each datagram at a port with its name.
func answerWithName(s *rig.Site, host string, port uint16) {
	s.T.Helper()
	at := netip.AddrPortFrom(netip.IPv4Unspecified(), port)
	listener, err := s.Hosts[host].Listen("tcp", at)
	s.Must(err)
	datagrams, err := s.Hosts[host].ListenPacket("udp", at)
	s.Must(err)
	s.T.Cleanup(func() { listener.Close(); datagrams.Close() })
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			io.WriteString(conn, host)
			conn.Close()
		}
	}()
	go func() {
		buf := make([]byte, 64)
		for _, from, err := datagrams.ReadFrom(buf); err == nil; _, from, err = datagrams.ReadFrom(buf) {
			datagrams.WriteTo([]byte(host), from)
		}
	}()
}

// nameOverTCP returns the answer to a connection to a port of the VIP, or an error's text.
func nameOverTCP(s *rig.Site, port uint16) string {
	ctx, cancel := context.WithTimeout(s.T.Context(), time.Second)
	defer cancel()
	conn, err := s.Client.Dial(ctx, "tcp", netip.AddrPortFrom(rig.VIP, port))
	if err != nil {
		return err.Error()
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(time.Second))
	name, _ := io.ReadAll(conn)
	return string(name)
}

// nameOverUDP returns the answer to a datagram for a port of the VIP, from whichever address it comes. All
// datagrams for one port are one flow.
func nameOverUDP(s *rig.Site, port uint16) string {
	conn, err := s.Client.ListenPacket("udp", netip.AddrPortFrom(rig.AddrOf("client"), port))
	s.Must(err)
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(time.Second))
	conn.WriteTo([]byte("?"), net.UDPAddrFromAddrPort(netip.AddrPortFrom(rig.VIP, port)))
	buf := make([]byte, 64)
	n, _, _ := conn.ReadFrom(buf)
	return string(buf[:n])
}
