package e2e

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/lab/client"
	"github.com/tandem-lb/tandem/internal/lab/owners"
	testsite "github.com/tandem-lb/tandem/internal/lab/site"
	"github.com/tandem-lb/tandem/internal/test/testenv"
	"golang.org/x/sys/unix"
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
		s.start(h, "agent", "--pool", pool, "--port", "3000", "--join", seeds,
			"--", os.Getenv(binaryVar), "webapp", "--listen", ":3000", "--name", h)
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

// get asks the VIP for "/" on a new connection and returns which app answered.
func (s *site) get() (app string, err error) { return s.getFrom(cmp.Or(s.target, vip)) }

func (s *site) getFrom(vip netip.Addr) (app string, err error) {
	c, err := connect(s.t.Context(), s.client, netip.Addr{}, netip.AddrPortFrom(vip, 80))
	if err != nil {
		return "", err
	}
	defer c.Close()
	c.SetDeadline(time.Now().Add(patience))
	if _, err := fmt.Fprintf(c, "GET / HTTP/1.1\r\nHost: %s\r\nConnection: close\r\n\r\n", netip.AddrPortFrom(vip, 80)); err != nil {
		return "", err
	}
	var answer bytes.Buffer
	if _, err := answer.ReadFrom(c); err != nil {
		return "", err
	}
	head, _, _ := strings.Cut(answer.String(), "\r\n\r\n")
	line, fields, _ := strings.Cut(head, "\r\n")
	if !strings.HasPrefix(line, "HTTP/1.1 200 ") {
		return "", fmt.Errorf("answer %q", line)
	}
	for field := range strings.SplitSeq(fields, "\r\n") {
		if name, value, _ := strings.Cut(field, ": "); strings.EqualFold(name, "X-Served-By") {
			return value, nil
		}
	}
	return "", fmt.Errorf("the answer names no app: %q", head)
}

// untilServedBy waits until several answers in a row come from exactly these apps.
func (s *site) untilServedBy(apps ...string) {
	s.t.Helper()
	s.until(fmt.Sprintf("requests are answered by %v", apps), func() (bool, string) {
		from := map[string]bool{}
		for range 4 * len(apps) {
			app, err := s.get()
			if err != nil {
				return false, err.Error()
			}
			from[app] = true
		}
		for _, a := range apps {
			if !from[a] {
				return false, fmt.Sprint(from)
			}
		}
		return len(from) == len(apps), fmt.Sprint(from)
	})
}

// status is the output of 'tandem status --json' in a host, with the fields that the tests need.
type status struct {
	At            time.Time
	KeeperAge     time.Duration `json:"keeper_age"`
	Authenticated bool
	Maint         time.Time
	Adverts       struct {
		Sent, Heard uint64
		Refused     map[string]uint64
	}
	Groups []struct {
		State, Active, Reason string
		Since                 time.Time
		Lossy                 string
		VRRP                  []struct{ Partner struct{ Master bool } }
		Answers               struct{ IPv4, IPv6 string }
		SelfTests             []struct {
			Lossless bool
			At       time.Time
			Why      string
		} `json:"self_tests"`
		Tickle   struct{ Told, Known, Sent int }
		Forwards []struct {
			Backends map[string]int
			NoVIP    map[string]string `json:"no_vip"`
			Error    string
		}
		Routes *struct{ State, Why string }
		Spread *struct {
			On       bool
			Why      string
			Carriers []struct {
				Node        string
				Percent     int
				Connections int64
			}
		}
		Epoch   uint64
		Fitness uint8
		Peers   []struct {
			Node     string
			State    string
			Fitness  uint8
			HeardAgo time.Duration `json:"heard_ago"`
		}
	}
	Tracks    []struct{ Name, State, Reason string }
	Processes []struct {
		Name     string
		PID      int
		Doing    string
		Clients  int64
		Restarts int
		Ready    bool
		OwnUser  bool   `json:"own_user"`
		UserNote string `json:"user_note"`
		UID      int
		CapEff   string `json:"cap_eff"`
		NoNew    bool   `json:"no_new_privs"`
		RSS      int64  `json:"rss_bytes"`
	}
	Frontends []struct {
		Name                  string
		Connections, Requests uint64
	}
	Pools []struct {
		Name     string
		Backends []struct{ ID, State string }
	}
	Members []struct{ Name, State, Addr string }
}

