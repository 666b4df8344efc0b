package processes

import (
	"cmp"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
	testsite "github.com/tandem-lb/tandem/internal/lab/site"
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// slowAnswer is how long the apps and the catalog of these tests take, so that a READY that does not wait for them is early.
const slowAnswer = 700 * time.Millisecond

const (
	patientCheck = "check = { http = \"/\", interval = \"1m\", timeout = \"1m\" }\n"
	oneStatic    = "backends = [\"192.168.42.21:3000\"]\n"
	fromConsul   = "backends = [\"consul:web\"]\n" + consulTable
	consulTable  = "[consul]\naddress = \"http://192.168.42.23:8500\"\n"
)

// managed is lb1 under a service manager, without a peer.
type managed struct {
	*rig.Site
	*manager
	file   string
	waited time.Duration // for the last READY
}

func newManaged(t *testing.T) *managed {
	s := rig.NewSite(t)
	s.Logs["lb1"] = new(testsite.Tail)
	return &managed{Site: s, file: filepath.Join(t.TempDir(), "tandem.toml")}
}

// alone is the configuration of a balancer without seeds, which waits for no other one. More of [pool.web] may follow.
var alone = strings.Replace(rig.OnePool, `join = ["192.168.42.11", "192.168.42.12"]`, "", 1)

// start starts the balancer, and returns when it has said READY.
func (m *managed) start(conf string, env ...string) {
	m.T.Helper()
	var socket string
	m.manager, socket = listenAsManager(m.T)
	rig.Write(m.T, m.file, rig.SlowAdverts(conf))
	began := time.Now()
	p, err := m.Hosts["lb1"].Start(lab.Command{
		Path: m.Exe("lb1"), Args: []string{"lb", "--config", m.file}, Stdout: m.Logs["lb1"], Stderr: m.Logs["lb1"],
		Env: append(append(os.Environ(), env...), "NOTIFY_SOCKET="+socket),
	})
	m.Must(err)
	m.Procs["lb1"] = p
	m.untilSaid("READY")
	m.waited = time.Since(began)
}

// reload returns when the balancer has said READY for the second time.
func (m *managed) reload(conf string) {
	m.T.Helper()
	rig.Write(m.T, m.file, rig.SlowAdverts(conf))
	began := time.Now()
	m.Signal("lb1", syscall.SIGHUP)
	m.untilSaid("READY RELOADING MONOTONIC_USEC READY")
	m.waited = time.Since(began)
}

func (m *managed) stop() {
	m.T.Helper()
	m.Signal("lb1", syscall.SIGTERM)
	m.Must(m.Ended("lb1"))
}

// shortestWait is the least time after which a balancer says READY although it does not serve.
const shortestWait = 3 * time.Second

// conclusively runs an attempt that starts the balancer and checks it at READY. A failure proves nothing if the balancer
// may have given up waiting, so that attempt is made again.
func (m *managed) conclusively(attempt func() error) {
	m.T.Helper()
	m.Until("the balancer serves at READY", func() (bool, string) {
		err := attempt()
		if err == nil || m.waited < shortestWait {
			m.Must(err)
			return true, ""
		}
		m.stop()
		return false, fmt.Sprintf("READY came after %v: %v", m.waited, err)
	})
}

func (m *managed) untilSaid(want string) {
	m.T.Helper()
	m.Until("the manager has received "+want, func() (bool, string) { got := m.received(); return got == want, got })
}

// startSlowApp returns when the app listens.
func (m *managed) startSlowApp(host string) {
	m.T.Helper()
	m.Site.Start(host, "webapp", "--listen", ":3000", "--name", host, "--delay", slowAnswer.String())
	m.Until(host+" listens", func() (bool, string) { log := m.Logs[host].String(); return strings.Contains(log, "listens"), log })
}

// startSlowCatalog starts a Consul that knows web1.
func (m *managed) startSlowCatalog() {
	c := &rig.Catalog{Index: 1, States: map[string]string{"192.168.42.21": "passing"}, Changed: make(chan struct{})}
	l, err := m.Hosts["web3"].Listen("tcp", netip.MustParseAddrPort("192.168.42.23:8500"))
	m.Must(err)
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		time.Sleep(slowAnswer)
		c.ServeHTTP(w, r)
	})}
	go server.Serve(l)
	m.T.Cleanup(func() { server.Close() })
}

