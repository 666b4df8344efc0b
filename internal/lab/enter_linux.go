package lab

import (
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"strings"
	"syscall"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// roleEnv tells a process of this binary which helper it is. Init removes it, so that nothing inherits it.
const roleEnv = "TANDEM_LAB_ROLE"

const (
	roleProbe   = "probe"   // pid 1 of fresh namespaces: tries what a lab needs, and ends
	roleInit    = "init"    // pid 1 of the lab's namespaces: starts the program, reaps, ends with it
	roleProgram = "program" // the program itself, inside
	roleHost    = "host"    // pid 1 of a host
	roleSwitch  = "switch"  // pid 1 of the namespace that holds the bridges

	wireFd = 3 // where every helper finds its wire

	setupLimit = 20 * time.Second // for a helper to come up, on the busiest machine
)

// outer is the wire to the process that called Enter, in the user's own namespaces; nil when not inside.
var outer *wire

// Init must be the first call in main and in TestMain. If this process was started as one of the lab's helpers, Init does the
// helper's work and never returns. Otherwise it does nothing.
func Init() {
	role := os.Getenv(roleEnv)
	if role == "" {
		return
	}
	os.Unsetenv(roleEnv)
	w, err := wireOf(os.NewFile(wireFd, "lab-wire"))
	if err != nil {
		fmt.Fprintln(os.Stderr, err, "(is "+roleEnv+" set by hand?)")
		os.Exit(2)
	}
	switch role {
	case roleProbe:
		os.Exit(runProbe(w))
	case roleInit:
		os.Exit(runInit(w))
	case roleHost, roleSwitch:
		os.Exit(runHost(w, role, os.Args[len(os.Args)-1]))
	case roleProgram:
		outer = w
	}
}

// Preflight tries what a lab needs, in about 10 ms, and returns nil or a *Problem with one cause and one remedy.
func Preflight() error {
	if outer != nil {
		return nil
	}
	runtime.LockOSThread() // see enterAs
	defer runtime.UnlockOSThread()
	cmd, w, err := enterAs(roleProbe)
	if err != nil {
		return err
	}
	w.close()
	return wrapHelperError(cmd.Wait())
}

// Enter runs this program again (same arguments, environment, standard input and output) inside new network, mount, pid, uts
// and ipc namespaces, and a user namespace if it lacks the rights. In the copy, inside is true. The original waits for the
// copy, passes on SIGINT, SIGTERM, SIGHUP and SIGQUIT, and returns its exit code. However the original ends, even by SIGKILL,
// everything inside ends with it. The copy has its own process group, so that ^C reaches it once, and it reads a terminal's
// input through a pipe. If the system does not allow a lab, the error is a *Problem.
func Enter() (inside bool, code int, err error) {
	if outer != nil {
		return true, 0, nil
	}
	signals := make(chan os.Signal, 8)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT)
	defer close(signals)
	defer signal.Stop(signals)
	runtime.LockOSThread() // see enterAs
	defer runtime.UnlockOSThread()
	cmd, w, err := enterAs(roleInit)
	if err != nil {
		return false, 1, err
	}
	defer w.close()
	go func() {
		for s := range signals {
			cmd.Process.Signal(s)
		}
	}()
	go serveOuter(w)
	err = cmd.Wait()
	if state := cmd.ProcessState; state != nil {
		if ws := state.Sys().(syscall.WaitStatus); ws.Signaled() {
			return false, 128 + int(ws.Signal()), nil
		}
		return false, state.ExitCode(), nil
	}
	return false, 1, wrapHelperError(err)
}

