package e2e

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"
)

// spreadConf returns the configuration of a pair that shares the VIP's connections.
func spreadConf() string {
	return strings.Replace(pairConf(""), `address = "192.168.42.42"`, "address = \"192.168.42.42\"\nspread = true", 1)
}

// spreadPair starts such a pair, and waits until both balancers carry connections.
func spreadPair(t *testing.T) (s *site, active string) {
	t.Helper()
	s = newSite(t)
	s.conf = spreadConf()
	active = s.pair()
	s.untilSpread(active)
	return s, active
}

func TestBothBalancersCarryTheVIPAndALossEndsOnlyItsOwnConnections(t *testing.T) {
	t.Parallel()
	for _, lost := range []string{"the active", "the other"} {
		t.Run(lost, func(t *testing.T) {
			s, active := spreadPair(t)
			from := s.addresses("192.168.42.%d", 24)
			all := s.openClients(vip, from)
			s.carriers(all)
			s.move(active) // no connection moves with the VIP
			active = other(active)
			s.untilOwnedBy(active)
			s.untilSpread(active)
			s.checkConnections(all, "")
			all = append(all, s.openClients(vip, from)...)
			s.checkConnections(all, "")

			gone := active
			if lost == "the other" {
				gone = other(active)
			}
			s.power(gone, false)
			s.untilOwnedBy(other(gone))
			s.checkConnections(all, gone)
			for _, v := range s.openClients(vip, from) {
				if v.carrier == gone {
					t.Errorf("%v is carried by %s, which has no power", v.from, gone)
				}
			}
		})
	}
}

// A backup that responds to clients may hear many more hosts than the active does. That matters only if the active does not
// answer on the segment, so the backup must ask there although it has the VIP itself.
func TestABackupThatSharesAndHearsMoreHostsLeavesTheVIPAlone(t *testing.T) {
	t.Parallel()
	t.Run("spread", func(t *testing.T) {
		s, active := spreadPair(t)
		s.staysWhileTheBackupHearsMore(active)
	})
	t.Run("both announce by BGP", func(t *testing.T) {
		s := routedSite(t, "announce = \"all\"\n"+routerConf)
		s.bird("")
		active := s.pair()
		untilRouted(s, "lb1", "lb2")
		s.staysWhileTheBackupHearsMore(active)
	})
}

func (s *site) staysWhileTheBackupHearsMore(active string) {
	var hosts []netip.Addr
	for i := range 16 {
		addr := netip.MustParsePrefix(fmt.Sprintf("192.168.42.%d/24", 110+i))
		_, err := s.net.Lab.Host(fmt.Sprint("guest", i), addr)
		s.must(err)
		hosts = append(hosts, addr.Addr())
	}
	s.stays(active, time.Second) // a backup complains only after that time
	for _, addr := range hosts {
		if _, err := s.hosts[other(active)].Dial(s.t.Context(), "tcp", netip.AddrPortFrom(addr, 80)); !errors.Is(err, syscall.ECONNREFUSED) {
			s.t.Fatalf("%v has not answered with a reset: %v", addr, err)
		}
	}
	s.stays(active, 2*time.Second)
}

// A balancer in maintenance ends the connections that it carries, and carries new ones afterwards.
func TestMaintenanceEndsConnectionsInOrder(t *testing.T) {
	s, active := spreadPair(t)
	from := s.addresses("192.168.42.%d", 24)
	all := s.openClients(vip, from)
	s.carriers(all)
	if out, err := s.tandem(other(active), "maint", "on"); err != nil {
		t.Fatalf("%q, %v", out, err)
	}
	s.untilEnded(all, other(active))
	if out, err := s.tandem(other(active), "maint", "off"); err != nil {
		t.Fatalf("%q, %v", out, err)
	}
	s.untilSpread(active)
	s.until("both carry for long again", func() (bool, string) {
		again := s.openClients(vip, from)
		s.carriers(again)
		ended := 0
		for _, v := range again {
			if v.last {
				ended++
			}
		}
		return ended == 0, fmt.Sprint(ended, " of them were ended behind their first answer")
	})
}

// A balancer that carries connections but is not active is stopped. It ends each connection after an answer,
// and new ones go to the other balancer.
func TestABalancerThatEndsLosesNoConnectionThatItCarried(t *testing.T) {
	s, active := spreadPair(t)
	from := s.addresses("192.168.42.%d", 24)
	all := s.openClients(vip, from)
	s.carriers(all)
	ending := other(active)
	s.signal(ending, syscall.SIGTERM)
	s.until("nothing new goes to "+ending, func() (bool, string) {
		st, err := s.status(active)
		return err == nil && !st.Groups[0].Spread.On, fmt.Sprintf("%+v, %v", st.Groups, err)
	})
	s.untilEnded(all, ending)
	if err := s.ended(ending); err != nil {
		t.Errorf("it ended with %v", err)
	}
	for _, v := range all {
		if v.carrier == active && v.last {
			t.Errorf("%v: %s, which goes on, has ended the connection", v.from, active)
		}
	}
	for _, v := range s.openClients(vip, from) {
		if v.carrier != active {
			t.Errorf("%v is carried by %s, which has ended", v.from, v.carrier)
		}
	}
}

