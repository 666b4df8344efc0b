package agent_test

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/agent"
	"github.com/tandem-lb/tandem/internal/agent/protocol"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore/check"
	"github.com/tandem-lb/tandem/membership"
)

// appEnv makes the test binary the supervised app. Its value selects the app's behaviour.
const appEnv = "TANDEM_AGENT_TEST_APP"

func TestMain(m *testing.M) {
	if how := os.Getenv(appEnv); how != "" {
		os.Exit(app(how))
	}
	if how := os.Getenv(agentEnv); how != "" {
		os.Exit(agentMain(how))
	}
	flag.Set("test.parallel", "8") // agents wait most of the time
	os.Exit(m.Run())
}

// app serves /crash, /unwell, /well, /health and /pid on $PORT, and ends with code 7 on SIGTERM. If how is "plain",
// SIGTERM kills it; if how is "stubborn", it ignores SIGTERM. It prints every other signal.
func app(how string) int {
	unwell := false
	var mu sync.Mutex
	mux := http.NewServeMux()
	set := func(to bool) http.HandlerFunc {
		return func(http.ResponseWriter, *http.Request) { mu.Lock(); unwell = to; mu.Unlock() }
	}
	mux.HandleFunc("/unwell", set(true))
	mux.HandleFunc("/well", set(false))
	mux.HandleFunc("/crash", func(http.ResponseWriter, *http.Request) { os.Exit(3) })
	mux.HandleFunc("/pid", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, os.Getpid()) })
	mux.HandleFunc("/health", func(w http.ResponseWriter, _ *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		if unwell {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	})
	if how != "plain" {
		ch := make(chan os.Signal, 8)
		signal.Notify(ch, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGUSR1)
		go func() {
			for sig := range ch {
				fmt.Println("app got", sig)
				if sig == syscall.SIGTERM && how != "stubborn" {
					os.Exit(7)
				}
			}
		}()
	}
	fmt.Println("app begins")
	err := http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), mux)
	fmt.Fprintln(os.Stderr, err)
	return 1
}

// proofKey is the balancer's signing key.
var proofKey = config.ProofKey(make([]byte, 32))

// fixture is one balancer and one agent on loopback.
type fixture struct {
	t        *testing.T
	balancer *membership.Cluster
	requests atomic.Int64           // running requests, as reported by the balancer
	asked    atomic.Int64           // questions about running requests
	refusal  atomic.Pointer[string] // why the balancer refuses the app
	port     uint16
	dir      string
	signals  chan os.Signal
	out      *syncBuffer
	code     chan int
}

type syncBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (b *syncBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.b.Write(p)
}

func (b *syncBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.b.String()
}

func logTo(w io.Writer) *slog.Logger {
	return slog.New(slog.NewTextHandler(w, &slog.HandlerOptions{Level: slog.LevelInfo}))
}

// gossipKey is the gossip key of all members in these tests.
var gossipKey = []byte("0123456789abcdef")

// start runs a balancer and an agent. The agent's app is the test binary, whose behaviour how selects; "" means no
// command.
func start(t *testing.T, how string, change func(*fixture, *agent.Config)) *fixture {
	t.Helper()
	return startWith(t, [][]byte{gossipKey}, how, change)
}

