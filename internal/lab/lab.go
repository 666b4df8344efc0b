package lab

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

// A Problem says why no lab can be built here, and the one thing to do about it.
type Problem struct {
	Cause  string // one sentence, no full stop
	Remedy string // a command, or one sentence, no full stop
}

// Error returns both, the cause first.
func (p *Problem) Error() string { return p.Cause + "; " + p.Remedy }

// Errors of this package; test with errors.Is.
var (
	ErrClosed     = errors.New("lab: closed")
	ErrOff        = errors.New("lab: host is powered off")
	ErrOn         = errors.New("lab: host is powered on")
	ErrNotEntered = errors.New("lab: not inside: call Init and Enter first")
)

// Config of a Lab. The zero value is one segment called "lan".
type Config struct {
	// Segments names the lab's switches (bridges), 1 to 8 of them; the first is the one that Host plugs eth0 into.
	// Names are 1 to 12 of a-z, 0-9 and "-", beginning with a letter.
	Segments []string
	// Cabled names the hosts whose eth0 has a Cable. Their carrier does not follow the switch's port.
	Cabled []string
}

// A Command is a program to run in a host, in the manner of exec.Cmd.
type Command struct {
	Path   string    // default /proc/self/exe, this very binary; otherwise as the host's init sees it, without a PATH search
	Args   []string  // without argv[0], which is the last element of Path
	Env    []string  // nil means the caller's own environment; at most 128 KiB together with Args
	Dir    string    // default: the caller's
	Stdout io.Writer // nil discards; an *os.File is passed on as it is, and a goroutine of Process writes to anything else
	Stderr io.Writer // likewise; may be the same as Stdout
}

// An ExitError says how a process ended, if its exit code was not 0.
type ExitError struct {
	Code   int // exit code, -1 if a signal ended it
	Signal int // the signal that ended it, else 0; 9 also when the power went
}

// Error returns the same in words.
func (e *ExitError) Error() string {
	if e.Signal != 0 {
		return fmt.Sprintf("lab: process ended by signal %d", e.Signal)
	}
	return fmt.Sprintf("lab: process ended with exit code %d", e.Code)
}

// preflight is the error that TestMain found.
var preflight error

// TestMain runs a package's tests inside a lab's namespaces: call it as
//
//	func TestMain(m *testing.M) { os.Exit(lab.TestMain(m)) }
//
// If no lab can be built here, the tests run outside, and those that call labtest.Need skip. The same holds for go test -fuzz, whose
// workers speak with their parent over descriptors that Enter does not pass on.
//
// Eight tests run at once for every two processors, unless -parallel or a call of flag.Set says otherwise, since tests in a lab
// wait most of the time.
func TestMain(m interface{ Run() int }) int {
	Init()
	flag.Parse()
	chosen := false
	flag.Visit(func(f *flag.Flag) { chosen = chosen || f.Name == "test.parallel" })
	if !chosen {
		flag.Set("test.parallel", strconv.Itoa(4*runtime.GOMAXPROCS(0)))
	}
	if slices.ContainsFunc(os.Args, isFuzzing) {
		return m.Run()
	}
	if preflight = Preflight(); preflight != nil {
		return m.Run()
	}
	inside, code, err := Enter()
	if inside {
		return m.Run()
	}
	if preflight = err; err != nil {
		return m.Run()
	}
	return code
}

func isFuzzing(arg string) bool {
	return strings.HasPrefix(arg, "-test.fuzz=") || strings.HasPrefix(arg, "-test.fuzzworker")
}

// Unavailable returns the reason why TestMain could not enter a lab, or nil.
func Unavailable() error { return preflight }

// A failure is the first refusal of the kernel when a lab was tried.
type failure struct {
	Stage string        // what was tried: one of the stages below
	Errno syscall.Errno // 0 if the error had none
	Text  string        // the error in full
	User  bool          // whether a user namespace was needed, for want of capabilities
	Root  bool          // whether the user is root, at least by name
}

// The stages of building a lab, in their order.
const (
	stageClone  = "create namespaces"
	stageMounts = "make mounts private"
	stageProc   = "mount /proc"
	stagePidfd  = "open a pidfd"
	stageLo     = "bring up lo"
	stageBridge = "create a bridge"
	stageVeth   = "create a veth pair"
)

