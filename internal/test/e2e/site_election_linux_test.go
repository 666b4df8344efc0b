package e2e

import (
	"fmt"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/lab/owners"
)

// The part of a site that deals with the states of the balancers, and the moves of the VIP.

// pair starts two balancers and two apps, and returns the active when all know each other.
func (s *site) pair() (active string) {
	s.t.Helper()
	s.startLB("lb1", "lb2")
	return s.settled()
}

// settled starts two apps, and returns the active when all know each other.
func (s *site) settled() (active string) {
	s.t.Helper()
	s.startApp("web1", "web2")
	s.untilServedBy("web1", "web2")
	active = s.untilOwnedBy("")
	s.until("the backup hears the active and sees the apps", func() (bool, string) {
		if owner := s.net.Owner(); owner == other(active) {
			s.t.Fatalf("the VIP moved from %s to %s during the start", active, owner)
		}
		st, err := s.status(other(active))
		if err != nil || len(st.Groups) == 0 || len(st.Pools) == 0 {
			return false, fmt.Sprint(err)
		}
		up := 0
		for _, b := range st.Pools[0].Backends {
			if b.State == "up" {
				up++
			}
		}
		return st.Groups[0].State == "backup" && st.Groups[0].Active == active && up >= 2, fmt.Sprintf("%s owns it; %+v", active, st)
	})
	return active
}

// untilLossless waits until a balancer knows that it could forward to its peer.
func (s *site) untilLossless(lb string) {
	s.t.Helper()
	s.until(lb+" has tested the way to its peer", func() (bool, string) {
		st, err := s.status(lb)
		if err != nil || len(st.Groups) == 0 || len(st.Groups[0].SelfTests) == 0 {
			return false, fmt.Sprint(err)
		}
		return st.Groups[0].SelfTests[0].Lossless, fmt.Sprintf("%+v", st.Groups[0].SelfTests)
	})
	if s.states(lb) == "backup" { // an active needs none
		s.untilForwardTable(lb, "")
	}
}

// untilKnown waits until a balancer knows n connections of its peer.
func (s *site) untilKnown(lb string, n int) {
	s.t.Helper()
	s.until(fmt.Sprintf("%s knows %d connections of its peer", lb, n), func() (bool, string) {
		st, err := s.status(lb)
		if err != nil || len(st.Groups) == 0 {
			return false, fmt.Sprint(err)
		}
		return st.Groups[0].Tickle.Known == n, fmt.Sprintf("%+v", st.Groups[0].Tickle)
	})
}

func (s *site) untilSpread(active string) {
	s.t.Helper()
	for _, lb := range []string{active, other(active)} {
		s.until(lb+" says that both carry connections", func() (bool, string) {
			st, err := s.status(lb)
			if err != nil || len(st.Groups) == 0 || st.Groups[0].Spread == nil {
				return false, fmt.Sprint(err)
			}
			return st.Groups[0].Spread.On, st.Groups[0].Spread.Why
		})
	}
}

// untilBackup waits until a balancer says that it is backup and knows the other as active.
func (s *site) untilBackup(lb string) {
	s.t.Helper()
	s.until(lb+" knows that it is backup", func() (bool, string) {
		st, err := s.status(lb)
		if err != nil || len(st.Groups) == 0 {
			return false, fmt.Sprint("no status: ", err)
		}
		g := st.Groups[0]
		return g.State == "backup" && g.Active == other(lb), fmt.Sprintf("%+v", g)
	})
}

func (s *site) untilState(lb, state string) {
	s.t.Helper()
	untilStateIs(s, lb, lb+" is "+state, func(is string) bool { return is == state })
}

// untilMembers waits until a balancer sees each member in that state.
func (s *site) untilMembers(lb string, want map[string]string) {
	s.t.Helper()
	s.until(fmt.Sprintf("%s sees %v", lb, want), func() (bool, string) {
		var members []struct{ Name, State string }
		err := s.getJSON(lb, "/v1/members", &members)
		seen := map[string]string{}
		for _, m := range members {
			seen[m.Name] = m.State
		}
		for name, state := range want {
			if seen[name] != state {
				return false, fmt.Sprint(seen, err)
			}
		}
		return true, ""
	})
}

// handOver makes a balancer active, if it is not.
func (s *site) handOver(lb string) error {
	if s.untilOwnedBy("") == lb {
		return nil
	}
	s.untilBackup(lb)
	if _, err := s.tandem(lb, "handover", "--to", lb); err != nil {
		return err
	}
	s.untilOwnedBy(lb)
	return nil
}

