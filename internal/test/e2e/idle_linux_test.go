package e2e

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

	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// Like a browser's event stream, each client only listens, and reconnects at once when its connection ends.
func TestTheLastBalancerTellsItsClientsWhenItStops(t *testing.T) {
	s := newSite(t)
	s.configured("lb1", pairConf(""))
	s.startApp("web1")
	s.untilServedBy("web1")
	var listeners sync.WaitGroup
	for _, c := range s.keepAlives(20) {
		listeners.Go(func() {
			for err := error(nil); err == nil; c, err = s.dial() {
				c.Conn.(*net.TCPConn).SetKeepAlive(false)
				c.SetDeadline(time.Now().Add(testenv.Patience))
				_, end := c.Read(make([]byte, 1))
				if c.Close(); errors.Is(end, os.ErrDeadlineExceeded) {
					t.Error("a client was not told that its connection has ended")
				}
			}
		})
	}
	s.signal("lb1", syscall.SIGTERM)
	s.must(s.ended("lb1"))
	listeners.Wait()
	if left := s.tables("lb1"); left != "" {
		t.Errorf("tables are left: %s", left)
	}
}

func TestTheLastBalancerFinishesItsRequestsWhenItStops(t *testing.T) {
	s := newSite(t)
	s.configured("lb1", pairConf(""))
	s.startApp("web1")
	s.untilServedBy("web1")
	requests := func() uint64 {
		st, err := s.status("lb1")
		s.must(err)
		return st.Frontends[0].Requests
	}
	c := s.keepAlives(1)[0]
	before := requests()
	answered := make(chan error, 1)
	go func() { _, err := c.get("/slow?ms=3000"); answered <- err }()
	s.until("the request is under way", func() (bool, string) { n := requests(); return n > before, fmt.Sprint(n) })
	s.signal("lb1", syscall.SIGTERM)
	if err := <-answered; err != nil {
		t.Errorf("a request that was under way: got %v, want its response", err)
	}
	s.must(s.ended("lb1"))
	if l, err := s.hosts["lb1"].Listen("tcp", netip.AddrPortFrom(vip, 81)); err == nil {
		l.Close()
		t.Error("the VIP is left on the host")
	}
}

func TestHTTP3AndNATGoOnWhileTheLastBalancerFinishes(t *testing.T) {
	s := newSite(t)
	cert, keyFile := filepath.Join(t.TempDir(), "www.pem"), s.keyFile("balancer.key", key('a'))
	roots := tlsFile(t, cert, 1)
	s.serveWho("web2")
	s.configured("lb1", pairConf(fmt.Sprintf("balancer_key_file = %q", keyFile))+fmt.Sprintf(`
[[frontend]]
listen = ":443"
pool = "web"
http3 = true
tls.certificates = [%q]
[[frontend]]
listen = ":7"
mode = "nat"
pool = "echo"
[pool.echo]
backends = ["192.168.42.22:7000"]
check.tcp = true
`, cert))
	s.startApp("web1")
	s.untilServedBy("web1")
	s.untilTranslates(1, "lb1")
	translated, end := s.openWho("tcp", vip, 2), s.http3Client(roots).upload()
	s.signal("lb1", syscall.SIGTERM)
	s.until("new clients are held back", func() (bool, string) { all := s.tables("lb1"); return strings.Contains(all, "hold_"), all })
	s.checkWho("during the stop", translated)
	s.wantWho(s.openWho("tcp", vip, 2), vip.String(), "web2")
	if err := end(); err != nil {
		t.Errorf("an upload over HTTP/3: got %v, want its response", err)
	}
	s.must(s.ended("lb1"))
}

func TestListenersAreToldWhenTwoOfThreeBalancersDieTogether(t *testing.T) {
	testenv.ForFullCI(t)
	s := newSite(t)
	s.conf = strings.Replace(spreadConf(), "[[frontend]]\n", "[[frontend]]\nidle_timeout = \"10m\"\n", 1)
	active := s.pair()
	s.startLB("web3")
	untilShared(s, threeBalancers...)
	lost := slices.DeleteFunc(s.openClients(vip, s.addresses("192.168.42.%d", 24)), func(c *clientConn) bool { return c.carrier == active })
	s.untilKnown(active, len(lost))
	s.power(other(active), false)
	s.power("web3", false)
	deadline := time.Now().Add(testenv.Patience)
	for _, c := range lost {
		s.must(c.Conn.(*net.TCPConn).SetKeepAlive(false))
		c.SetDeadline(deadline)
	}
	for _, c := range lost {
		if _, err := c.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
			t.Errorf("a client of %s got %v, want a reset", c.carrier, err)
		}
	}
}

