package supervise

import (
	"log/slog"
	"net"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/config"
)

func nextStats(t *testing.T, present statsSocket, dir, path, group string) statsSocket {
	t.Helper()
	cfg := new(config.Config)
	cfg.Control.Socket, cfg.Stats.Socket, cfg.Stats.SocketGroup = filepath.Join(dir, "control.sock"), path, group
	next, err := present.next(cfg, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { next.File.Close() })
	return next
}

func TestToolsFindTheirSocketBesideTheAdminSocket(t *testing.T) {
	dir := t.TempDir()
	there, document := filepath.Join(dir, "haproxy.sock"), filepath.Join(dir, "document")
	if err := os.WriteFile(document, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	var s statsSocket
	for _, set := range [][2]string{{document + "/admin.sock", ""}, {dir + "/admin.sock", "no such group"}, {document, ""}} {
		s = nextStats(t, s, dir, set[0], set[1])
		c, err := net.Dial("unix", there)
		if warning := (&Change{stats: s}).Warning(); err != nil || !strings.Contains(warning, there) {
			t.Fatalf("%q: %v; the warning is %q", set, err, warning)
		}
		c.Close()
	}
}

func TestTheStatsSocketChangesOnlyWhenAReloadSucceeds(t *testing.T) {
	dir := t.TempDir()
	group, err := user.LookupGroupId(strconv.Itoa(os.Getegid()))
	if err != nil {
		t.Fatal(err)
	}
	a, b := filepath.Join(dir, "a"), filepath.Join(dir, "b")
	modes := func() (all [2]os.FileMode) {
		for i, path := range []string{a, b} {
			if info, err := os.Stat(path); err == nil {
				all[i] = info.Mode().Perm()
			}
		}
		return all
	}
	var s statsSocket
	for _, step := range []struct {
		path, group string
		want        [2]os.FileMode
	}{{a, "", [2]os.FileMode{0o600}}, {a, group.Name, [2]os.FileMode{0o660}}, {b, group.Name, [2]os.FileMode{1: 0o660}}, {b, "", [2]os.FileMode{1: 0o600}}, {}} {
		before := modes()
		nextStats(t, s, dir, step.path, step.group).CloseUnless(s.StatsSocket)
		if got := modes(); got != before {
			t.Errorf("%+v has failed, and left the modes %o, want %o", step, got, before)
		}
		next := nextStats(t, s, dir, step.path, step.group)
		if err := next.Replace(s.StatsSocket); err != nil || modes() != step.want {
			t.Errorf("%+v: the modes are %o, %v", step, modes(), err)
		}
		s = next
	}
}
