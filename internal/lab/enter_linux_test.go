package lab_test

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
	"unsafe"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/test/labtest"
	"github.com/tandem-lb/tandem/internal/test/testenv"
	"golang.org/x/sys/unix"
)

func TestCloseLeavesNothing(t *testing.T) {
	labtest.Need(t)
	count := func() [4]int {
		fds, _ := os.ReadDir("/proc/self/fd")
		links, _ := net.Interfaces()
		return [...]int{len(processes(t)), len(fds), len(links), runtime.NumGoroutine()}
	}
	round := func() {
		l, err := lab.New(lab.Config{})
		if err != nil {
			t.Fatal(err)
		}
		a, b := newHost(t, l, "a", "10.0.0.1/24"), newHost(t, l, "b", "10.0.0.2/24")
		p := startRole(t, a, "sleep")
		run(t, b, "describe")
		if _, err := a.Forward(0, netip.MustParseAddrPort("10.0.0.2:80")); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			if err := l.Close(); err != nil {
				t.Error(err)
			}
		}
		<-p.Done()
		if _, err := l.Host("c"); err == nil {
			t.Error("a closed lab took a host")
		}
		if err := a.PowerOn(); err == nil {
			t.Error("a closed lab powered a host on")
		}
	}
	round() // the runtime keeps some files open for good
	before := count()
	round()
	testenv.Until(t, "no more processes, descriptors, links and goroutines than before", func() bool {
		for i, n := range count() {
			if n > before[i] {
				return false
			}
		}
		return true
	})
}

func TestASIGKILLOfTheOuterProcessLeavesNothing(t *testing.T) {
	labtest.Need(t)
	cmd, out := outerProcess(t, "outer")
	expect(t, out, "ready\n")
	family := descendants(t, cmd.Process.Pid)
	if len(family) < 5 { // init, program, switch, host, sleeper
		t.Fatalf("only %d processes", len(family))
	}
	cmd.Process.Kill()
	cmd.Wait()
	testenv.Until(t, "all of them have ended", func() bool { return !slices.ContainsFunc(family, alive) })
}

func TestAPanicInsideEndsEverything(t *testing.T) {
	labtest.Need(t)
	cmd := exec.Command("/proc/self/exe")
	var errs bytes.Buffer
	cmd.Env, cmd.Stderr = roleEnv("outer panic"), &errs
	before := processes(t) // some of an earlier test may be about to end
	if err := cmd.Run(); err == nil || cmd.ProcessState.ExitCode() != 2 {
		t.Errorf("ended with %v", err)
	}
	if !strings.Contains(errs.String(), "panic: as told") {
		t.Errorf("stderr: %s", &errs)
	}
	isNew := func(p process) bool {
		return !slices.ContainsFunc(before, func(o process) bool { return o.pid == p.pid && o.born == p.born })
	}
	testenv.Until(t, "it leaves no process", func() bool { return !slices.ContainsFunc(processes(t), isNew) })
}

func TestASignalIsPassedOnOnceAndTheExitCodeComesBack(t *testing.T) {
	labtest.Need(t)
	cmd, out := outerProcess(t, "outer")
	expect(t, out, "ready\n")
	cmd.Process.Signal(syscall.SIGTERM)
	expect(t, out, "term 0\n")
	if cmd.Wait(); cmd.ProcessState.ExitCode() != 5 {
		t.Errorf("exit code %d", cmd.ProcessState.ExitCode())
	}
}

func TestForwardBringsTheUserIntoAHost(t *testing.T) {
	labtest.Need(t)
	cmd, out := outerProcess(t, "outer forward")
	at, err := out.ReadString('\n')
	if err != nil || !strings.HasPrefix(at, "127.0.0.1:") {
		t.Fatalf("Forward() = %q, %v", at, err)
	}
	want := bytes.Repeat([]byte("tandem"), 50000)
	for range 3 {
		c, err := net.Dial("tcp", strings.TrimSpace(at))
		if err != nil {
			t.Fatal(err)
		}
		c.SetDeadline(time.Now().Add(patience))
		go func() {
			c.Write(want)
			c.(*net.TCPConn).CloseWrite()
		}()
		got, err := io.ReadAll(c)
		if err != nil || !bytes.Equal(got, want) {
			t.Errorf("%d bytes of %d came back: %v", len(got), len(want), err)
		}
		c.Close()
	}
	idle, err := net.Dial("tcp", strings.TrimSpace(at)) // Close must not wait for this connection
	if err != nil {
		t.Fatal(err)
	}
	defer idle.Close()
	cmd.Process.Signal(syscall.SIGTERM)
	if err := cmd.Wait(); err != nil {
		t.Error(err)
	}
	if _, err := net.Dial("tcp", strings.TrimSpace(at)); err == nil {
		t.Error("it still listens")
	}
}

