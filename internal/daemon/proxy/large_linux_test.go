package proxy

import (
	"fmt"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

// The keeper waits 5 s for a commit. The users of all lists have the slowest kind of hash.
func TestAReloadWithTheMostPoolsAndUsers(t *testing.T) {
	b := newHarness(t, time.Minute)
	start := harnessStart(func(s *ipc.ProxyStart) {
		users := settings.Auth{Name: "staff"}
		for i := range 10_000 {
			s.Pools = append(s.Pools, settings.Pool{Name: fmt.Sprint("pool", i)})
			users.Users = append(users.Users, settings.User{Name: fmt.Sprint("user", i), Hash: "$y$j9T$F5Jx5fExrKuPp53xLKQ..1$GmcwIgvdUC9qLWcKCi6gklUa1dM3ziD43YxYNURLKy0"})
		}
		s.Frontends[0].Auth = []settings.Auth{users}
	})
	for id := uint64(1); id <= 2; id++ { // the pools are new, and then they stay
		began := time.Now()
		if refusal := b.prepare(id, start); refusal != "" {
			t.Fatal(refusal)
		}
		if err := b.keeper.Send(&ipc.Commit{ID: id}); err != nil {
			t.Fatal(err)
		}
		b.until("the proxy commits", func(m ipc.Message) bool {
			c, ok := m.(*ipc.Committed)
			return ok && c.Error == ""
		})
		t.Logf("reload %d took %v", id, time.Since(began))
	}
}