// enterAs starts this program as pid 1 of new namespaces in the given role, and waits until they are set up. The caller's
// thread must stay locked and alive, since the kernel kills the child when that thread ends (PR_SET_PDEATHSIG).
func enterAs(role string) (*exec.Cmd, *wire, error) {
	w, theirs, err := newWire()
	if err != nil {
		return nil, nil, err
	}
	defer theirs.Close()
	user := needUserNamespace()
	cmd := exec.Command("/proc/self/exe")
	cmd.Args = os.Args
	cmd.Env = append(os.Environ(), roleEnv+"="+role)
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	stdin, err := stdinFor(role)
	if err != nil {
		w.close()
		return nil, nil, err
	}
	defer stdin.Close()
	cmd.Stdin = stdin
	cmd.ExtraFiles = []*os.File{theirs}
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags: unix.CLONE_NEWNET | unix.CLONE_NEWNS | unix.CLONE_NEWPID | unix.CLONE_NEWUTS | unix.CLONE_NEWIPC,
		Pdeathsig:  syscall.SIGKILL,
		Setpgid:    true, // ^C reaches only this process, which passes it on: so it arrives once, not twice
	}
	if user {
		cmd.SysProcAttr.Cloneflags |= unix.CLONE_NEWUSER
		cmd.SysProcAttr.UidMappings = []syscall.SysProcIDMap{{HostID: os.Geteuid(), Size: 1}}
		cmd.SysProcAttr.GidMappings = []syscall.SysProcIDMap{{HostID: os.Getegid(), Size: 1}}
	}
	if err := cmd.Start(); err != nil {
		w.close()
		f := failure{Stage: stageClone, Text: err.Error(), User: user, Root: os.Geteuid() == 0}
		errors.As(err, &f.Errno)
		return nil, nil, diagnose(f, os.DirFS("/"))
	}
	theirs.Close()
	if err := awaitReady(w, user); err != nil {
		w.close()
		cmd.Process.Kill()
		cmd.Wait()
		return nil, nil, err
	}
	return cmd, w, nil
}

// stdinFor returns the standard input for the process inside. A terminal is read through a pipe, since the kernel stops a
// background process group that reads from a terminal. The caller closes the file once the process runs.
func stdinFor(role string) (*os.File, error) {
	if _, err := unix.IoctlGetTermios(int(os.Stdin.Fd()), unix.TCGETS); err != nil || role != roleInit {
		fd, err := unix.FcntlInt(os.Stdin.Fd(), unix.F_DUPFD_CLOEXEC, 0)
		if err != nil {
			return os.Open(os.DevNull) // there is no standard input
		}
		return os.NewFile(uintptr(fd), "stdin"), nil
	}
	r, w, err := os.Pipe()
	if err != nil {
		return nil, fmt.Errorf("lab: standard input: %w", err)
	}
	go func() { // until the terminal ends, or this process
		io.Copy(w, os.Stdin)
		w.Close()
	}()
	return r, nil
}

// awaitReady waits for a helper's first message.
func awaitReady(w *wire, user bool) error {
	w.conn.SetReadDeadline(time.Now().Add(setupLimit))
	defer w.conn.SetReadDeadline(time.Time{})
	m, fds, err := w.receive(make([]byte, maxMessage))
	closeAll(fds)
	switch {
	case err != nil:
		return fmt.Errorf("lab: a helper ended before it was ready (does main call lab.Init first?): %w", err)
	case m.Failed != nil:
		m.Failed.User, m.Failed.Root = user, os.Geteuid() == 0
		return diagnose(*m.Failed, os.DirFS("/"))
	case !m.Ready:
		return errors.New("lab: unexpected message from a helper")
	}
	return nil
}

// needUserNamespace reports whether this process lacks the capabilities to make the other namespaces.
func needUserNamespace() bool {
	const want = 1<<unix.CAP_SYS_ADMIN | 1<<unix.CAP_NET_ADMIN
	status, err := os.ReadFile("/proc/self/status")
	if err != nil {
		return os.Geteuid() != 0
	}
	for line := range strings.Lines(string(status)) {
		var caps uint64
		if _, err := fmt.Sscanf(line, "CapEff: %x", &caps); err == nil {
			return caps&want != want
		}
	}
	return os.Geteuid() != 0
}

// serveOuter carries out, in the user's own network, the only request that the inside may make: a listening socket on
// 127.0.0.1.
func serveOuter(w *wire) {
	buf := make([]byte, maxMessage)
	for {
		m, fds, err := w.receive(buf)
		if err != nil {
			return
		}
		closeAll(fds)
		if m.Listen != nil {
			sendListener(w, *m.Listen)
		}
	}
}

func sendListener(w *wire, port int) {
	fail := func(err error) {
		text := err.Error()
		w.send(message{Listening: &text})
	}
	l, err := net.ListenTCP("tcp4", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: port})
	if err != nil {
		fail(err)
		return
	}
	defer l.Close()
	f, err := l.File()
	if err != nil {
		fail(err)
		return
	}
	defer f.Close()
	var ok string
	w.send(message{Listening: &ok}, int(f.Fd()))
}

