package e2e

import (
	"fmt"
	"net/netip"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// untilPage waits until the VIP responds with this status and body.
func untilPage(s *site, want string) {
	s.t.Helper()
	s.until("the VIP responds with "+want, func() (bool, string) {
		r, err := s.fetchOnce(netip.AddrPortFrom(vip, 80), "site")
		if err != nil {
			return false, err.Error()
		}
		got := fmt.Sprint(r.StatusCode, " ", r.text)
		return got == want, got
	})
}

func TestAPoolInMaintenanceShowsItsPageAfterAFailoverToo(t *testing.T) {
	s := newSite(t)
	page := filepath.Join(openDir(t), "sorry.html")
	write(t, page, "<p>Back soon</p>")
	s.conf = strings.Replace(onePool, "[pool.web]", fmt.Sprintf("error_pages = ['503=%s']\n[pool.web]", page), 1)
	active := s.pair()
	backup := other(active)
	s.run(active, "drain", "web2")

	if out := s.run(backup, "maint", "web"); !strings.Contains(out, "pool web is in maintenance") || !strings.Contains(out, active+" did the same") {
		t.Error(out)
	}
	untilPage(s, "503 <p>Back soon</p>")
	if out := s.run(active, "ready", "web1"); !strings.Contains(out, "the whole pool is in maintenance") {
		t.Errorf("ready of one backend says %q", out)
	}
	if out, err := s.tandem(active, "weight", "web", "5"); err == nil {
		t.Errorf("a pool got a weight: %s", out)
	}

	// An app that joins later is in maintenance, too.
	s.startApp("web3")
	s.until("the new app is in maintenance", func() (bool, string) {
		out := s.run(backup, "status")
		return strings.Contains(out, "web3-3000: maint by hand"), out
	})
	if owner := s.untilOwnedBy(""); owner != active {
		t.Errorf("the maintenance moved the VIP to %q", owner)
	}
	s.signal(active, syscall.SIGKILL)
	s.ended(active)
	s.untilOwnedBy(backup)
	untilPage(s, "503 <p>Back soon</p>")

	s.run(backup, "ready", "web/*")
	s.untilServedBy("web1", "web3") // web2 still drains
}
