package children

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"strings"
	"syscall"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// policy is the scheduling class and priority of a thread.
func policy(t *testing.T, id int) [2]uint32 {
	t.Helper()
	attr, err := unix.SchedGetAttr(id, 0)
	if err != nil {
		return [2]uint32{unix.SCHED_RR, 1} // the thread has ended
	}
	return [2]uint32{attr.Policy, attr.Priority}
}

// If one thread had a higher priority, it would wait for others that then cannot run.
func TestAllThreadsOfTheKeeperComeFirstAndItsChildrenDoNot(t *testing.T) {
	testenv.NeedCapability(t, unix.CAP_SYS_NICE, "SYS_NICE")
	usual := policy(t, 0)
	t.Cleanup(func() {
		eachThread(func(id int) error { return unix.SchedSetAttr(id, usualPriority(), 0) })
	})
	if err := RaisePriority(); err != nil {
		t.Fatal(err)
	}
	eachThread(func(id int) error {
		if got := policy(t, id); got != [2]uint32{unix.SCHED_RR, 1} {
			t.Errorf("thread %d has policy and priority %v, want SCHED_RR and 1", id, got)
		}
		return nil
	})
	percent := debug.SetGCPercent(100)
	debug.SetGCPercent(percent)
	cmd := exec.Command("/bin/sleep", "60")
	cmd.SysProcAttr = &syscall.SysProcAttr{}
	if err := Start(cmd, Identity{}); err != nil {
		t.Fatal(err)
	}
	defer cmd.Wait()
	defer cmd.Process.Kill()
	if now := debug.SetGCPercent(percent); now != percent {
		t.Errorf("garbage is collected at %d %% after the start of a process, and at %d %% before", now, percent)
	}
	if got := policy(t, cmd.Process.Pid); got != usual {
		t.Errorf("a child has policy and priority %v, want %v", got, usual)
	}
}

func TestWithoutRealTimePriorityTheKeeperStaysLevelWithItsProxy(t *testing.T) {
	raiseInVain(t)
}

func TestARefusedPriorityIsNotBlamedOnACapabilityThatIsGranted(t *testing.T) {
	testenv.NeedCapability(t, unix.CAP_SYS_NICE, "SYS_NICE")
	raiseInVain(t)
}

// raiseInVain has a filter refuse the call, as a container without a real-time budget does.
func raiseInVain(t *testing.T) {
	refuse := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}, // the number of the call
		{Code: unix.BPF_JMP | unix.BPF_JEQ, K: unix.SYS_SCHED_SETATTR, Jf: 1},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ERRNO | uint32(unix.EPERM)},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ALLOW},
	}
	program := &unix.SockFprog{Len: uint16(len(refuse)), Filter: &refuse[0]}
	onThrowawayThread(func() {
		unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
		_, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, 0, uintptr(unsafe.Pointer(program)))
		if errno != 0 {
			t.Error(errno)
			return
		}
		before, _ := unix.Getpriority(unix.PRIO_PROCESS, 0)
		err := RaisePriority()
		if after, _ := unix.Getpriority(unix.PRIO_PROCESS, 0); after != before {
			t.Errorf("the nice value has changed by %d", before-after)
		}
		if granted := hasCap(unix.CAP_SYS_NICE); err == nil || strings.Contains(err.Error(), "is granted") != granted {
			t.Errorf("CAP_SYS_NICE is granted: %v, but the error is: %v", granted, err)
		}
	})
}

// sleeperVar makes the test program a process with several threads, which says that it is ready and then sleeps.
const sleeperVar = "TANDEM_TEST_SLEEPER"

func init() {
	if os.Getenv(sleeperVar) != "" {
		fmt.Println("ready")
		time.Sleep(time.Minute)
		os.Exit(1)
	}
}

