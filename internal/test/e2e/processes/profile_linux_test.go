package processes

import (
	"compress/gzip"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

// wantProfile takes a profile, whose table of strings must have a word.
func wantProfile(s *rig.Site, host, word string, args ...string) {
	s.T.Helper()
	packed, err := s.Tandem(host, append([]string{"profile"}, args...)...)
	s.Must(err)
	r, err := gzip.NewReader(strings.NewReader(packed))
	s.Must(err)
	if data, err := io.ReadAll(r); err != nil || !strings.Contains(string(data), word) {
		s.T.Errorf("the profile %v lacks %q: %v", args, word, err)
	}
}

func TestEachProcessGivesItsProfilesWhileClientsAreServed(t *testing.T) {
	p := rig.NewApplyPair(rig.NewSite(t))
	for _, lb := range rig.Balancers {
		p.Put(p.File(lb), p.Conf+"[[hook]]\nevents = ['active']\ncommand = ['/bin/true']\n")
	}
	p.Start("web2", "agent", "--pool", "web", "--port", "3000", "--join", rig.VIP.String(), "--socket", "/run/agent.sock")
	lb := p.Ready()
	p.NoneFailed(p.Load(func() {
		for process, code := range map[string]string{"keeper": "keeper.(*loop)", "control": "control.Run", "proxy": "proxy.Run", "runner": "runner.Run", "applier": "apply.Run"} {
			wantProfile(p.Site, lb, code, "goroutine", process)
			wantProfile(p.Site, lb, "inuse_space", "heap", fmt.Sprint(p.PidInside(p.Process(lb, process))))
			wantProfile(p.Site, lb, "nanoseconds", "cpu", process, "--seconds", "1")
		}
	}))
	wantProfile(p.Site, "web2", "agent.Run", "goroutine", "--socket", "/run/agent.sock")
	p.Refused(lb, `no process "speaker"; it runs keeper`, "profile", "heap", "speaker")
}
