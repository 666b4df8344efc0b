package handover

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// Like a browser's event stream, each client only listens, and reconnects at once when its connection ends.
func TestTheLastBalancerTellsItsClientsWhenItStops(t *testing.T) {
	s := rig.NewSite(t)
	s.Configured("lb1", rig.PairConf(""))
	s.StartApp("web1")
	s.UntilServedBy("web1")
	var listeners sync.WaitGroup
	for _, c := range s.KeepAlives(20) {
		listeners.Go(func() {
			for err := error(nil); err == nil; c, err = s.Dial() {
				c.Conn.(*net.TCPConn).SetKeepAlive(false)
				c.SetDeadline(time.Now().Add(testenv.Patience))
				_, end := c.Read(make([]byte, 1))
				if c.Close(); errors.Is(end, os.ErrDeadlineExceeded) {
					t.Error("a client was not told that its connection has ended")
				}
			}
		})
	}
	s.Signal("lb1", syscall.SIGTERM)
	s.Must(s.Ended("lb1"))
	listeners.Wait()
	if left := s.Tables("lb1"); left != "" {
		t.Errorf("tables are left: %s", left)
	}
}

func TestTheLastBalancerFinishesItsRequestsWhenItStops(t *testing.T) {
	rig.Tagged(t, rig.Short)
	s := rig.NewSite(t)
	s.Configured("lb1", rig.PairConf(""))
	s.StartApp("web1")
	s.UntilServedBy("web1")
	requests := func() uint64 {
		st, err := s.Status("lb1")
		s.Must(err)
		return st.Frontends[0].Requests
	}
	c := s.KeepAlives(1)[0]
	before := requests()
	answered := make(chan error, 1)
	go func() { _, err := c.Get("/slow?ms=3000"); answered <- err }()
	s.Until("the request is under way", func() (bool, string) { n := requests(); return n > before, fmt.Sprint(n) })
	s.Signal("lb1", syscall.SIGTERM)
	if err := <-answered; err != nil {
		t.Errorf("a request that was under way: got %v, want its response", err)
	}
	s.Must(s.Ended("lb1"))
	if l, err := s.Hosts["lb1"].Listen("tcp", netip.AddrPortFrom(rig.VIP, 81)); err == nil {
		l.Close()
		t.Error("the VIP is left on the host")
	}
}

func TestHTTP3AndNATGoOnWhileTheLastBalancerFinishes(t *testing.T) {
	s := rig.NewSite(t)
	cert, keyFile := filepath.Join(t.TempDir(), "www.pem"), s.KeyFile("balancer.key", rig.Key('a'))
	roots := rig.TLSFile(t, cert, 1)
	s.ServeWho("web2")
	s.Configured("lb1", rig.PairConf(fmt.Sprintf("balancer_key_file = %q", keyFile))+fmt.Sprintf(`
[[frontend]]
listen = ":443"
pool = "web"
http3 = true
tls.certificates = [%q]
[[frontend]]
listen = ":7"
mode = "nat"
protocol = "both"
allow = ["0.0.0.0/0", "::/0"]
pool = "echo"
[pool.echo]
backends = ["192.168.42.22:7000"]
check.tcp = true
`, cert))
	s.StartApp("web1")
	s.UntilServedBy("web1")
	s.UntilTranslates(1, "lb1")
	translated, end := s.OpenWho("tcp", rig.VIP, 2), s.NewHTTP3Client(roots).Upload()
	s.Signal("lb1", syscall.SIGTERM)
	s.Until("new clients are held back", func() (bool, string) { all := s.Tables("lb1"); return strings.Contains(all, "hold_"), all })
	s.CheckWho("during the stop", translated)
	s.WantWho(s.OpenWho("tcp", rig.VIP, 2), rig.VIP.String(), "web2")
	if err := end(); err != nil {
		t.Errorf("an upload over HTTP/3: got %v, want its response", err)
	}
	s.Must(s.Ended("lb1"))
}

func TestListenersAreToldWhenTwoOfThreeBalancersDieTogether(t *testing.T) {
	s := rig.NewSite(t)
	s.Conf = strings.Replace(rig.SpreadConf(), "[[frontend]]\n", "[[frontend]]\nidle_timeout = \"10m\"\n", 1)
	active := s.Pair()
	s.StartLB("web3")
	s.UntilShared(rig.ThreeBalancers...)
	lost := slices.DeleteFunc(s.OpenClients(rig.VIP, s.Addresses("192.168.42.%d", 24)), func(c *rig.ClientConn) bool { return c.Carrier == active })
	s.UntilKnown(active, len(lost))
	s.Power(rig.Other(active), false)
	s.Power("web3", false)
	deadline := time.Now().Add(testenv.Patience)
	for _, c := range lost {
		s.Must(c.Conn.(*net.TCPConn).SetKeepAlive(false))
		c.SetDeadline(deadline)
	}
	for _, c := range lost {
		if _, err := c.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
			t.Errorf("a client of %s got %v, want a reset", c.Carrier, err)
		}
	}
}

