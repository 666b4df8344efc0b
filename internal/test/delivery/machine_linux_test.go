package delivery

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"golang.org/x/sys/unix"
)

// A machine is a running bare system with its own disk.
type machine struct {
	t      *testing.T
	name   string
	root   string // path of its disk on this host
	groups []string
	nspawn *exec.Cmd
	leader int // its process 1, numbered as on this host
	log    *os.File
}

// newMachine creates a machine's disk, and does not boot it.
func newMachine(t *testing.T, name string) *machine {
	t.Helper()
	return machineOf(bareSystem(t), t, name)
}

// newFurnished creates a machine with the packages that some documents expect.
func newFurnished(t *testing.T, name string) *machine {
	t.Helper()
	return machineOf(furnishedSystem(t), t, name)
}

func machineOf(layers []string, t *testing.T, name string) *machine {
	t.Helper()
	m := &machine{t: t, name: name, root: overlay(t, name, layers)}
	m.write("/etc/hostname", name+"\n", 0o644)                     // debootstrap has copied this host's name
	m.write("/etc/hosts", "127.0.0.1 localhost "+name+"\n", 0o644) // sudo looks the name up
	t.Cleanup(m.powerOff)
	return m
}

// path returns the path on this host of a file on the machine.
func (m *machine) path(name string) string { return filepath.Join(m.root, name) }

// put copies a file of this host to the machine.
func (m *machine) put(from, to string, mode os.FileMode) {
	m.t.Helper()
	data, err := os.ReadFile(from)
	if err != nil {
		m.t.Fatal(err)
	}
	m.write(to, string(data), mode)
}

func (m *machine) write(to, text string, mode os.FileMode) {
	m.t.Helper()
	if err := os.MkdirAll(filepath.Dir(m.path(to)), 0o755); err != nil {
		m.t.Fatal(err)
	}
	if err := os.WriteFile(m.path(to), []byte(text), mode); err != nil {
		m.t.Fatal(err)
	}
}

// boot starts the machine, without a network, and waits until its systemd has started all units.
func (m *machine) boot() {
	m.t.Helper()
	m.powerOn()
	m.untilBooted()
}

// powerOn starts the machine. It needs its own control group, because nspawn creates two groups inside the one that it
// runs in.
func (m *machine) powerOn() {
	m.t.Helper()
	m.groups = makeGroups(m.t, filepath.Base(filepath.Dir(m.root)))
	var err error
	if m.log, err = os.OpenFile(m.path("console"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600); err != nil {
		m.t.Fatal(err)
	}
	script := `for g in ` + strings.Join(m.groups, " ") + `; do echo $$ > $g/cgroup.procs; done; exec "$@"`
	m.nspawn = exec.Command("sh", "-c", script, "sh", "systemd-nspawn", "--quiet", "--register=no", "--keep-unit", "--boot", "--directory="+m.path(""),
		"--machine="+m.name, "--private-network", "--link-journal=no", "--console=pipe", "--resolv-conf=off", "--timezone=off")
	m.nspawn.Stdout, m.nspawn.Stderr = m.log, m.log
	if err := m.nspawn.Start(); err != nil {
		m.t.Fatal(err)
	}
}

func (m *machine) untilBooted() {
	m.t.Helper()
	m.until("it has booted", func() (bool, string) {
		for child := range strings.FieldsSeq(childrenOf(m.nspawn.Process.Pid)) {
			if name, _ := os.ReadFile("/proc/" + child + "/comm"); strings.TrimSpace(string(name)) == "systemd" {
				m.leader, _ = strconv.Atoi(child)
			}
		}
		if m.leader == 0 {
			return false, "no systemd"
		}
		out, _ := m.try("timeout 120 systemctl is-system-running --wait") // fails until systemd listens
		return strings.TrimSpace(out) == "running", out
	})
}

// childrenOf returns the process IDs of a process's children, or none if it has ended.
func childrenOf(pid int) string {
	children, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", pid))
	return string(children)
}

func (m *machine) pid() string { return strconv.Itoa(m.leader) }

// powerOff ends the machine as a power cut does.
func (m *machine) powerOff() {
	if m.nspawn == nil {
		return
	}
	if m.leader != 0 {
		syscall.Kill(m.leader, syscall.SIGKILL)
	}
	m.nspawn.Process.Signal(syscall.SIGKILL)
	m.nspawn.Wait() // an error only says that it was killed
	m.log.Close()
	m.nspawn, m.leader = nil, 0
	for _, g := range m.groups {
		removeGroup(g)
	}
}

// try runs a shell script on the machine and returns its output.
func (m *machine) try(script string) (string, error) {
	return command("", []string{"LC_ALL=C.UTF-8", "DEBIAN_FRONTEND=noninteractive"}, "nsenter", "-t", m.pid(), "-m", "-u", "-i", "-n", "-p", "-r", "-w",
		"sh", "-c", script)
}

func (m *machine) run(script string) string {
	m.t.Helper()
	out, err := m.try(script)
	if err != nil {
		m.t.Fatalf("on %s: %v\n%s", m.name, err, m.journal())
	}
	return out
}

// journal returns the last log lines of the machine.
func (m *machine) journal() string {
	out, err := m.try("journalctl --no-pager -n 60 -o cat")
	if err != nil {
		return err.Error()
	}
	return out
}

// until is testenv.Until. If the test fails, it shows the machine's journal.
func (m *machine) until(what string, cond func() (bool, string)) {
	m.t.Helper()
	met := false
	defer func() {
		if !met {
			m.t.Log(m.journal())
		}
	}()
	testenv.Until(m.t, "on "+m.name+" "+what, cond)
	met = true
}

// A segment is a switch for machines, in a network namespace of its own.
type segment struct {
	t   *testing.T
	pid string // of a process in the namespace
}

func newSegment(t *testing.T) *segment {
	t.Helper()
	c := exec.Command("unshare", "--net", "sh", "-c", "ip link add bridge type bridge && ip link set bridge up && echo ready && exec sleep infinity")
	c.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	out, err := c.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		c.Process.Kill()
		c.Wait() // an error only says that it was killed
	})
	if _, err := out.Read(make([]byte, 16)); err != nil {
		t.Fatal("the switch was not made: ", err)
	}
	return &segment{t, strconv.Itoa(c.Process.Pid)}
}

