package manual

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
	testsite "github.com/tandem-lb/tandem/internal/lab/site"
	"github.com/tandem-lb/tandem/internal/test/doctest"
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// A host of the lab has no systemd. If a document says systemctl, this binary does its work, called
// by that name. It starts the ExecStart of a unit, waits until the program is ready, as with
// Type=notify, and ends it with SIGTERM. unitsVar lists the folders of units, like PATH. A file in
// the host's own /run has the pid of each running unit.

const unitsVar = "TANDEM_E2E_UNITS"

// systemctl returns the exit code. args are start, stop, enable or disable, perhaps --now, and names
// of units. It never enables anything, since a host of the lab does not boot.
func systemctl(args []string) int {
	var do string
	now := false
	var units []string
	for _, a := range args {
		switch {
		case a == "--now":
			now = true
		case do == "":
			do = a
		default:
			units = append(units, a)
		}
	}
	act := map[string]func(string) error{"start": startUnit, "stop": stopUnit}[do]
	switch {
	case do == "enable" && now:
		act = startUnit
	case do == "disable" && now:
		act = stopUnit
	case do == "enable" || do == "disable":
		act = func(u string) error { _, err := readUnit(u); return err }
	case act == nil:
		act = func(string) error { return fmt.Errorf("unknown command %q", do) }
	}
	for _, u := range units {
		if err := act(u); err != nil {
			fmt.Fprintf(os.Stderr, "systemctl %s %s: %v\n", do, u, err)
			return 1
		}
	}
	return 0
}

// A unit has the parts of a unit's file that matter here.
type unit struct {
	start  string   // ExecStart
	env    []string // Environment and EnvironmentFile, NAME=VALUE
	notify bool
}

func readUnit(name string) (u unit, err error) {
	for _, dir := range filepath.SplitList(os.Getenv(unitsVar)) {
		text, err := os.ReadFile(filepath.Join(dir, name+".service"))
		if errors.Is(err, os.ErrNotExist) {
			continue
		}
		if err != nil {
			return u, err
		}
		for line := range strings.Lines(string(text)) {
			key, value, _ := strings.Cut(strings.TrimSpace(line), "=")
			switch key {
			case "ExecStart":
				u.start = value
			case "Type":
				u.notify = value == "notify"
			case "Environment":
				u.env = append(u.env, strings.Split(strings.Trim(value, `"`), `" "`)...)
			}
		}
		return u, nil
	}
	return u, fmt.Errorf("unit %s.service not found in %s", name, os.Getenv(unitsVar))
}

func pidFile(unit string) string { return "/run/systemctl-" + unit + ".pid" }

func startUnit(name string) error {
	u, err := readUnit(name)
	if err != nil {
		return err
	}
	if _, err := os.Stat(pidFile(name)); err == nil {
		return nil // it runs already, which is no error for systemd either
	}
	home := filepath.Join("/run", name) // RuntimeDirectory; it also serves as StateDirectory
	if err := os.MkdirAll(home, 0o755); err != nil {
		return err
	}
	socket := "/run/systemctl-" + name + ".notify"
	l, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: socket, Net: "unixgram"})
	if err != nil {
		return err
	}
	defer l.Close()
	defer os.Remove(socket)
	log, err := os.OpenFile("/run/systemctl-"+name+".log", os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	defer log.Close()
	cmd := exec.Command("/bin/sh", "-c", "exec "+u.start)
	cmd.Env = append(append(os.Environ(), "NOTIFY_SOCKET="+socket, "STATE_DIRECTORY="+home), u.env...)
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
		return err
	}
	if err := os.WriteFile(pidFile(name), []byte(strconv.Itoa(cmd.Process.Pid)), 0o644); err != nil {
		return err
	}
	if !u.notify {
		return nil
	}
	return ready(name, l, cmd, log.Name())
}