func TestAllOfThisWorksForAnOrdinaryUser(t *testing.T) {
	testenv.ForCI(t)
	t.Parallel()
	labtest.Need(t)
	if os.Getenv("LAB_TEST_AGAIN") != "" {
		return // this is the second run
	}
	if userIsOrdinary() {
		return // this run is already that of an ordinary user
	}
	cmd := exec.Command("/proc/self/exe", "-test.v")
	cmd.Env, cmd.Dir = append(os.Environ(), "LAB_TEST_AGAIN=1", "TMPDIR=/tmp"), "/"
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 65534, Gid: 65534}}
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("as uid 65534: %v\n%s", err, out)
	}
	if _, after, skipped := strings.Cut(string(out), "--- SKIP"); skipped {
		testenv.Missing(t, "a lab for an ordinary user: %s", after)
	}
	if !bytes.Contains(out, []byte("--- PASS: TestCloseLeavesNothing")) {
		t.Errorf("as uid 65534 nothing was tested:\n%s", out)
	}
}

// outerProcess starts this binary in a role that enters a lab of its own.
func outerProcess(t *testing.T, role string) (*exec.Cmd, *bufio.Reader) {
	t.Helper()
	cmd := exec.Command("/proc/self/exe")
	cmd.Env, cmd.Stderr = roleEnv(role), os.Stderr
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cmd.Process.Kill()
		cmd.Wait()
	})
	return cmd, bufio.NewReader(out)
}

func expect(t *testing.T, r *bufio.Reader, want string) {
	t.Helper()
	if got, err := r.ReadString('\n'); got != want {
		t.Fatalf("it said %q (%v), not %q", got, err, want)
	}
}

// A process is identified by its pid and its start time.
type process struct{ pid, parent, born string }

// processes returns all processes in the lab, without zombies.
func processes(t *testing.T) (list []process) {
	t.Helper()
	dirs, err := filepath.Glob("/proc/[0-9]*")
	if err != nil {
		t.Fatal(err)
	}
	for _, dir := range dirs {
		if p, ok := readProcess(filepath.Base(dir)); ok {
			list = append(list, p)
		}
	}
	return list
}

func readProcess(pid string) (process, bool) {
	stat, err := os.ReadFile("/proc/" + pid + "/stat")
	if err != nil {
		return process{}, false
	}
	f := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))
	return process{pid: pid, parent: f[1], born: f[19]}, f[0] != "Z" && f[0] != "X"
}

func alive(p process) bool {
	now, ok := readProcess(p.pid)
	return ok && now.born == p.born
}

// descendants returns all descendants of a process.
func descendants(t *testing.T, pid int) (list []process) {
	t.Helper()
	all := processes(t)
	parents := map[string]bool{strconv.Itoa(pid): true}
	for grew := true; grew; {
		grew = false
		for _, p := range all {
			if parents[p.parent] && !parents[p.pid] {
				parents[p.pid], grew = true, true
				list = append(list, p)
			}
		}
	}
	return list
}

// processesLike returns all processes in the same pid namespace as pid.
func processesLike(t *testing.T, pid int) (list []process) {
	t.Helper()
	space, err := os.Readlink(fmt.Sprintf("/proc/%d/ns/pid", pid))
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range processes(t) {
		if its, err := os.Readlink("/proc/" + p.pid + "/ns/pid"); err == nil && its == space {
			list = append(list, p)
		}
	}
	return list
}

// The obstacles are real ones, set up in a host of a lab. Preflight runs behind them as root without CAP_SYS_ADMIN, as in a
// container.
func TestPreflightNamesWhatStandsInTheWay(t *testing.T) {
	h := newHost(t, newLab(t), "a")
	says := func(obstacle, want string) {
		t.Helper()
		if got := run(t, h, "preflight behind", obstacle); got != want+"\n" {
			t.Errorf("behind %s Preflight says\n%swant\n%s", obstacle, got, want)
		}
	}
	says("nothing", "<nil>")
	says("covered proc", "this container lacks the right to mount /proc (operation not permitted); docker run --privileged")
	says("seccomp filter", "this container lacks the right to create namespaces (fork/exec /proc/self/exe: operation not permitted); docker run --privileged")
	if !userIsOrdinary() {
		return // the following limits would concern the whole machine; the run as an ordinary user tests them
	}
	for limit, want := range map[string]string{
		"max_user_namespaces": "this system allows no user namespaces (user.max_user_namespaces = 0); sudo sysctl -w user.max_user_namespaces=15000",
		"max_net_namespaces":  "this system allows no network namespaces (user.max_net_namespaces = 0); sudo sysctl -w user.max_net_namespaces=15000",
	} {
		restore := limitNamespaces(t, limit)
		says(limit, want)
		restore()
	}
}