// wrapHelperError adds this package's name to the error with which a helper ended.
func wrapHelperError(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("lab: %w", err)
}

// runInit is pid 1 of the lab's namespaces. It starts the program, passes signals on, reaps orphans, and ends when the program
// ends. The kernel then kills everything that is left in here. It is a separate process for two reasons: reaping must not take
// children away from a Wait in the program, and signals do not have their usual meaning for pid 1.
func runInit(w *wire) int {
	signals := make(chan os.Signal, 32)
	signal.Notify(signals, syscall.SIGCHLD, syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT)
	if err := reportSetup(w, setupLab); err != nil {
		return 1
	}
	file, err := w.conn.File()
	if err != nil {
		fmt.Fprintln(os.Stderr, "lab:", err)
		return 1
	}
	program, err := syscall.ForkExec("/proc/self/exe", os.Args, &syscall.ProcAttr{
		Env:   append(os.Environ(), roleEnv+"="+roleProgram),
		Files: []uintptr{0, 1, 2, file.Fd()},
	})
	if err != nil {
		fmt.Fprintln(os.Stderr, "lab:", err)
		return 1
	}
	file.Close()
	w.close() // the program has it now
	for s := range signals {
		if s != syscall.SIGCHLD {
			syscall.Kill(program, s.(syscall.Signal))
			continue
		}
		code := -1
		reap(func(pid int, status unix.WaitStatus) {
			if pid == program {
				code = status.ExitStatus()
				if status.Signaled() {
					code = 128 + int(status.Signal())
				}
			}
		})
		if code >= 0 {
			return code
		}
	}
	return 1
}

// runProbe tries what Preflight promises.
func runProbe(w *wire) int {
	reportSetup(w, func() error {
		if err := setupLab(); err != nil {
			return err
		}
		return tryKernel()
	})
	return 0
}

// A stageError says at which stage of the setup the kernel refused.
type stageError struct {
	stage string
	err   error
}

func (e *stageError) Error() string { return e.stage + ": " + e.err.Error() }
func (e *stageError) Unwrap() error { return e.err }

// reportSetup runs a helper's setup, and reports the result to the process that started the helper.
func reportSetup(w *wire, setup func() error) error {
	unix.CloseRange(wireFd, math.MaxInt32, unix.CLOSE_RANGE_CLOEXEC) // so that nothing is inherited by chance; best effort: Linux 5.11
	err := setup()
	if err == nil {
		return w.send(message{Ready: true})
	}
	f := failure{Stage: "set up a helper", Text: err.Error()}
	if at := (*stageError)(nil); errors.As(err, &at) {
		f.Stage, f.Text = at.stage, at.err.Error()
	}
	errors.As(err, &f.Errno)
	w.send(message{Failed: &f})
	return err
}

func setupLab() error {
	if err := ownMounts(); err != nil {
		return err
	}
	return loUp()
}

// ownMounts gives this mount namespace a /proc of this pid namespace, which no other mount namespace sees.
func ownMounts() error {
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
		return &stageError{stageMounts, err}
	}
	if err := unix.Mount("proc", "/proc", "proc", unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, ""); err != nil {
		return &stageError{stageProc, err}
	}
	return nil
}

func loUp() error {
	lo, err := netlink.LinkByName("lo")
	if err == nil {
		err = netlink.LinkSetUp(lo)
	}
	if err != nil {
		return &stageError{stageLo, err}
	}
	return nil
}

// tryKernel makes one of each thing that a lab needs.
func tryKernel() error {
	fd, err := unix.PidfdOpen(os.Getpid(), 0)
	if err != nil {
		return &stageError{stagePidfd, err}
	}
	unix.Close(fd)
	if err := netlink.LinkAdd(&netlink.Bridge{Name: "br"}); err != nil {
		return &stageError{stageBridge, err}
	}
	if err := netlink.LinkAdd(&netlink.Veth{Name: "a", PeerName: "b"}); err != nil {
		return &stageError{stageVeth, err}
	}
	return nil
}

// reap collects all children that have ended by now.
func reap(ended func(pid int, status unix.WaitStatus)) {
	for {
		var status unix.WaitStatus
		pid, err := unix.Wait4(-1, &status, unix.WNOHANG, nil)
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if err != nil || pid <= 0 {
			return
		}
		ended(pid, status)
	}
}

