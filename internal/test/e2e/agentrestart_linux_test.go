package e2e

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
)

// With close_on_down, sessions outlive the restart of their server's agent. They end if the server fails meanwhile.
func TestSessionsOutliveARestartOfTheAgent(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{"tcp", "nat"} {
		t.Run(mode, func(t *testing.T) { restartAgent(newSite(t), mode) })
	}
}

func TestThisVersionAndTheReleasedOneAreAPairForAnAgentsUpgrade(t *testing.T) {
	s := newSite(t)
	s.exes = map[string]string{"web1": s.needReleased()}
	restartAgent(s, "tcp")
}

func restartAgent(s *site, mode string) {
	server := s.serveWho("web1")
	s.conf = strings.Replace(translationConf("", "", "close_on_down = true"), `"nat"`, `"`+mode+`"`, 1)
	s.startLB(balancers...)
	active := s.untilOwnedBy("")
	untilServed := func(want bool) {
		s.until(fmt.Sprint("new clients are served: ", want), func() (bool, string) { _, err := s.askWho(7); return (err == nil) == want, fmt.Sprint(err) })
	}
	start := func() {
		s.start("web1", "agent", "--pool", "echo", "--port", "7000", "--join", vip.String(), "--drain-time", "200ms")
		untilServed(true)
	}
	stop := func() {
		s.signal("web1", syscall.SIGTERM)
		s.must(s.ended("web1"))
		s.untilSays(active, "members --json", `"left"`)
		untilServed(false)
	}
	start()
	if out := s.untilSays(active, "members", "lb1", "lb2", "web1"); strings.Count(out, "  v1.") != 3 {
		s.t.Errorf("not every member has a version:\n%s", out)
	}
	sessions := s.openWho("tcp", vip, 4)
	stop()
	s.untilSays(active, "status", "trouble: All backends of pool echo are drained")
	for _, command := range []string{"status", "backends", "why web1"} {
		s.untilSays(active, command, "Its agent has ended.", "its sessions end", "!drains it")
	}
	s.checkWho("without the agent", sessions)
	delete(s.exes, "web1")
	start()
	s.checkWho("after its return", sessions)

	s.signal("web1", syscall.SIGKILL)
	s.ended("web1")
	s.untilSays(active, "status", "trouble: web1-7000 is still in pool echo. Its agent vanished", "its sessions end")
	s.untilSays(active, "why web1", "is up, but has no agent", "its sessions end")
	start()
	s.untilSays(active, "status", "!is still in pool", "!are drained")
	s.checkWho("after a crash of the agent", sessions)

	stop()
	server.listener.Close()
	for _, c := range sessions {
		s.until("a session ends", func() (bool, string) { by, _, err := c.ask(patience); return err != nil, by })
	}
}

func TestAnAgentThatStartsBeforeItsAddressWaitsForIt(t *testing.T) {
	s := newSite(t)
	s.startLB(balancers...)
	s.untilOwnedBy("")
	s.ip("web1", "-4 addr flush dev eth0")
	s.ip("web1", "link add docker0 up type bridge")
	s.ip("web1", "addr add 172.17.0.1/16 dev docker0")
	s.startApp("web1")
	s.until("the agent waits", func() (bool, string) {
		log := s.logs["web1"].String()
		return strings.Contains(log, "waiting for the network"), log
	})
	s.ip("web1", "addr add 192.168.42.21/24 dev eth0")
	s.untilServedBy("web1")
}