func startWith(t *testing.T, keys [][]byte, how string, change func(*fixture, *agent.Config)) *fixture {
	t.Helper()
	f := &fixture{
		t: t, port: testenv.FreePort(t), signals: make(chan os.Signal, 8), out: &syncBuffer{}, code: make(chan int, 1), dir: t.TempDir(),
	}
	balancer, err := membership.Open(membership.Config{
		Name: "lb1", Bind: netip.MustParseAddrPort("127.0.0.1:0"),
		Meta: membership.Meta{Role: membership.RoleBalancer}, Log: logTo(f.out), Answer: f.answer, Keys: keys,
	})
	if err != nil {
		t.Fatal(err)
	}
	f.balancer = balancer
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { _ = balancer.Run(ctx) })
	wg.Go(func() {
		for range balancer.Events() {
		}
	})
	self := balancer.Self()
	flags := config.AgentFlags{
		Name: "s1", Pools: []string{"web"}, Ports: []string{strconv.Itoa(int(f.port))}, Gossip: "127.0.0.1:0",
		Join:   []string{netip.AddrPortFrom(self.Addr, self.Port).String()},
		Checks: []string{"/health"}, CheckInterval: "50ms", Rise: "1", Fall: "2",
	}
	if how != "" {
		flags.Command = []string{"/usr/bin/env", appEnv + "=" + how, "PORT=" + flags.Ports[0], os.Args[0]}
	}
	parsed, err := config.LoadAgent("", flags)
	if err != nil {
		t.Fatal(err)
	}
	parsed.Keys = keys
	parsed.Balancers = []ed25519.PublicKey{proofKey.Public().(ed25519.PublicKey)}
	cfg := agent.Config{Agent: *parsed, Log: logTo(f.out), Stdout: f.out, Stderr: f.out}
	if change != nil {
		change(f, &cfg)
	}
	for i := range cfg.Processes {
		cfg.Processes[i].MinBackoff, cfg.Processes[i].MaxBackoff = 20*time.Millisecond, 10*time.Second
	}
	agentCtx, stopAgent := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		code, err := agent.Run(agentCtx, cfg, f.signals)
		if err != nil {
			t.Errorf("agent: %v", err)
		}
		f.code <- code
	})
	t.Cleanup(func() {
		stopAgent()
		running.Wait() // while the balancer can still answer the agent's goodbye
		cancel()
		balancer.Close()
		wg.Wait()
		if t.Failed() {
			t.Log(f.out.String())
		}
	})
	return f
}

func TestAnAgentSaysWhyTheBalancersRefuseItsApp(t *testing.T) {
	t.Parallel()
	f := start(t, "plain", func(f *fixture, _ *agent.Config) { f.refusal.Store(new("The pool lists its servers.")) })
	f.await("the log says why", func() bool { return strings.Contains(f.out.String(), "The pool lists its servers.") })
}

// answer answers the agent's questions about its apps.
func (f *fixture) answer(from membership.Member, question []byte) ([]byte, error) {
	q, err := protocol.ParseQuestion(question)
	if why := f.refusal.Load(); why != nil && q.Admission != nil {
		return protocol.Encode(protocol.Admission{Refused: map[string]string{from.Name: *why}})
	}
	if err != nil || q.InFlight == nil {
		return nil, fmt.Errorf("not a question about requests: %q, %w", question, err)
	}
	f.asked.Add(1)
	return protocol.Encode(protocol.InFlight{Requests: int(f.requests.Load())})
}

// await is testenv.Until, with the agent's output in the message.
func (f *fixture) await(what string, cond func() bool) {
	f.t.Helper()
	testenv.Until(f.t, what, func() (bool, string) { return cond(), f.out.String() })
}

// agentSeen returns the agent's member as the balancer sees it.
func (f *fixture) agentSeen() membership.Member {
	for _, m := range f.balancer.Members() {
		if m.Name == "s1" {
			return m
		}
	}
	return membership.Member{}
}

// app returns the agent's announcement of its first app.
func (f *fixture) app() membership.App {
	if apps := f.agentSeen().Meta.Apps; len(apps) > 0 {
		return apps[0]
	}
	return membership.App{}
}

func (f *fixture) announced() bool { return f.app().Addr.IsValid() }

// awaitKnown waits until an agent knows the balancer. An agent that knows no balancer does not wait when it drains.
func (f *fixture) awaitKnown(agent string) {
	f.t.Helper()
	question, err := protocol.Encode(protocol.Question{InFlight: &protocol.InFlightQuestion{}})
	if err != nil {
		f.t.Fatal(err)
	}
	f.await(agent+" knows the balancer", func() bool {
		_, err := f.balancer.Ask(f.t.Context(), agent, question)
		return err != nil && strings.Contains(err.Error(), "request is for a balancer") // only known members get this error
	})
}

