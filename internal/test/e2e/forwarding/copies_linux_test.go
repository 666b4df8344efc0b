package forwarding

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// copiesConf translates port 3000 of both VIPs to port 4000 of web1.
const copiesConf = `
[[vip]]
address = "fd42::42"
[[frontend]]
listen = ":3000"
mode = "nat"
protocol = "both"
allow = ["0.0.0.0/0", "::/0"]
pool = "pushers"
idle_timeout = "10m"
[pool.pushers]
backends = ["192.168.42.21:4000 nocheck", "[fd42::15]:4000 nocheck"]
`

// pushed is a connection or a flow of datagrams on which only the server speaks. A balancer cannot rebuild its entry from
// the server's packets, so it lives only as long as the active has the entry.
type pushed struct {
	client net.Conn
	send   func([]byte) error
	close  func() error // at the server; nil for datagrams
}

// pushSite is a site with such connections.
type pushSite struct {
	*rig.Site
	tcp   map[netip.Addr]net.Listener // by VIP
	udp   map[netip.Addr]net.PacketConn
	open  []pushed
	round byte
}

func newPushSite(t *testing.T) *pushSite {
	s := &pushSite{Site: rig.NewSite(t), tcp: map[netip.Addr]net.Listener{}, udp: map[netip.Addr]net.PacketConn{}}
	s.Conf = rig.PairConf("") + copiesConf
	for i, v := range []netip.Addr{rig.VIP, rig.VIP6} {
		at := netip.AddrPortFrom(rig.Place("web1").Addrs[i].Addr(), 4000)
		l, err := s.Hosts["web1"].Listen("tcp", at)
		s.Must(err)
		p, err := s.Hosts["web1"].ListenPacket("udp", at)
		s.Must(err)
		t.Cleanup(func() { l.Close(); p.Close() })
		s.tcp[v], s.udp[v] = l, p
	}
	return s
}

// boot starts a balancer on a host that forwards IPv6, which Tandem cannot turn on by itself with every kernel.
func (s *pushSite) boot(lb string) {
	s.T.Helper()
	s.Must(s.Hosts[lb].Do(func() error { return os.WriteFile("/proc/sys/net/ipv6/conf/all/forwarding", []byte("1"), 0) }))
	s.StartLB(lb)
}

// connect opens n connections and n flows to each VIP.
func (s *pushSite) connect(n int) {
	s.T.Helper()
	for _, v := range []netip.Addr{rig.VIP, rig.VIP6} {
		for range n {
			var client net.Conn
			s.Until("a client connects", func() (bool, string) {
				var err error
				client, err = s.Client.Dial(s.T.Context(), "tcp", netip.AddrPortFrom(v, 3000))
				return err == nil, fmt.Sprint(err)
			})
			s.Must(s.tcp[v].(*net.TCPListener).SetDeadline(time.Now().Add(testenv.Patience)))
			server, err := s.tcp[v].Accept()
			s.Must(err)
			s.Must(client.(*net.TCPConn).SetKeepAlive(false)) // a probe would rebuild the entry
			datagrams, err := s.Client.Dial(s.T.Context(), "udp", netip.AddrPortFrom(v, 3000))
			s.Must(err)
			s.T.Cleanup(func() { client.Close(); server.Close(); datagrams.Close() })
			var from net.Addr
			s.Until("a datagram arrives", func() (bool, string) {
				name := []byte(datagrams.LocalAddr().String())
				datagrams.Write(name)
				s.udp[v].SetReadDeadline(time.Now().Add(time.Second))
				for got := make([]byte, 100); ; {
					n, addr, err := s.udp[v].ReadFrom(got)
					if from = addr; err != nil || bytes.Equal(got[:n], name) {
						return err == nil, fmt.Sprint(err)
					}
				}
			})
			s.open = append(s.open,
				pushed{client, func(b []byte) error { _, err := server.Write(b); return err }, server.Close},
				pushed{datagrams, func(b []byte) error { _, err := s.udp[v].WriteTo(b, from); return err }, nil})
		}
	}
}

// push makes the server speak on all of them. A connection gets more than a window, so that a balancer which has not seen
// it no longer knows where the window is.
func (s *pushSite) push(when string) {
	s.T.Helper()
	s.round++
	for i, p := range s.open {
		if p.close == nil {
			s.Until(fmt.Sprintf("flow %d gets a datagram %s", i, when), func() (bool, string) {
				s.Must(p.send([]byte{s.round}))
				p.client.SetReadDeadline(time.Now().Add(200 * time.Millisecond))
				got := []byte{0}
				_, err := p.client.Read(got)
				return err == nil && got[0] == s.round, fmt.Sprint(got, err)
			})
			continue
		}
		want := bytes.Repeat([]byte{s.round}, 1<<20)
		go p.send(want) // a failure shows at the client
		got := make([]byte, len(want))
		p.client.SetReadDeadline(time.Now().Add(testenv.Patience))
		if _, err := io.ReadFull(p.client, got); err != nil || !bytes.Equal(got, want) {
			s.T.Fatalf("connection %d to %v is lost %s: %v", i, p.client.RemoteAddr(), when, err)
		}
	}
}

