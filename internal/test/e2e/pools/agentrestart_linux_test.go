package pools

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// With close_on_down, sessions outlive the restart of their server's agent. They end if the server fails meanwhile.
func TestSessionsOutliveARestartOfTheAgent(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{"tcp", "nat"} {
		t.Run(mode, func(t *testing.T) { restartAgent(rig.NewSite(t), mode) })
	}
}

func TestThisVersionAndTheReleasedOneAreAPairForAnAgentsUpgrade(t *testing.T) {
	rig.Tagged(t, rig.Short)
	s := rig.NewSite(t)
	s.Exes = map[string]string{"web1": s.NeedReleased()}
	restartAgent(s, "tcp")
}

func restartAgent(s *rig.Site, mode string) {
	server := s.ServeWho("web1")
	s.Conf = strings.Replace(rig.TranslationConf("", "", "close_on_down = true"), `"nat"`, `"`+mode+`"`, 1)
	s.StartLB(rig.Balancers...)
	active := s.UntilOwnedBy("")
	untilServed := func(want bool) {
		s.Until(fmt.Sprint("new clients are served: ", want), func() (bool, string) { _, err := s.AskWho(7); return (err == nil) == want, fmt.Sprint(err) })
	}
	start := func() {
		s.Start("web1", "agent", "--pool", "echo", "--port", "7000", "--join", rig.VIP.String(), "--drain-time", "200ms")
		untilServed(true)
	}
	stop := func() {
		s.Signal("web1", syscall.SIGTERM)
		s.Must(s.Ended("web1"))
		s.UntilSays(active, "members --json", `"left"`)
		untilServed(false)
	}
	start()
	if out := s.UntilSays(active, "members", "lb1", "lb2", "web1"); strings.Count(out, "  v1.") != 3 {
		s.T.Errorf("not every member has a version:\n%s", out)
	}
	sessions := s.OpenWho("tcp", rig.VIP, 4)
	stop()
	s.UntilSays(active, "status", "trouble: All backends of pool echo are drained")
	for _, command := range []string{"status", "backends", "why web1"} {
		s.UntilSays(active, command, "Its agent has ended.", "its sessions end", "!drains it")
	}
	s.CheckWho("without the agent", sessions)
	delete(s.Exes, "web1")
	start()
	s.CheckWho("after its return", sessions)

	s.Signal("web1", syscall.SIGKILL)
	s.Ended("web1")
	s.UntilSays(active, "status", "trouble: web1-7000 is still in pool echo. Its agent vanished", "its sessions end")
	s.UntilSays(active, "why web1", "is up, but has no agent", "its sessions end")
	start()
	s.UntilSays(active, "status", "!is still in pool", "!are drained")
	s.CheckWho("after a crash of the agent", sessions)

	stop()
	server.Listener.Close()
	for _, c := range sessions {
		s.Until("a session ends", func() (bool, string) { by, _, err := c.Ask(testenv.Patience); return err != nil, by })
	}
}

func TestAnAgentThatStartsBeforeItsAddressWaitsForIt(t *testing.T) {
	s := rig.NewSite(t)
	s.StartLB(rig.Balancers...)
	s.UntilOwnedBy("")
	s.IP("web1", "-4 addr flush dev eth0")
	s.IP("web1", "link add docker0 up type bridge")
	s.IP("web1", "addr add 172.17.0.1/16 dev docker0")
	s.StartApp("web1")
	s.Until("the agent waits", func() (bool, string) {
		log := s.Logs["web1"].String()
		return strings.Contains(log, "waiting for the network"), log
	})
	s.IP("web1", "addr add 192.168.42.21/24 dev eth0")
	s.UntilServedBy("web1")
}