func (f *fixture) get(path string) string {
	f.t.Helper()
	// Go repeats a GET that failed on a kept connection, so /crash could end the app's next run, too.
	c := http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	resp, err := c.Get(fmt.Sprintf("http://127.0.0.1:%d%s", f.port, path))
	if err != nil {
		return ""
	}
	defer resp.Body.Close()
	b, _ := io.ReadAll(resp.Body)
	return string(b)
}

func (f *fixture) exit(want int) {
	f.t.Helper()
	select {
	case code := <-f.code:
		if code != want {
			f.t.Errorf("exit code %d, want %d", code, want)
		}
	case <-time.After(testenv.Patience):
		f.t.Fatal("the agent does not end")
	}
}

func TestAnAppIsAnnouncedWhenItsCheckPassesAndDrainedBeforeItIsStopped(t *testing.T) {
	t.Parallel()
	snapshot := filepath.Join(t.TempDir(), "members")
	f := start(t, "polite", func(_ *fixture, cfg *agent.Config) { cfg.Snapshot = snapshot })
	f.requests.Store(2)
	f.awaitKnown("s1")
	f.await("the app is announced", f.announced)
	m := f.app()
	if want := netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), f.port); m.Addr != want || m.Pool != "web" || m.Weight != 100 {
		t.Errorf("announced is %+v", m)
	}
	f.signals <- syscall.SIGTERM
	f.await("drain is announced while the app serves", func() bool {
		m := f.app()
		return m.Drain && m.Addr.IsValid() && f.asked.Load() >= 3 && f.get("/pid") != ""
	})
	f.requests.Store(0)
	f.exit(7)
	f.await("the agent has left", func() bool { return f.agentSeen().State == membership.StateLeft })
	self := f.balancer.Self()
	if b, err := os.ReadFile(snapshot); !strings.Contains(string(b), netip.AddrPortFrom(self.Addr, self.Port).String()) {
		t.Errorf("the snapshot left for the next run does not name the balancer: %q, %v", b, err)
	}
}

func TestAnAgentThatIsToldToLeaveEndsAsOnSIGTERM(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "agent.sock")
	f := start(t, "polite", func(_ *fixture, cfg *agent.Config) { cfg.Socket = path })
	f.requests.Store(1)
	f.awaitKnown("s1")
	f.await("the app is announced", f.announced)
	if code, body := f.unix(path, "POST", "/v1/leave", ""); code != 200 || !strings.Contains(body, `"stage":"draining"`) {
		t.Errorf("leave: %d %s", code, body)
	}
	f.await("it drains", func() bool { return f.app().Drain && f.asked.Load() >= 2 && f.get("/pid") != "" })
	if code, _ := f.unix(path, "POST", "/v1/leave", ""); code != 200 {
		t.Errorf("leave, said again: %d", code)
	}
	f.signals <- syscall.SIGTERM // as from a supervisor; this is the first SIGTERM
	f.await("it still waits", func() bool { return f.asked.Load() >= 4 && f.get("/pid") != "" })
	f.requests.Store(0)
	f.exit(7)
	f.await("the agent has left", func() bool { return f.agentSeen().State == membership.StateLeft })
}

func TestAnAppThatIsUnwellIsUnannouncedUntilItIsWellAgain(t *testing.T) {
	t.Parallel()
	f := start(t, "polite", nil)
	f.await("the app is announced", f.announced)
	f.get("/unwell")
	f.await("it is announced no more", func() bool { return !f.announced() })
	f.get("/well")
	f.await("it is announced again", f.announced)
}

func TestACommandThatEndsIsUnannouncedAndStartedAgain(t *testing.T) {
	t.Parallel()
	f := start(t, "polite", nil)
	f.await("the app is announced", f.announced)
	for range 3 {
		before := f.get("/pid")
		f.get("/crash")
		f.await("another run is announced", func() bool {
			now := f.get("/pid")
			return now != "" && now != before && f.announced()
		})
	}
	if n := strings.Count(f.out.String(), "ended by itself"); n != 3 {
		t.Errorf("%d ends logged, want 3", n)
	}
}