// plug gives a machine two interfaces. eth0 is like that of a Vagrant machine: it has the same address on all machines,
// and leads nowhere. eth1 has the given address and is on the segment.
func (s *segment) plug(m *machine, addr string) {
	s.t.Helper()
	port := "port-" + m.name // after a power cut the old one may still exist for a moment
	run(s.t, "", nil, "nsenter", "-t", s.pid, "-n", "sh", "-c", "{ ip link del "+port+" 2> /dev/null; true; } && "+
		"ip link add "+port+" type veth peer name eth1 netns "+m.pid()+" && ip link set "+port+" master bridge up")
	m.run("ip link add eth0 type veth peer name nat && ip addr add 10.0.2.15/24 dev eth0 && ip link set eth0 up && ip link set nat up && " +
		"ip addr add " + addr + "/24 dev eth1 && ip link set eth1 up")
}

// hierarchies are the places where systemd looks for its control groups: one of version 2, or that and a named one of
// version 1.
var hierarchies = []string{"/sys/fs/cgroup/systemd", "/sys/fs/cgroup/unified", "/sys/fs/cgroup"}

// groupName starts with the ID of the outermost process, which removes groups that are left over.
func groupName(outer, name string) string { return "tandem-delivery-" + outer + "-" + name }

// makeGroups creates a control group for the machine in each hierarchy.
func makeGroups(t *testing.T, name string) (groups []string) {
	t.Helper()
	for _, h := range hierarchies {
		if _, err := os.Stat(filepath.Join(h, "cgroup.procs")); err != nil {
			continue
		}
		g := filepath.Join(h, groupName(os.Getenv(innerVar), name))
		if err := os.Mkdir(g, 0o755); err != nil && !os.IsExist(err) {
			t.Fatal(err)
		}
		groups = append(groups, g)
	}
	return groups
}

// removeGroup removes a control group without processes, and all groups below it.
func removeGroup(group string) {
	var below []string
	filepath.WalkDir(group, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() {
			below = append(below, path)
		}
		return nil
	})
	for _, g := range slices.Backward(below) {
		os.Remove(g)
	}
}

// removeGroups removes all groups of a test run after the run has ended.
func removeGroups(outer string) {
	for _, h := range hierarchies {
		left, _ := filepath.Glob(filepath.Join(h, groupName(outer, "*")))
		for _, g := range left {
			removeGroup(g)
		}
	}
}

// innerVar is set in the process that runs the tests inside mount and process namespaces. Its value is the ID of the
// process outside.
const innerVar = "TANDEM_DELIVERY_INSIDE"

// inside starts this program again as process 1 of new namespaces. All mounts and machines of the tests end with it. It
// does nothing for an ordinary user, and without TANDEM_TEST_SYSTEMS. Then only tests without a bare system run.
func inside() (code int, ended bool) {
	if os.Geteuid() != 0 || !isAsked() {
		return 0, false
	}
	if os.Getenv(innerVar) != "" {
		if err := errors.Join(
			unix.Mount("", "/", "", unix.MS_PRIVATE|unix.MS_REC, ""),
			unix.Mount("proc", "/proc", "proc", unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, ""),
		); err != nil {
			fmt.Fprintln(os.Stderr, "mount:", err)
			return 1, true
		}
		return 0, false
	}
	self := exec.Command("/proc/self/exe", os.Args[1:]...)
	self.Stdin, self.Stdout, self.Stderr = os.Stdin, os.Stdout, os.Stderr
	self.Env = append(os.Environ(), innerVar+"="+strconv.Itoa(os.Getpid()))
	self.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNS | syscall.CLONE_NEWPID, Pdeathsig: syscall.SIGKILL}
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM, syscall.SIGQUIT)
	if err := self.Start(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1, true
	}
	go func() {
		for s := range signals {
			self.Process.Signal(s)
		}
	}()
	err := self.Wait()
	removeGroups(strconv.Itoa(os.Getpid()))
	var exit *exec.ExitError
	switch {
	case err == nil:
		return 0, true
	case errors.As(err, &exit):
		return max(exit.ExitCode(), 1), true
	default:
		fmt.Fprintln(os.Stderr, err)
		return 1, true
	}
}