// namespaceSysctls are the sysctls that can forbid namespaces, each with the remedy. They are read only after a failure. So a setting that
// forbids something, but does not apply (root is exempt from some), is never blamed.
var namespaceSysctls = []struct {
	path, forbids string
	userOnly      bool // matters only where a user namespace is needed
	cause, remedy string
}{
	{
		"proc/sys/kernel/unprivileged_userns_clone", "0", true,
		"this system forbids user namespaces to ordinary users (kernel.unprivileged_userns_clone = 0)",
		"sudo sysctl -w kernel.unprivileged_userns_clone=1",
	},
	{
		"proc/sys/user/max_user_namespaces", "0", true,
		"this system allows no user namespaces (user.max_user_namespaces = 0)",
		"sudo sysctl -w user.max_user_namespaces=15000",
	},
	{
		"proc/sys/kernel/apparmor_restrict_unprivileged_userns", "1", true,
		"AppArmor takes the rights out of user namespaces (kernel.apparmor_restrict_unprivileged_userns = 1, as on Ubuntu 23.10 and later)",
		"sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0",
	},
	{
		"proc/sys/user/max_net_namespaces", "0", false,
		"this system allows no network namespaces (user.max_net_namespaces = 0)",
		"sudo sysctl -w user.max_net_namespaces=15000",
	},
	{
		"proc/sys/user/max_pid_namespaces", "0", false,
		"this system allows no pid namespaces (user.max_pid_namespaces = 0)",
		"sudo sysctl -w user.max_pid_namespaces=15000",
	},
	{
		"proc/sys/user/max_mnt_namespaces", "0", false,
		"this system allows no mount namespaces (user.max_mnt_namespaces = 0)",
		"sudo sysctl -w user.max_mnt_namespaces=15000",
	},
}

// diagnose finds the one cause of a failure, and its remedy. It reads the system's files below root, which is "/" except in
// tests.
func diagnose(f failure, root fs.FS) *Problem {
	switch f.Stage {
	case stageBridge:
		return &Problem{"the kernel cannot make a bridge (" + f.Text + ")", "sudo modprobe bridge"}
	case stageVeth:
		return &Problem{"the kernel cannot make a veth pair (" + f.Text + ")", "sudo modprobe veth"}
	case stagePidfd:
		return &Problem{"the kernel has no pidfds (" + f.Text + ")", "use Linux 5.4 or later"}
	}
	if denied(f.Errno) {
		for _, k := range namespaceSysctls {
			value, err := fs.ReadFile(root, k.path)
			if err == nil && strings.TrimSpace(string(value)) == k.forbids && (f.User || !k.userOnly) {
				return &Problem{k.cause, k.remedy}
			}
		}
	}
	switch {
	case f.Errno == syscall.EINVAL && f.Stage == stageClone:
		return &Problem{"this kernel was built without namespaces (" + f.Text + ")", "use the kernel of a Linux distribution"}
	case f.Errno == syscall.ENOSPC:
		return &Problem{"there are too many namespaces already (" + f.Text + ")", "sudo sysctl -w user.max_user_namespaces=15000 user.max_net_namespaces=15000"}
	case denied(f.Errno) && (inContainer(root) || f.Root): // root without the rights is in a container, even if no mark shows it
		return &Problem{"this container lacks the right to " + f.Stage + " (" + f.Text + ")", "docker run --privileged"}
	case denied(f.Errno) && f.Stage == stageProc:
		return &Problem{"the system's /proc is partly covered, so that no other can be mounted (" + f.Text + ")", "run with sudo"}
	}
	return &Problem{"the kernel refuses to " + f.Stage + " (" + f.Text + ")", "run with sudo"}
}

// denied reports whether the error means that this process may not do something. The kernel has several errors for that.
func denied(e syscall.Errno) bool {
	return e == syscall.EPERM || e == syscall.EACCES || e == syscall.ENOSPC || e == syscall.EUSERS
}

// inContainer reports whether there is a file that only a container of Docker or Podman has.
func inContainer(root fs.FS) bool {
	for _, mark := range []string{".dockerenv", "run/.containerenv"} {
		if _, err := fs.Stat(root, mark); err == nil {
			return true
		}
	}
	return false
}