func TestOutsideThereIsNoLab(t *testing.T) {
	h := newHost(t, newLab(t), "a")
	if got := run(t, h, "outside"); got != lab.ErrNotEntered.Error()+"\n" {
		t.Errorf("New says %q", got)
	}
}

// preflightBehind sets up an obstacle, and then runs Preflight as root of a container.
func preflightBehind(obstacle string) {
	runtime.LockOSThread() // the following calls concern this thread and its children
	var err error
	switch obstacle {
	case "covered proc":
		err = unix.Mount("tmpfs", "/proc/bus", "tmpfs", 0, "")
	case "seccomp filter":
		err = refuseUserNamespaces()
	}
	if err != nil {
		panic(err)
	}
	for c := range uintptr(64) {
		if c != unix.CAP_SETFCAP { // needed to map uid 0 into a user namespace
			unix.Prctl(unix.PR_CAPBSET_DROP, c, 0, 0, 0)
		}
	}
	cmd := exec.Command("/proc/self/exe")
	cmd.Env, cmd.Stdout, cmd.Stderr = roleEnv("preflight"), os.Stdout, os.Stderr
	if err := cmd.Run(); err != nil {
		panic(err)
	}
}

// refuseUserNamespaces does what Docker's default seccomp profile does to a container.
func refuseUserNamespaces() error {
	const nr, arg0 = 0, 16 // offsets in struct seccomp_data; arg0's lower half on a little-endian machine
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: nr},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.SYS_CLONE, Jf: 3},
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: arg0},
		{Code: unix.BPF_JMP | unix.BPF_JSET | unix.BPF_K, K: unix.CLONE_NEWUSER, Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ERRNO | uint32(unix.EPERM)},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW},
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	return unix.Prctl(unix.PR_SET_SECCOMP, unix.SECCOMP_MODE_FILTER, uintptr(unsafe.Pointer(&program)), 0, 0)
}

func printPreflight() {
	err := lab.Preflight()
	if problem := (*lab.Problem)(nil); err != nil && !errors.As(err, &problem) {
		fmt.Print("not a Problem: ")
	}
	fmt.Println(err)
}

// userIsOrdinary reports whether the lab has a user namespace of its own.
func userIsOrdinary() bool {
	ids, err := os.ReadFile("/proc/self/uid_map")
	return err == nil && !strings.Contains(string(ids), "4294967295")
}

// limitNamespaces sets one of the limits of our own user namespace to 0 until the returned function is called.
func limitNamespaces(t *testing.T, name string) func() {
	t.Helper()
	file := "/proc/sys/user/" + name
	before, err := os.ReadFile(file)
	if err == nil {
		err = os.WriteFile(file, []byte("0"), 0)
	}
	if err != nil {
		t.Fatal(err)
	}
	return func() { os.WriteFile(file, before, 0) }
}

const talkLines = 20000

// runRole is what the test binary does when it is started as another program.
func runRole(role string) int {
	switch role {
	case "describe":
		describe()
	case "sleep":
		time.Sleep(time.Hour) // the runtime calls an endless wait a deadlock
	case "echo":
		fmt.Print(os.Args[1])
	case "talk":
		for range talkLines {
			os.Stdout.WriteString("out\n")
			os.Stderr.WriteString("err\n")
		}
		return 3
	case "leave":
		leave("left behind", os.Args[1])
	case "left behind":
		for {
			if _, err := os.Stat(os.Args[1]); err == nil {
				break
			}
			time.Sleep(time.Millisecond)
		}
		fmt.Println("later")
	case "leave a talker":
		leave("talker")
	case "talker":
		for {
			fmt.Println("and another thing")
		}
	case "stamp":
		stampForEver(os.Args[1], os.Args[2], 2)
	case "stamp child":
		stampForEver(os.Args[1], os.Args[2], 1)
	case "stamp grandchild":
		stampForEver(os.Args[1], os.Args[2], 0)
	case "preflight":
		printPreflight()
	case "preflight behind":
		preflightBehind(os.Args[1])
	case "outside":
		_, err := lab.New(lab.Config{})
		fmt.Println(err)
	default:
		return runOuter(role)
	}
	return 0
}