func (s *site) status(host string) (status, error) {
	var st status
	return st, s.getJSON(host, "/v1/status", &st)
}

// getJSON sends a question to a balancer's control process. The answer is that of the command with --json. But the
// command takes 50 ms of processor time to start, which is too much for a test that asks again and again.
func (s *site) getJSON(host, question string, into any) error {
	socket, err := s.hosts[host].File("/run/tandem/control.sock")
	if err != nil {
		return err
	}
	c := http.Client{Timeout: patience, Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}}}
	resp, err := c.Get("http://" + host + question)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s answered %s to %s", host, resp.Status, question)
	}
	return json.NewDecoder(resp.Body).Decode(into)
}

// tandem runs one of the commands in a host and returns its output.
func (s *site) tandem(host string, args ...string) (string, error) {
	var out, errs bytes.Buffer
	p, err := s.hosts[host].Start(lab.Command{Path: s.exe(host), Args: args, Stdout: &out, Stderr: &errs})
	if err != nil {
		return "", err
	}
	if err := p.Wait(); err != nil {
		return out.String(), fmt.Errorf("%w: %s", err, errs.String())
	}
	return out.String(), nil
}

// The interval of a load, how many of its requests may be under way, and how long each may take. Without the bound, a
// starved machine gets more requests than it can answer, and they queue for seconds.
const (
	loadInterval = 4 * time.Millisecond
	loadMaxOpen  = 32
	loadTimeout  = 30 * time.Second
)

// load sends a request on a new connection every loadInterval while f runs. It waits until all of
// them have ended, and returns the results of those that were under way while f ran.
func (s *site) load(f func()) client.Tally {
	s.t.Helper()
	return s.loadWithin(loadTimeout, f)
}

// loadWithin is load with another timeout, for a fault that leaves requests without an answer.
func (s *site) loadWithin(timeout time.Duration, f func()) client.Tally {
	s.t.Helper()
	tally, _ := s.loadWithGap(timeout, f)
	return tally
}

// loadWithGap also returns the longest time in which no request succeeded.
func (s *site) loadWithGap(timeout time.Duration, f func()) (_ client.Tally, gap time.Duration) {
	s.t.Helper()
	began := time.Now()
	log := client.NewLog(began)
	load, err := client.New(client.Config{
		Target: netip.AddrPortFrom(cmp.Or(s.target, vip), 80), Enter: s.client.Do,
		Interval: loadInterval, Timeout: timeout, MaxOpen: loadMaxOpen, Paced: true,
	}, log)
	if err != nil {
		s.t.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- load.Run(ctx) }()
	defer func() {
		stop()
		if err := <-done; err != nil {
			s.t.Error(err)
		}
	}()
	s.until("the load runs", func() (bool, string) {
		n := client.Count(log.Requests(), client.Window{To: log.Now()}).Requests
		return n > 50, fmt.Sprint(n, " requests")
	})
	from := log.Now()
	f()
	to := log.Now()
	s.until("the load has settled", func() (bool, string) { return log.Settled() >= to, log.Settled().String() })
	requests := slices.DeleteFunc(log.Since(from), func(r client.Request) bool { return r.Due >= to })
	tally := client.Count(requests, client.Window{To: log.Now()})
	s.t.Logf("%d requests, %d failed %v, from %v, slowest %v", tally.Requests, tally.Failed, tally.Kinds, tally.From, tally.Slowest)
	served := []time.Duration{from, to}
	for _, r := range requests {
		if r.Good() {
			served = append(served, r.End)
		}
	}
	slices.Sort(served)
	for i := range served[1:] {
		gap = max(gap, served[i+1]-served[i])
	}
	failed := slices.DeleteFunc(requests, func(r client.Request) bool { return r.Good() || r.Fail == client.Skipped })
	for _, r := range failed[:min(len(failed), 5)] {
		s.t.Logf("a request of %s failed after %v: %s, status %d", began.Add(r.Start).Format("15:04:05.000"), r.End-r.Start, r.Fail, r.Code)
	}
	return tally, gap
}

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

// since returns the time from t until now, by the observers' clock.
func (s *site) since(t time.Time) owners.Window {
	now := s.net.Log.Now()
	return owners.Window{From: now - time.Since(t), To: now}
}

