package rig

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
	VIP     = netip.MustParseAddr("192.168.42.42")
	Subnet  = "192.168.42.%d/24"
	Numbers = map[string]int{"lb1": 11, "lb2": 12, "lb3": 13, "lb4": 14, "web1": 21, "web2": 22, "web3": 23, "web4": 24, "client": 100}
	VIP6    = netip.MustParseAddr("fd42::42")
)

// Site is a network of balancers, apps and a client. All are switched on, and nothing runs on them.
type Site struct {
	T      testing.TB
	Net    *testsite.Site
	Hosts  map[string]*lab.Host
	Procs  map[string]*lab.Process
	Logs   map[string]*testsite.Tail
	Extra  []string          // flags added to every tandem lb
	Agent  []string          // flags added to the agents of StartApp
	Env    []string          // of every tandem; nil: the test's own
	Conf   string            // configuration of every tandem lb, in place of flags
	Exes   map[string]string // by host: the tandem that runs there; none: the one under test
	Client *lab.Host
	Target netip.Addr // of Get and Load; zero: the VIP
}

func NewSite(t *testing.T) *Site {
	t.Helper()
	return NewSiteOn(t, lab.Config{})
}

func NewSiteOn(t *testing.T, cfg lab.Config, more ...string) *Site {
	t.Helper()
	NeedLab(t)
	t.TempDir() // registers the removal of all temporary folders, which then comes after the end of the site's processes
	places := testsite.Config{Lab: cfg, VIP: VIP, Prober: netip.MustParseAddr("192.168.42.250"), Client: Place("client")}
	for _, name := range append([]string{"lb1", "lb2", "web1", "web2", "web3"}, more...) {
		places.Machines = append(places.Machines, Place(name))
	}
	net, err := testsite.New(context.Background(), places)
	if err != nil {
		t.Fatal(err)
	}
	s := &Site{T: t, Net: net, Client: net.Client, Hosts: map[string]*lab.Host{}, Procs: map[string]*lab.Process{}, Logs: map[string]*testsite.Tail{}}
	for _, m := range net.Machines {
		s.Hosts[m.Name()] = m.Host
	}
	s.Hosts[s.Client.Name()] = s.Client
	t.Cleanup(func() {
		if err := net.Close(); err != nil {
			t.Error(err)
		}
		if t.Failed() {
			for name, log := range s.Logs {
				t.Logf("--- %s wrote:\n%s", name, strings.Join(log.Last(300), "\n"))
			}
		}
	})
	net.Observe(net.Machines...)
	return s
}

func Place(name string) testsite.HostSpec {
	n := Numbers[name]
	return testsite.HostSpec{Name: name, Addrs: []netip.Prefix{
		netip.MustParsePrefix(fmt.Sprintf(Subnet, n)), netip.MustParsePrefix(fmt.Sprintf("fd42::%x/64", n)),
	}}
}

func (s *Site) Exe(host string) string { return cmp.Or(s.Exes[host], os.Getenv(BinaryVar)) }

// Start runs tandem with args in a host. If the test fails, its log is shown.
func (s *Site) Start(host string, args ...string) *lab.Process {
	s.T.Helper()
	log := s.Logs[host]
	if log == nil {
		log = new(testsite.Tail)
		s.Logs[host] = log
	}
	p, err := s.Hosts[host].Start(lab.Command{Path: s.Exe(host), Args: args, Env: s.Env, Stdout: log, Stderr: log})
	if err != nil {
		s.T.Fatalf("start %v in %s: %v", args, host, err)
	}
	s.Procs[host] = p
	return p
}

func (s *Site) StartLB(hosts ...string) {
	s.T.Helper()
	for _, h := range hosts {
		if s.Conf != "" || s.Extra == nil {
			s.Configured(h, cmp.Or(s.Conf, PairConf("")))
			continue
		}
		args := []string{"lb", "--vip", VIP.String(), "--join", "192.168.42.11,192.168.42.12", "--listen", ":80", "--pool", "web", "--advert-interval", "50ms"}
		s.Start(h, append(args, s.Extra...)...)
	}
}

