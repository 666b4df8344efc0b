package e2e

import (
	"os"
	"strings"
	"syscall"
	"testing"
)

func TestAnAgentOutlivesTheBalancerInItsJoin(t *testing.T) {
	s := newSite(t)
	s.startLB("lb1")
	s.untilOwnedBy("lb1")
	unit := append(os.Environ(), "STATE_DIRECTORY="+t.TempDir()) // as systemd does
	startAgent := func() {
		s.env = unit
		s.startAppJoining("192.168.42.11", "web1")
		s.env = nil
	}
	startAgent()
	s.untilServedBy("web1")
	s.signal("web1", syscall.SIGTERM)
	s.must(s.ended("web1"))
	s.power("lb1", false)

	s.startAppJoining("192.168.42.11", "web2") // which remembers nothing
	s.startLB("lb2")
	startAgent()
	s.untilServedBy("web1")
	s.until("the agent without a balancer logs an error", func() (bool, string) {
		log := s.logs["web2"].String()
		return strings.Contains(log, `level=ERROR msg="no balancer is in touch`), log
	})
}

func TestAFailedAppIsHistoryOnceItIsReplaced(t *testing.T) {
	s, _ := newKeyedPair(t)
	s.power("web2", false)
	for _, lb := range balancers {
		s.untilSays(lb, "status", "web2-3000 of pool web has failed")
	}
	s.startApp("web3")
	for _, lb := range balancers {
		s.untilSays(lb, "status", "web3-3000", "!web2-3000", "!of pool web")
	}
}
