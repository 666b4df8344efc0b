package delivery

import (
	"bufio"
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
)

const (
	machinesVar   = "TANDEM_TEST_MACHINES"   // requests the test on virtual machines
	suiteVar      = "TANDEM_TEST_SUITE"      // their release of Debian
	hypervisorVar = "TANDEM_TEST_HYPERVISOR" // process 1 of a running testdata/hypervisor.sh, whose machines outlive the test
)

// A hypervisor is a libvirt in namespaces of its own, which have no way out, and a Vagrant that uses it.
type hypervisor struct {
	pid string // of a process in the namespaces
	dir string // has Vagrant's home, libvirt's disks, and the tree with the Vagrantfile
}

func (h *hypervisor) tree() string { return filepath.Join(h.dir, "tree") }

func newHypervisor(t *testing.T) *hypervisor {
	t.Helper()
	if os.Geteuid() != 0 || runtime.GOARCH != "amd64" {
		testenv.Missing(t, "root on amd64, to boot virtual machines")
	}
	for program, pkg := range map[string]string{
		"vagrant": "vagrant vagrant-libvirt", "libvirtd": "libvirt-daemon-system", "virsh": "libvirt-clients",
		"qemu-system-x86_64": "qemu-system-x86", "dnsmasq": "dnsmasq-base", "ssh": "openssh-client",
	} {
		need(t, program, pkg)
	}
	h := &hypervisor{pid: os.Getenv(hypervisorVar)}
	if h.pid == "" {
		h.dir = t.TempDir()
		h.start(t)
	} else {
		h.dir = strings.Split(run(t, "", nil, "cat", "/proc/"+h.pid+"/cmdline"), "\x00")[2]
	}
	theRelease(t) // downloads the modules with which 'vagrant up' builds the package in its fresh clone
	run(t, "", nil, "cp", "-aT", theSource(t), h.tree())
	run(t, "", nil, "mkdir", "-p", filepath.Join(h.tree(), "dist"))
	run(t, "", nil, "ln", "-sf", theBox(t), filepath.Join(h.tree(), "dist/debian.box"))
	return h
}

func (h *hypervisor) start(t *testing.T) {
	t.Helper()
	c := exec.Command("unshare", "--mount", "--net", "--pid", "--mount-proc", "--kill-child", "testdata/hypervisor.sh", h.dir)
	c.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	c.Stderr = os.Stderr
	out, err := c.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	if _, err := bufio.NewReader(out).ReadString('\n'); err != nil {
		t.Fatal("libvirt has not started: ", c.Wait())
	}
	h.pid = strings.TrimSpace(childrenOf(c.Process.Pid))
	t.Cleanup(func() {
		if pid, err := strconv.Atoi(h.pid); err == nil {
			syscall.Kill(pid, syscall.SIGKILL) // ends all processes of its namespace
		}
		c.Wait() // an error only says that it was killed
	})
}

// theBox returns the box that deploy/vagrant/box.sh builds. It is kept in the user's cache folder, like the bare systems.
func theBox(t *testing.T) string {
	t.Helper()
	const script = "../../../deploy/vagrant/box.sh"
	cache, err := os.UserCacheDir()
	if err != nil {
		t.Fatal(err)
	}
	cache = filepath.Join(cache, "tandem-machines")
	release := cmp.Or(os.Getenv(suiteVar), suite)
	box := filepath.Join(cache, fmt.Sprintf("%s-%.4x.box", release, sha256.Sum256([]byte(run(t, "", nil, "cat", script)))))
	if info, err := os.Stat(box); err == nil && time.Since(info.ModTime()) < keptFor {
		return box
	}
	outdated, _ := filepath.Glob(filepath.Join(cache, release+"-*.box"))
	for _, file := range outdated {
		os.Remove(file)
	}
	run(t, "", nil, script, box, release)
	return box
}

// try runs a program in the hypervisor's namespaces, beside the Vagrantfile.
func (h *hypervisor) try(args ...string) (string, error) {
	env := []string{
		"VAGRANT_HOME=" + filepath.Join(h.dir, "vagrant"), "VAGRANT_CHECKPOINT_DISABLE=1", "VAGRANT_NO_COLOR=1",
		"VAGRANT_DEFAULT_PROVIDER=libvirt", "LIBVIRT_DEFAULT_URI=qemu:///system",
	}
	return command("", env, "nsenter", append([]string{"-t", h.pid, "-m", "-n", "-p", "env", "-C", h.tree()}, args...)...)
}

func (h *hypervisor) run(t *testing.T, args ...string) string {
	t.Helper()
	began := time.Now()
	out, err := h.try(args...)
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("%6v  %s", time.Since(began).Round(time.Second), strings.Join(args, " "))
	return out
}

// up starts machines, and asks Vagrant how they are reached. Vagrant itself takes too long for each command.
func (h *hypervisor) up(t *testing.T, names ...string) {
	t.Helper()
	// The processes that forward ports stay, and would keep a pipe open.
	h.run(t, "sh", "-c", "vagrant up "+strings.Join(names, " ")+" > up.log 2>&1 || { cat up.log; exit 1; }")
	config := h.run(t, append([]string{"vagrant", "ssh-config"}, names...)...)
	if err := os.WriteFile(filepath.Join(h.tree(), "ssh.config"), []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
}

// A guest is a virtual machine, as one test sees it.
type guest struct {
	t    *testing.T
	h    *hypervisor
	name string
}

// domain is libvirt's name of the machine.
func (g guest) domain() string { return filepath.Base(g.h.tree()) + "_" + g.name }

// try runs a shell script as root. A machine that is gone is noticed within half a minute.
func (g guest) try(script string) (string, error) {
	return g.h.try("ssh", "-T", "-F", "ssh.config", "-o", "ControlMaster=auto", "-o", "ControlPath=/run/ssh-%n", "-o", "ControlPersist=600",
		"-o", "ConnectTimeout=30", "-o", "ServerAliveInterval=10", g.name, "sudo sh -ec '"+strings.ReplaceAll(script, "'", `'\''`)+"'")
}

func (g guest) run(script string) string {
	g.t.Helper()
	out, err := g.try(script)
	if err != nil {
		g.t.Fatalf("on %s: %v\n%s", g.name, err, g.journal())
	}
	return strings.TrimSpace(out)
}

func (g guest) want(script, want string) {
	g.t.Helper()
	if out, err := g.try(script); strings.TrimSpace(out) != want {
		g.t.Errorf("on %s, %s: printed %q, want %q (%v)", g.name, script, strings.TrimSpace(out), want, err)
	}
}

func (g guest) journal() string {
	out, _ := g.try("journalctl --no-pager -n 40 -o short-precise -u tandem -u tandem-agent; ! command -v tandem || tandem status")
	return out
}

// until repeats a script until it succeeds.
func (g guest) until(script string) {
	g.t.Helper()
	ctx, cancel := context.WithTimeout(g.t.Context(), 3*testenv.Patience) // the machines may be emulated
	defer cancel()
	var err error
	if !testenv.Poll(ctx, func() bool { _, err = g.try(script); return err == nil }) {
		g.t.Fatalf("%s: waited in vain: %v\n%s", g.name, err, g.journal())
	}
}
