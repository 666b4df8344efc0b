package imported

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// runtimeSocket returns the path of a host's socket for HAProxy's commands.
func runtimeSocket(s *rig.Site, host string) string {
	s.T.Helper()
	if path, err := s.Hosts[host].File("/run/haproxy.sock"); err == nil {
		if _, err := os.Stat(path); err == nil {
			return path
		}
	}
	path, err := s.Hosts[host].File("/run/tandem/haproxy.sock")
	s.Must(err)
	return path
}

// runtimeCommand sends a line to that socket, and returns the answer or the error.
func runtimeCommand(s *rig.Site, host, line string) string {
	c, err := net.Dial("unix", runtimeSocket(s, host))
	if err != nil {
		return err.Error()
	}
	defer c.Close()
	s.Must(c.SetDeadline(time.Now().Add(testenv.Patience)))
	fmt.Fprintln(c, line)
	answer, _ := io.ReadAll(c)
	return strings.TrimSpace(string(answer))
}

// statistics returns the cells of "show stat" by "PROXY/SERVER COLUMN". Like most tools, it splits lines at each comma.
func statistics(s *rig.Site, host string) map[string]string {
	cells := map[string]string{}
	lines := strings.Split(runtimeCommand(s, host, "show stat"), "\n")
	columns := strings.Split(lines[0], ",")
	for _, line := range lines[1:] {
		row := strings.Split(line, ",")
		for i := range min(len(row), len(columns)) {
			cells[row[0]+"/"+row[1]+" "+columns[i]] = row[i]
		}
	}
	return cells
}

// deployment is a pair with the server app/a, which answers a POST only when it is told to.
type deployment struct {
	*twins
	active, backup string
	finish         chan struct{}
	answers        chan string
}

const runningPosts = 6

func newDeployment(t *testing.T) *deployment {
	d := &deployment{twins: &twins{Site: rig.NewSite(t), dir: t.TempDir()}}
	d.finish, d.answers = make(chan struct{}, runningPosts), make(chan string, runningPosts)
	d.serve(80, func(_ http.ResponseWriter, r *http.Request) {
		select {
		case <-d.finish:
		case <-r.Context().Done():
		}
	})
	d.Conf = rig.PairConf("") + fmt.Sprintf(`
[[frontend]]
listen = ":8080"
pool = "app"
[pool.app]
backends = ["%v:80 name=a"]
server_timeout = "5m"
[pool.other]
backends = ["%[1]v:80"]
[stats]
socket = "/run/tandem/haproxy.sock"
`, rig.AddrOf("web1"))
	d.StartLB("lb1", "lb2")
	d.active = d.UntilOwnedBy("")
	d.backup = rig.Other(d.active)
	for _, lb := range []string{"lb1", "lb2"} {
		d.UntilMembers(lb, map[string]string{"lb1": "alive", "lb2": "alive"})
		d.untilShown(lb, "UP 0")
	}
	return d
}

// shown returns the server's status and sessions.
func (d *deployment) shown(lb string) string {
	cells := statistics(d.Site, lb)
	return cells["app/a status"] + " " + cells["app/a scur"]
}

func (d *deployment) untilShown(lb, want string) {
	d.T.Helper()
	d.Until(lb+" shows "+want, func() (bool, string) { got := d.shown(lb); return got == want, got })
}

func (d *deployment) startPosts() {
	d.T.Helper()
	for range runningPosts {
		go func() { d.answers <- d.request("client", 8080, "POST /", "", "")(rig.VIP) }()
	}
	d.untilShown(d.active, "UP 6")
}

func (d *deployment) finishPosts() {
	d.T.Helper()
	for range runningPosts {
		d.finish <- struct{}{}
		if got := <-d.answers; got != "200" {
			d.T.Errorf("a POST got %s", got)
		}
	}
}

func TestEachRuntimeSocketShowsWhatItWasToldAndItsOwnSessions(t *testing.T) {
	d := newDeployment(t)
	step := func(lb, line, want string) {
		t.Helper()
		if answer := runtimeCommand(d.Site, lb, line); answer != "" {
			t.Fatalf("%s: %s", line, answer)
		}
		d.untilShown(lb, want)
	}
	d.startPosts()
	step(d.backup, "disable server app/a; shutdown sessions server app/a", "MAINT 0")
	d.untilShown(d.active, "MAINT 6")
	step(d.active, "set server app/a state drain", "DRAIN 6")
	d.untilShown(d.backup, "MAINT 0")
	step(d.backup, "disable server app/a", "MAINT 0")
	d.untilShown(d.active, "DRAIN 6")
	d.finishPosts()
	d.untilShown(d.active, "DRAIN 0")
	step(d.backup, "enable server app/a", "UP 0")
	d.untilShown(d.active, "UP 0")

	d.startPosts()
	step(d.active, "disable server app/a", "MAINT 6")
	step(d.active, "shutdown sessions server app/a", "MAINT 0")
}

func TestAnsiblesHAProxyModuleWaitsForRunningRequests(t *testing.T) {
	if _, err := os.Stat("/usr/lib/python3/dist-packages/ansible_collections/community/general"); err != nil {
		testenv.Missing(t, "the package ansible: %v", err)
	}
	d := newDeployment(t)
	module := func(lb, args string) <-chan struct{} {
		cmd := exec.CommandContext(t.Context(), "ansible", "localhost", "-m", "community.general.haproxy", "-a",
			args+" backend=app host=a fail_on_not_found=true wait=true wait_interval=1 wait_retries=60 socket="+runtimeSocket(d.Site, lb))
		cmd.Env = append(os.Environ(), "LC_ALL=C.UTF-8", "HOME="+d.dir, "ANSIBLE_REMOTE_TEMP="+d.dir)
		done := make(chan struct{})
		go func() {
			defer close(done)
			if out, err := cmd.CombinedOutput(); err != nil {
				t.Errorf("%s on %s: %v\n%s", args, lb, err, out)
			}
		}()
		t.Cleanup(func() { <-done })
		return done
	}
	const disable = "state=disabled drain=true shutdown_sessions=true"
	for _, backupsTurn := range []string{"before", "meanwhile", "after"} {
		backupAt := func(turn string) {
			if turn == backupsTurn {
				<-module(d.backup, disable)
			}
		}
		d.startPosts()
		backupAt("before")
		drained := module(d.active, disable)
		d.untilShown(d.active, "DRAIN 6")
		backupAt("meanwhile")
		d.finishPosts() // a module that does not wait has closed them
		<-drained
		backupAt("after")
		one, two := module(d.active, "state=enabled"), module(d.backup, "state=enabled")
		<-one
		<-two
	}
}