// answers expects the answer to one request to lb1's own address.
func (m *managed) answers(want string) {
	m.T.Helper()
	m.Must(m.request(ownAddress, want))
}

var ownAddress = netip.MustParseAddr("192.168.42.11")

// request sends one request, and expects a status, or the name of the app that has served it.
func (m *managed) request(to netip.Addr, want string) error {
	r, err := m.FetchOnce(netip.AddrPortFrom(to, 80), "example.com")
	if err != nil {
		return err
	}
	if got := cmp.Or(r.By, r.Status); got != want {
		return fmt.Errorf("the first request after READY was answered by %q, want %q", got, want)
	}
	return nil
}

func TestReadyWaitsForTheFirstCheck(t *testing.T) {
	m := newManaged(t)
	m.startSlowApp("web1")
	m.start(alone + patientCheck + oneStatic)
	m.answers("web1")
}

func TestReadyWaitsForTheFirstLookup(t *testing.T) {
	m := newManaged(t)
	m.startSlowApp("web1")
	m.startSlowCatalog()
	m.start(alone + patientCheck + fromConsul)
	m.answers("web1")
}

func TestReadyAfterAReloadWaitsForTheFirstLookup(t *testing.T) {
	m := newManaged(t)
	m.startSlowApp("web1")
	m.startSlowCatalog()
	m.conclusively(func() error {
		m.start(alone + oneStatic + consulTable)
		m.reload(alone + fromConsul)
		return m.request(ownAddress, "web1")
	})
}

func TestReadyWaitsForTheAgentsAfterARestart(t *testing.T) {
	m := newManaged(t)
	conf := alone + patientCheck + fmt.Sprintf("[control]\nstate_dir = %q\n", t.TempDir())
	m.Site.Start("web1", "agent", "--pool", "web", "--port", "3000", "--join", rig.VIP.String(),
		"--", m.Exe("web1"), "webapp", "--listen", ":3000", "--name", "web1", "--delay", slowAnswer.String())
	m.conclusively(func() error {
		m.start(conf)
		m.UntilServedBy("web1")
		m.stop()
		m.start(conf)
		return m.request(ownAddress, "web1")
	})
}

// The proxy outlives its keeper. The next keeper has another configuration, so it replaces the proxy that it adopts.
func TestReadyWaitsUntilAnAdoptedProxyIsReplaced(t *testing.T) {
	rig.Tagged(t, rig.Rights)
	m := newManaged(t)
	m.startSlowApp("web1")
	m.startSlowApp("web2")
	m.start(alone + patientCheck + oneStatic)
	m.Signal("lb1", syscall.SIGKILL)
	_ = m.Ended("lb1") // by SIGKILL
	m.start(strings.ReplaceAll(alone, "web", "other") + patientCheck + "backends = [\"192.168.42.22:3000\"]\n")
	m.answers("web2")
}

func TestReadyWaitsForTheTablesOfNAT(t *testing.T) {
	m := newManaged(t)
	m.startSlowApp("web1")
	conf := alone + patientCheck + oneStatic
	m.conclusively(func() error {
		m.start(conf)
		m.Signal("lb1", syscall.SIGKILL)
		_ = m.Ended("lb1") // by SIGKILL
		m.start(strings.Replace(conf, "[[frontend]]\n", "[[frontend]]\n"+rig.Mode("nat"), 1))
		return m.request(rig.VIP, "web1")
	})
}

func TestReadyComesAlsoIfNothingCanBeServed(t *testing.T) {
	t.Parallel()
	for name, conf := range map[string]string{
		"all backends are down":  alone + oneStatic,
		"no agent has joined":    alone,
		"Consul does not answer": alone + fromConsul,
	} {
		t.Run(name, func(t *testing.T) {
			m := newManaged(t)
			m.start(conf)
			m.answers("503 Service Unavailable")
		})
	}
}

