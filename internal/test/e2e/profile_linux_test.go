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
