package e2e

import (
	"errors"
	"net"
	"os"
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
