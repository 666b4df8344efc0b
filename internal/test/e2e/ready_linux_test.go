package e2e

import (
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
	file   string
	waited time.Duration // for the last READY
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
	began := time.Now()
	p, err := m.hosts["lb1"].Start(lab.Command{
		Path: m.exe("lb1"), Args: []string{"lb", "--config", m.file}, Stdout: m.logs["lb1"], Stderr: m.logs["lb1"],
		Env: append(append(os.Environ(), env...), "NOTIFY_SOCKET="+socket),
	})
	m.must(err)
	m.procs["lb1"] = p
	m.untilSaid("READY")
	m.waited = time.Since(began)
}

// reload returns when the balancer has said READY for the second time.
func (m *managed) reload(conf string) {
	m.t.Helper()
	write(m.t, m.file, slowAdverts(conf))
	began := time.Now()
	m.signal("lb1", syscall.SIGHUP)
	m.untilSaid("READY RELOADING MONOTONIC_USEC READY")
	m.waited = time.Since(began)
}

func (m *managed) stop() {
	m.t.Helper()
	m.signal("lb1", syscall.SIGTERM)
	m.must(m.ended("lb1"))
}

// shortestWait is the least time after which a balancer says READY although it does not serve.
const shortestWait = 3 * time.Second

// conclusively runs an attempt that starts the balancer and checks it at READY. A failure proves nothing if the balancer
// may have given up waiting, so that attempt is made again.
func (m *managed) conclusively(attempt func() error) {
	m.t.Helper()
	m.until("the balancer serves at READY", func() (bool, string) {
		err := attempt()
		if err == nil || m.waited < shortestWait {
			m.must(err)
			return true, ""
		}
		m.stop()
		return false, fmt.Sprintf("READY came after %v: %v", m.waited, err)
	})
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

// answers expects the answer to one request to lb1's own address.
func (m *managed) answers(want string) {
	m.t.Helper()
	m.must(m.request(ownAddress, want))
}

var ownAddress = netip.MustParseAddr("192.168.42.11")

// request sends one request, and expects a status, or the name of the app that has served it.
func (m *managed) request(to netip.Addr, want string) error {
	r, err := m.fetchOnce(netip.AddrPortFrom(to, 80), "example.com")
	if err != nil {
		return err
	}
	if got := cmp.Or(r.by, r.Status); got != want {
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
	m.site.start("web1", "agent", "--pool", "web", "--port", "3000", "--join", vip.String(),
		"--", m.exe("web1"), "webapp", "--listen", ":3000", "--name", "web1", "--delay", slowAnswer.String())
	m.conclusively(func() error {
		m.start(conf)
		m.untilServedBy("web1")
		m.stop()
		m.start(conf)
		return m.request(ownAddress, "web1")
	})
}

// The proxy outlives its keeper. The next keeper has another configuration, so it replaces the proxy that it adopts.
func TestReadyWaitsUntilAnAdoptedProxyIsReplaced(t *testing.T) {
	tagged(t, rights)
	m := newManaged(t)
	m.startSlowApp("web1")
	m.startSlowApp("web2")
	m.start(alone + patientCheck + oneStatic)
	m.signal("lb1", syscall.SIGKILL)
	_ = m.ended("lb1") // by SIGKILL
	m.start(strings.ReplaceAll(alone, "web", "other") + patientCheck + "backends = [\"192.168.42.22:3000\"]\n")
	m.answers("web2")
}

func TestReadyWaitsForTheTablesOfNAT(t *testing.T) {
	testenv.ForCI(t)
	m := newManaged(t)
	m.startSlowApp("web1")
	conf := alone + patientCheck + oneStatic
	m.conclusively(func() error {
		m.start(conf)
		m.signal("lb1", syscall.SIGKILL)
		_ = m.ended("lb1") // by SIGKILL
		m.start(strings.Replace(conf, "[[frontend]]\n", "[[frontend]]\nmode = \"nat\"\n", 1))
		return m.request(vip, "web1")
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
		return m.hosts["lb1"].Do(func() error {
			c, err := net.ListenUDP("udp", &net.UDPAddr{IP: vip.AsSlice()}) // fails unless the host has the address
			if err != nil {
				return err
			}
			return c.Close()
		})
	})
}
