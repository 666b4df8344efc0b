package main

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/test/statustest"
	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/internal/tools/color"
	"github.com/tandem-lb/tandem/internal/tools/display"
	"github.com/tandem-lb/tandem/internal/tools/doctor"
	"golang.org/x/sys/unix"
)

// The sequences that 'tandem top' sends to a terminal.
const (
	enterScreen = "\x1b[?1049h\x1b[?25l"
	leaveScreen = "\x1b[?25h\x1b[?1049l"
	home        = "\x1b[H"
	clearBelow  = "\x1b[J"
)

// serving runs s until the test ends.
func serving(t *testing.T, s *api.Server) (socket string) {
	t.Helper()
	dir, err := os.MkdirTemp("", "tandem") // t.TempDir contains the test's name, which is too long for a socket
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	socket = filepath.Join(dir, "control.sock")
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	t.Cleanup(stop)
	go s.Serve(ctx, l)
	return socket
}

// terminal is a pseudo-terminal that runs tandem.
type terminal struct {
	t             *testing.T
	master, slave *os.File
	before        unix.Termios
	cmd           *exec.Cmd
	ended         chan error

	mu   sync.Mutex // protects text
	text bytes.Buffer
}

// inTerminal runs tandem in a terminal.
func inTerminal(t *testing.T, env []string, args ...string) *terminal {
	t.Helper()
	return inTerminalOf(t, 100, env, args...)
}

func inTerminalOf(t *testing.T, columns uint16, env []string, args ...string) *terminal {
	t.Helper()
	var err error
	e := &terminal{t: t, ended: make(chan error, 1)}
	if e.master, err = os.OpenFile("/dev/ptmx", os.O_RDWR|syscall.O_NOCTTY, 0); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { e.master.Close() })
	n, err := unix.IoctlGetInt(int(e.master.Fd()), unix.TIOCGPTN)
	if err == nil {
		err = unix.IoctlSetPointerInt(int(e.master.Fd()), unix.TIOCSPTLCK, 0)
	}
	if err == nil {
		e.slave, err = os.OpenFile(fmt.Sprintf("/dev/pts/%d", n), os.O_RDWR|syscall.O_NOCTTY, 0)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { e.slave.Close() })
	e.resize(columns, 30)
	e.before = e.modes()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	e.cmd = exec.Command(self, args...)
	e.cmd.Args[0] = "tandem"
	e.cmd.Env = append(os.Environ(), env...)
	e.cmd.Stdin, e.cmd.Stdout, e.cmd.Stderr = e.slave, e.slave, e.slave
	e.cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	if err := e.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { e.cmd.Process.Kill() })
	go func() { e.ended <- e.cmd.Wait() }()
	go e.read()
	return e
}

func (e *terminal) read() {
	b := make([]byte, 4096)
	for {
		n, err := e.master.Read(b)
		e.mu.Lock()
		e.text.Write(b[:n])
		e.mu.Unlock()
		if err != nil {
			return
		}
	}
}

func (e *terminal) modes() unix.Termios {
	e.t.Helper()
	m, err := unix.IoctlGetTermios(int(e.slave.Fd()), unix.TCGETS)
	if err != nil {
		e.t.Fatal(err)
	}
	return *m
}

func (e *terminal) resize(columns, lines uint16) {
	e.t.Helper()
	if err := unix.IoctlSetWinsize(int(e.master.Fd()), unix.TIOCSWINSZ, &unix.Winsize{Col: columns, Row: lines}); err != nil {
		e.t.Fatal(err)
	}
}

var colour = regexp.MustCompile("\x1b\\[[0-9;]*m")

// all returns everything that the program wrote, with its own line ends and not the terminal's. It waits for the end of
// the program, and checks that the exit code is code.
func (e *terminal) all(code int) string {
	e.t.Helper()
	_ = e.exit() // the code tells more
	if got := e.cmd.ProcessState.ExitCode(); got != code {
		e.t.Errorf("exit code %d, want %d", got, code)
	}
	const end = "(the end)" // the terminal's contents are read in order
	e.slave.WriteString(end)
	testenv.Until(e.t, "the terminal gives what was written", func() bool { return strings.HasSuffix(e.written(), end) })
	return strings.ReplaceAll(strings.TrimSuffix(e.written(), end), "\r\n", "\n")
}

