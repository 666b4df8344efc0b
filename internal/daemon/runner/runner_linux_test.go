package runner

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// fixture is a runner in this process, with the keeper's and control's ends of its sockets.
type fixture struct {
	t       *testing.T
	keeper  *ipc.Conn
	control *ipc.Conn
	ended   chan *ipc.HookEnded
	drawn   chan *ipc.Rendered
	ready   chan *ipc.Prepared
	done    chan error
}

func newFixture(t *testing.T, hooks ...settings.Hook) *fixture {
	t.Helper()
	b := &fixture{t: t, ended: make(chan *ipc.HookEnded, 64), drawn: make(chan *ipc.Rendered, 64), ready: make(chan *ipc.Prepared, 64), done: make(chan error, 1)}
	mine, its := pair(t)
	b.keeper = conn(t, mine, func(m ipc.Message) {
		if m, ok := m.(*ipc.Prepared); ok {
			b.ready <- m
		}
	})
	go func() { b.done <- Run(its, new(slog.LevelVar), slog.New(slog.DiscardHandler)) }()
	b.send(b.keeper, &ipc.RunnerStart{Hooks: hooks})
	b.relink()
	return b
}

// relink connects a new control process.
func (b *fixture) relink() {
	b.t.Helper()
	mine, its := pair(b.t)
	b.control = conn(b.t, mine, func(m ipc.Message) {
		switch m := m.(type) {
		case *ipc.HookEnded:
			b.ended <- m
		case *ipc.Rendered:
			b.drawn <- m
		}
	})
	b.send(b.keeper, &ipc.Link{}, its)
	its.Close()
}

func pair(t *testing.T) (a, b *os.File) {
	t.Helper()
	a, b, err := ipc.Pair()
	if err != nil {
		t.Fatal(err)
	}
	return a, b
}

func conn(t *testing.T, f *os.File, take func(ipc.Message)) *ipc.Conn {
	t.Helper()
	c, err := ipc.New(f)
	if err != nil {
		t.Fatal(err)
	}
	go c.Run(t.Context(), func(m ipc.Message, _ []*os.File) {
		if take != nil {
			take(m)
		}
	})
	return c
}

func (b *fixture) send(c *ipc.Conn, m ipc.Message, files ...*os.File) {
	b.t.Helper()
	if err := c.Send(m, files...); err != nil {
		b.t.Fatal(err)
	}
}

// runHook runs a hook, and waits until it has ended.
func (b *fixture) runHook(m *ipc.RunHook) *ipc.HookEnded {
	b.t.Helper()
	b.send(b.control, m)
	e := await(b.t, b.ended)
	if e.ID != m.ID {
		b.t.Errorf("%d has ended, want %d", e.ID, m.ID)
	}
	return e
}

func await[T any](t *testing.T, c <-chan T) T {
	t.Helper()
	select {
	case v := <-c:
		return v
	case <-time.After(testenv.Patience):
		var none T
		t.Fatalf("no %T", none)
		return none
	}
}

// stopped waits until the runner has ended.
func (b *fixture) stopped() {
	b.t.Helper()
	select {
	case err := <-b.done:
		if err != nil {
			b.t.Error(err)
		}
	case <-time.After(testenv.Patience):
		b.t.Fatal("the runner did not end")
	}
}

func script(name, text string) settings.Hook {
	return settings.Hook{Name: name, Argv: []string{"/bin/sh", "-c", text}, Timeout: 20 * time.Second}
}

func TestARunnerRunsWhatTheKeeperNamedAndReportsTheResult(t *testing.T) {
	b := newFixture(t, script("ok", `cat; echo $TANDEM_EVENT $HOME`), script("bad", `echo no >&2; exit 3`))
	t.Setenv("HOME", "/must/not/be/seen")
	got := b.runHook(&ipc.RunHook{ID: 7, Hook: "ok", Env: []string{"TANDEM_EVENT=active"}, Stdin: []byte("in\n")})
	if got.Error != "" || got.Output != "in\nactive" || got.Took <= 0 || got.At.IsZero() {
		t.Errorf("%+v", got)
	}
	if got = b.runHook(&ipc.RunHook{ID: 8, Hook: "bad"}); got.Error != "exit status 3" || got.Output != "no" {
		t.Errorf("%+v", got)
	}
	b.relink()
	if got = b.runHook(&ipc.RunHook{ID: 1, Hook: "ok"}); got.Error != "" {
		t.Errorf("asked by another control process: %+v", got)
	}
	b.send(b.keeper, &ipc.Stop{Grace: time.Second})
	b.stopped()
}

func TestControlCannotHaveOtherThingsRun(t *testing.T) {
	b := newFixture(t, script("ok", `true`))
	for _, m := range []*ipc.RunHook{
		{ID: 1, Hook: "/bin/sh"},
		{ID: 2, Hook: ""},
		{ID: 3, Hook: "ok", Env: []string{"TANDEM_EVENT=x", "LD_PRELOAD=/tmp/evil.so"}},
		{ID: 4, Hook: "ok", Env: []string{"PATH=/tmp"}},
	} {
		if got := b.runHook(m); got.Error == "" {
			t.Errorf("%+v was run", m)
		}
	}
}

func TestARunnerThatIsToldToStopLetsWhatRunsEndAndNotForLong(t *testing.T) {
	testenv.ForCI(t)
	dir := t.TempDir()
	b := newFixture(t, script("short", `touch `+dir+`/began; sleep 0.3; touch `+dir+`/short`), script("long", `sleep 1000`))
	b.send(b.control, &ipc.RunHook{ID: 1, Hook: "short"})
	b.send(b.control, &ipc.RunHook{ID: 2, Hook: "long"})
	testenv.Until(t, "the program has begun", func() bool { return exists(dir + "/began") })
	b.send(b.keeper, &ipc.Stop{Grace: 6 * time.Second})
	b.stopped()
	if !exists(dir + "/short") {
		t.Error("a program that would have ended in a moment was killed")
	}
}

func TestWhatRunsIsKilledWhenTheKeeperIsGone(t *testing.T) {
	file := filepath.Join(t.TempDir(), "pid")
	b := newFixture(t, script("long", `echo $$ > `+file+`; exec sleep 1000`))
	b.send(b.control, &ipc.RunHook{ID: 1, Hook: "long"})
	var pid string
	testenv.Until(t, "the program has begun", func() bool {
		text, _ := os.ReadFile(file)
		pid = strings.TrimSpace(string(text))
		return pid != ""
	})
	b.keeper.Close()
	b.stopped()
	if exists("/proc/" + pid) {
		t.Errorf("process %s lives on", pid)
	}
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}