func TestSignalsReachTheApp(t *testing.T) {
	t.Parallel()
	f := start(t, "polite", nil)
	f.await("the app is announced", f.announced)
	f.signals <- syscall.SIGHUP
	f.signals <- syscall.SIGUSR1
	f.await("both are printed by the app", func() bool {
		out := f.out.String()
		return strings.Contains(out, "app got hangup\n") && strings.Contains(out, "app got user defined signal 1\n")
	})
}

func TestAnAppThatEndsByOurSignalIsNoFailure(t *testing.T) {
	t.Parallel()
	f := start(t, "plain", nil)
	f.await("the app is announced", f.announced)
	f.signals <- syscall.SIGTERM
	f.exit(0)
}

func TestAPortThatAnotherProcessHasIsNamed(t *testing.T) {
	f := start(t, "plain", func(f *fixture, _ *agent.Config) {
		other, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", f.port))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { other.Close() })
		go func() { _ = http.Serve(other, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})) }()
	})
	f.await("warning", func() bool { return strings.Contains(f.out.String(), "another process answers on the app's port") })
	f.signals <- syscall.SIGTERM
	f.exit(0)
}

func TestAnAppThatOnlyItsOwnHostReachesGetsAWarning(t *testing.T) {
	f := start(t, "plain", func(_ *fixture, cfg *agent.Config) { cfg.Gossip = netip.MustParseAddrPort("127.0.0.2:0") })
	f.await("warning", func() bool {
		return strings.Contains(f.out.String(), "it listens on 127.0.0.1 only\" addr=127.0.0.2:")
	})
	f.signals <- syscall.SIGTERM
	f.exit(0)
}

func TestAnAppThatIgnoresSIGTERMIsKilledWhenItsGraceIsOver(t *testing.T) {
	t.Parallel()
	f := start(t, "stubborn", func(_ *fixture, cfg *agent.Config) { cfg.Processes[0].StopTimeout = 50 * time.Millisecond })
	f.await("the app is announced", f.announced)
	f.signals <- syscall.SIGTERM
	f.exit(0)
}

func TestASecondSIGTERMEndsAtOnce(t *testing.T) {
	t.Parallel()
	f := start(t, "stubborn", func(f *fixture, cfg *agent.Config) {
		cfg.Processes[0].StopTimeout, cfg.DrainTime = time.Hour, time.Hour
		f.requests.Store(1)
	})
	f.awaitKnown("s1")
	f.await("the app is announced", f.announced)
	f.signals <- syscall.SIGTERM
	f.await("draining has begun", func() bool { return f.app().Drain })
	f.signals <- syscall.SIGTERM
	f.exit(128 + 15)
	if f.get("/pid") != "" {
		t.Error("the app still runs")
	}
}

func TestAnAppThatRunsAlreadyIsAnnouncedWithoutACommand(t *testing.T) {
	t.Parallel()
	f := start(t, "", func(_ *fixture, cfg *agent.Config) { cfg.Apps[0].Check.Kind = check.TCP })
	f.await("the agent has joined", func() bool { return f.agentSeen().State == membership.StateAlive })
	if f.announced() {
		t.Error("announced before there is an app")
	}
	l, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", f.port))
	if err != nil {
		t.Fatal(err)
	}
	f.await("the app is announced", f.announced)
	l.Close()
	f.await("it is announced no more", func() bool { return !f.announced() })
	f.signals <- syscall.SIGINT
	f.exit(0)
}

func TestTheDrainTimeBoundsTheWaitForTheBalancers(t *testing.T) {
	t.Parallel()
	f := start(t, "polite", func(f *fixture, cfg *agent.Config) {
		cfg.DrainTime = 300 * time.Millisecond
		f.requests.Store(1)
	})
	f.awaitKnown("s1")
	f.await("the app is announced", f.announced)
	f.signals <- syscall.SIGTERM
	f.exit(7)
	if out := f.out.String(); !strings.Contains(out, "the drain time is over") {
		t.Errorf("it does not say so:\n%s", out)
	}
}

