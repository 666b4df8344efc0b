package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

func TestACommandChecksBackends(t *testing.T) {
	s := newSite(t)
	dir := openDir(t)
	in := func(name string) string { return filepath.Join(dir, name) }
	read := func(name string) string {
		b, _ := os.ReadFile(in(name))
		return string(b)
	}
	shows := func(pool, want string) {
		t.Helper()
		s.until(pool+" shows "+want, func() (bool, string) {
			out, _ := s.tandem("lb1", "backends", "--json", pool)
			return strings.Contains(strings.Join(strings.Fields(out), " "), want), out
		})
	}
	script := func(text string) {
		write(t, in("next"), "echo $TANDEM_POOL $TANDEM_BACKEND_HOST $TANDEM_BACKEND_PORT $(id -u) >> "+in("runs")+"\n"+text)
		s.must(os.Chmod(in("next"), 0o644))
		s.must(os.Rename(in("next"), in("check")))
	}
	reload := func(text string) {
		t.Helper()
		write(t, in("tandem.toml"), text)
		if out, err := s.tandem("lb1", "reload"); err != nil {
			t.Fatal(out, err)
		}
	}
	command := fmt.Sprintf("check = { command = ['/bin/sh', '%s'], interval = '50ms', fall = 1 }\n", in("check"))
	script("exit 0")
	write(t, in("tandem.toml"), onePool)
	s.start("lb1", "lb", "--config", in("tandem.toml"))
	s.startAppJoining("192.168.42.11", "web1")
	s.untilServedBy("web1")

	// A reload brings the first runner. Nothing listens at the new pool's backend, so only the command can find it up.
	reload(onePool + command + "[pool.db]\nbackends = ['192.168.42.21:9']\n" + command)
	shows("db", `"state": "up"`)
	s.until("both pools are checked", func() (bool, string) {
		return strings.Contains(read("runs"), "web 192.168.42.21 3000 ") && strings.Contains(read("runs"), "db 192.168.42.21 9 "), read("runs")
	})
	if uid := strings.Fields(read("runs"))[3]; secondUser(t) &&
		(uid == "0" || uid != strings.Fields(procStatus(t, fmt.Sprintf("/proc/%d/status", s.process("lb1", "runner")))["Uid"])[0]) {
		t.Errorf("the command runs as %s, not as the user of hooks", uid)
	}
	script("echo not synced; exit 1")
	shows("web", "not synced")
	shows("web", `"state": "down"`)
	script("exit 0")
	s.untilServedBy("web1")

	// Checks go on after each process on their way has died.
	for _, process := range []string{"runner", "control", "proxy"} {
		s.must(syscall.Kill(s.process("lb1", process), syscall.SIGKILL))
		script("echo after " + process + "; exit 1")
		shows("db", "after "+process)
		script("exit 0")
		shows("db", `"state": "up"`)
	}
	reload(onePool)
	s.until("the runner has ended", func() (bool, string) { return len(s.processes("lb1", "runner")) == 0, "" })
	s.untilServedBy("web1")
}