func TestBothBalancersCarryAnIPv6VIP(t *testing.T) {
	tagged(t, rights)
	s := newSite(t)
	s.conf = spreadConf() + "[[vip]]\naddress = \"fd42::42\"\nspread = true\n"
	active := s.pair()
	s.until6(active)
	s.untilSpread(active)
	from := s.addresses("fd42:0:0:%d::1", 128)
	for _, lb := range []string{"lb1", "lb2"} {
		s.ip(lb, "-6 route add fd42::/32 via fd42::64")
	}
	all := s.openClients(vip6, from)
	s.carriers(all)
	s.move(active)
	s.untilOwnedBy(other(active))
	s.until6(other(active))
	s.checkConnections(all, "")
}

// A balancer that is not configured to share gets no connections. All else works as without spread.
func TestAPairSharesOnlyIfBothWantTo(t *testing.T) {
	s := newSite(t)
	s.conf = spreadConf()
	s.startLB("lb1")
	s.conf = pairConf("")
	s.startLB("lb2")
	active := s.settled()
	from := s.addresses("192.168.42.%d", 24)
	for range 2 {
		s.until("lb1 says why nothing is shared", func() (bool, string) {
			st, err := s.status("lb1")
			if err != nil || len(st.Groups) == 0 || st.Groups[0].Spread == nil {
				return false, fmt.Sprint(err)
			}
			sp := st.Groups[0].Spread
			return !sp.On && strings.Contains(sp.Why, "lb2 does not spread connections"), fmt.Sprintf("%+v", sp)
		})
		all := s.openClients(vip, from)
		for _, v := range all {
			if v.carrier != active {
				s.t.Errorf("%v is carried by %s, and %s is active", v.from, v.carrier, active)
			}
		}
		s.move(active)
		s.untilOwnedBy(other(active))
		s.checkConnections(all, "")
		for _, v := range all {
			v.Close()
		}
		s.untilDrained(active)
		active = other(active)
	}
}

// A keeper dies, of either balancer. Its proxy lives on, the next keeper adopts it, and its connections
// continue.
func TestNoConnectionEndsWithAKeeperOfAPairThatShares(t *testing.T) {
	t.Parallel()
	for _, which := range []string{"the active's", "the other's"} {
		t.Run(which, func(t *testing.T) {
			s, active := spreadPair(t)
			all := s.openClients(vip, s.addresses("192.168.42.%d", 24))
			s.carriers(all)
			struck, stays := active, other(active)
			if which == "the other's" {
				struck, stays = stays, struck
			}
			s.killKeeper(struck)
			s.untilOwnedBy(stays)
			s.checkConnections(all, "")
			s.startLB(struck)
			s.untilFit(struck)
			s.untilSpread(stays)
			s.checkConnections(all, "")
			for _, v := range all {
				if v.last {
					t.Errorf("%v: %s has ended the connection", v.from, v.carrier)
				}
			}
		})
	}
}

// threeBalancers is for tests that need a third balancer, which runs on the host of an app.
var threeBalancers = []string{"lb1", "lb2", "web3"}

// untilShared waits until exactly these balancers say that each of them gets a fair part.
func untilShared(s *site, among ...string) {
	s.t.Helper()
	for _, lb := range among {
		s.until(fmt.Sprintf("%s says that %v share", lb, among), func() (bool, string) {
			st, err := s.status(lb)
			if err != nil || len(st.Groups) == 0 || st.Groups[0].Spread == nil {
				return false, fmt.Sprint(err)
			}
			sp := st.Groups[0].Spread
			carry := 0
			for _, c := range sp.Carriers {
				if c.Percent > 60/len(among) {
					carry++
				}
			}
			return sp.On && carry == len(among), fmt.Sprintf("%+v", sp)
		})
	}
}

func TestThreeBalancersCarryAndEachLossEndsOnlyItsOwnConnections(t *testing.T) {
	s := newSite(t)
	s.conf = spreadConf()
	active := s.pair()
	from := s.addresses("192.168.42.%d", 24)
	s.untilSpread(active)
	all := s.openClients(vip, from)
	s.startLB("web3")
	untilShared(s, threeBalancers...)
	s.checkConnections(all, "") // connections stay where they are, even if their slot now belongs to the third balancer
	all = append(all, s.openClients(vip, from)...)
	of := map[string]int{}
	for _, v := range all {
		of[v.carrier]++
	}
	if len(of) != 3 {
		t.Fatalf("%v carry, want all three", of)
	}
	s.until("the VIP is handed over", func() (bool, string) {
		out, err := s.tandem(active, "handover")
		return err == nil && strings.Contains(out, "no connection was lost"), fmt.Sprint(out, err)
	})
	s.until("the VIP has moved", func() (bool, string) { now := s.net.Owner(); return now != "" && now != active, now })
	s.checkConnections(all, "")

	left := threeBalancers
	for _, which := range []string{"the active", "another"} {
		active = s.untilOwnedBy("")
		gone := active
		if which == "another" {
			gone = left[0]
			if gone == active {
				gone = left[1]
			}
		}
		untilShared(s, left...)
		s.power(gone, false)
		left = slices.DeleteFunc(slices.Clone(left), func(lb string) bool { return lb == gone })
		s.until(which+" is lost and the VIP is there", func() (bool, string) { now := s.net.Owner(); return slices.Contains(left, now), now })
		t.Logf("%s, %s, has lost its power; %s has the VIP", which, gone, s.net.Owner())
		s.checkConnections(all, gone)
		all = slices.DeleteFunc(all, func(v *clientConn) bool { return v.carrier == gone })
		for _, v := range s.openClients(vip, from) {
			if !slices.Contains(left, v.carrier) {
				t.Errorf("%v is carried by %s, which has no power", v.from, v.carrier)
			}
			all = append(all, v)
		}
	}
}
