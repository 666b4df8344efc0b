package e2e

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/lab"
	testsite "github.com/tandem-lb/tandem/internal/lab/site"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

var (
	vip     = netip.MustParseAddr("192.168.42.42")
	subnet  = "192.168.42.%d/24"
	numbers = map[string]int{"lb1": 11, "lb2": 12, "lb3": 13, "lb4": 14, "web1": 21, "web2": 22, "web3": 23, "web4": 24, "client": 100}
	vip6    = netip.MustParseAddr("fd42::42")
)

// onePool is the first part of a balancer's configuration with one pool. More of [pool.web] may
// follow.
const onePool = `
[cluster]
join = ["192.168.42.11", "192.168.42.12"]
[[vip]]
address = "192.168.42.42"
[[frontend]]
listen = ":80"
pool = "web"
[pool.web]
`

const patience = testenv.Patience

// site is a network of balancers, apps and a client. All are switched on, and nothing runs on them.
type site struct {
	t      testing.TB
	net    *testsite.Site
	hosts  map[string]*lab.Host
	procs  map[string]*lab.Process
	logs   map[string]*testsite.Tail
	extra  []string          // flags added to every tandem lb
	agent  []string          // flags added to the agents of startApp
	env    []string          // of every tandem; nil: the test's own
	conf   string            // configuration of every tandem lb, in place of flags
	exes   map[string]string // by host: the tandem that runs there; none: the one under test
	client *lab.Host
	target netip.Addr // of get and load; zero: the VIP
}

func newSite(t *testing.T) *site {
	t.Helper()
	return newSiteOn(t, lab.Config{})
}

func newSiteOn(t *testing.T, cfg lab.Config, more ...string) *site {
	t.Helper()
	needLab(t)
	t.TempDir() // registers the removal of all temporary folders, which then comes after the end of the site's processes
	places := testsite.Config{Lab: cfg, VIP: vip, Prober: netip.MustParseAddr("192.168.42.250"), Client: place("client")}
	for _, name := range append([]string{"lb1", "lb2", "web1", "web2", "web3"}, more...) {
		places.Machines = append(places.Machines, place(name))
	}
	net, err := testsite.New(context.Background(), places)
	if err != nil {
		t.Fatal(err)
	}
	s := &site{t: t, net: net, client: net.Client, hosts: map[string]*lab.Host{}, procs: map[string]*lab.Process{}, logs: map[string]*testsite.Tail{}}
	for _, m := range net.Machines {
		s.hosts[m.Name()] = m.Host
	}
	s.hosts[s.client.Name()] = s.client
	t.Cleanup(func() {
		if err := net.Close(); err != nil {
			t.Error(err)
		}
		if t.Failed() {
			for name, log := range s.logs {
				t.Logf("--- %s wrote:\n%s", name, strings.Join(log.Last(300), "\n"))
			}
		}
	})
	net.Observe(net.Machines...)
	return s
}

func place(name string) testsite.HostSpec {
	n := numbers[name]
	return testsite.HostSpec{Name: name, Addrs: []netip.Prefix{
		netip.MustParsePrefix(fmt.Sprintf(subnet, n)), netip.MustParsePrefix(fmt.Sprintf("fd42::%x/64", n)),
	}}
}

func (s *site) exe(host string) string { return cmp.Or(s.exes[host], os.Getenv(binaryVar)) }

// start runs tandem with args in a host. If the test fails, its log is shown.
func (s *site) start(host string, args ...string) *lab.Process {
	s.t.Helper()
	log := s.logs[host]
	if log == nil {
		log = new(testsite.Tail)
		s.logs[host] = log
	}
	p, err := s.hosts[host].Start(lab.Command{Path: s.exe(host), Args: args, Env: s.env, Stdout: log, Stderr: log})
	if err != nil {
		s.t.Fatalf("start %v in %s: %v", args, host, err)
	}
	s.procs[host] = p
	return p
}

// slowAdverts gives a configuration a longer advert interval, unless it has its own. The tests run beside those of
// other packages, and the host of a virtual machine may take a processor away for 0.1 s. That must not move a VIP in
// the middle of a test. The demo and the benchmarks use the defaults.
func slowAdverts(conf string) string {
	if strings.Contains(conf, "advert_interval") {
		return conf
	}
	return strings.Replace(conf, "[cluster]\n", "[cluster]\nadvert_interval = \"50ms\"\n", 1)
}

// pairConf is the configuration of a balancer, with these lines in [cluster].
func pairConf(cluster string) string {
	return slowAdverts(`
[cluster]
join = ["192.168.42.11", "192.168.42.12"]
` + cluster + `
[proxy]
timeout = "4s"
[[vip]]
address = "192.168.42.42"
[[frontend]]
listen = ":80"
pool = "web"
[pool.web]
`)
}