// writeSysctls sets sysctls that may not exist (a kernel without IPv6 has no need of them).
func writeSysctls(value string, names ...string) {
	for _, n := range names {
		os.WriteFile("/proc/sys/"+strings.ReplaceAll(n, ".", "/"), []byte(value), 0)
	}
}

// runHost is pid 1 of a host, or of the switch. It starts what the lab asks for, reaps, reports exits, and ends when the wire
// is closed. The kernel then kills everything that is left in here.
func runHost(w *wire, role, name string) int {
	// The signals are caught and dropped, not ignored, since children inherit ignored signals.
	signals := make(chan os.Signal, 32)
	signal.Notify(signals, syscall.SIGCHLD, syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGPIPE)
	if err := reportSetup(w, func() error { return setupHost(role, name) }); err != nil {
		return 1
	}
	requests := make(chan request)
	go readRequests(w, requests)
	running := map[int]int{} // pid → ID
	for {
		select {
		case r, ok := <-requests:
			if !ok {
				return 0
			}
			if pid := startInHost(w, r); pid > 0 {
				running[pid] = r.ID
			}
		case s := <-signals:
			if s != syscall.SIGCHLD {
				continue
			}
			reap(func(pid int, status unix.WaitStatus) {
				if id, ok := running[pid]; ok {
					delete(running, pid)
					w.send(message{Exited: &exited{ID: id, Status: uint32(status)}})
				}
			})
		}
	}
}

// A request asks to start a program with the given three files.
type request struct {
	start
	fds []int
}

// readRequests closes the channel when the lab has gone.
func readRequests(w *wire, requests chan<- request) {
	defer close(requests)
	buf := make([]byte, maxMessage)
	for {
		m, fds, err := w.receive(buf)
		if err != nil {
			return
		}
		if m.Start == nil || len(fds) != 3 {
			closeAll(fds)
			continue
		}
		requests <- request{*m.Start, fds}
	}
}

// startInHost starts one program, reports it, and returns its pid, or 0.
func startInHost(w *wire, r request) int {
	defer closeAll(r.fds)
	pidfd := -1
	pid, err := syscall.ForkExec(r.Path, r.Argv, &syscall.ProcAttr{
		Dir:   r.Dir,
		Env:   r.Env,
		Files: []uintptr{uintptr(r.fds[0]), uintptr(r.fds[1]), uintptr(r.fds[2])},
		Sys:   &syscall.SysProcAttr{Setsid: true, PidFD: &pidfd},
	})
	answer := started{ID: r.ID, Pid: pid}
	if err != nil {
		answer.Error = fmt.Sprintf("start %s: %v", r.Path, err)
		w.send(message{Started: &answer})
		return 0
	}
	if pidfd < 0 {
		w.send(message{Started: &answer})
		return pid
	}
	w.send(message{Started: &answer}, pidfd)
	unix.Close(pidfd)
	return pid
}

func setupHost(role, name string) error {
	if err := ownMounts(); err != nil {
		return err
	}
	if role == roleSwitch {
		// A switch has no addresses, and must not send anything itself.
		writeSysctls("1", "net.ipv6.conf.all.disable_ipv6", "net.ipv6.conf.default.disable_ipv6")
		return nil
	}
	if err := unix.Mount("tmpfs", "/run", "tmpfs", unix.MS_NOSUID|unix.MS_NODEV, "mode=0755,size=64m"); err != nil {
		return &stageError{"mount a tmpfs on /run", err}
	}
	if err := unix.Sethostname([]byte(name)); err != nil {
		return &stageError{"set the hostname", err}
	}
	// IPv6 addresses can be used at once, and the host does not wait for a router.
	writeSysctls("0", "net.ipv6.conf.all.accept_dad", "net.ipv6.conf.default.accept_dad",
		"net.ipv6.conf.all.router_solicitations", "net.ipv6.conf.default.router_solicitations")
	// A new network inherits this setting from the system, which may be a router, for example because of Docker. A host that
	// forwards packets that reached it by mistake would hide the mistake when outages are measured.
	writeSysctls(fmt.Sprint(kernelClass), "net.ipv6.conf.default.ndisc_tclass")
	writeSysctls("0", "net.ipv4.ip_forward", "net.ipv6.conf.all.forwarding", "net.ipv6.conf.default.forwarding")
	return loUp()
}