// leave starts a child and says bye.
func leave(role string, args ...string) {
	child := exec.Command("/proc/self/exe", args...)
	child.Env, child.Stdout = roleEnv(role), os.Stdout
	if err := child.Start(); err != nil {
		panic(err)
	}
	fmt.Println("bye")
}

// runOuter enters its own lab, like a program that uses the package.
func runOuter(role string) int {
	inside, code, err := lab.Enter()
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	if !inside {
		return code
	}
	l, err := lab.New(lab.Config{})
	if err != nil {
		panic(err)
	}
	h, err := l.Host("a", netip.MustParsePrefix("10.0.0.1/24"))
	if err != nil {
		panic(err)
	}
	terms := make(chan os.Signal, 8)
	signal.Notify(terms, syscall.SIGTERM)
	switch role {
	case "outer":
		if _, err := h.Start(lab.Command{Env: roleEnv("sleep")}); err != nil {
			panic(err)
		}
		fmt.Println("ready")
		<-terms
		fmt.Println("term", len(terms))
		return 5
	case "outer panic":
		panic("as told")
	case "outer forward":
		forwardEcho(h)
		<-terms
		if err := l.Close(); err != nil {
			panic(err)
		}
		return 0
	}
	fmt.Fprintln(os.Stderr, "no such role:", role)
	return 2
}

// forwardEcho echoes what it receives, and prints the address at which it can be reached from outside.
func forwardEcho(h *lab.Host) {
	l, err := h.Listen("tcp", netip.MustParseAddrPort("10.0.0.1:80"))
	if err != nil {
		panic(err)
	}
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer c.Close()
				buf := make([]byte, 1000)
				for {
					n, err := c.Read(buf)
					c.Write(buf[:n])
					if err != nil {
						return
					}
				}
			}()
		}
	}()
	at, err := h.Forward(0, netip.MustParseAddrPort("10.0.0.1:80"))
	if err != nil {
		panic(err)
	}
	fmt.Println(at)
}

// describe prints what a program sees of its host.
func describe() {
	name, _ := os.Hostname()
	var run, links, strays []string
	var others []int
	entries, _ := os.ReadDir("/run")
	for _, e := range entries {
		run = append(run, e.Name())
	}
	entries, _ = os.ReadDir("/proc")
	for _, e := range entries {
		if pid, err := strconv.Atoi(e.Name()); err == nil && pid != os.Getpid() {
			others = append(others, pid)
		}
	}
	slices.Sort(others)
	list, _ := net.Interfaces()
	for _, i := range list {
		links = append(links, i.Name)
	}
	entries, _ = os.ReadDir("/proc/self/fd")
	for _, e := range entries {
		fd, _ := strconv.Atoi(e.Name())
		target, err := os.Readlink("/proc/self/fd/" + e.Name())
		own := strings.HasPrefix(target, "anon_inode:[event") || strings.HasPrefix(target, "/sys/fs/cgroup/") // Go's runtime's
		if fd > 2 && err == nil && !own {
			strays = append(strays, target)
		}
	}
	fmt.Printf("hostname=%s parent=%d run=%v others=%v links=%v strays=%v\n", name, os.Getppid(), run, others, links, strays)
}

// stampForEver writes the time into a file's memory and onto the wire, without end. It first starts a child that does the same,
// if generations is not 0.
func stampForEver(file, to string, generations int) {
	if generations > 0 {
		child := exec.Command("/proc/self/exe", file, to)
		child.Env = roleEnv([]string{"stamp grandchild", "stamp child"}[generations-1])
		if err := child.Start(); err != nil {
			panic(err)
		}
	}
	f, err := os.OpenFile(file, os.O_RDWR, 0)
	if err != nil {
		panic(err)
	}
	memory, err := unix.Mmap(int(f.Fd()), 0, 8, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		panic(err)
	}
	c, err := net.Dial("udp", to)
	if err != nil {
		panic(err)
	}
	for {
		binary.NativeEndian.PutUint64(memory, uint64(time.Now().UnixNano()))
		c.Write(memory)
		time.Sleep(50 * time.Microsecond)
	}
}