// untilCopied waits until one balancer is a standby that is ready and has a copy of exactly what is open, and returns both.
func (s *pushSite) untilCopied() (active, standby string) {
	s.T.Helper()
	s.Until(fmt.Sprintf("the standby has %d copies", len(s.open)), func() (bool, string) {
		active = s.UntilOwnedBy("")
		st, err := s.CopiesOn(rig.Other(active))
		c := st.Copies
		return st.State == "backup" && st.CannotServe == "" && c.InStep && c.Entries == len(s.open) && c.Failed == 0, fmt.Sprintf("%+v, %v", st, err)
	})
	return active, rig.Other(active)
}

func TestCopiedConnectionsSurviveFailoversThereAndBack(t *testing.T) {
	rig.Tagged(t, rig.Smoke)
	s := newPushSite(t)
	s.boot("lb1")
	s.UntilOwnedBy("lb1")
	s.connect(3) // these reach lb2 with the whole table
	s.boot("lb2")
	for range 2 {
		s.untilCopied()
		s.connect(1) // these reach the standby one by one
		active, _ := s.untilCopied()
		s.Power(active, false)
		s.push("after a power loss")
		s.Power(active, true)
		s.boot(active)
	}
	for range 2 { // the former active keeps its entries, with the windows of that time
		s.untilCopied()
		s.connect(1)
		active, standby := s.untilCopied()
		s.Until("the VIP is handed over", func() (bool, string) {
			out, err := s.Tandem(active, "handover", "--to", standby)
			return err == nil || s.Net.Owner() == standby, fmt.Sprint(out, err)
		})
		s.UntilOwnedBy(standby)
		s.push("after a planned switch")
	}
	s.Until("the kernel keeps the silent connections for as long as the frontend says", func() (bool, string) {
		for _, e := range s.Entries(s.UntilOwnedBy("")) {
			if want := map[bool]time.Duration{false: time.Hour, true: 10 * time.Minute}[e.UDP]; e.Timeout < want-testenv.Patience {
				return false, fmt.Sprintf("%+v", e)
			}
		}
		return true, ""
	})
	s.Until("the active says that its peer is in step", func() (bool, string) {
		active, standby := s.untilCopied()
		out, err := s.Tandem(active, "status")
		return strings.Contains(out, fmt.Sprintf("copies on %s: in step, %d connections", standby, len(s.open))), fmt.Sprint(out, err)
	})
}

// closeOne ends the first TCP connection in good order.
func (s *pushSite) closeOne() {
	s.T.Helper()
	for i, p := range s.open {
		if p.close != nil {
			s.Must(p.close())
			p.client.SetReadDeadline(time.Now().Add(testenv.Patience))
			_, err := io.ReadAll(p.client)
			s.Must(err)
			s.Must(p.client.Close())
			s.open = append(s.open[:i], s.open[i+1:]...)
			return
		}
	}
}

func TestAStandbyThatWasAwayCatchesUpWithTheConnections(t *testing.T) {
	s := newPushSite(t)
	for _, lb := range rig.Balancers {
		s.NetSysctl(lb, "netfilter/nf_conntrack_events", "0") // the kernel then reports nothing about copies
		s.boot(lb)
	}
	var active, standby string
	untilInKernel := func() {
		t.Helper()
		s.Until("the standby's kernel has what is open, and no more", func() (bool, string) {
			active, standby = s.untilCopied()
			n := len(s.Translated(standby))
			return n == len(s.open), fmt.Sprint(n, " entries")
		})
	}
	untilInKernel()
	s.connect(3)
	untilInKernel()
	s.closeOne()
	untilInKernel()
	s.Must(s.Hosts[standby].Do(flushConntrack))
	untilInKernel()

	s.Signal(standby, syscall.SIGKILL) // its kernel keeps the copies
	s.Ended(standby)
	s.closeOne()
	s.connect(1)
	s.boot(standby)
	untilInKernel()
	s.Power(active, false)
	s.push("after a power loss")
}

// Each version takes over the connections that it has copied from the other: those that came with the whole table, and
// those that came one by one.
func TestThisVersionAndTheReleasedOneAreAPairForCopies(t *testing.T) {
	rig.Tagged(t, rig.Short)
	s := newPushSite(t)
	s.Mix()
	s.boot("lb1")
	s.UntilOwnedBy("lb1")
	s.connect(1)
	for _, active := range rig.Balancers {
		s.boot(rig.Other(active))
		s.untilCopied()
		s.connect(1)
		if now, _ := s.untilCopied(); now != active {
			t.Fatalf("%s is active, want %s", now, active)
		}
		s.Power(active, false)
		s.push("after the power loss of " + active)
		s.Power(active, true)
	}
}