// ready waits for READY=1, or for the pid file of keepalived, which notifies systemd only if that is
// process 1.
func ready(name string, l *net.UnixConn, cmd *exec.Cmd, log string) error {
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	notified := make(chan struct{})
	go func() {
		buf := make([]byte, 4096)
		for {
			n, err := l.Read(buf)
			if err != nil {
				return
			}
			if slices.Contains(strings.Split(string(buf[:n]), "\n"), "READY=1") {
				close(notified)
				return
			}
		}
	}()
	ctx, cancel := context.WithTimeout(context.Background(), testenv.Patience)
	defer cancel()
	failure := fmt.Errorf("not ready within %v", testenv.Patience)
	testenv.Poll(ctx, func() bool {
		if _, err := os.Stat("/run/keepalived.pid"); err == nil && name == "keepalived" {
			failure = nil
			return true
		}
		select {
		case <-notified:
			failure = nil
		case err := <-ended:
			failure = fmt.Errorf("it ended: %v", err)
		default:
			return false
		}
		return true
	})
	if failure != nil {
		said, _ := os.ReadFile(log) // as far as it was written
		return fmt.Errorf("%w; its log: %s", failure, said)
	}
	return nil
}

// stopUnit ends a unit with SIGTERM, and returns when it has ended.
func stopUnit(name string) error {
	text, err := os.ReadFile(pidFile(name))
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	pid, err := strconv.Atoi(string(text))
	if err != nil {
		return err
	}
	if err := syscall.Kill(pid, syscall.SIGTERM); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), testenv.Patience)
	defer cancel()
	if !testenv.Poll(ctx, func() bool { return gone(pid) }) {
		return fmt.Errorf("process %d did not end within %v", pid, testenv.Patience)
	}
	return os.Remove(pidFile(name))
}

// gone reports whether a process has ended. A zombie has.
func gone(pid int) bool {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	_, after, _ := strings.Cut(string(stat), ") ")
	return err != nil || strings.HasPrefix(after, "Z")
}

// Headings of docs/start/migrate.md.
const (
	stepPrepare = "1. Prepare both hosts"
	stepBackup  = "2. The backup becomes Tandem"
	stepMove    = "3. The VIP moves"
	stepOther   = "4. The other host becomes Tandem"
	stepEnd     = "5. VRRP ends"
	stepBack    = "The way back"
)

