package processes

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

func TestACommandChecksBackends(t *testing.T) {
	rig.Tagged(t, rig.Short)
	s := rig.NewSite(t)
	dir := rig.OpenDir(t)
	in := func(name string) string { return filepath.Join(dir, name) }
	read := func(name string) string {
		b, _ := os.ReadFile(in(name))
		return string(b)
	}
	shows := func(pool, want string) {
		t.Helper()
		s.Until(pool+" shows "+want, func() (bool, string) {
			out, _ := s.Tandem("lb1", "backends", "--json", pool)
			return strings.Contains(strings.Join(strings.Fields(out), " "), want), out
		})
	}
	script := func(text string) {
		rig.Write(t, in("next"), "echo $TANDEM_POOL $TANDEM_BACKEND_HOST $TANDEM_BACKEND_PORT $(id -u) >> "+in("runs")+"\n"+text)
		s.Must(os.Chmod(in("next"), 0o644))
		s.Must(os.Rename(in("next"), in("check")))
	}
	reload := func(text string) {
		t.Helper()
		rig.Write(t, in("tandem.toml"), text)
		if out, err := s.Tandem("lb1", "reload"); err != nil {
			t.Fatal(out, err)
		}
	}
	command := fmt.Sprintf("check = { command = ['/bin/sh', '%s'], interval = '50ms', fall = 1 }\n", in("check"))
	script("exit 0")
	rig.Write(t, in("tandem.toml"), rig.OnePool)
	s.Start("lb1", "lb", "--config", in("tandem.toml"))
	s.StartAppJoining("192.168.42.11", "web1")
	s.UntilServedBy("web1")

	// A reload brings the first runner. Nothing listens at the new pool's backend, so only the command can find it up.
	reload(rig.OnePool + command + "[pool.db]\nbackends = ['192.168.42.21:9']\n" + command)
	shows("db", `"state": "up"`)
	s.Until("both pools are checked", func() (bool, string) {
		return strings.Contains(read("runs"), "web 192.168.42.21 3000 ") && strings.Contains(read("runs"), "db 192.168.42.21 9 "), read("runs")
	})
	if uid := strings.Fields(read("runs"))[3]; rig.SecondUser(t) &&
		(uid == "0" || uid != strings.Fields(rig.ProcStatus(t, fmt.Sprintf("/proc/%d/status", s.Process("lb1", "runner")))["Uid"])[0]) {
		t.Errorf("the command runs as %s, not as the user of hooks", uid)
	}
	script("echo not synced; exit 1")
	shows("web", "not synced")
	shows("web", `"state": "down"`)
	script("exit 0")
	s.UntilServedBy("web1")

	// Checks go on after each process on their way has died.
	for _, process := range []string{"runner", "control", "proxy"} {
		s.Must(syscall.Kill(s.Process("lb1", process), syscall.SIGKILL))
		script("echo after " + process + "; exit 1")
		shows("db", "after "+process)
		script("exit 0")
		shows("db", `"state": "up"`)
	}
	reload(rig.OnePool)
	s.Until("the runner has ended", func() (bool, string) { return len(s.Processes("lb1", "runner")) == 0, "" })
	s.UntilServedBy("web1")
}
