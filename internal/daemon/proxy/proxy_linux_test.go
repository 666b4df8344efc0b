package proxy

import (
	"context"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

const testTimeout = testenv.Patience

func TestMain(m *testing.M) {
	flag.Set("test.parallel", "8") // the tests mostly wait for reports, which come once a second
	os.Exit(m.Run())
}

// harness plays the keeper and control for one proxy process, which runs inside the test process.
type harness struct {
	t          *testing.T
	keeper     *ipc.Conn
	controller *ipc.Conn        // of the latest control process
	received   chan ipc.Message // what the proxy tells the keeper
	url        string
	ended      chan error
	dropped    context.CancelFunc // ends the keeper's side
	rendezvous string             // path of the meeting socket
	socket     *os.File           // the meeting socket itself
}

// newHarness starts a proxy with one frontend and the pool web, and makes it serve.
func newHarness(t *testing.T, orphan time.Duration) *harness {
	t.Helper()
	b := newHeldHarness(t, orphan)
	b.serve()
	return b
}

// newHeldHarness starts a proxy that does not serve yet. The edits change its configuration.
func newHeldHarness(t *testing.T, orphan time.Duration, edits ...func(*ipc.ProxyStart)) *harness {
	t.Helper()
	t.Parallel()
	sockets, its, err := ipc.Pair()
	if err != nil {
		t.Fatal(err)
	}
	b := &harness{t: t, received: make(chan ipc.Message, 1024), ended: make(chan error, 1)}
	if b.keeper, err = ipc.New(sockets); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	b.dropped = cancel
	go b.keeper.Run(ctx, func(m ipc.Message, _ []*os.File) { b.received <- m })
	go func() { b.ended <- Run(its, new(slog.LevelVar), slog.New(slog.DiscardHandler)) }()
	t.Cleanup(func() {
		b.keeper.Send(&ipc.Stop{}) // an error means that the proxy has ended or has no keeper
		b.end()
		cancel()
	})

	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	b.url = "http://" + listener.Addr().String() + "/"
	socket, err := listener.(*net.TCPListener).File()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { socket.Close() }) // the keeper keeps it open, too
	memory := progressMemory(t)
	defer memory.Close()
	start := &ipc.ProxyStart{
		Loops: 1, OrphanTime: orphan,
		Frontends: []settings.Frontend{{Name: "http", Pool: "web"}},
		Pools:     []settings.Pool{{Name: "web", Check: settings.Check{Interval: 50 * time.Millisecond}}},
	}
	for _, edit := range edits {
		edit(start)
	}
	if err := b.keeper.Send(start, memory, socket); err != nil {
		t.Fatal(err)
	}
	b.rendezvous = filepath.Join(t.TempDir(), "meeting")
	rendezvous, err := ipc.NewAdoptionSocket(b.rendezvous)
	if err != nil {
		t.Fatal(err)
	}
	b.socket = rendezvous
	t.Cleanup(func() { rendezvous.Close() })
	return b
}

// serve makes the proxy read its sockets.
func (b *harness) serve() {
	b.t.Helper()
	own, err := ipc.NewAdoptionSocket(ipc.OwnAdoptionSocket(b.rendezvous, 1))
	if err != nil {
		b.t.Fatal(err)
	}
	defer own.Close()
	if err := b.keeper.Send(&ipc.Serve{}, b.socket, own); err != nil {
		b.t.Fatal(err)
	}
	b.until("the proxy is ready", func(m ipc.Message) bool { _, ok := m.(*ipc.Ready); return ok })
}

// end waits for the process.
func (b *harness) end() error {
	b.t.Helper()
	select {
	case err := <-b.ended:
		b.ended <- err
		return err
	case <-time.After(testTimeout):
		b.t.Fatalf("the proxy did not end within %v", testTimeout)
		return nil
	}
}

func progressMemory(t *testing.T) *os.File {
	t.Helper()
	fd, err := unix.MemfdCreate("progress", unix.MFD_CLOEXEC)
	if err != nil {
		t.Fatal(err)
	}
	f := os.NewFile(uintptr(fd), "progress")
	if err := f.Truncate(8); err != nil {
		t.Fatal(err)
	}
	return f
}

// until waits for a message to the keeper for which right returns true.
func (b *harness) until(what string, right func(ipc.Message) bool) {
	b.t.Helper()
	limit := time.After(testTimeout)
	for {
		select {
		case m := <-b.received:
			if right(m) {
				return
			}
		case <-limit:
			b.t.Fatalf("waited %v in vain until %s", testTimeout, what)
		}
	}
}

// control connects a control process, sends its lists, and returns what the proxy reports.
func (b *harness) control(lists *ipc.Pools) <-chan ipc.Message {
	b.t.Helper()
	sockets, its, err := ipc.Pair()
	if err != nil {
		b.t.Fatal(err)
	}
	if err := b.keeper.Send(&ipc.Link{}, its); err != nil {
		b.t.Fatal(err)
	}
	its.Close()
	conn, err := ipc.New(sockets)
	if err != nil {
		b.t.Fatal(err)
	}
	received := make(chan ipc.Message, 1024)
	go conn.Run(context.Background(), func(m ipc.Message, _ []*os.File) { received <- m })
	b.t.Cleanup(func() { conn.Close() })
	b.controller = conn
	if err := conn.Send(lists); err != nil {
		b.t.Fatal(err)
	}
	return received
}

