package e2e

import (
	"strings"
	"syscall"
	"testing"
)

// farAddr is the address of a host that the site reaches, but that is in none of its subnets.
const farAddr = "10.9.0.23"

// allowAgents is the line with which a pool that lists its servers also takes the site's agents, without keys.
const allowAgents = "allow = [\"192.168.42.0/24\"]\n"

// moveFarAway gives a host farAddr in place of its own addresses, and routes between it and the others.
func (s *site) moveFarAway(far string) {
	s.t.Helper()
	s.ip(far, "address flush dev eth0")
	s.ip(far, "address add "+farAddr+"/24 dev eth0")
	s.ip(far, "route add 192.168.42.0/24 dev eth0")
	for _, host := range []string{"lb1", "lb2", "web1", "web2", "web3"} {
		if host != far {
			s.ip(host, "route add 10.9.0.0/24 dev eth0")
		}
	}
}

// untilItLogs waits for a text in the log of a host.
func (s *site) untilItLogs(host, text string) {
	s.t.Helper()
	s.until(host+" logs "+text, func() (bool, string) {
		log := s.logs[host].String()
		return strings.Contains(log, text), log
	})
}

// checkOnlyServedBy fails if another app answers one of 20 requests.
func (s *site) checkOnlyServedBy(want string) {
	s.t.Helper()
	for range 20 {
		if app, err := s.get(); err != nil || app != want {
			s.t.Fatalf("%q answers, %v; want only %s", app, err, want)
		}
	}
}

func TestWithoutKeysAnAgentInAnotherSubnetIsTurnedAway(t *testing.T) {
	s := newSite(t)
	s.moveFarAway("web3")
	s.startLB("lb1")
	s.startApp("web1")
	s.untilServedBy("web1")
	s.startAppJoining("192.168.42.42,192.168.42.21", "web3") // at the balancer, and through a member
	s.untilStatusSays("lb1", "are turned away: "+farAddr)
	s.untilItLogs("lb1", "a host is turned away")
	s.untilItLogs("web1", "a host is turned away")
	s.checkOnlyServedBy("web1")
	if members := s.run("lb1", "members"); strings.Contains(members, farAddr) {
		t.Errorf("it is a member:\n%s", members)
	}
}

func TestWithoutKeysAPoolThatListsItsServersTakesNoAgent(t *testing.T) {
	s := newSite(t)
	s.conf = pairConf("") + "backends = [\"192.168.42.21:3000\"]\n"
	s.start("web1", "webapp", "--listen", ":3000", "--name", "web1")
	s.startLB("lb1")
	s.untilServedBy("web1")
	s.startApp("web2")
	s.untilStatusSays("lb1", "the pool lists its servers")
	s.checkOnlyServedBy("web1")
}

func TestKeysOrAllowAdmitAnAgentFromAnotherSubnetToAListedPool(t *testing.T) {
	const listed = "backends = [\"192.168.42.21:3000\"]\n"
	for name, prepare := range map[string]func(s *site){
		"keys":  func(s *site) { s.agent = []string{"--gossip-key-file", s.keyed("", listed)} },
		"allow": func(s *site) { s.conf = pairConf("") + listed + "allow = [\"10.9.0.0/24\"]\n" },
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t)
			s.moveFarAway("web3")
			prepare(s)
			s.start("web1", "webapp", "--listen", ":3000", "--name", "web1")
			s.startLB("lb1")
			s.startApp("web3")
			s.untilServedBy("web1", "web3")
		})
	}
}

func TestWithoutKeysABalancerInAnotherSubnetIsNoPeer(t *testing.T) {
	s := newSite(t)
	s.moveFarAway("web3")
	s.startLB("lb1")
	s.startApp("web1")
	s.untilServedBy("web1")
	s.start("web3", "lb", "--vip", "10.9.0.42", "--join", "192.168.42.11", "--listen", ":80", "--pool", "web", "--priority", "254")
	s.untilItLogs("lb1", "turned away as a peer")
	if out, _ := s.tandem("lb1", "status", "--verbose"); strings.Contains(out, "web3") {
		t.Errorf("it is known:\n%s", out)
	}
	s.checkOnlyServedBy("web1")
}

// A site without keys names its agents' networks in allow.
func TestAReleasedPairWithoutKeysIsUpgradedWithoutALoss(t *testing.T) {
	s := newSite(t)
	old := s.needReleased()
	s.exes = map[string]string{"lb1": old, "lb2": old, "web2": old, "web3": old}
	s.moveFarAway("web3")
	s.conf = pairConf("") + "backends = [\"192.168.42.21:3000\"]\nallow = [\"192.168.42.0/24\", \"10.9.0.0/24\"]\n"
	s.start("web1", "webapp", "--listen", ":3000", "--name", "web1")
	s.startLB(balancers...)
	s.startApp("web2", "web3")
	s.untilServedBy("web1", "web2", "web3")
	active := s.untilOwnedBy("")
	s.untilLossless(other(active))
	tally := s.load(func() {
		for _, lb := range []string{other(active), active} {
			s.signal(lb, syscall.SIGTERM)
			s.must(s.ended(lb))
			delete(s.exes, lb)
			s.startLB(lb)
			s.untilLossless(lb)
			s.untilServedBy("web1", "web2", "web3")
		}
	})
	s.noneFailed(tally)
}