func TestIdleConnectionsOutlastARebootOfTheSwitch(t *testing.T) {
	testenv.ForFullCI(t)
	s := newSite(t)
	s.untilLossless(other(s.pair()))
	idle := s.keepAlives(20)
	for _, lb := range balancers {
		s.must(s.hosts[lb].PortDown())
	}
	time.Sleep(42 * time.Second) // the reboot; eager keepalives would end the connections after 35 s
	for _, lb := range balancers {
		s.must(s.hosts[lb].PortUp())
	}
	s.untilServedBy("web1", "web2")
	for _, c := range idle {
		if _, err := c.get("/"); err != nil {
			t.Errorf("a connection from before the reboot: got %v, want it kept", err)
		}
	}
}

func TestIdleConnectionsWaitForTheLatePortOfTheirBalancer(t *testing.T) {
	testenv.ForFullCI(t)
	s := newSite(t)
	active := s.pair()
	s.untilLossless(other(active))
	idle := s.keepAlives(20)
	for _, c := range idle {
		s.must(c.Conn.(*net.TCPConn).SetKeepAlive(false)) // a probe would meet the other balancer
	}
	for _, lb := range balancers {
		s.must(s.hosts[lb].PortDown())
	}
	time.Sleep(5 * time.Second) // the reboot
	s.must(s.hosts[other(active)].PortUp())
	s.untilServedBy("web1", "web2")
	time.Sleep(10 * time.Second) // the lateness, which is longer than pause_time
	s.must(s.hosts[active].PortUp())
	s.untilLossless(active)
	for _, c := range idle {
		if _, err := c.get("/"); err != nil {
			t.Errorf("a connection from before the reboot: got %v, want it kept", err)
		}
	}
}

// With spread, the active tells the clients of a backup that is cut off to reconnect. Those that were cut off, too, do not hear that.
func TestABackupThatWasCutOffEndsOnlyTheConnectionsThatWereReset(t *testing.T) {
	testenv.ForFullCI(t)
	s := newSite(t)
	s.conf = strings.Replace(spreadConf(), "[[frontend]]\n", "[[frontend]]\nidle_timeout = \"10m\"\n", 1)
	for _, lb := range balancers { // a few pings must not use up such an allowance
		s.netSysctl(lb, "ipv4/tcp_keepalive_time", "600")
		s.netSysctl(lb, "ipv4/tcp_keepalive_probes", "2")
	}
	active := s.pair()
	backup := other(active)
	s.untilSpread(active)
	all := s.openClients(vip, s.addresses("192.168.42.%d", 24))
	s.carriers(all)
	carried := 0
	for _, c := range all {
		s.must(c.Conn.(*net.TCPConn).SetKeepAlive(false))
		if c.carrier == backup {
			carried++
		}
	}
	untilCarries := func(want int) {
		s.until(fmt.Sprint(backup, " carries ", want), func() (bool, string) {
			st, err := s.status(backup)
			if err != nil || len(st.Groups) == 0 || st.Groups[0].Spread == nil {
				return false, fmt.Sprint(err)
			}
			own := st.Groups[0].Spread.Carriers[0]
			return own.Connections == int64(want), fmt.Sprintf("%+v", own)
		})
	}
	cutBackup := func() {
		s.must(s.hosts[backup].PortDown())
		time.Sleep(20 * time.Second) // the outage; its clients have then been silent long enough for any probe
		s.must(s.hosts[backup].PortUp())
	}
	untilCarries(carried)
	s.untilKnown(active, carried)

	s.must(s.client.PortDown())
	cutBackup()
	time.Sleep(50 * time.Second) // the clients are later than the last ping; eager keepalives would end them after 20 s
	s.must(s.client.PortUp())
	s.untilServedBy("web1", "web2")
	s.checkConnections(all, "")

	s.untilKnown(active, carried)
	cutBackup()
	untilCarries(0)
	s.checkConnections(all, backup)
}