func TestIdleConnectionsOutlastARebootOfTheSwitch(t *testing.T) {
	s := rig.NewSite(t)
	s.UntilLossless(rig.Other(s.Pair()))
	idle := s.KeepAlives(20)
	for _, lb := range rig.Balancers {
		s.Must(s.Hosts[lb].PortDown())
	}
	time.Sleep(42 * time.Second) // the reboot; eager keepalives would end the connections after 35 s
	for _, lb := range rig.Balancers {
		s.Must(s.Hosts[lb].PortUp())
	}
	s.UntilServedBy("web1", "web2")
	for _, c := range idle {
		if _, err := c.Get("/"); err != nil {
			t.Errorf("a connection from before the reboot: got %v, want it kept", err)
		}
	}
}

func TestIdleConnectionsWaitForTheLatePortOfTheirBalancer(t *testing.T) {
	s := rig.NewSite(t)
	active := s.Pair()
	s.UntilLossless(rig.Other(active))
	idle := s.KeepAlives(20)
	for _, c := range idle {
		s.Must(c.Conn.(*net.TCPConn).SetKeepAlive(false)) // a probe would meet the other balancer
	}
	for _, lb := range rig.Balancers {
		s.Must(s.Hosts[lb].PortDown())
	}
	time.Sleep(5 * time.Second) // the reboot
	s.Must(s.Hosts[rig.Other(active)].PortUp())
	s.UntilServedBy("web1", "web2")
	time.Sleep(10 * time.Second) // the lateness, which is longer than pause_time
	s.Must(s.Hosts[active].PortUp())
	s.UntilLossless(active)
	for _, c := range idle {
		if _, err := c.Get("/"); err != nil {
			t.Errorf("a connection from before the reboot: got %v, want it kept", err)
		}
	}
}

// With spread, the active tells the clients of a backup that is cut off to reconnect. Those that were cut off, too, do not hear that.
func TestABackupThatWasCutOffEndsOnlyTheConnectionsThatWereReset(t *testing.T) {
	s := rig.NewSite(t)
	s.Conf = strings.Replace(rig.SpreadConf(), "[[frontend]]\n", "[[frontend]]\nidle_timeout = \"10m\"\n", 1)
	for _, lb := range rig.Balancers { // a few pings must not use up such an allowance
		s.NetSysctl(lb, "ipv4/tcp_keepalive_time", "600")
		s.NetSysctl(lb, "ipv4/tcp_keepalive_probes", "2")
	}
	active := s.Pair()
	backup := rig.Other(active)
	s.UntilSpread(active)
	all := s.OpenClients(rig.VIP, s.Addresses("192.168.42.%d", 24))
	s.Carriers(all)
	carried := 0
	for _, c := range all {
		s.Must(c.Conn.(*net.TCPConn).SetKeepAlive(false))
		if c.Carrier == backup {
			carried++
		}
	}
	untilCarries := func(want int) {
		s.Until(fmt.Sprint(backup, " carries ", want), func() (bool, string) {
			st, err := s.Status(backup)
			if err != nil || len(st.Groups) == 0 || st.Groups[0].Spread == nil {
				return false, fmt.Sprint(err)
			}
			own := st.Groups[0].Spread.Carriers[0]
			return own.Connections == int64(want), fmt.Sprintf("%+v", own)
		})
	}
	cutBackup := func() {
		s.Must(s.Hosts[backup].PortDown())
		time.Sleep(20 * time.Second) // the outage; its clients have then been silent long enough for any probe
		s.Must(s.Hosts[backup].PortUp())
	}
	untilCarries(carried)
	s.UntilKnown(active, carried)

	s.Must(s.Client.PortDown())
	cutBackup()
	time.Sleep(50 * time.Second) // the clients are later than the last ping; eager keepalives would end them after 20 s
	s.Must(s.Client.PortUp())
	s.UntilServedBy("web1", "web2")
	s.CheckConnections(all, "")

	s.UntilKnown(active, carried)
	cutBackup()
	untilCarries(0)
	s.CheckConnections(all, backup)
}
