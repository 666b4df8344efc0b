package routing

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

// spreadPair starts such a pair, and waits until both balancers carry connections.
func spreadPair(t *testing.T) (s *rig.Site, active string) {
	t.Helper()
	s = rig.NewSite(t)
	s.Conf = rig.SpreadConf()
	active = s.Pair()
	s.UntilSpread(active)
	return s, active
}

func TestBothBalancersCarryTheVIPAndALossEndsOnlyItsOwnConnections(t *testing.T) {
	rig.Tagged(t, rig.Short)
	t.Parallel()
	for _, lost := range []string{"the active", "the other"} {
		t.Run(lost, func(t *testing.T) {
			s, active := spreadPair(t)
			from := s.Addresses("192.168.42.%d", 24)
			all := s.OpenClients(rig.VIP, from)
			s.Carriers(all)
			s.Move(active) // no connection moves with the VIP
			active = rig.Other(active)
			s.UntilOwnedBy(active)
			s.UntilSpread(active)
			s.CheckConnections(all, "")
			all = append(all, s.OpenClients(rig.VIP, from)...)
			s.CheckConnections(all, "")

			gone := active
			if lost == "the other" {
				gone = rig.Other(active)
			}
			s.Power(gone, false)
			s.UntilOwnedBy(rig.Other(gone))
			s.CheckConnections(all, gone)
			for _, v := range s.OpenClients(rig.VIP, from) {
				if v.Carrier == gone {
					t.Errorf("%v is carried by %s, which has no power", v.From, gone)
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
		staysWhileTheBackupHearsMore(s, active)
	})
	t.Run("both announce by BGP", func(t *testing.T) {
		s := rig.RoutedSite(t, "announce = \"all\"\n"+routerConf)
		bird(s, "")
		active := s.Pair()
		untilRouted(s, "lb1", "lb2")
		staysWhileTheBackupHearsMore(s, active)
	})
}

func staysWhileTheBackupHearsMore(s *rig.Site, active string) {
	var hosts []netip.Addr
	for i := range 16 {
		addr := netip.MustParsePrefix(fmt.Sprintf("192.168.42.%d/24", 110+i))
		_, err := s.Net.Lab.Host(fmt.Sprint("guest", i), addr)
		s.Must(err)
		hosts = append(hosts, addr.Addr())
	}
	s.Stays(active, time.Second) // a backup complains only after that time
	for _, addr := range hosts {
		if _, err := s.Hosts[rig.Other(active)].Dial(s.T.Context(), "tcp", netip.AddrPortFrom(addr, 80)); !errors.Is(err, syscall.ECONNREFUSED) {
			s.T.Fatalf("%v has not answered with a reset: %v", addr, err)
		}
	}
	s.Stays(active, 2*time.Second)
}

// A balancer in maintenance ends the connections that it carries, and carries new ones afterwards.
func TestMaintenanceEndsConnectionsInOrder(t *testing.T) {
	s, active := spreadPair(t)
	from := s.Addresses("192.168.42.%d", 24)
	all := s.OpenClients(rig.VIP, from)
	s.Carriers(all)
	if out, err := s.Tandem(rig.Other(active), "maint", "on"); err != nil {
		t.Fatalf("%q, %v", out, err)
	}
	s.UntilEnded(all, rig.Other(active))
	if out, err := s.Tandem(rig.Other(active), "maint", "off"); err != nil {
		t.Fatalf("%q, %v", out, err)
	}
	s.UntilSpread(active)
	s.Until("both carry for long again", func() (bool, string) {
		again := s.OpenClients(rig.VIP, from)
		s.Carriers(again)
		ended := 0
		for _, v := range again {
			if v.Last {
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
	from := s.Addresses("192.168.42.%d", 24)
	all := s.OpenClients(rig.VIP, from)
	s.Carriers(all)
	ending := rig.Other(active)
	s.Signal(ending, syscall.SIGTERM)
	s.Until("nothing new goes to "+ending, func() (bool, string) {
		st, err := s.Status(active)
		return err == nil && !st.Groups[0].Spread.On, fmt.Sprintf("%+v, %v", st.Groups, err)
	})
	s.UntilEnded(all, ending)
	if err := s.Ended(ending); err != nil {
		t.Errorf("it ended with %v", err)
	}
	for _, v := range all {
		if v.Carrier == active && v.Last {
			t.Errorf("%v: %s, which goes on, has ended the connection", v.From, active)
		}
	}
	for _, v := range s.OpenClients(rig.VIP, from) {
		if v.Carrier != active {
			t.Errorf("%v is carried by %s, which has ended", v.From, v.Carrier)
		}
	}
}

func TestBothBalancersCarryAnIPv6VIP(t *testing.T) {
	rig.Tagged(t, rig.Rights)
	s := rig.NewSite(t)
	s.Conf = rig.SpreadConf() + "[[vip]]\naddress = \"fd42::42\"\nspread = true\n"
	active := s.Pair()
	s.Until6(active)
	s.UntilSpread(active)
	from := s.Addresses("fd42:0:0:%d::1", 128)
	for _, lb := range []string{"lb1", "lb2"} {
		s.IP(lb, "-6 route add fd42::/32 via fd42::64")
	}
	all := s.OpenClients(rig.VIP6, from)
	s.Carriers(all)
	s.Move(active)
	s.UntilOwnedBy(rig.Other(active))
	s.Until6(rig.Other(active))
	s.CheckConnections(all, "")
}

// A balancer that is not configured to share gets no connections. All else works as without spread.
func TestAPairSharesOnlyIfBothWantTo(t *testing.T) {
	s := rig.NewSite(t)
	s.Conf = rig.SpreadConf()
	s.StartLB("lb1")
	s.Conf = rig.PairConf("")
	s.StartLB("lb2")
	active := s.Settled()
	from := s.Addresses("192.168.42.%d", 24)
	for range 2 {
		s.Until("lb1 says why nothing is shared", func() (bool, string) {
			st, err := s.Status("lb1")
			if err != nil || len(st.Groups) == 0 || st.Groups[0].Spread == nil {
				return false, fmt.Sprint(err)
			}
			sp := st.Groups[0].Spread
			return !sp.On && strings.Contains(sp.Why, "lb2 does not spread connections"), fmt.Sprintf("%+v", sp)
		})
		all := s.OpenClients(rig.VIP, from)
		for _, v := range all {
			if v.Carrier != active {
				s.T.Errorf("%v is carried by %s, and %s is active", v.From, v.Carrier, active)
			}
		}
		s.Move(active)
		s.UntilOwnedBy(rig.Other(active))
		s.CheckConnections(all, "")
		for _, v := range all {
			v.Close()
		}
		s.UntilDrained(active)
		active = rig.Other(active)
	}
}

// A keeper dies, of either balancer. Its proxy lives on, the next keeper adopts it, and its connections
// continue.
func TestNoConnectionEndsWithAKeeperOfAPairThatShares(t *testing.T) {
	t.Parallel()
	for _, which := range []string{"the active's", "the other's"} {
		t.Run(which, func(t *testing.T) {
			s, active := spreadPair(t)
			all := s.OpenClients(rig.VIP, s.Addresses("192.168.42.%d", 24))
			s.Carriers(all)
			struck, stays := active, rig.Other(active)
			if which == "the other's" {
				struck, stays = stays, struck
			}
			s.KillKeeper(struck)
			s.UntilOwnedBy(stays)
			s.CheckConnections(all, "")
			s.StartLB(struck)
			s.UntilFit(struck)
			s.UntilSpread(stays)
			s.CheckConnections(all, "")
			for _, v := range all {
				if v.Last {
					t.Errorf("%v: %s has ended the connection", v.From, v.Carrier)
				}
			}
		})
	}
}

func TestThreeBalancersCarryAndEachLossEndsOnlyItsOwnConnections(t *testing.T) {
	s := rig.NewSite(t)
	s.Conf = rig.SpreadConf()
	active := s.Pair()
	from := s.Addresses("192.168.42.%d", 24)
	s.UntilSpread(active)
	all := s.OpenClients(rig.VIP, from)
	s.StartLB("web3")
	s.UntilShared(rig.ThreeBalancers...)
	s.CheckConnections(all, "") // connections stay where they are, even if their slot now belongs to the third balancer
	all = append(all, s.OpenClients(rig.VIP, from)...)
	of := map[string]int{}
	for _, v := range all {
		of[v.Carrier]++
	}
	if len(of) != 3 {
		t.Fatalf("%v carry, want all three", of)
	}
	s.Until("the VIP is handed over", func() (bool, string) {
		out, err := s.Tandem(active, "handover")
		return err == nil && strings.Contains(out, "no connection was lost"), fmt.Sprint(out, err)
	})
	s.Until("the VIP has moved", func() (bool, string) { now := s.Net.Owner(); return now != "" && now != active, now })
	s.CheckConnections(all, "")

	left := rig.ThreeBalancers
	for _, which := range []string{"the active", "another"} {
		active = s.UntilOwnedBy("")
		gone := active
		if which == "another" {
			gone = left[0]
			if gone == active {
				gone = left[1]
			}
		}
		s.UntilShared(left...)
		s.Power(gone, false)
		left = slices.DeleteFunc(slices.Clone(left), func(lb string) bool { return lb == gone })
		s.Until(which+" is lost and the VIP is there", func() (bool, string) { now := s.Net.Owner(); return slices.Contains(left, now), now })
		t.Logf("%s, %s, has lost its power; %s has the VIP", which, gone, s.Net.Owner())
		s.CheckConnections(all, gone)
		all = slices.DeleteFunc(all, func(v *rig.ClientConn) bool { return v.Carrier == gone })
		for _, v := range s.OpenClients(rig.VIP, from) {
			if !slices.Contains(left, v.Carrier) {
				t.Errorf("%v is carried by %s, which has no power", v.From, v.Carrier)
			}
			all = append(all, v)
		}
	}
}