// TestTheMigrationGuide runs the commands of docs/start/migrate.md, there and back, with Debian's
// keepalived and HAProxy.
func TestTheMigrationGuide(t *testing.T) {
	m := newMigration(t)
	s := m.Site
	m.run("lb1", "systemctl start haproxy keepalived")
	m.run("lb2", "systemctl start haproxy keepalived")
	s.UntilOwnedBy("lb1")
	s.UntilServedBy("web1", "web2", "web3")
	began := time.Now()

	m.loses("preparing", 0, func() {
		m.follow(stepPrepare, 0, 2)
		m.follow(stepBackup, 0, 1)
		m.untilPartnered()
		m.follow(stepBackup, 1, 2)
		m.run("lb2", `tandem doctor --json > /run/doctor.json || true; grep -q vrrp-partner /run/doctor.json
if grep -E -A2 'vip-taken|vip-owner|vrrp-same-vip|nobody-active' /run/doctor.json; then false; fi
tandem why | tee /run/why; grep -q 'keepalived at 192.168.42.11 has' /run/why
tandem __complete handover --to '' > /run/words; grep -q ^keepalived /run/words`)
	})
	m.loses("applying beside keepalived", 0, func() {
		m.run("lb2", `cd /etc/tandem; cp tandem.toml /run/first.toml; printf '[pool.spare]\nbackends = ["192.168.42.21:3000"]\n' >> tandem.toml
tandem apply; cp /run/first.toml tandem.toml; tandem apply`)
		m.untilPartnered()
	})
	if n := s.MostOwners(began); n != 1 {
		t.Errorf("%d owners of the VIP at once", n)
	}
	m.loses("the move", -1, func() {
		m.follow(stepMove, 0, 1)
		m.untilOnly("lb2")
		m.follow(stepMove, 1, 2)
	})
	began = time.Now()
	m.loses("the other host", 0, func() {
		m.follow(stepOther, 0, 1)
		s.UntilState("lb1", "backup")
		s.UntilLinked("lb2")
		m.follow(stepOther, 1, 2)
		s.UntilOwnedBy("lb1")
		s.UntilServedBy("web1", "web2", "web3")
	})
	m.loses("removing and adding [[vrrp]]", 0, func() {
		epoch := s.Epoch("lb1")
		for i, step := range []string{stepEnd, stepBack} {
			m.follow(step, 0, 1)
			for _, lb := range rig.Balancers {
				s.Until(fmt.Sprint(lb, " has ", i, " virtual routers"), func() (bool, string) {
					st, err := s.Status(lb)
					return err == nil && len(st.Groups[0].VRRP) == i, fmt.Sprint(st.Groups, err)
				})
			}
		}
		if s.Epoch("lb1") != epoch {
			t.Error("the VIP has moved")
		}
		if out, err := s.Tandem("lb2", "handover", "--to", "keepalived"); err == nil || !strings.Contains(err.Error(), "run this on lb1") {
			t.Errorf("a handover to keepalived on the backup: %s, %v", out, err)
		} else {
			t.Log(err)
		}
		m.follow(stepBack, 1, 2)
	})
	m.untilOnly("lb1")
	if n := s.MostOwners(began); n != 1 {
		t.Errorf("%d owners of the VIP at once", n)
	}
	m.loses("the move back", -1, func() { m.follow(stepBack, 2, 3); m.untilOnly("lb2") })
	m.follow(stepBack, 3, 4)
	m.untilOnly("lb1")
	for _, b := range m.steps.Left() {
		t.Errorf("%s was not run", b.At(0))
	}
}

// migration is a pair of hosts, each with its own systemctl and /etc.
type migration struct {
	*rig.Site
	env   []string
	steps *doctest.Steps
}

// newMigration starts the apps, and nothing on the pair.
func newMigration(t *testing.T) *migration {
	t.Helper()
	for _, program := range []string{"/usr/sbin/keepalived", "/usr/sbin/haproxy", "/usr/bin/killall", "/usr/bin/curl"} {
		if _, err := os.Stat(program); err != nil {
			testenv.Missing(t, "%s: apt-get install keepalived haproxy psmisc curl", program)
		}
	}
	s := rig.NewSite(t)
	for _, web := range []string{"web1", "web2", "web3"} {
		s.Start(web, "webapp", "--listen", ":3000", "--name", web)
	}
	dir := t.TempDir()
	tools := filepath.Join(dir, "bin")
	m := followingPage(s, "docs/start/migrate.md", tools, "")
	must := func(err error) {
		s.T.Helper()
		if err != nil {
			s.T.Fatal(err)
		}
	}
	// There is no sshd: a host's /etc is a folder here.
	scp := fmt.Sprintf("#!/bin/sh\n[ \"$1 $3\" = '-rp lb2:/etc/' ] && exec cp -rp \"$2\" %s/lb2/etc/\n", dir)
	must(os.WriteFile(filepath.Join(tools, "scp"), []byte(scp), 0o755))
	for i, lb := range rig.Balancers {
		state := []string{"MASTER", "BACKUP"}[i]
		must(etcOf(filepath.Join(dir, lb, "etc"), map[string]string{
			"haproxy/haproxy.cfg":        doctest.OldHAProxy,
			"keepalived/keepalived.conf": doctest.OldKeepalived("/usr/bin/killall", "eth0", state, 101-i),
		}))
		m.run(lb, "mount --bind "+filepath.Join(dir, lb, "etc")+" /etc")
	}
	return m
}

