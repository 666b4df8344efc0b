package e2e

import (
	"bufio"
	"cmp"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
	testsite "github.com/tandem-lb/tandem/internal/lab/site"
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
	*site
	*manager
	file string
}

func newManaged(t *testing.T) *managed {
	s := newSite(t)
	s.logs["lb1"] = new(testsite.Tail)
	return &managed{site: s, file: filepath.Join(t.TempDir(), "tandem.toml")}
}

// alone is the configuration of a balancer without seeds, which waits for no other one. More of [pool.web] may follow.
var alone = strings.Replace(onePool, `join = ["192.168.42.11", "192.168.42.12"]`, "", 1)

// start starts the balancer, and returns when it has said READY.
func (m *managed) start(conf string, env ...string) {
	m.t.Helper()
	var socket string
	m.manager, socket = listenAsManager(m.t)
	write(m.t, m.file, slowAdverts(conf))
	p, err := m.hosts["lb1"].Start(lab.Command{
		Path: m.exe("lb1"), Args: []string{"lb", "--config", m.file}, Stdout: m.logs["lb1"], Stderr: m.logs["lb1"],
		Env: append(append(os.Environ(), env...), "NOTIFY_SOCKET="+socket),
	})
	m.must(err)
	m.procs["lb1"] = p
	m.untilSaid("READY")
}

// reload returns when the balancer has said READY for the second time.
func (m *managed) reload(conf string) {
	m.t.Helper()
	write(m.t, m.file, slowAdverts(conf))
	m.signal("lb1", syscall.SIGHUP)
	m.untilSaid("READY RELOADING MONOTONIC_USEC READY")
}

func (m *managed) untilSaid(want string) {
	m.t.Helper()
	m.until("the manager has received "+want, func() (bool, string) { got := m.received(); return got == want, got })
}

// startSlowApp returns when the app listens.
func (m *managed) startSlowApp(host string) {
	m.t.Helper()
	m.site.start(host, "webapp", "--listen", ":3000", "--name", host, "--delay", slowAnswer.String())
	m.until(host+" listens", func() (bool, string) { log := m.logs[host].String(); return strings.Contains(log, "listens"), log })
}

// startSlowCatalog starts a Consul that knows web1.
func (m *managed) startSlowCatalog() {
	c := &catalog{index: 1, states: map[string]string{"192.168.42.21": "passing"}, changed: make(chan struct{})}
	l, err := m.hosts["web3"].Listen("tcp", netip.MustParseAddrPort("192.168.42.23:8500"))
	m.must(err)
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		time.Sleep(slowAnswer)
		c.ServeHTTP(w, r)
	})}
	go server.Serve(l)
	m.t.Cleanup(func() { server.Close() })
}

// answers sends one request to lb1, and expects a status, or the name of the app that has served it.
func (m *managed) answers(want string) {
	m.t.Helper()
	c, err := m.client.Dial(m.t.Context(), "tcp", netip.MustParseAddrPort("192.168.42.11:80"))
	m.must(err)
	defer c.Close()
	c.SetDeadline(time.Now().Add(testenv.Patience))
	fmt.Fprint(c, "GET / HTTP/1.1\r\nHost: example.com\r\n\r\n")
	resp, err := http.ReadResponse(bufio.NewReader(c), nil)
	m.must(err)
	resp.Body.Close()
	if got := cmp.Or(resp.Header.Get("X-Served-By"), resp.Status); got != want {
		m.t.Errorf("the first request after READY was answered by %q, want %q", got, want)
	}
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
	m.start(alone + oneStatic + consulTable)
	m.reload(alone + fromConsul)
	m.answers("web1")
}

func TestReadyWaitsForTheAgentsAfterARestart(t *testing.T) {
	m := newManaged(t)
	conf := alone + patientCheck + fmt.Sprintf("[control]\nstate_dir = %q\n", t.TempDir())
	m.site.start("web1", "agent", "--pool", "web", "--port", "3000", "--join", vip.String(),
		"--", m.exe("web1"), "webapp", "--listen", ":3000", "--name", "web1", "--delay", slowAnswer.String())
	m.start(conf)
	m.untilServedBy("web1")
	m.signal("lb1", syscall.SIGTERM)
	m.must(m.ended("lb1"))
	m.start(conf)
	m.answers("web1")
}

// The proxy outlives its keeper. The next keeper has another configuration, so it replaces the proxy that it adopts.
func TestReadyWaitsUntilAnAdoptedProxyIsReplaced(t *testing.T) {
	m := newManaged(t)
	m.startSlowApp("web1")
	m.startSlowApp("web2")
	m.start(alone + patientCheck + oneStatic)
	m.signal("lb1", syscall.SIGKILL)
	_ = m.ended("lb1") // by SIGKILL
	m.start(strings.ReplaceAll(alone, "web", "other") + patientCheck + "backends = [\"192.168.42.22:3000\"]\n")
	m.answers("web2")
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
	m.start("[[vip]]\naddress = \"192.168.42.42\"\n")
	m.must(m.hosts["lb1"].Do(func() error {
		c, err := net.ListenUDP("udp", &net.UDPAddr{IP: vip.AsSlice()}) // fails unless the host has the address
		if err != nil {
			return err
		}
		return c.Close()
	}))
}