// untilDrained waits until a balancer has ended all its connections.
func (s *site) untilDrained(host string) {
	s.t.Helper()
	s.until(host+" has drained", func() (bool, string) {
		st, err := s.status(host)
		if err != nil || len(st.Groups) == 0 {
			return false, fmt.Sprint(err)
		}
		return st.Groups[0].State == "backup", st.Groups[0].State
	})
}

// move orders a handover of all groups, and waits until it is done. On a busy machine the peer may
// be starved for a second and so not be fit to take over. The order is then refused, and move
// repeats it.
func (s *site) move(from string) (to string) {
	s.t.Helper()
	moveBy(s, from, from)
	return other(from)
}

// untilFit waits until a node that was started is backup and sees the apps.
func (s *site) untilFit(lb string) {
	s.t.Helper()
	s.until(lb+" is a fit backup", func() (bool, string) {
		st, err := s.status(lb)
		if err != nil || len(st.Groups) == 0 || len(st.Pools) == 0 || len(st.Pools[0].Backends) < 2 {
			return false, fmt.Sprintf("%+v, %v", st, err)
		}
		for _, b := range st.Pools[0].Backends {
			if b.State != "up" {
				return false, fmt.Sprintf("%+v", st.Pools)
			}
		}
		return st.Groups[0].State == "backup", st.Groups[0].State
	})
	s.untilLinked(other(lb))
}

// untilLinked waits until a handover from a node would lose nothing. For up to a second after a peer
// was started, there is no state channel to it. A report that the keeper made before this call does
// not count, since it may be about the peer's earlier life.
func (s *site) untilLinked(from string) {
	s.t.Helper()
	began := time.Now()
	s.until("a handover from "+from+" would lose nothing", func() (bool, string) {
		st, err := s.status(from)
		if err != nil || len(st.Groups) == 0 || st.At.Add(-st.KeeperAge).Before(began) {
			return false, fmt.Sprintf("keeper's report of %v ago: %v", st.KeeperAge, err)
		}
		for _, g := range st.Groups {
			if g.Lossy != "" || len(g.Peers) == 0 || g.Peers[0].State != "backup" || g.Peers[0].Fitness < 255 {
				return false, fmt.Sprintf("%+v", g)
			}
		}
		return true, ""
	})
}

// untilTested waits until a balancer knows whether a handover to its peer would lose connections.
func (s *site) untilTested(lb string) (lossless bool, why string) {
	s.t.Helper()
	s.until(lb+" has tested its peer", func() (bool, string) {
		st, err := s.status(lb)
		if err != nil || len(st.Groups) == 0 || len(st.Groups[0].SelfTests) != 1 {
			return false, fmt.Sprintf("%+v, %v", st.Groups, err)
		}
		lossless, why = st.Groups[0].SelfTests[0].Lossless, st.Groups[0].SelfTests[0].Why
		return true, ""
	})
	return lossless, why
}

// states returns the states of a balancer's groups, in the order of the file.
func (s *site) states(lb string) string {
	st, err := s.status(lb)
	if err != nil {
		return err.Error()
	}
	var out []string
	for _, g := range st.Groups {
		out = append(out, g.State)
	}
	return strings.Join(out, " ")
}

func (s *site) untilStates(one, two string) {
	s.t.Helper()
	s.until(fmt.Sprintf("lb1 is %s, lb2 %s", one, two), func() (bool, string) {
		a, b := s.states("lb1"), s.states("lb2")
		return a == one && b == two, a + "; " + b
	})
}

// untilPeerFit waits until a backup sees the apps up.
func (s *site) untilPeerFit(lb string) {
	s.t.Helper()
	s.until(lb+" sees the apps", func() (bool, string) {
		st, err := s.status(lb)
		if err != nil || len(st.Pools) == 0 || len(st.Pools[0].Backends) < 2 {
			return false, fmt.Sprintf("%+v, %v", st.Pools, err)
		}
		for _, b := range st.Pools[0].Backends {
			if b.State != "up" {
				return false, fmt.Sprintf("%+v", st.Pools)
			}
		}
		return true, ""
	})
}

