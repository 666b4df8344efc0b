package e2e

import (
	"compress/gzip"
	"fmt"
	"io"
	"strings"
	"testing"
)

// wantProfile takes a profile, whose table of strings must have a word.
func wantProfile(s *site, host, word string, args ...string) {
	s.t.Helper()
	packed, err := s.tandem(host, append([]string{"profile"}, args...)...)
	s.must(err)
	r, err := gzip.NewReader(strings.NewReader(packed))
	s.must(err)
	if data, err := io.ReadAll(r); err != nil || !strings.Contains(string(data), word) {
		s.t.Errorf("the profile %v lacks %q: %v", args, word, err)
	}
}

func TestEachProcessGivesItsProfilesWhileClientsAreServed(t *testing.T) {
	p := newApplyPair(newSite(t))
	for _, lb := range balancers {
		p.put(p.file(lb), p.conf+"[[hook]]\nevents = ['active']\ncommand = ['/bin/true']\n")
	}
	p.start("web2", "agent", "--pool", "web", "--port", "3000", "--join", vip.String(), "--socket", "/run/agent.sock")
	lb := p.ready()
	p.noneFailed(p.load(func() {
		for process, code := range map[string]string{"keeper": "keeper.(*loop)", "control": "control.Run", "proxy": "proxy.Run", "runner": "runner.Run", "applier": "apply.Run"} {
			wantProfile(p.site, lb, code, "goroutine", process)
			wantProfile(p.site, lb, "inuse_space", "heap", fmt.Sprint(p.pidInside(p.process(lb, process))))
			wantProfile(p.site, lb, "nanoseconds", "cpu", process, "--seconds", "1")
		}
	}))
	wantProfile(p.site, "web2", "agent.Run", "goroutine", "--socket", "/run/agent.sock")
	p.refused(lb, `no process "speaker"; it runs keeper`, "profile", "heap", "speaker")
}

// An older proxy would hang up over the request, and be killed with its connections.
func TestThisVersionAndTheReleasedOneAreAPairForProfilesOfAnAdoptedProxy(t *testing.T) {
	s := newSite(t)
	s.exes = map[string]string{"lb1": s.needReleased("b5204b93")}
	s.serveWho("web1")
	s.conf = strings.Replace(translationConf("", "", "backends = ['192.168.42.21:7000']"), `"nat"`, `"tcp"`, 1)
	restartKeeper := func() {
		s.kill(s.process("lb1", "keeper"))
		_ = s.ended("lb1") // by SIGKILL
		s.startLB("lb1")
		s.untilSays("lb1", "status --json", `"doing": "draining"`)
	}
	s.startLB("lb1")
	s.until("web1 answers", func() (bool, string) { _, err := s.askWho(7); return err == nil, fmt.Sprint(err) })
	sessions, old := s.openWho("tcp", vip, 2), s.pidInside(s.process("lb1", "proxy"))
	delete(s.exes, "lb1")
	restartKeeper()
	if _, err := s.tandem("lb1", "profile", "heap", fmt.Sprint(old)); err == nil || !strings.Contains(err.Error(), "a version before 1.2") {
		t.Errorf("the profile of the older proxy: %v", err)
	}
	s.checkWho("after the refusal", sessions)

	present := s.pidInside(s.process("lb1", "proxy"))
	restartKeeper()
	wantProfile(s, "lb1", "proxy.Run", "goroutine", fmt.Sprint(present))
}