// untilOwnedBy waits until exactly this host owns the VIP; "" means any one host.
func (s *site) untilOwnedBy(host string) string {
	s.t.Helper()
	var owner string
	s.until("one balancer "+host+" owns the VIP", func() (bool, string) {
		owner = s.net.Owner()
		return owner != "" && (host == "" || owner == host), fmt.Sprintf("%q", owner)
	})
	return owner
}

// stays checks that a balancer is the only owner of the VIP for all of d. The time counts as over when each keeper that
// runs has reported after it: one that had no processor may act late.
func (s *site) stays(owner string, d time.Duration) {
	s.t.Helper()
	began := time.Now()
	s.until(fmt.Sprintf("the keepers have run for %v", d), func() (bool, string) {
		if o := s.net.Owner(); o != "" && o != owner {
			s.t.Fatalf("after %v %s owns the VIP, want %s", time.Since(began), o, owner)
		}
		return s.keepersReportedAfter(began.Add(d))
	})
	if most := s.mostOwners(began); most > 1 {
		s.t.Errorf("the VIP had %d owners at once", most)
	}
	s.untilOwnedBy(owner)
}

// keepersReportedAfter is a condition: the keeper of each balancer that answers has made a report after that moment.
func (s *site) keepersReportedAfter(moment time.Time) (ok bool, instead string) {
	if time.Now().Before(moment) {
		return false, "it is too early"
	}
	for _, lb := range balancers {
		if st, err := s.status(lb); err == nil && st.At.Add(-st.KeeperAge).Before(moment) {
			return false, fmt.Sprintf("the keeper of %s has been silent for %v", lb, st.KeeperAge)
		}
	}
	return true, ""
}

// mostOwners returns the greatest number of owners at once since then.
func (s *site) mostOwners(since time.Time) int {
	return s.net.Owners.Report(s.since(since)).Max
}

// The lab's own /proc shows every process of every host.

// childrenOf returns the processes whose parent is pid.
func (s *site) childrenOf(pid int) []int {
	s.t.Helper()
	var out []int
	for _, tid := range s.threads(pid) {
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%s/children", pid, tid))
		if err != nil {
			continue // a thread that has just ended
		}
		for word := range strings.FieldsSeq(string(text)) {
			n, err := strconv.Atoi(word)
			if err != nil {
				s.t.Fatal(err)
			}
			out = append(out, n)
		}
	}
	return out
}

func (s *site) threads(pid int) []string {
	s.t.Helper()
	entries, err := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid))
	if err != nil {
		s.t.Fatal(err)
	}
	var out []string
	for _, e := range entries {
		out = append(out, e.Name())
	}
	return out
}

// pidInside returns the pid that a process has in its own host's pid namespace.
func (s *site) pidInside(pid int) int {
	s.t.Helper()
	all := strings.Fields(procStatus(s.t, fmt.Sprintf("/proc/%d/status", pid))["NSpid"])
	n, err := strconv.Atoi(all[len(all)-1])
	if err != nil {
		s.t.Fatal(err)
	}
	return n
}

// proxyProcesses returns all proxies in the host of a balancer, also those whose keeper has died.
func (s *site) proxyProcesses(lb string) (pids []int) {
	s.t.Helper()
	s.each(lb, func(pid int, args []string) {
		if args[1] == "proxy" {
			pids = append(pids, pid)
		}
	})
	return pids
}

// kindsOf returns the kind of each tandem process in the host of a balancer, sorted.
func (s *site) kindsOf(lb string) (kinds []string) {
	s.t.Helper()
	s.each(lb, func(_ int, args []string) {
		if slices.Contains([]string{"lb", "proxy", "control"}, args[1]) {
			kinds = append(kinds, args[1])
		}
	})
	slices.Sort(kinds)
	return kinds
}

// each calls f with every process in the host of a balancer that has arguments.
func (s *site) each(lb string, f func(pid int, args []string)) {
	s.t.Helper()
	all, err := (&testsite.Machine{Host: s.hosts[lb]}).Processes()
	if err != nil {
		s.t.Fatal(err)
	}
	for _, p := range all {
		if len(p.Args) > 1 {
			f(p.PID, p.Args)
		}
	}
}