// written returns what has been read from the terminal so far.
func (e *terminal) written() string {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.text.String()
}

// exit waits for the end of the program.
func (e *terminal) exit() error {
	e.t.Helper()
	testenv.Until(e.t, "tandem has ended", func() bool { return len(e.ended) > 0 })
	return <-e.ended
}

// piped returns the same for a program that writes to a pipe.
func piped(t *testing.T, args ...string) string {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(self, args...)
	cmd.Args[0] = "tandem"
	cmd.Env = append(os.Environ(), "TERM=xterm", "NO_COLOR=")
	out, _ := cmd.CombinedOutput() // the exit code is checked in the terminal
	return string(out)
}

func TestColoursAreForATerminalThatShowsThem(t *testing.T) {
	socket := serving(t, &api.Server{
		Status: statustest.Status, Cluster: func(context.Context) status.Cluster { return statustest.Busy() }, MembersOf: exampleMembers,
		Timeline: exampleTimeline, Why: exampleWhy, Routes: exampleRoutes,
	})
	bad := filepath.Join(t.TempDir(), "bad.toml")
	if err := os.WriteFile(bad, []byte("[cluster]\nnmae = 1\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct {
		args string
		code int
		want []string // parts of the output, with colours
	}{
		{"status --verbose", 0, []string{"\x1b[32mactive\x1b[0m", "\x1b[33munknown (was active)\x1b[0m", "\x1b[31mdown\x1b[0m", "\x1b[1mBALANCER\x1b[0m  ", "\x1b[33mafter a handover\x1b[0m", "\x1b[33mrefused:\x1b[0m", "  backup  "}},
		{"status --cluster", 0, []string{"\x1b[32myes\x1b[0m"}},
		{"backends", 0, []string{"\x1b[31mup on lb1, down on lb2\x1b[0m"}},
		{"members --node lb2", 0, []string{"\x1b[33msuspect\x1b[0m"}},
		{"timeline", 0, []string{"backup → \x1b[32mactive\x1b[0m", "\x1b[32mup\x1b[0m → \x1b[31mdown\x1b[0m", "\x1b[31mrefused\x1b[0m"}},
		{"why", 0, []string{"\x1b[1mWhat happened:\x1b[0m", "\x1b[32mactive\x1b[0m"}},
		{"route http://x/old/a", 0, []string{"\x1b[32mfits\x1b[0m"}},
		{"route http://x/a", 0, []string{"\x1b[1mweb\x1b[0m"}},
		{"check " + bad, 1, []string{"\x1b[31mtandem:\x1b[0m"}},
	} {
		args := strings.Fields(tc.args)
		if args[0] != "check" {
			args = append(args, "--socket", socket)
		}
		t.Run(args[0], func(t *testing.T) {
			plain := piped(t, args...)
			if colour.MatchString(plain) {
				t.Errorf("colours in a pipe: %q", plain)
			}
			got := inTerminalOf(t, 1000, []string{"TERM=xterm", "NO_COLOR="}, args...).all(tc.code) // no line is wrapped
			for _, part := range tc.want {
				if !strings.Contains(got, part) {
					t.Errorf("%q is missing in %q", part, got)
				}
			}
			if without := colour.ReplaceAllString(got, ""); without != plain && !strings.HasPrefix(tc.args, "members") { // the ages of members depend on this clock
				t.Errorf("the words or their columns differ:\n%s\nand in a pipe:\n%s", without, plain)
			}
			for _, env := range [][]string{{"TERM=xterm", "NO_COLOR=1"}, {"TERM=dumb", "NO_COLOR="}} {
				if got := inTerminal(t, env, args...).all(tc.code); colour.MatchString(got) {
					t.Errorf("%v: colours in %q", env, got)
				}
			}
			if args[0] != "check" {
				if got := inTerminal(t, []string{"TERM=xterm", "NO_COLOR="}, append(args, "--json")...).all(tc.code); colour.MatchString(got) {
					t.Errorf("colours in JSON: %q", got)
				}
			}
		})
	}
}

func TestDoctorsFindingsArePainted(t *testing.T) {
	var b bytes.Buffer
	found := []doctor.Finding{{ID: "a", Level: doctor.Error, What: "x"}, {ID: "b", Level: doctor.Warning, What: "y"}, {ID: "c", Level: doctor.Good, What: "z"}}
	if err := display.HostFindings(color.With(&b, true), found, false); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"\x1b[31merror  \x1b[0m  x", "\x1b[33mwarning\x1b[0m  y", "\x1b[32mgood   \x1b[0m  z"} {
		if !strings.Contains(b.String(), want) {
			t.Errorf("%q is missing in %q", want, b.String())
		}
	}
}

