package pools

import (
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

// limitedFrontend has limits of each kind that hardly refill during a test. /probe has a large one, with which a test can
// wait for counts to arrive.
const limitedFrontend = `
[[frontend]]
listen = ":81"
pool = "web"
source_rate = "3/h"
[[frontend]]
listen = ":82"
pool = "web"
[[frontend.rule]]
path = ["/rule"]
pool = "web"
source_rate = "3/h"
[[frontend.filter]]
path = ["/filter"]
source_rate = "3/h"
[[frontend.filter]]
path = ["/probe"]
source_rate = "1/h burst 200"
[[frontend.filter]]
path = ["/quick"]
source_rate = "20/s"
[[frontend]]
listen = ":83"
pool = "web"
source_maxconn = 3
`

var slowLimits = map[string]uint16{"/": 81, "/rule": 82, "/filter": 82}

func addressOf(host string, port uint16) netip.AddrPort {
	return netip.AddrPortFrom(rig.Place(host).Addrs[0].Addr(), port)
}

// tryLimit asks once, and returns the open connection unless the answer is a 429.
func tryLimit(s *rig.Site, at netip.AddrPort, path string) (net.Conn, error) {
	c, err := rig.Connect(s.T.Context(), s.Client, netip.Addr{}, at)
	if err != nil {
		return nil, err
	}
	resp, err := rig.NewHTTPConn(c, "www").Open(path)
	if err != nil || resp.StatusCode == http.StatusTooManyRequests {
		c.Close()
		return nil, err
	}
	return c, nil
}

// admitted is tryLimit for a balancer that may still be starting.
func admitted(s *rig.Site, at netip.AddrPort, path string) (c net.Conn) {
	s.T.Helper()
	s.Until(fmt.Sprint(at, " answers"), func() (bool, string) {
		var err error
		c, err = tryLimit(s, at, path)
		return err == nil, fmt.Sprint(err)
	})
	return c
}

// allowedAt counts the requests that are allowed before the first is refused.
func allowedAt(s *rig.Site, at netip.AddrPort, path string, pause time.Duration) (n int) {
	s.T.Helper()
	for c := admitted(s, at, path); c != nil && n < 1000; c = admitted(s, at, path) {
		c.Close()
		n++
		time.Sleep(pause)
	}
	return n
}

// stillRefused checks that a balancer knows that the client has used up all slow limits.
func stillRefused(s *rig.Site, when string, addr netip.Addr) {
	s.T.Helper()
	if n := allowedAt(s, netip.AddrPortFrom(addr, 82), "/probe", 200*time.Millisecond); n >= 200 {
		s.T.Fatalf("%s, the client got its whole burst again", when)
	}
	for path, port := range slowLimits {
		if n := allowedAt(s, netip.AddrPortFrom(addr, port), path, 0); n > 0 {
			s.T.Errorf("%s, %d more requests for %s were allowed", when, n, path)
		}
	}
}

func useUpLimits(s *rig.Site, host string) {
	s.T.Helper()
	for path, port := range slowLimits {
		if n := allowedAt(s, addressOf(host, port), path, 0); n != 3 {
			s.T.Fatalf("%s allowed %d requests for %s, want 3", host, n, path)
		}
	}
	time.Sleep(time.Second) // so that the counts of /probe arrive last
	allowedAt(s, addressOf(host, 82), "/probe", 0)
}

func TestLimitsBySourceSurviveAFailoverAndNewProcesses(t *testing.T) {
	s := rig.NewSite(t)
	s.Conf = s.KeyedConf(rig.Key('a')) + limitedFrontend
	s.StartLB("lb1", "lb2")
	s.StartApp("web1", "web2")
	s.UntilPeerFit("lb1")
	s.UntilPeerFit("lb2")
	first := s.UntilOwnedBy("")
	second := rig.Other(first)
	useUpLimits(s, first)
	stillRefused(s, "at the backup", addressOf(second, 0).Addr())

	s.Power(first, false)
	s.UntilOwnedBy(second)
	stillRefused(s, "after a failover", rig.VIP)

	replace := func() {
		s.UntilTold(second, "reload --proxy", "was replaced")
		s.Until("the old proxy has ended", func() (bool, string) { all := s.ProxyProcesses(second); return len(all) == 1, fmt.Sprint(all) })
	}
	replace()
	stillRefused(s, "with a new proxy", rig.VIP)
	s.Kill(s.Process(second, "proxy"))
	stillRefused(s, "after a crash of the proxy", rig.VIP)
	s.Kill(s.Process(second, "control"))
	s.UntilPeerFit(second)
	replace()
	stillRefused(s, "after a crash of control, with a new proxy", rig.VIP)

	s.Power(first, true)
	s.StartLB(first)
	stillRefused(s, "at a balancer that has returned", addressOf(first, 0).Addr())
}

// withoutVIP is the configuration of balancers that all get clients at their own addresses.
func withoutVIP(s *rig.Site, balancerKey string) string {
	return strings.Replace(s.KeyedConf(balancerKey), "[[vip]]\naddress = \"192.168.42.42\"\n", "", 1) + limitedFrontend
}

func TestBalancersThatCarryTogetherKeepOneLimit(t *testing.T) {
	s := rig.NewSite(t)
	s.Conf = withoutVIP(s, rig.Key('a'))
	s.StartLB("lb1", "lb2")
	s.UntilMembers("lb1", map[string]string{"lb1": "alive", "lb2": "alive"})
	s.Until("both together allow what one would, within the stated error", func() (bool, string) {
		// No request waits for an earlier answer, so that a busy machine still asks more often than the limit allows.
		var requests sync.WaitGroup
		var admitted atomic.Int64
		began := time.Now()
		for i := range 600 {
			time.Sleep(time.Until(began.Add(time.Duration(i) * 10 * time.Millisecond)))
			requests.Go(func() {
				if c, _ := tryLimit(s, addressOf(rig.Balancers[i%2], 82), "/quick"); c != nil {
					c.Close()
					admitted.Add(1)
				}
			})
		}
		requests.Wait()
		allowed, took := admitted.Load(), time.Since(began).Seconds()
		least, most := 20*(took-2), 20+20*(took+1)+20+20*0.5
		t.Logf("%d requests allowed in %.1f s; one balancer would allow %.0f, and two that count alone twice that", allowed, took, 20+20*took)
		return least <= float64(allowed) && float64(allowed) <= most, fmt.Sprintf("%d requests, want %.0f to %.0f", allowed, least, most)
	})

	s.Until("connections at one count at the other, until they end", func() (bool, string) {
		var held []net.Conn
		release := func() {
			for _, c := range held {
				c.Close()
			}
		}
		defer release()
		for range 3 {
			c := admitted(s, addressOf("lb1", 83), "/")
			if c == nil {
				return false, "lb1 refuses"
			}
			held = append(held, c)
		}
		if n := allowedAt(s, addressOf("lb2", 83), "/", 20*time.Millisecond); n >= 1000 {
			return false, "lb2 allows a fourth connection"
		}
		release()
		s.Until("lb2 allows a connection again", func() (bool, string) {
			c := admitted(s, addressOf("lb2", 83), "/")
			return c != nil && c.Close() == nil, "it is refused"
		})
		return true, ""
	})
}

func TestAMemberWithoutTheBalancerKeyUsesUpNobodysLimit(t *testing.T) {
	rig.Tagged(t, rig.Short)
	s := rig.NewSite(t)
	s.Configured("lb1", withoutVIP(s, rig.Key('a')))
	s.Configured("lb2", withoutVIP(s, rig.Key('b'))+"[log]\nlevel = \"debug\"\n")
	useUpLimits(s, "lb2")
	s.Until("lb1 has refused the counts of lb2", func() (bool, string) {
		for _, line := range s.Logs["lb2"].Last(300) {
			if strings.Contains(line, "counts of limits by source not sent") && strings.Contains(line, "needs a signature") {
				return true, ""
			}
		}
		return false, "lb2 has not logged that"
	})
	useUpLimits(s, "lb1")
}
