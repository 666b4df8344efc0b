package pools

import (
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

func TestAnAgentOutlivesTheBalancerInItsJoin(t *testing.T) {
	s := rig.NewSite(t)
	s.StartLB("lb1")
	s.UntilOwnedBy("lb1")
	unit := append(os.Environ(), "STATE_DIRECTORY="+t.TempDir()) // as systemd does
	startAgent := func() {
		s.Env = unit
		s.StartAppJoining("192.168.42.11", "web1")
		s.Env = nil
	}
	startAgent()
	s.UntilServedBy("web1")
	s.Signal("web1", syscall.SIGTERM)
	s.Must(s.Ended("web1"))
	s.Power("lb1", false)

	s.StartAppJoining("192.168.42.11", "web2") // which remembers nothing
	s.StartLB("lb2")
	startAgent()
	s.UntilServedBy("web1")
	s.Until("the agent without a balancer logs an error", func() (bool, string) {
		log := s.Logs["web2"].String()
		return strings.Contains(log, `level=ERROR msg="no balancer is in touch`), log
	})
}

func TestAFailedAppIsHistoryOnceItIsReplaced(t *testing.T) {
	s, _ := rig.NewKeyedPair(t)
	s.Power("web2", false)
	for _, lb := range rig.Balancers {
		s.UntilSays(lb, "status", "web2-3000 of pool web has failed")
	}
	s.StartApp("web3")
	for _, lb := range rig.Balancers {
		s.UntilSays(lb, "status", "web3-3000", "!web2-3000", "!of pool web")
	}
}
