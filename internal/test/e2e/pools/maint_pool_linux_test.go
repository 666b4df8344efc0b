package pools

import (
	"fmt"
	"net/netip"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

// untilPage waits until the VIP responds with this status and body.
func untilPage(s *rig.Site, want string) {
	s.T.Helper()
	s.Until("the VIP responds with "+want, func() (bool, string) {
		r, err := s.FetchOnce(netip.AddrPortFrom(rig.VIP, 80), "site")
		if err != nil {
			return false, err.Error()
		}
		got := fmt.Sprint(r.StatusCode, " ", r.Text)
		return got == want, got
	})
}

func TestAPoolInMaintenanceShowsItsPageAfterAFailoverToo(t *testing.T) {
	s := rig.NewSite(t)
	page := filepath.Join(rig.OpenDir(t), "sorry.html")
	rig.Write(t, page, "<p>Back soon</p>")
	s.Conf = strings.Replace(rig.OnePool, "[pool.web]", fmt.Sprintf("error_pages = ['503=%s']\n[pool.web]", page), 1)
	active := s.Pair()
	backup := rig.Other(active)
	s.Run(active, "drain", "web2")

	if out := s.Run(backup, "maint", "web"); !strings.Contains(out, "pool web is in maintenance") || !strings.Contains(out, active+" did the same") {
		t.Error(out)
	}
	untilPage(s, "503 <p>Back soon</p>")
	if out := s.Run(active, "ready", "web1"); !strings.Contains(out, "the whole pool is in maintenance") {
		t.Errorf("ready of one backend says %q", out)
	}
	if out, err := s.Tandem(active, "weight", "web", "5"); err == nil {
		t.Errorf("a pool got a weight: %s", out)
	}

	// An app that joins later is in maintenance, too.
	s.StartApp("web3")
	s.Until("the new app is in maintenance", func() (bool, string) {
		out := s.Run(backup, "status")
		return strings.Contains(out, "web3-3000: maint by hand"), out
	})
	if owner := s.UntilOwnedBy(""); owner != active {
		t.Errorf("the maintenance moved the VIP to %q", owner)
	}
	s.Signal(active, syscall.SIGKILL)
	s.Ended(active)
	s.UntilOwnedBy(backup)
	untilPage(s, "503 <p>Back soon</p>")

	s.Run(backup, "ready", "web/*")
	s.UntilServedBy("web1", "web3") // web2 still drains
}