// followingPage prepares a site for the commands of a page. It puts them into the new folder tools, and adds lines to the unit.
func followingPage(s *rig.Site, page, tools, unitLines string) *migration {
	t := s.T
	root, err := filepath.Abs("../../../..")
	m := &migration{Site: s}
	must := func(err error) {
		s.T.Helper()
		if err != nil {
			s.T.Fatal(err)
		}
	}
	must(err)
	doc, err := doctest.Read(filepath.Join(root, page))
	must(err)
	m.steps = doc.Steps()
	m.env = append(os.Environ(), "PATH="+tools+":/usr/sbin:/usr/bin:/sbin:/bin", unitsVar+"="+tools+":/lib/systemd/system")
	self, err := os.Executable()
	must(err)
	must(os.Mkdir(tools, 0o755))
	must(os.Symlink(self, filepath.Join(tools, "systemctl")))
	must(os.Symlink(os.Getenv(rig.BinaryVar), filepath.Join(tools, "tandem")))
	unit, err := os.ReadFile(filepath.Join(root, "deploy/systemd/tandem.service"))
	must(err)
	here := strings.ReplaceAll(string(unit), "/usr/bin/tandem", os.Getenv(rig.BinaryVar))
	must(os.WriteFile(filepath.Join(tools, "tandem.service"), []byte(here+unitLines), 0o644))
	t.Cleanup(func() {
		for _, lb := range rig.Balancers {
			if t.Failed() {
				m.run(lb, "tail -n 60 /run/systemctl-*.log || true")
			}
		}
	})
	return m
}

// etcOf copies the readable part of the system's /etc to a new folder, without the files of an
// installed Tandem, and adds files.
func etcOf(etc string, files map[string]string) error {
	if err := os.MkdirAll(filepath.Dir(etc), 0o755); err != nil {
		return err
	}
	exec.Command("cp", "-a", "/etc", etc).Run() // an ordinary user cannot read all of it, and need not
	if err := os.RemoveAll(filepath.Join(etc, "tandem")); err != nil {
		return err
	}
	for file, text := range files {
		file = filepath.Join(etc, file)
		if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
			return err
		}
		if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
			return err
		}
	}
	return nil
}

// run executes text in a shell in a host. The shell ends with the first command that fails.
func (m *migration) run(host, text string) {
	m.T.Helper()
	log := new(testsite.Tail)
	p, err := m.Hosts[host].Start(lab.Command{
		Path: "/bin/bash", Args: []string{"-euo", "pipefail", "-c", text}, Dir: "/", Stdout: log, Stderr: log, Env: m.env,
	})
	if err == nil {
		err = p.Wait()
	}
	m.T.Logf("%s# %s\n%s", host, strings.TrimSpace(text), log.String())
	if err != nil {
		m.T.Fatalf("%s: %v", host, err)
	}
}

// follow runs the steps under a heading, from number from to the one before to.
func (m *migration) follow(heading string, from, to int) {
	m.T.Helper()
	typed := func(host string, b doctest.Block) { m.run(host, b.Text()) }
	if err := m.steps.Follow(heading, from, to, typed); err != nil {
		m.T.Fatal(err)
	}
}

// loses logs what became of the requests while f ran. No more than most may fail, unless most is
// negative.
func (m *migration) loses(what string, most int, f func()) {
	m.T.Helper()
	timeout := rig.LoadTimeout
	if most < 0 { // a request that is under way when keepalived gives up the VIP gets no answer
		timeout = 5 * time.Second
	}
	tally := m.LoadWithin(timeout, f)
	m.T.Logf("%s: %d of %d requests failed %v, the slowest took %v", what, tally.Failed, tally.Requests, tally.Kinds, tally.Slowest)
	if most >= 0 && tally.Failed > most {
		m.T.Errorf("%s: %d of %d requests failed: %v; want %d at most", what, tally.Failed, tally.Requests, tally.Kinds, most)
	}
}
