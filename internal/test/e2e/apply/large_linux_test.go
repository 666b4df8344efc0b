package apply

import (
	"cmp"
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

// The reference allows 10,000 pools, and 10,000 users in a list. Each reload replaces all of them.
func TestTheLargestConfigurationsStartAndReload(t *testing.T) {
	for name, c := range map[string]struct {
		n                 int
		before, each, end string
	}{
		"pools": {9_999, "", "[pool.%s%d]\nbackends = [\"192.168.42.21:3000\"]\ncheck.interval = \"1h\"\n", ""},
		"users": {
			10_000, "[[frontend]]\nlisten = \":81\"\n[[frontend.rule]]\nauth = \"staff\"\npool = \"web\"\n[auth.staff]\nusers = [\n",
			"\"%s%d:$y$j9T$F5Jx5fExrKuPp53xLKQ..1$GmcwIgvdUC9qLWcKCi6gklUa1dM3ziD43YxYNURLKy0\",\n", "]\n",
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := rig.NewSite(t)
			s.ServeEndless("web1")
			file := filepath.Join(t.TempDir(), "tandem.toml")
			configure := func(prefix string) {
				var b strings.Builder
				for i := range c.n {
					fmt.Fprintf(&b, c.each, prefix, i)
				}
				rig.Write(t, file, rig.PairConf("")+"backends = [\"192.168.42.21:3000\"]\n"+c.before+b.String()+c.end)
			}
			configure("a")
			began := time.Now()
			s.Start("lb1", "lb", "--config", file)
			s.UntilServedBy("web1")
			t.Logf("the start took %v", time.Since(began))
			last := "" // the hash of the last configuration that was reloaded
			for _, prefix := range []string{"b", "c"} {
				configure(prefix)
				began = time.Now()
				s.Signal("lb1", syscall.SIGHUP) // on a busy machine, 'tandem reload' would stop waiting before the end
				s.Until("the reload has ended", func() (bool, string) {
					log := s.Logs["lb1"].String()
					if strings.Contains(log, "configuration not reloaded") || strings.Contains(log, "is restarted") {
						t.Fatal("the reload has failed")
					}
					_, line, _ := strings.Cut(log[max(0, strings.LastIndex(log, "configuration reloaded")):], "hash=")
					hash, _, _ := strings.Cut(line, "\n")
					done := hash != "" && hash != last
					last = cmp.Or(hash, last)
					return done, "it goes on"
				})
				t.Logf("the reload took %v", time.Since(began))
				s.UntilServedBy("web1")
			}
		})
	}
}

func TestAReleasedPeerRefusesAFileOfOverOneMiBBeforeAnythingChanges(t *testing.T) {
	p := rig.NewApplyPair(rig.NewSite(t))
	p.Exes = map[string]string{"lb1": p.NeedReleased()}
	p.Ready()
	large := filepath.Join(p.Dirs["lb2"], "large.toml")
	p.Put(large, p.Conf+"retries = 1\n"+strings.Repeat("# a comment\n", 100_000))
	p.Refused("lb2", "runs an older Tandem, upgrade it first\nnothing has changed", "apply", large)
	p.BothHave(p.Conf)
	p.Put(p.File("lb2"), p.Conf+"retries = 1\n")
	p.Run("lb2", "is in effect on lb1, lb2", "apply")
}
