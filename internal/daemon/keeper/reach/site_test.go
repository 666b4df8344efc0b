package reach_test

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/reach"
	"github.com/tandem-lb/tandem/internal/test/reachtest"
)

var (
	vip                     = netip.MustParseAddr("10.0.0.42")
	subnet, cdn             = netip.MustParsePrefix("10.0.0.0/24"), netip.MustParsePrefix("10.9.0.0/16")
	neighbour, edge, remote = netip.MustParseAddr("10.0.0.100"), netip.MustParseAddr("10.9.0.1"), netip.MustParseAddr("203.0.113.9")
)

type (
	packet   = reachtest.Packet
	firewall = func(packet) bool
)

func port(n int) status.Port { return status.Port{Addr: netip.AddrPortFrom(vip, uint16(n))} }

// at80 is a firewall with one rule for port 80. All other ports are open.
func at80(accept firewall) firewall {
	return func(p packet) bool { return p.To.Port() != 80 || accept(p) }
}

// ufw also drops all packets for addresses that the host does not have.
func ufw(f firewall) firewall { return func(p packet) bool { return p.Local && f(p) } }

var (
	wideOpen   = func(packet) bool { return true }
	shut       = at80(func(packet) bool { return false })
	onlyVIP    = at80(func(p packet) bool { return p.To.Addr() == vip })
	exceptVIP  = at80(func(p packet) bool { return p.To.Addr() != vip })
	onlySubnet = at80(func(p packet) bool { return subnet.Contains(p.From) })
	onlyCDN    = at80(func(p packet) bool { return cdn.Contains(p.From) })
	noBogons   = func(p packet) bool { return !netip.MustParsePrefix("198.18.0.0/15").Contains(p.From) }
)

func banning(client netip.Addr, f firewall) firewall {
	return func(p packet) bool { return p.From != client && f(p) }
}

type balancer struct {
	reachtest.Host
	name    string
	tracker *reach.Tracker
	off     bool
}

// site runs the trackers of some balancers in fake time. Its election moves the VIP from a last resort to a fit balancer.
type site struct {
	t         *testing.T
	now, due  time.Time
	lbs       []*balancer
	active    *balancer
	ports     []status.Port
	clients   []netip.Addr // one of them connects to port 80 each second
	flood     int          // packets a second
	report    reach.Report
	moves     int
	everDrops bool
}

func newSite(t *testing.T, seed uint64, firewalls ...firewall) *site {
	s := &site{t: t, now: time.Unix(1e9, 0), ports: []status.Port{port(80), port(443)}}
	for i, f := range firewalls {
		b := &balancer{name: fmt.Sprint("lb", i+1)}
		b.Addr, b.Firewall = netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 0, 0, byte(i + 1)}), 24), f
		b.tracker = reach.NewTracker(b.name, b, rand.New(rand.NewPCG(seed, uint64(i))))
		s.lbs = append(s.lbs, b)
	}
	s.moveTo(s.lbs[0])
	return s
}

func (s *site) moveTo(next *balancer) {
	for _, b := range s.lbs {
		if b.HasVIP = b == next; b != next {
			b.tracker.StepDown(s.now)
		}
	}
	s.active, s.due = next, s.now
}

func (s *site) lastResort(b *balancer) bool {
	why, _ := s.report.Blocked(b.name, b == s.active)
	return why != ""
}

func (s *site) run(d time.Duration) {
	for range d / time.Second {
		if s.now = s.now.Add(time.Second); len(s.clients) > 0 {
			s.active.Connect(s.clients[int(s.now.Unix())%len(s.clients)], port(80))
		}
		if s.active.Flood(s.flood); !s.now.Before(s.due) {
			s.round()
		}
	}
}

func (s *site) round() {
	others := slices.DeleteFunc(slices.Clone(s.lbs), func(b *balancer) bool { return b == s.active || b.off })
	var spares []reach.Spare
	for _, b := range others {
		spares = append(spares, reach.Spare{Name: b.name, Host: b})
	}
	fit := slices.IndexFunc(others, func(b *balancer) bool { return !s.lastResort(b) }) // its adverts lag behind the report
	report, pause := s.active.tracker.Round(s.t.Context(), s.now, s.ports, spares)
	s.report, s.due = report, s.now.Add(pause)
	s.everDrops = s.everDrops || slices.ContainsFunc(report.Nodes, func(n status.Reach) bool { return len(n.Drops) > 0 })
	for _, b := range others {
		b.tracker.Follow(s.now, report)
	}
	if s.lastResort(s.active) && fit >= 0 {
		s.moves++
		s.moveTo(others[fit])
	}
}

// want checks the outcome, such as "lb1 active, lb2 blocked".
func (s *site) want(want string) {
	s.t.Helper()
	got := s.active.name + " active"
	for _, b := range s.lbs {
		switch r := s.report.Of(b.name); {
		case r.Blocked > 0:
			got += ", " + b.name + " blocked"
		case r.Suspect > 0:
			got += ", " + b.name + " suspect"
		case r.Untested > 0 && b != s.active:
			got += ", " + b.name + " untested"
		}
	}
	if got != want {
		s.t.Fatalf("%s; want %s\n%+v", got, want, s.report)
	}
}