func (s *Site) StartApp(hosts ...string) {
	s.T.Helper()
	s.StartAppJoining(VIP.String(), hosts...)
}

func (s *Site) StartAppJoining(seeds string, hosts ...string) {
	s.T.Helper()
	s.StartFor("web", seeds, hosts...)
}

// StartFor starts the apps of a pool.
func (s *Site) StartFor(pool, seeds string, hosts ...string) {
	s.T.Helper()
	for _, h := range hosts {
		agent := append([]string{"agent", "--pool", pool, "--port", "3000", "--join", seeds}, s.Agent...)
		s.Start(h, append(agent, "--", os.Getenv(BinaryVar), "webapp", "--listen", ":3000", "--name", h)...)
	}
}

// Signal sends a signal to the process that was started last in a host.
func (s *Site) Signal(host string, sig syscall.Signal) {
	s.T.Helper()
	if err := s.Procs[host].Signal(sig); err != nil {
		s.T.Fatalf("signal %v to the process in %s: %v", sig, host, err)
	}
}

// Ended waits until that process has ended, and returns how.
func (s *Site) Ended(host string) error {
	s.T.Helper()
	select {
	case <-s.Procs[host].Done():
		return s.Procs[host].Wait()
	case <-time.After(testenv.Patience):
		s.T.Fatalf("the process in %s did not end within %v", host, testenv.Patience)
		return nil
	}
}

// Until is testenv.Until for the site's test.
func (s *Site) Until(what string, condition func() (ok bool, instead string)) {
	s.T.Helper()
	testenv.Until(s.T, what, condition)
}

// Unacknowledged is how long a client's kernel repeats a segment before it gives up.
const Unacknowledged = 3 * time.Second

// Connect opens a TCP connection from a host, and from a source address if that is valid. It needs no short deadline: the
// kernel ends it when the other kernel falls silent, and kernels answer on a starved machine, too.
func Connect(ctx context.Context, host *lab.Host, source netip.Addr, to netip.AddrPort) (net.Conn, error) {
	d := net.Dialer{
		// Linux may reject the request that follows a probe while the listener still defers its accept.
		KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: 10 * time.Second, Interval: time.Second},
		Control: func(_, _ string, raw syscall.RawConn) (err error) {
			failed := raw.Control(func(fd uintptr) {
				err = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(Unacknowledged.Milliseconds()))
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
	LoadTimeout  = 30 * time.Second
)

// Power switches a host off, as a power cut does, or on again with nothing running.
func (s *Site) Power(host string, on bool) {
	s.T.Helper()
	m := s.Machine(host)
	do := m.PowerOff
	if on {
		do = m.PowerOn
	}
	if err := do(); err != nil {
		s.T.Fatal(err)
	}
}

func (s *Site) Machine(name string) *testsite.Machine {
	return s.Net.Machines[slices.IndexFunc(s.Net.Machines, func(m *testsite.Machine) bool { return m.Name() == name })]
}

func Other(lb string) string {
	if lb == "lb1" {
		return "lb2"
	}
	return "lb1"
}

var Balancers = []string{"lb1", "lb2"}

// Must ends the test if there is an error.
func (s *Site) Must(err error) {
	s.T.Helper()
	if err != nil {
		s.T.Fatal(err)
	}
}

// Configured starts a balancer with this configuration and slow adverts.
func (s *Site) Configured(host, text string) {
	s.T.Helper()
	text = SlowAdverts(text)
	path := filepath.Join(s.T.TempDir(), "tandem.toml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		s.T.Fatal(err)
	}
	s.Start(host, "lb", "--config", path)
}

// AddrOf returns a host's IPv4 address.
func AddrOf(host string) netip.Addr { return Place(host).Addrs[0].Addr() }
