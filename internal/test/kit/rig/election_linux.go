package rig

import (
	"fmt"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/lab/owners"
)

// The part of a site that deals with the states of the balancers, and the moves of the VIP.

// Pair starts two balancers and two apps, and returns the active when all know each other.
func (s *Site) Pair() (active string) {
	s.T.Helper()
	s.StartLB("lb1", "lb2")
	return s.Settled()
}

// Settled starts two apps, and returns the active when all know each other.
func (s *Site) Settled() (active string) {
	s.T.Helper()
	s.StartApp("web1", "web2")
	s.UntilServedBy("web1", "web2")
	active = s.UntilOwnedBy("")
	s.Until("the backup hears the active and sees the apps", func() (bool, string) {
		if owner := s.Net.Owner(); owner == Other(active) {
			s.T.Fatalf("the VIP moved from %s to %s during the start", active, owner)
		}
		st, err := s.Status(Other(active))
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

// UntilLossless waits until a balancer knows that it could forward to its peer.
func (s *Site) UntilLossless(lb string) {
	s.T.Helper()
	s.Until(lb+" has tested the way to its peer", func() (bool, string) {
		st, err := s.Status(lb)
		if err != nil || len(st.Groups) == 0 || len(st.Groups[0].SelfTests) == 0 {
			return false, fmt.Sprint(err)
		}
		return st.Groups[0].SelfTests[0].Lossless, fmt.Sprintf("%+v", st.Groups[0].SelfTests)
	})
	if s.States(lb) == "backup" { // an active needs none
		s.UntilForwardTable(lb, "")
	}
}

// UntilKnown waits until a balancer knows n connections of its peer.
func (s *Site) UntilKnown(lb string, n int) {
	s.T.Helper()
	s.Until(fmt.Sprintf("%s knows %d connections of its peer", lb, n), func() (bool, string) {
		st, err := s.Status(lb)
		if err != nil || len(st.Groups) == 0 {
			return false, fmt.Sprint(err)
		}
		return st.Groups[0].Tickle.Known == n, fmt.Sprintf("%+v", st.Groups[0].Tickle)
	})
}

func (s *Site) UntilSpread(active string) {
	s.T.Helper()
	for _, lb := range []string{active, Other(active)} {
		s.Until(lb+" says that both carry connections", func() (bool, string) {
			st, err := s.Status(lb)
			if err != nil || len(st.Groups) == 0 || st.Groups[0].Spread == nil {
				return false, fmt.Sprint(err)
			}
			return st.Groups[0].Spread.On, st.Groups[0].Spread.Why
		})
	}
}

// UntilBackup waits until a balancer says that it is backup and knows the other as active.
func (s *Site) UntilBackup(lb string) {
	s.T.Helper()
	s.Until(lb+" knows that it is backup", func() (bool, string) {
		st, err := s.Status(lb)
		if err != nil || len(st.Groups) == 0 {
			return false, fmt.Sprint("no status: ", err)
		}
		g := st.Groups[0]
		return g.State == "backup" && g.Active == Other(lb), fmt.Sprintf("%+v", g)
	})
}

func (s *Site) UntilState(lb, state string) {
	s.T.Helper()
	s.UntilStateIs(lb, lb+" is "+state, func(is string) bool { return is == state })
}

// UntilMembers waits until a balancer sees each member in that state.
func (s *Site) UntilMembers(lb string, want map[string]string) {
	s.T.Helper()
	s.Until(fmt.Sprintf("%s sees %v", lb, want), func() (bool, string) {
		var members []struct{ Name, State string }
		err := s.GetJSON(lb, "/v1/members", &members)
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

// HandOver makes a balancer active, if it is not.
func (s *Site) HandOver(lb string) error {
	if s.UntilOwnedBy("") == lb {
		return nil
	}
	s.UntilBackup(lb)
	if _, err := s.Tandem(lb, "handover", "--to", lb); err != nil {
		return err
	}
	s.UntilOwnedBy(lb)
	return nil
}

// UntilDrained waits until a balancer has ended all its connections.
func (s *Site) UntilDrained(host string) {
	s.T.Helper()
	s.Until(host+" has drained", func() (bool, string) {
		st, err := s.Status(host)
		if err != nil || len(st.Groups) == 0 {
			return false, fmt.Sprint(err)
		}
		return st.Groups[0].State == "backup", st.Groups[0].State
	})
}

// Move orders a handover of all groups, and waits until it is done. On a busy machine the peer may
// be starved for a second and so not be fit to take over. The order is then refused, and move
// repeats it.
func (s *Site) Move(from string) (to string) {
	s.T.Helper()
	s.MoveBy(from, from)
	return Other(from)
}

// UntilFit waits until a node that was started is backup and sees the apps.
func (s *Site) UntilFit(lb string) {
	s.T.Helper()
	s.Until(lb+" is a fit backup", func() (bool, string) {
		st, err := s.Status(lb)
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
	s.UntilLinked(Other(lb))
}

// UntilLinked waits until a handover from a node would lose nothing. For up to a second after a peer
// was started, there is no state channel to it. A report that the keeper made before this call does
// not count, since it may be about the peer's earlier life.
func (s *Site) UntilLinked(from string) {
	s.T.Helper()
	began := time.Now()
	s.Until("a handover from "+from+" would lose nothing", func() (bool, string) {
		st, err := s.Status(from)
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

// UntilTested waits until a balancer knows whether a handover to its peer would lose connections.
func (s *Site) UntilTested(lb string) (lossless bool, why string) {
	s.T.Helper()
	s.Until(lb+" has tested its peer", func() (bool, string) {
		st, err := s.Status(lb)
		if err != nil || len(st.Groups) == 0 || len(st.Groups[0].SelfTests) != 1 {
			return false, fmt.Sprintf("%+v, %v", st.Groups, err)
		}
		lossless, why = st.Groups[0].SelfTests[0].Lossless, st.Groups[0].SelfTests[0].Why
		return true, ""
	})
	return lossless, why
}

// States returns the states of a balancer's groups, in the order of the file.
func (s *Site) States(lb string) string {
	st, err := s.Status(lb)
	if err != nil {
		return err.Error()
	}
	var out []string
	for _, g := range st.Groups {
		out = append(out, g.State)
	}
	return strings.Join(out, " ")
}

func (s *Site) UntilStates(one, two string) {
	s.T.Helper()
	s.Until(fmt.Sprintf("lb1 is %s, lb2 %s", one, two), func() (bool, string) {
		a, b := s.States("lb1"), s.States("lb2")
		return a == one && b == two, a + "; " + b
	})
}

// UntilPeerFit waits until a backup sees the apps up.
func (s *Site) UntilPeerFit(lb string) {
	s.T.Helper()
	s.Until(lb+" sees the apps", func() (bool, string) {
		st, err := s.Status(lb)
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

// Until6 waits until this balancer alone answers requests to the IPv6 VIP.
func (s *Site) Until6(lb string) {
	s.T.Helper()
	s.Until("requests to "+VIP6.String()+" are answered by "+lb, func() (bool, string) {
		if _, err := s.GetFrom(VIP6); err != nil {
			return false, err.Error()
		}
		st, err := s.Status(lb)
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

// ActiveOf waits until exactly one of these balancers says that it is active, and returns it.
func (s *Site) ActiveOf(lbs ...string) (active string) {
	s.T.Helper()
	s.Until("one balancer is active", func() (bool, string) {
		var found []string
		for _, lb := range lbs {
			if st, err := s.Status(lb); err == nil && len(st.Groups) > 0 && st.Groups[0].State == "active" {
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

// UntilHeard waits until a balancer hears its peer, and returns its status.
func (s *Site) UntilHeard(lb string, state string) (st Status) {
	s.T.Helper()
	s.Until(fmt.Sprintf("%s is %s and hears its peer", lb, state), func() (bool, string) {
		var err error
		if st, err = s.Status(lb); err != nil || len(st.Groups) == 0 {
			return false, fmt.Sprint(err)
		}
		g := st.Groups[0]
		return g.State == state && len(g.Peers) == 1 && g.Peers[0].HeardAgo < 500*time.Millisecond, fmt.Sprintf("%+v", g)
	})
	return st
}

// UntilBothServe waits until each balancer knows the active one, and says that it can serve.
func (s *Site) UntilBothServe() {
	s.T.Helper()
	for _, lb := range Balancers {
		s.Until(lb+" can serve", func() (bool, string) {
			var st struct{ Groups []GroupState }
			err := s.GetJSON(lb, "/v1/status", &st)
			return err == nil && len(st.Groups) == 1 && st.Groups[0].Active != "" && st.Groups[0].Fitness == 255 && st.Groups[0].CannotServe == "", fmt.Sprintf("%+v, %v", st, err)
		})
	}
}

func (s *Site) Epoch(lb string) uint64 {
	s.T.Helper()
	st, err := s.Status(lb)
	if err != nil || len(st.Groups) == 0 {
		s.T.Fatalf("status of %s: %v", lb, err)
	}
	return st.Groups[0].Epoch
}

// since returns the time from t until now, by the observers' clock.
func (s *Site) since(t time.Time) owners.Window {
	now := s.Net.Log.Now()
	return owners.Window{From: now - time.Since(t), To: now}
}

// UntilOwnedBy waits until exactly this host owns the VIP; "" means any one host.
func (s *Site) UntilOwnedBy(host string) string {
	s.T.Helper()
	var owner string
	s.Until("one balancer "+host+" owns the VIP", func() (bool, string) {
		owner = s.Net.Owner()
		return owner != "" && (host == "" || owner == host), fmt.Sprintf("%q", owner)
	})
	return owner
}

// Stays checks that a balancer is the only owner of the VIP for all of d. The time counts as over when each keeper that
// runs has reported after it: one that had no processor may act late.
func (s *Site) Stays(owner string, d time.Duration) {
	s.T.Helper()
	began := time.Now()
	s.Until(fmt.Sprintf("the keepers have run for %v", d), func() (bool, string) {
		if o := s.Net.Owner(); o != "" && o != owner {
			s.T.Fatalf("after %v %s owns the VIP, want %s", time.Since(began), o, owner)
		}
		return s.KeepersReportedAfter(began.Add(d))
	})
	if most := s.MostOwners(began); most > 1 {
		s.T.Errorf("the VIP had %d owners at once", most)
	}
	s.UntilOwnedBy(owner)
}

// KeepersReportedAfter is a condition: the keeper of each balancer that answers has made a report after that moment.
func (s *Site) KeepersReportedAfter(moment time.Time) (ok bool, instead string) {
	if time.Now().Before(moment) {
		return false, "it is too early"
	}
	for _, lb := range Balancers {
		if st, err := s.Status(lb); err == nil && st.At.Add(-st.KeeperAge).Before(moment) {
			return false, fmt.Sprintf("the keeper of %s has been silent for %v", lb, st.KeeperAge)
		}
	}
	return true, ""
}

// MostOwners returns the greatest number of owners at once since then.
func (s *Site) MostOwners(since time.Time) int {
	return s.Net.Owners.Report(s.since(since)).Max
}

// MoveBy does the same, but gives the order at one of the two nodes.
func (s *Site) MoveBy(from, at string) {
	s.T.Helper()
	s.Until("the VIP is handed over", func() (bool, string) {
		out, err := s.Tandem(at, "handover")
		if err == nil && !strings.Contains(out, Other(from)+" is active, no connection was lost") {
			s.T.Fatalf("handover from %s, asked of %s: %q", from, at, out)
		}
		return err == nil, fmt.Sprint(err)
	})
}

func (s *Site) UntilStateIs(lb, what string, ok func(state string) bool) {
	s.T.Helper()
	s.Until(what, func() (bool, string) {
		st, err := s.Status(lb)
		if err != nil || len(st.Groups) == 0 {
			return false, fmt.Sprint("no status: ", err)
		}
		return ok(st.Groups[0].State), st.Groups[0].State
	})
}

// UntilShared waits until exactly these balancers say that each of them gets a fair part.
func (s *Site) UntilShared(among ...string) {
	s.T.Helper()
	for _, lb := range among {
		s.Until(fmt.Sprintf("%s says that %v share", lb, among), func() (bool, string) {
			st, err := s.Status(lb)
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