func (s *site) startLB(hosts ...string) {
	s.t.Helper()
	for _, h := range hosts {
		if s.conf != "" || s.extra == nil {
			s.configured(h, cmp.Or(s.conf, pairConf("")))
			continue
		}
		args := []string{"lb", "--vip", vip.String(), "--join", "192.168.42.11,192.168.42.12", "--listen", ":80", "--pool", "web", "--advert-interval", "50ms"}
		s.start(h, append(args, s.extra...)...)
	}
}

func (s *site) startApp(hosts ...string) {
	s.t.Helper()
	s.startAppJoining(vip.String(), hosts...)
}

func (s *site) startAppJoining(seeds string, hosts ...string) {
	s.t.Helper()
	s.startFor("web", seeds, hosts...)
}

// startFor starts the apps of a pool.
func (s *site) startFor(pool, seeds string, hosts ...string) {
	s.t.Helper()
	for _, h := range hosts {
		agent := append([]string{"agent", "--pool", pool, "--port", "3000", "--join", seeds}, s.agent...)
		s.start(h, append(agent, "--", os.Getenv(binaryVar), "webapp", "--listen", ":3000", "--name", h)...)
	}
}

// signal sends a signal to the process that was started last in a host.
func (s *site) signal(host string, sig syscall.Signal) {
	s.t.Helper()
	if err := s.procs[host].Signal(sig); err != nil {
		s.t.Fatalf("signal %v to the process in %s: %v", sig, host, err)
	}
}

// ended waits until that process has ended, and returns how.
func (s *site) ended(host string) error {
	s.t.Helper()
	select {
	case <-s.procs[host].Done():
		return s.procs[host].Wait()
	case <-time.After(patience):
		s.t.Fatalf("the process in %s did not end within %v", host, patience)
		return nil
	}
}

// until is testenv.Until for the site's test.
func (s *site) until(what string, condition func() (ok bool, instead string)) {
	s.t.Helper()
	testenv.Until(s.t, what, condition)
}

// unacknowledged is how long a client's kernel repeats a segment before it gives up.
const unacknowledged = 3 * time.Second

// connect opens a TCP connection from a host, and from a source address if that is valid. It needs no short deadline: the
// kernel ends it when the other kernel falls silent, and kernels answer on a starved machine, too.
func connect(ctx context.Context, host *lab.Host, source netip.Addr, to netip.AddrPort) (net.Conn, error) {
	d := net.Dialer{
		// Linux may reject the request that follows a probe while the listener still defers its accept.
		KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: 10 * time.Second, Interval: time.Second},
		Control: func(_, _ string, raw syscall.RawConn) (err error) {
			failed := raw.Control(func(fd uintptr) {
				err = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(unacknowledged.Milliseconds()))
			})
			return errors.Join(failed, err)
		},
	}
	if source.IsValid() {
		d.LocalAddr = net.TCPAddrFromAddrPort(netip.AddrPortFrom(source, 0))
	}
	return host.DialWith(ctx, d, "tcp", to)
}

// The interval of a load, how many of its requests may be under way, and how long each may take. Without the bound, a
// starved machine gets more requests than it can answer, and they queue for seconds.
const (
	loadInterval = 4 * time.Millisecond
	loadMaxOpen  = 32
	loadTimeout  = 30 * time.Second
)

// power switches a host off, as a power cut does, or on again with nothing running.
func (s *site) power(host string, on bool) {
	s.t.Helper()
	m := s.machine(host)
	do := m.PowerOff
	if on {
		do = m.PowerOn
	}
	if err := do(); err != nil {
		s.t.Fatal(err)
	}
}

func (s *site) machine(name string) *testsite.Machine {
	return s.net.Machines[slices.IndexFunc(s.net.Machines, func(m *testsite.Machine) bool { return m.Name() == name })]
}

func other(lb string) string {
	if lb == "lb1" {
		return "lb2"
	}
	return "lb1"
}

var balancers = []string{"lb1", "lb2"}

// The lab's own /proc shows every process of every host.

func (s *site) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// configured starts a balancer with this configuration and slow adverts.
func (s *site) configured(host, text string) {
	s.t.Helper()
	text = slowAdverts(text)
	path := filepath.Join(s.t.TempDir(), "tandem.toml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		s.t.Fatal(err)
	}
	s.start(host, "lb", "--config", path)
}

// needReleased returns the path of the last release, or ends the test.
func (s *site) needReleased() string {
	s.t.Helper()
	binary := os.Getenv(releasedVar)
	if binary == "" {
		testenv.Missing(s.t, "the last release: %s", cmp.Or(os.Getenv(releasedMissingVar), "it is built if -run has the word Released"))
	}
	return binary
}