func TestAnAppThatFailsItsCheckWhileItDrainsStillFinishesItsRequests(t *testing.T) {
	t.Parallel()
	var busy atomic.Bool
	var failed atomic.Int64
	f := start(t, "", func(f *fixture, cfg *agent.Config) {
		cfg.DrainTime = time.Hour
		f.serve("127.0.0.1", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if busy.Load() {
				failed.Add(1)
				w.WriteHeader(http.StatusServiceUnavailable)
			}
		}))
	})
	f.requests.Store(1)
	f.awaitKnown("s1")
	f.await("the app is announced", f.announced)
	f.signals <- syscall.SIGTERM
	f.await("it drains", func() bool { return f.app().Drain })
	busy.Store(true)
	f.await("many checks fail", func() bool { return failed.Load() >= 20 })
	if !f.announced() {
		t.Error("the balancer no longer knows the app, and counts no requests")
	}
	f.requests.Store(0)
	f.exit(0)
}

// serve runs an app on the fixture's port until the test ends.
func (f *fixture) serve(host string, app http.Handler) {
	f.t.Helper()
	l, err := net.Listen("tcp", net.JoinHostPort(host, strconv.Itoa(int(f.port))))
	if err != nil {
		f.t.Fatal(err)
	}
	srv := &http.Server{Handler: app}
	f.t.Cleanup(func() { srv.Close() })
	go srv.Serve(l)
}

func TestConnectionsThatBypassTheBalancersAreAwaitedToo(t *testing.T) {
	t.Parallel()
	for _, host := range []string{"", "0.0.0.0"} { // a socket for both address families, and one for IPv4 only
		t.Run(host, func(t *testing.T) {
			vip := netip.MustParseAddr("127.0.0.42") // the agent cannot add it, but on loopback it works all the same
			f := start(t, "", func(f *fixture, cfg *agent.Config) {
				cfg.DrainTime, cfg.VIPs = time.Hour, []netip.Addr{vip}
				f.serve(host, http.NotFoundHandler())
				cfg.Apps[0].Check.Kind = check.TCP
			})
			f.awaitKnown("s1")
			f.await("the app is announced", f.announced)
			client, err := net.Dial("tcp", netip.AddrPortFrom(vip, f.port).String())
			if err != nil {
				t.Fatal(err)
			}
			defer client.Close()
			// The app calls the VIP, and so itself: nobody else waits for that.
			own, err := (&net.Dialer{LocalAddr: &net.TCPAddr{IP: vip.AsSlice()}}).Dial("tcp", netip.AddrPortFrom(vip, f.port).String())
			if err != nil {
				t.Fatal(err)
			}
			defer own.Close()
			f.signals <- syscall.SIGTERM
			f.await("it goes on asking", func() bool { return f.asked.Load() >= 4 })
			client.Close()
			f.exit(0)
		})
	}
}

func TestAnAppThatListensOnIPv6OnlyIsAnnouncedAtItsIPv6Address(t *testing.T) {
	t.Parallel()
	if l, err := net.Listen("tcp", "[::1]:0"); err != nil {
		testenv.Missing(t, "IPv6 on loopback (%v): sysctl -w net.ipv6.conf.lo.disable_ipv6=0", err)
	} else {
		l.Close()
	}
	f := start(t, "", func(f *fixture, cfg *agent.Config) {
		cfg.Gossip, cfg.Join = netip.MustParseAddrPort("[::1]:0"), nil
		f.serve("::1", http.NotFoundHandler())
		cfg.Apps[0].Check.Kind = check.TCP
	})
	f.await("the app is well", func() bool {
		return strings.Contains(f.out.String(), fmt.Sprintf(`msg="app is well" pool=web addr=[::1]:%d`, f.port))
	})
}