func TestReadyWithoutAFrontendWaitsForTheVIP(t *testing.T) {
	m := newManaged(t)
	m.conclusively(func() error {
		m.start("[[vip]]\naddress = \"192.168.42.42\"\n")
		return m.Hosts["lb1"].Do(func() error {
			c, err := net.ListenUDP("udp", &net.UDPAddr{IP: rig.VIP.AsSlice()}) // fails unless the host has the address
			if err != nil {
				return err
			}
			return c.Close()
		})
	})
}

// manager receives what a service manager would (sd_notify).
type manager struct {
	conn *net.UnixConn

	mu    sync.Mutex // protects what follows
	lines []string
	pings int
	marks int
}

func listenAsManager(t testing.TB) (m *manager, path string) {
	t.Helper()
	path = filepath.Join(t.TempDir(), "notify")
	conn, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: path, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	m = &manager{conn: conn}
	t.Cleanup(func() { conn.Close() })
	go func() {
		b := make([]byte, 4096)
		for {
			n, err := conn.Read(b)
			if err != nil {
				return
			}
			m.mu.Lock()
			for line := range strings.SplitSeq(string(b[:n]), "\n") {
				switch line {
				case "":
				case "WATCHDOG=1":
					m.pings++
				case mark:
					m.marks++
				default:
					m.lines = append(m.lines, line)
				}
			}
			m.mu.Unlock()
		}
	}()
	return m, path
}

// received returns all messages except signs of life and status.
func (m *manager) received() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	var words []string
	for _, l := range m.lines {
		if key, _, _ := strings.Cut(l, "="); key != "STATUS" {
			words = append(words, key)
		}
	}
	return strings.Join(words, " ")
}

func (m *manager) summary() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, v := range slices.Backward(m.lines) {
		if s, ok := strings.CutPrefix(v, "STATUS="); ok {
			return s
		}
	}
	return ""
}

// mark is a message of the test itself. When it has been read, so have all earlier ones.
const mark = "MARK=1"

// pinged counts the signs of life that were sent before this call.
func (m *manager) pinged(t *testing.T) (pings int) {
	t.Helper()
	if _, err := m.conn.WriteTo([]byte(mark), m.conn.LocalAddr()); err != nil {
		t.Fatal(err)
	}
	testenv.Until(t, "the manager has read all messages", func() bool {
		m.mu.Lock()
		defer m.mu.Unlock()
		read := m.marks > 0
		pings, m.marks = m.pings, 0
		return read
	})
	return pings
}

func TestTheServiceManagerHearsHowTheBalancerFares(t *testing.T) {
	m := newManaged(t)
	s := m.Site
	m.start(reloadConf(0), "WATCHDOG_USEC=400000")
	if st, err := s.Status("lb1"); err != nil || len(st.Groups) != 1 || st.Groups[0].State == "init" || len(s.Proxies("lb1")["serving"]) != 1 {
		t.Errorf("ready, it is %+v, %v", st, err)
	}
	s.Until("it tells that it is active", func() (bool, string) { got := m.summary(); return strings.HasPrefix(got, "active, "), got })
	m.reload(reloadConf(1))

	// Signs of life come only from the keeper's loop, while it runs.
	testenv.Until(t, "there are signs of life", func() bool { return m.pinged(t) > 3 })
	keeper := s.Process("lb1", "keeper")
	s.Signal("lb1", syscall.SIGSTOP)
	testenv.Until(t, "the keeper stands still", func() bool {
		return !slices.ContainsFunc(s.Threads(keeper), func(id string) bool {
			return !strings.HasPrefix(testsite.Status(fmt.Sprintf("/proc/%d/task/%s", keeper, id), "State:"), "T")
		})
	})
	frozen := m.pinged(t)
	time.Sleep(time.Second) // how long the fault lasts, not a wait for a condition
	if more := m.pinged(t) - frozen; more > 0 {
		t.Errorf("%d signs of life while keeper %d stood still", more, keeper)
	}
	s.Signal("lb1", syscall.SIGCONT)
	testenv.Until(t, "it gives signs of life again", func() bool { return m.pinged(t) > frozen+3 })

	s.Signal("lb1", syscall.SIGTERM)
	if err := s.Ended("lb1"); err != nil {
		t.Error(err)
	}
	m.untilSaid("READY RELOADING MONOTONIC_USEC READY STOPPING")
}
