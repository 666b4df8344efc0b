package security

import (
	"strings"
	"syscall"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

// farAddr is the address of a host that the site reaches, but that is in none of its subnets.
const farAddr = "10.9.0.23"

// moveFarAway gives a host farAddr in place of its own addresses, and routes between it and the others.
func moveFarAway(s *rig.Site, far string) {
	s.T.Helper()
	s.IP(far, "address flush dev eth0")
	s.IP(far, "address add "+farAddr+"/24 dev eth0")
	s.IP(far, "route add 192.168.42.0/24 dev eth0")
	for _, host := range []string{"lb1", "lb2", "web1", "web2", "web3"} {
		if host != far {
			s.IP(host, "route add 10.9.0.0/24 dev eth0")
		}
	}
}

// checkOnlyServedBy fails if another app answers one of 20 requests.
func checkOnlyServedBy(s *rig.Site, want string) {
	s.T.Helper()
	for range 20 {
		if app, err := s.Get(); err != nil || app != want {
			s.T.Fatalf("%q answers, %v; want only %s", app, err, want)
		}
	}
}

func TestWithoutKeysAnAgentInAnotherSubnetIsTurnedAway(t *testing.T) {
	rig.Tagged(t, rig.Short)
	s := rig.NewSite(t)
	moveFarAway(s, "web3")
	s.StartLB("lb1")
	s.StartApp("web1")
	s.UntilServedBy("web1")
	s.StartAppJoining("192.168.42.42,192.168.42.21", "web3") // at the balancer, and through a member
	s.UntilStatusSays("lb1", "are turned away: "+farAddr)
	s.UntilItLogs("lb1", "a host is turned away")
	s.UntilItLogs("web1", "a host is turned away")
	checkOnlyServedBy(s, "web1")
	if members := s.Run("lb1", "members"); strings.Contains(members, farAddr) {
		t.Errorf("it is a member:\n%s", members)
	}
}

func TestAPoolThatListsItsServersTakesNoAgent(t *testing.T) {
	rig.Tagged(t, rig.Short)
	const listed = "backends = [\"192.168.42.21:3000\"]\n"
	for name, prepare := range map[string]func(s *rig.Site){
		"with keys":    func(s *rig.Site) { s.Agent = []string{"--gossip-key-file", s.Keyed("", listed)} },
		"without keys": func(s *rig.Site) { s.Conf = rig.PairConf("") + listed },
	} {
		t.Run(name, func(t *testing.T) {
			s := rig.NewSite(t)
			prepare(s)
			s.Start("web1", "webapp", "--listen", ":3000", "--name", "web1")
			s.StartLB("lb1")
			s.UntilServedBy("web1")
			s.StartApp("web2")
			s.UntilStatusSays("lb1", "the pool lists its servers")
			s.UntilItLogs("web2", "the pool lists its servers")
			checkOnlyServedBy(s, "web1")
		})
	}
}

func TestKeysOrAllowAdmitAnAgentFromAnotherSubnet(t *testing.T) {
	const listed = "backends = [\"192.168.42.21:3000\"]\n"
	for name, prepare := range map[string]func(s *rig.Site){
		"keys":  func(s *rig.Site) { s.Agent = []string{"--gossip-key-file", s.Keyed("", "")} },
		"allow": func(s *rig.Site) { s.Conf = rig.PairConf("") + listed + "allow = [\"10.9.0.0/24\"]\n" },
	} {
		t.Run(name, func(t *testing.T) {
			s := rig.NewSite(t)
			moveFarAway(s, "web3")
			prepare(s)
			s.StartLB("lb1")
			s.StartApp("web3")
			s.UntilServedBy("web3")
		})
	}
}

func TestWithoutKeysABalancerInAnotherSubnetIsNoPeer(t *testing.T) {
	rig.Tagged(t, rig.Short)
	s := rig.NewSite(t)
	moveFarAway(s, "web3")
	s.StartLB("lb1")
	s.StartApp("web1")
	s.UntilServedBy("web1")
	s.Start("web3", "lb", "--vip", "10.9.0.42", "--join", "192.168.42.11", "--listen", ":80", "--pool", "web", "--priority", "254")
	s.UntilItLogs("lb1", "turned away as a peer")
	if out, _ := s.Tandem("lb1", "status", "--verbose"); strings.Contains(out, "web3") {
		t.Errorf("it is known:\n%s", out)
	}
	checkOnlyServedBy(s, "web1")
}

// A site without keys names its agents' networks in allow.
func TestAReleasedPairWithoutKeysIsUpgradedWithoutALoss(t *testing.T) {
	rig.Tagged(t, rig.Short)
	s := rig.NewSite(t)
	old := s.NeedReleased()
	s.Exes = map[string]string{"lb1": old, "lb2": old, "web2": old, "web3": old}
	moveFarAway(s, "web3")
	s.Conf = rig.PairConf("") + "backends = [\"192.168.42.21:3000\"]\nallow = [\"192.168.42.0/24\", \"10.9.0.0/24\"]\n"
	s.Start("web1", "webapp", "--listen", ":3000", "--name", "web1")
	s.StartLB(rig.Balancers...)
	s.StartApp("web2", "web3")
	s.UntilServedBy("web1", "web2", "web3")
	active := s.UntilOwnedBy("")
	s.UntilLossless(rig.Other(active))
	tally := s.Load(func() {
		for _, lb := range []string{rig.Other(active), active} {
			s.Signal(lb, syscall.SIGTERM)
			s.Must(s.Ended(lb))
			delete(s.Exes, lb)
			s.StartLB(lb)
			s.UntilLossless(lb)
			s.UntilServedBy("web1", "web2", "web3")
		}
	})
	s.NoneFailed(tally)
}