func TestScreensArePaintedToo(t *testing.T) {
	socket := serving(t, &api.Server{Status: statustest.Status, Cluster: func(context.Context) status.Cluster { return statustest.Busy() }})
	for _, tc := range []struct {
		args, env string
		painted   bool
	}{
		{"status --watch", "NO_COLOR=", true},
		{"status --watch", "NO_COLOR=1", false},
		{"top", "NO_COLOR=1", false},
	} {
		t.Run(tc.args+" "+tc.env, func(t *testing.T) {
			e := inTerminal(t, []string{"TERM=xterm", tc.env}, append(strings.Fields(tc.args), "--socket", socket)...)
			testenv.Until(t, "the backends are shown", func() (bool, string) {
				return strings.Contains(colour.ReplaceAllString(e.written(), ""), "web2"), e.written()
			})
			if got := colour.MatchString(e.written()); got != tc.painted {
				t.Errorf("colours: %v, in %q", got, e.written())
			}
			if err := e.cmd.Process.Signal(syscall.SIGINT); err != nil {
				t.Fatal(err)
			}
			e.all(exitDone)
		})
	}
}

// topIn runs 'tandem top' with a balancer that calls before, unless that is nil, and then answers.
func topIn(t *testing.T, interval string, before func(context.Context)) *terminal {
	t.Helper()
	var asked atomic.Int64
	socket := serving(t, &api.Server{Status: statustest.Status, Cluster: func(ctx context.Context) status.Cluster {
		if before != nil {
			before(ctx)
		}
		c := statustest.Busy()
		c.Node = fmt.Sprintf("answer%d", asked.Add(1))
		return c
	}})
	return inTerminal(t, []string{"TERM=xterm", "NO_COLOR="}, "top", "--socket", socket, "--interval", interval)
}

func (e *terminal) press(keys string) {
	e.t.Helper()
	if _, err := e.master.WriteString(keys); err != nil {
		e.t.Fatal(err)
	}
}

// screen returns everything written since the last time that the screen was redrawn from the top.
func (e *terminal) screen() string {
	all := e.written()
	return all[strings.LastIndex(all, home)+1:]
}

// until waits until a whole screen meets the condition.
func (e *terminal) until(what string, is func(screen string) bool) {
	e.t.Helper()
	testenv.Until(e.t, "the screen shows "+what, func() (bool, string) {
		s := e.screen()
		return strings.HasSuffix(s, clearBelow) && is(s), fmt.Sprintf("%q", s)
	})
}

func shows(word string) func(string) bool {
	return func(s string) bool { return strings.Contains(s, word) }
}

// endsWell waits for the end, and checks what is left of the terminal.
func (e *terminal) endsWell() {
	e.t.Helper()
	if err := e.exit(); err != nil {
		e.t.Errorf("tandem top ended with %v", err)
	}
	if now := e.modes(); now != e.before {
		e.t.Errorf("the terminal is left with the modes %+v, and had %+v", now, e.before)
	}
	testenv.Until(e.t, "the screen is given back", func() (bool, string) {
		return strings.HasSuffix(e.screen(), leaveScreen), fmt.Sprintf("%q", e.screen())
	})
}

func TestTopPrintsInATerminalAsOftenAsItIsTold(t *testing.T) {
	socket := serving(t, &api.Server{Status: statustest.Status, Cluster: func(context.Context) status.Cluster { return statustest.Busy() }})
	got := inTerminal(t, []string{"TERM=xterm", "NO_COLOR="}, "top", "-n", "2", "--interval", "100ms", "--socket", socket).all(exitDone)
	if strings.Contains(got, enterScreen) || strings.Count(got, "answers for") != 2 {
		t.Errorf("it does not print twice: %q", got)
	}
}

