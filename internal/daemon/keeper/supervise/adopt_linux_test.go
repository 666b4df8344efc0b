package supervise

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/children"
	"github.com/tandem-lb/tandem/internal/test/ipctest"
)

// listenForAdoption answers one client of a new meeting socket with a message and descriptors, as a proxy would. It returns the
// client's side.
func listenForAdoption(t *testing.T, m ipc.Message, files ...*os.File) (*ipc.Conn, ipc.Credentials) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "meeting")
	f, err := ipc.NewAdoptionSocket(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	l, err := ipc.ListenForAdoption(f)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	ctx, stop := context.WithCancel(context.Background())
	t.Cleanup(stop)
	go func() {
		c, err := l.AcceptUnix()
		if err != nil {
			return
		}
		conn := ipc.FromUnix(c)
		if m != nil {
			conn.Send(m, files...)
		}
		conn.Run(ctx, func(ipc.Message, []*os.File) {})
	}()
	conn, who, err := ipc.DialOrphan(path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	if who.PID != os.Getpid() {
		t.Fatalf("process %d attends the meeting socket, want this one, %d", who.PID, os.Getpid())
	}
	return conn, who
}

func socket(t *testing.T) *os.File {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	f, err := l.(*net.TCPListener).File()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Close() })
	return f
}

func orphan(loops int, listen ...string) *ipc.Orphan {
	o := &ipc.Orphan{Build: ipc.Build(), Start: ipc.ProxyStart{Loops: loops, OrphanTime: time.Second}}
	for _, l := range listen {
		o.Start.Frontends = append(o.Start.Frontends, settings.Frontend{Name: l, Listen: l})
	}
	return o
}

func TestAProxyIsAdoptedWithAllItHas(t *testing.T) {
	prog, err := newProgress(2)
	if err != nil {
		t.Fatal(err)
	}
	defer prog.close()
	hello := orphan(2, ":80", ":81")
	files := []*os.File{prog.file, socket(t), socket(t), socket(t), socket(t), socket(t)}
	conn, who := listenForAdoption(t, hello, files...)
	f, err := readOrphanHello(conn, who, children.Identity{})
	if err != nil {
		t.Fatal(err)
	}
	if f.process.Pid != os.Getpid() || len(f.listeners) != 4 || f.adoptionSocket == nil {
		t.Errorf("process %d, %d listening sockets", f.process.Pid, len(f.listeners))
	}
	for _, tc := range []struct {
		change func(*ipc.ProxyStart)
		want   string
	}{
		{func(*ipc.ProxyStart) {}, ""},
		{func(s *ipc.ProxyStart) { s.LogLevel = 4 }, ""},
		{func(s *ipc.ProxyStart) { s.OrphanTime++ }, "it has another configuration"},
	} {
		start := orphan(2, ":80", ":81").Start
		tc.change(&start)
		if got := f.whyReplace(ipctest.Encode(t, &start), slog.Level(start.LogLevel)); got != tc.want {
			t.Errorf("misfit: %q, want %q", got, tc.want)
		}
	}
	f.hello.Build = "another"
	if got := f.whyReplace(ipctest.Encode(t, &hello.Start), 0); got != "it is of another build" {
		t.Errorf("misfit of another build: %q", got)
	}
	same := func(a, b *os.File) bool {
		one, err := a.Stat()
		other, err2 := b.Stat()
		return err == nil && err2 == nil && os.SameFile(one, other)
	}
	if got := f.take(":81"); len(got) != 2 || !same(got[0], files[3]) || same(got[0], files[1]) {
		t.Errorf("take gives %v, want the two sockets of the second frontend", got)
	}
	if got := f.take(":82"); got != nil {
		t.Errorf("take gives %v for an address that it does not have", got)
	}
	f.closeUntaken()
	f.close()
}

func TestAProxyThatDoesNotAddUpIsNotAdopted(t *testing.T) {
	prog, err := newProgress(1)
	if err != nil {
		t.Fatal(err)
	}
	defer prog.close()
	for name, tc := range map[string]struct {
		m     ipc.Message
		files []*os.File
	}{
		"another message":     {&ipc.Ready{}, nil},
		"a socket is missing": {orphan(1, ":80"), []*os.File{prog.file, socket(t)}},
		"no loops":            {orphan(0), []*os.File{prog.file, socket(t)}},
		"too many loops":      {orphan(maxLoops+1, ":80"), []*os.File{prog.file}},
		"says nothing":        {nil, nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			conn, who := listenForAdoption(t, tc.m, tc.files...)
			if _, err := readOrphanHello(conn, who, children.Identity{}); err == nil {
				t.Error("it was adopted")
			}
		})
	}
}

// A process ID alone proves nothing. Only a proxy of this program may be killed.
func TestOnlyAProxyIsKilled(t *testing.T) {
	dir := t.TempDir()
	for args, want := range map[[2]string]bool{
		{"tandem", "control"}: false,
		{"another", "proxy"}:  false,
		{"tandem", "proxy"}:   true,
	} {
		// A shell that waits, with the command line of another program.
		if err := os.WriteFile(filepath.Join(dir, args[1]), []byte("read x"), 0o600); err != nil {
			t.Fatal(err)
		}
		cmd := exec.Command("/bin/sh")
		cmd.Args, cmd.Dir = args[:], dir
		in, err := cmd.StdinPipe()
		if err != nil {
			t.Fatal(err)
		}
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		for exec := []byte(nil); len(exec) == 0; { // Start returns a moment before the kernel has the new arguments
			if exec, err = os.ReadFile(filepath.Join("/proc", fmt.Sprint(cmd.Process.Pid), "cmdline")); err != nil {
				t.Fatal(err)
			}
		}
		if got := KillProxy(cmd.Process.Pid); got != want {
			t.Errorf("KillProxy of %q: %v, want %v", args, got, want)
		}
		in.Close() // ends the shell, if it still runs
		err = cmd.Wait()
		if killed := err != nil && cmd.ProcessState.ExitCode() == -1; killed != want {
			t.Errorf("%q ended by a signal: %v (%v), want %v", args, killed, err, want)
		}
	}
	if KillProxy(1 << 30) {
		t.Error("a process that does not exist was killed")
	}
}

func TestAProxyHasNoMoreLoopsThanFit(t *testing.T) {
	for _, tc := range []struct{ wanted, frontends, want int }{
		{4, 3, 4}, {128, 1, 64}, {128, 0, 64}, {64, 64, 64}, {64, 100, 40}, {8, 4096, 1}, {8, 5000, 1},
	} {
		got := loopsFor(tc.wanted, tc.frontends)
		if got != tc.want {
			t.Errorf("%d loops for %d CPUs and %d frontends, want %d", got, tc.wanted, tc.frontends, tc.want)
		}
		if err := CheckListenerCount(got, tc.frontends); (err == nil) != (tc.frontends <= maxListeners) {
			t.Errorf("%d loops and %d frontends: %v", got, tc.frontends, err)
		}
	}
}