// The comment of Wait describes the fault. It needs entries of the child's threads in /proc, as top and systemd make them.
func TestTheEndOfAChildKeepsNoProcessorBusy(t *testing.T) {
	testenv.NeedCapability(t, unix.CAP_SYS_NICE, "SYS_NICE")
	var all, one unix.CPUSet
	unix.SchedGetaffinity(0, &all)
	for i := 0; one.Count() == 0; i++ {
		if all.IsSet(i) {
			one.Set(i)
		}
	}
	t.Cleanup(func() {
		eachThread(func(id int) error { return unix.SchedSetAttr(id, usualPriority(), 0) })
		eachThread(func(id int) error { return unix.SchedSetaffinity(id, &all) })
	})
	if err := RaisePriority(); err != nil {
		t.Fatal(err)
	}
	defer debug.SetGCPercent(debug.SetGCPercent(-1)) // see CollectAlone
	// As on a busy machine, no other processor can take the child's last thread over.
	eachThread(func(id int) error { return unix.SchedSetaffinity(id, &one) })
	used := func() time.Duration {
		var u unix.Rusage
		unix.Getrusage(unix.RUSAGE_SELF, &u)
		return time.Duration(u.Utime.Nano() + u.Stime.Nano())
	}
	for range 10 {
		cmd := exec.Command(os.Args[0])
		cmd.Env, cmd.SysProcAttr = []string{sleeperVar + "=1"}, &syscall.SysProcAttr{}
		out, err := cmd.StdoutPipe()
		if err == nil {
			err = Start(cmd, Identity{})
		}
		if err != nil {
			t.Fatal(err)
		}
		out.Read(make([]byte, 16))
		entries, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/*", cmd.Process.Pid))
		for _, e := range entries {
			os.Lstat(e)
		}
		before := used()
		cmd.Process.Kill()
		err = Wait(cmd)
		took := used() - before
		if err == nil || err.Error() != "signal: killed" {
			t.Fatalf("it ended with %v", err)
		}
		if took > 400*time.Millisecond {
			t.Fatalf("to wait for a child took %v of a processor", took)
		}
	}
}

// A script may leave a process behind that keeps its output open. The wait for that output must not delay the start
// of a proxy.
func TestAProcessStartsWhileTheOutputOfAnEndedOneIsStillOpen(t *testing.T) {
	release, hold, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer hold.Close()
	defer release.Close()
	var out bytes.Buffer
	script := exec.Command("/bin/sh", "-c", "cat <&3 & exit 3")
	script.Stdout, script.ExtraFiles, script.SysProcAttr = &out, []*os.File{release}, &syscall.SysProcAttr{}
	if err := Start(script, Identity{}); err != nil {
		t.Fatal(err)
	}
	pid, ended := script.Process.Pid, make(chan error, 1)
	go func() { ended <- Wait(script) }()
	testenv.Until(t, "Wait has removed the script", func() bool { return unix.Kill(pid, 0) != nil })

	next := make(chan error, 1)
	go func() {
		cmd := exec.Command("/bin/true")
		cmd.SysProcAttr = &syscall.SysProcAttr{}
		next <- errors.Join(Start(cmd, Identity{}), cmd.Wait())
	}()
	select {
	case err := <-next:
		if err != nil {
			t.Error(err)
		}
	case <-time.After(testenv.Patience):
		t.Error("no process can start")
	}

	hold.WriteString("late")
	hold.Close()
	if err := <-ended; err == nil || err.Error() != "exit status 3" || out.String() != "late" {
		t.Errorf("the script ended with %v, and wrote %q", err, &out)
	}
}

func TestThreadsThatStartMeanwhileAreReachedToo(t *testing.T) {
	end := make(chan struct{})
	defer close(end)
	var late []int
	reached := make(map[int]bool)
	if err := eachThread(func(id int) error {
		reached[id] = true
		if len(late) > 0 {
			return nil
		}
		started := make(chan int)
		for range 50 { // more threads than are idle
			go func() {
				runtime.LockOSThread() // never unlocked, so the thread ends with the goroutine
				started <- unix.Gettid()
				<-end
			}()
			late = append(late, <-started)
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	for _, id := range late {
		if !reached[id] {
			t.Errorf("thread %d keeps the priority of the thread that started it", id)
		}
	}
}