func TestTopInATerminal(t *testing.T) {
	t.Run("it draws, and again with what is new", func(t *testing.T) {
		e := topIn(t, "100ms", nil)
		e.until("the first answer", shows("answers for"))
		e.until("a third or later answer", regexp.MustCompile(`answer([3-9]|\d\d+) answers for`).MatchString)
		all := e.written()
		if !strings.HasPrefix(all, enterScreen) || !colour.MatchString(all) {
			t.Errorf("it begins without a screen of its own, or has no colours: %q", all[:min(len(all), 100)])
		}
		e.press("q")
		e.endsWell()
	})
	t.Run("it obeys keys and a new size at once", func(t *testing.T) {
		e := topIn(t, "1h", nil)
		e.until("all of it", shows("POOL, BACKEND"))
		e.press("s")
		e.until("sorted", shows("s sorts by errors"))
		e.resize(40, 8)
		e.until("eight lines of forty", func(s string) bool {
			return strings.Count(s, "\r\n") == 7 && strings.Contains(s, "…") && !strings.Contains(s, "POOL, BACKEND")
		})
		e.press("\x1b[6~\x1b[6~\x1b[B")
		e.until("further down", shows("POOL, BACKEND"))
		e.press("\x03")
		e.endsWell()
	})
	for _, sig := range []syscall.Signal{syscall.SIGINT, syscall.SIGTERM} {
		t.Run(sig.String(), func(t *testing.T) {
			e := topIn(t, "1h", nil)
			e.until("all of it", shows("POOL, BACKEND"))
			if err := e.cmd.Process.Signal(sig); err != nil {
				t.Fatal(err)
			}
			e.endsWell()
		})
	}
	t.Run("a balancer that does not answer any more keeps no key waiting", func(t *testing.T) {
		var asked atomic.Int32
		hanging := make(chan context.Context, 1)
		e := topIn(t, "100ms", func(ctx context.Context) {
			if asked.Add(1) == 2 {
				hanging <- ctx
				<-ctx.Done()
			}
		})
		e.until("the first answer", shows("answers for"))
		testenv.Until(t, "a request hangs", func() bool { return len(hanging) > 0 })
		e.press("s")
		e.until("sorted", shows("s sorts by errors"))
		if err := (<-hanging).Err(); err != nil {
			t.Errorf("the key has waited until the request was given up: %v", err)
		}
		e.press("q")
		e.endsWell()
	})
}

func TestTheStatusIsBriefOnATerminalAndWholeInAPipe(t *testing.T) {
	socket := serving(t, &api.Server{
		Status: statustest.Status, Cluster: func(context.Context) status.Cluster { return statustest.Busy() }, MembersOf: exampleMembers,
		Timeline: exampleTimeline, Why: exampleWhy, Routes: exampleRoutes,
	})
	brief := inTerminal(t, []string{"NO_COLOR=1"}, "status", "--socket", socket).all(0)
	if !regexp.MustCompile(`(?s)^OK: .*\ntraffic: .*\nBALANCER .*\nPOOL .*--verbose\n$`).MatchString(brief) {
		t.Errorf("got this, want the verdict, the traffic, the balancers and the pools:\n%s", brief)
	}
	for line := range strings.SplitSeq(brief, "\n") {
		if color.Width(line) > 100 {
			t.Errorf("got a line of more than 100 columns: %s", line)
		}
	}
	if got, want := piped(t, "status", "--socket", socket), piped(t, "status", "--verbose", "--socket", socket); got != want {
		t.Errorf("in a pipe: got\n%s\nwant\n%s", got, want)
	}
}

func TestStatusAndWhyFollowTheWidthOfTheTerminal(t *testing.T) {
	socket := serving(t, &api.Server{
		Status: statustest.Status, Cluster: func(context.Context) status.Cluster { return statustest.Busy() }, Why: exampleWhy,
	})
	for _, command := range []string{"status", "status --verbose", "why"} {
		args := append(strings.Fields(command), "--socket", socket)
		for _, columns := range []uint16{60, 80} {
			got := inTerminalOf(t, columns, []string{"NO_COLOR=1"}, args...).all(0)
			for line := range strings.SplitSeq(got, "\n") {
				if color.Width(line) > int(columns) {
					t.Errorf("%s: got a line of more than %d columns: %s", command, columns, line)
				}
			}
			if command != "status" && !slices.Equal(strings.Fields(got), strings.Fields(piped(t, args...))) {
				t.Errorf("%s: got other words than in a pipe:\n%s", command, got)
			}
		}
	}
}
