package handover

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

// A pair is upgraded one node after the other, so this version must work together with the last release.

// One node and one app run the last release, the others this one.
func TestThisVersionAndTheReleasedOneAreAPair(t *testing.T) {
	rig.Tagged(t, rig.Short)
	t.Parallel()
	for name, test := range map[string]func(s *rig.Site, old string){
		"proxy": mixedProxies, "spread": mixedSpread, "forward": mixedForwarding, "hash": mixedHashes, "apply": mixedApply,
	} {
		t.Run(name, func(t *testing.T) {
			s := rig.NewSite(t)
			test(s, s.Mix())
		})
	}
}

// The nodes find each other, and hand over both ways without a loss. Each takes over when the other's keeper dies,
// and when the other loses its power. Then the old one is upgraded and rolled back under load.
func mixedProxies(s *rig.Site, old string) {
	s.Conf = s.KeyedConf(rig.Key('a'))
	active := s.Pair()
	began := time.Now()
	s.NoneFailed(s.Load(func() { s.Streams(rig.VIP, func() { active = moveThereAndBack(s, active) }) }))
	for range 2 {
		s.Kill(s.Process(active, "keeper"))
		_ = s.Ended(active) // by SIGKILL
		s.UntilOwnedBy(rig.Other(active))
		s.UntilServedBy("web1", "web2")
		s.StartLB(active)
		s.UntilFit(active)
		active = rig.Other(active)
	}
	if most := s.MostOwners(began); most > 1 {
		s.T.Errorf("the VIP had %d owners at once", most)
	}
	for range 2 {
		active = s.LosePower(active, func() { s.UntilServedBy("web1", "web2") })
	}
	s.NoneFailed(s.Load(func() { upgradeAndRollBack(s, old, func() { s.UntilServedBy("web1", "web2") }) }))
}

// Both nodes carry clients, whichever of them has the VIP.
func mixedSpread(s *rig.Site, old string) {
	s.Conf = rig.SpreadConf()
	active := s.Pair()
	from := s.Addresses("192.168.42.%d", 24)
	var all []*rig.ClientConn
	bothCarry := func() {
		s.UntilSpread(s.UntilOwnedBy(""))
		for _, v := range all {
			v.Close()
		}
		all = s.OpenClients(rig.VIP, from)
		s.Carriers(all)
	}
	bothCarry()
	s.NoneFailed(s.Load(func() {
		for range 2 {
			s.UntilLinked(active)
			active = s.Move(active)
			s.UntilOwnedBy(active)
			s.UntilSpread(active)
			s.CheckConnections(all, "")
		}
	}))
	for range 2 {
		lost := active
		active = s.LosePower(active, func() { s.CheckConnections(all, lost) })
		bothCarry()
	}
	for _, v := range all {
		v.Close()
	}
	s.NoneFailed(s.Load(func() { upgradeAndRollBack(s, old, func() { s.UntilSpread(s.UntilOwnedBy("")) }) }))
}

// Forwarded connections survive everything, since both versions choose the same backend for a client. Those of a
// draining backend survive too, since each version understands the flows that the other reports.
func mixedForwarding(s *rig.Site, old string) {
	s.Conf = rig.PairConf("") + rig.Layer4Conf
	s.StartLB("lb1", "lb2")
	s.StartDirect("web1", "web2")
	s.StartFor("web", rig.VIP.String(), "web3")
	active := s.UntilOwnedBy("")
	s.UntilForwarded(2)
	s.UntilLinked(active)
	s.Until("both apps answer", func() (bool, string) {
		by := map[string]bool{}
		for _, k := range s.OpenForwarded(20) {
			by[k.By] = true
		}
		return len(by) == 2, fmt.Sprint(by)
	})
	all := s.OpenForwarded(40)
	goOn := func() { s.CheckForwarded(all) }
	active = moveThereAndBack(s, active)
	goOn()
	for range 2 {
		active = s.LosePower(active, goOn)
		s.UntilForwarded(2)
	}
	upgradeAndRollBack(s, old, func() { s.UntilForwarded(2); goOn() })

	active = s.UntilOwnedBy("")
	if out, err := s.Tandem(active, "drain", "web1-3000"); err != nil {
		s.T.Fatalf("%s, %v", out, err)
	}
	for range 2 {
		s.UntilFlowsKnown(rig.Other(active), all)
		active = s.LosePower(active, goOn)
	}
}

// Each version leads a rollout, and rolls back what the other one has applied. The history survives an upgrade and the way
// back.
func mixedApply(s *rig.Site, old string) {
	p := rig.NewApplyPair(s)
	p.Ready()
	p.NoneFailed(p.Load(func() {
		for i, lb := range rig.Balancers {
			p.Put(p.File(lb), p.Conf+rig.PlainWeb(81+i))
			p.Run(lb, "is in effect on lb1, lb2", "apply")
			p.BothHave(p.Conf + rig.PlainWeb(81+i))
			p.Run(rig.Other(lb), "is in effect on lb1, lb2", "rollback")
			p.BothHave(p.Conf)
		}
		p.Put(p.File("lb1"), p.Conf+rig.SecondVIP)
		p.Run("lb1", "(needs a restart)", "apply", "--confirm", "1h")
		p.Run("lb2", "version 6 is in effect on lb1, lb2", "confirm")
		p.BothHave(p.Conf + rig.SecondVIP)
		p.Run("lb2", "version 7 is in effect on lb1, lb2", "rollback")
		p.BothHave(p.Conf)
	}))
	history := p.Run("lb1", "rollback to 1", "history", "--json")
	for _, exe := range []string{"", old} {
		p.Signal("lb1", syscall.SIGTERM)
		p.Must(p.Ended("lb1"))
		p.Exes["lb1"] = exe
		p.Boot("lb1")
		p.BothHave(p.Conf)
		var before, now struct{ Versions []struct{ ID, Sum string } }
		p.Must(errors.Join(json.Unmarshal([]byte(history), &before), json.Unmarshal([]byte(p.Run("lb1", "", "history", "--json")), &now)))
		if len(now.Versions) != 7 || !slices.Equal(before.Versions, now.Versions) {
			p.T.Errorf("the history was %v, and is %v", before, now)
		}
	}
}

func moveThereAndBack(s *rig.Site, active string) string {
	s.T.Helper()
	for range 2 {
		s.UntilLinked(active)
		active = s.Move(active)
		s.UntilOwnedBy(active)
		s.UntilDrained(rig.Other(active))
	}
	return active
}

// upgradeAndRollBack restarts lb1 with this version, and then with the old one, on the same state. Each time lb1 is
// active when it is stopped. check is called when it is back.
func upgradeAndRollBack(s *rig.Site, old string, check func()) {
	s.T.Helper()
	for _, exe := range []string{"", old} {
		if s.UntilOwnedBy("") != "lb1" {
			s.UntilLinked("lb2")
			s.Move("lb2")
			s.UntilDrained("lb2")
		}
		s.UntilLinked("lb1")
		s.Signal("lb1", syscall.SIGTERM)
		s.Must(s.Ended("lb1"))
		s.Exes["lb1"] = exe
		s.StartLB("lb1")
		s.UntilLinked("lb2")
		check()
	}
}