func app(t *testing.T, text string) *ipc.Pools {
	t.Helper()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, text) }))
	t.Cleanup(s.Close)
	return &ipc.Pools{Pools: []ipc.PoolBackends{{Name: "web", Backends: []ipc.Backend{
		{ID: "app", Addr: netip.MustParseAddrPort(s.Listener.Addr().String()), Weight: 100},
	}}}}
}

func (b *harness) get() (int, string) {
	b.t.Helper()
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: testTimeout}
	resp, err := client.Get(b.url)
	if err != nil {
		b.t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		b.t.Fatal(err)
	}
	return resp.StatusCode, string(body)
}

func isUp(m ipc.Message) bool {
	s, ok := m.(*ipc.ProxyState)
	return ok && s.Up == 1 && s.Total == 1
}

func TestOrdersMakeAProxyThatServesAndReports(t *testing.T) {
	b := newHarness(t, time.Minute)
	if code, _ := b.get(); code != http.StatusServiceUnavailable {
		t.Errorf("a request before there is a backend is answered %d, want 503", code)
	}
	reports := b.control(app(t, "hello"))
	b.until("the keeper hears of one backend up", isUp)
	if code, body := b.get(); code != http.StatusOK || body != "hello" {
		t.Errorf("a request is answered %d %q, want 200 from the app", code, body)
	}
	limit := time.After(testTimeout)
	for done := false; !done; {
		select {
		case m := <-reports:
			s, ok := m.(*ipc.ProxyState)
			done = ok && len(s.Pools) == 1 && len(s.Pools[0].Backends) == 1 && s.Pools[0].Backends[0].Requests == 1 &&
				len(s.Frontends) == 1 && s.Frontends[0].Requests == 2 && s.Frontends[0].Status["5xx"] == 1
		case <-limit:
			t.Fatal("control never hears of both requests")
		}
	}
	if err := b.keeper.Send(&ipc.Stop{Grace: time.Second}); err != nil {
		t.Fatal(err)
	}
	if err := b.end(); err != nil {
		t.Errorf("told to stop, the proxy ended with %v", err)
	}
}

// Control counts a proxy as silent after three seconds, and shows when backends were last checked.
func TestWithoutClientsEveryOtherReportIsASignOfLife(t *testing.T) {
	testenv.ForCI(t)
	b := newHarness(t, time.Minute)
	reports := b.control(app(t, "hello"))
	b.until("the keeper hears of one backend up", isUp)
	limit := time.After(testTimeout)
	for signs, states := 0, 0; signs < 2 || states < 2; {
		select {
		case m := <-reports:
			switch m.(type) {
			case *ipc.Clients:
				signs++
			case *ipc.ProxyState:
				if signs > 0 {
					states++
				}
			}
		case <-limit:
			t.Fatalf("control got %d signs of life, and %d states after the first", signs, states)
		}
	}
}

func TestANewControlProcessTakesOver(t *testing.T) {
	b := newHarness(t, 100*time.Millisecond)
	b.control(app(t, "old"))
	b.until("the keeper hears of one backend up", isUp)
	b.control(app(t, "new"))
	testenv.Until(t, "the second control's app answers", func() (bool, string) {
		code, body := b.get()
		return code == http.StatusOK && body == "new", fmt.Sprint(code, body)
	})
}

func TestAConnectionToControlThatEndsIsMadeAgain(t *testing.T) {
	b := newHarness(t, time.Minute)
	sockets, its, err := ipc.Pair()
	if err != nil {
		t.Fatal(err)
	}
	if err := b.keeper.Send(&ipc.Link{}, its); err != nil {
		t.Fatal(err)
	}
	its.Close()
	sockets.Close()
	b.until("the proxy asks for another link", func(m ipc.Message) bool { _, ok := m.(*ipc.Link); return ok })
}

func TestAControlProcessThatDoesNotReadIsLoggedOnceAndSoIsItsReturn(t *testing.T) {
	var log strings.Builder
	p := &Process{log: slog.New(slog.NewTextHandler(&log, nil))}
	for _, silent := range []time.Duration{0, stuckAfter, stuckAfter + 1, 2 * stuckAfter, time.Second, 0, 0} {
		p.logStuck(silent)
	}
	if lines := strings.Split(log.String(), "\n"); len(lines) != 3 || !strings.Contains(lines[0], "does not read") || !strings.Contains(lines[1], "reads again") {
		t.Errorf("the log has\n%s", log.String())
	}
}

func TestAProxyWithoutAKeeperServesOnAndThenEnds(t *testing.T) {
	b := newHarness(t, 300*time.Millisecond)
	b.control(app(t, "hello"))
	b.until("the keeper hears of one backend up", isUp)
	b.dropped()
	if code, body := b.get(); code != http.StatusOK || body != "hello" {
		t.Errorf("right after its keeper went, a request is answered %d %q, want 200", code, body)
	}
	if err := b.end(); err != nil {
		t.Errorf("after the orphan time the proxy ended with %v", err)
	}
}

func TestOrdersThatDoNotFitAreRefused(t *testing.T) {
	sockets, its, err := ipc.Pair()
	if err != nil {
		t.Fatal(err)
	}
	keeper, err := ipc.New(sockets)
	if err != nil {
		t.Fatal(err)
	}
	ctx := t.Context()
	go keeper.Run(ctx, func(ipc.Message, []*os.File) {})
	if err := keeper.Send(&ipc.ProxyStart{Loops: 2, Frontends: []settings.Frontend{{Name: "http"}}}); err != nil {
		t.Fatal(err)
	}
	if err := Run(its, new(slog.LevelVar), slog.New(slog.DiscardHandler)); err == nil {
		t.Error("orders without the descriptors they need were accepted")
	}
}