// until6 waits until this balancer alone answers requests to the IPv6 VIP.
func (s *site) until6(lb string) {
	s.t.Helper()
	s.until("requests to "+vip6.String()+" are answered by "+lb, func() (bool, string) {
		if _, err := s.getFrom(vip6); err != nil {
			return false, err.Error()
		}
		st, err := s.status(lb)
		if err != nil {
			return false, err.Error()
		}
		held := 0
		for _, g := range st.Groups {
			if g.State == "active" {
				held++
			}
		}
		return held == len(st.Groups), fmt.Sprintf("%+v", st.Groups)
	})
}

// activeOf waits until exactly one of these balancers says that it is active, and returns it.
func (s *site) activeOf(lbs ...string) (active string) {
	s.t.Helper()
	s.until("one balancer is active", func() (bool, string) {
		var found []string
		for _, lb := range lbs {
			if st, err := s.status(lb); err == nil && len(st.Groups) > 0 && st.Groups[0].State == "active" {
				found = append(found, lb)
			}
		}
		if len(found) == 1 {
			active = found[0]
		}
		return len(found) == 1, fmt.Sprint(found)
	})
	return active
}

// untilHeard waits until a balancer hears its peer, and returns its status.
func (s *site) untilHeard(lb string, state string) (st status) {
	s.t.Helper()
	s.until(fmt.Sprintf("%s is %s and hears its peer", lb, state), func() (bool, string) {
		var err error
		if st, err = s.status(lb); err != nil || len(st.Groups) == 0 {
			return false, fmt.Sprint(err)
		}
		g := st.Groups[0]
		return g.State == state && len(g.Peers) == 1 && g.Peers[0].HeardAgo < 500*time.Millisecond, fmt.Sprintf("%+v", g)
	})
	return st
}

// untilBothServe waits until each balancer knows the active one, and says that it can serve.
func (s *site) untilBothServe() {
	s.t.Helper()
	for _, lb := range balancers {
		s.until(lb+" can serve", func() (bool, string) {
			var st struct{ Groups []groupState }
			err := s.getJSON(lb, "/v1/status", &st)
			return err == nil && len(st.Groups) == 1 && st.Groups[0].Active != "" && st.Groups[0].Fitness == 255 && st.Groups[0].CannotServe == "", fmt.Sprintf("%+v, %v", st, err)
		})
	}
}

func (s *site) epoch(lb string) uint64 {
	s.t.Helper()
	st, err := s.status(lb)
	if err != nil || len(st.Groups) == 0 {
		s.t.Fatalf("status of %s: %v", lb, err)
	}
	return st.Groups[0].Epoch
}

// since returns the time from t until now, by the observers' clock.
func (s *site) since(t time.Time) owners.Window {
	now := s.net.Log.Now()
	return owners.Window{From: now - time.Since(t), To: now}
}

// untilOwnedBy waits until exactly this host owns the VIP; "" means any one host.
func (s *site) untilOwnedBy(host string) string {
	s.t.Helper()
	var owner string
	s.until("one balancer "+host+" owns the VIP", func() (bool, string) {
		owner = s.net.Owner()
		return owner != "" && (host == "" || owner == host), fmt.Sprintf("%q", owner)
	})
	return owner
}

// stays checks that a balancer is the only owner of the VIP for all of d. The time counts as over when each keeper that
// runs has reported after it: one that had no processor may act late.
func (s *site) stays(owner string, d time.Duration) {
	s.t.Helper()
	began := time.Now()
	s.until(fmt.Sprintf("the keepers have run for %v", d), func() (bool, string) {
		if o := s.net.Owner(); o != "" && o != owner {
			s.t.Fatalf("after %v %s owns the VIP, want %s", time.Since(began), o, owner)
		}
		return s.keepersReportedAfter(began.Add(d))
	})
	if most := s.mostOwners(began); most > 1 {
		s.t.Errorf("the VIP had %d owners at once", most)
	}
	s.untilOwnedBy(owner)
}

// keepersReportedAfter is a condition: the keeper of each balancer that answers has made a report after that moment.
func (s *site) keepersReportedAfter(moment time.Time) (ok bool, instead string) {
	if time.Now().Before(moment) {
		return false, "it is too early"
	}
	for _, lb := range balancers {
		if st, err := s.status(lb); err == nil && st.At.Add(-st.KeeperAge).Before(moment) {
			return false, fmt.Sprintf("the keeper of %s has been silent for %v", lb, st.KeeperAge)
		}
	}
	return true, ""
}

// mostOwners returns the greatest number of owners at once since then.
func (s *site) mostOwners(since time.Time) int {
	return s.net.Owners.Report(s.since(since)).Max
}
