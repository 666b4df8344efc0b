package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"text/tabwriter"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/test/sessions"
)

const (
	greetingPort    = 82 // its server sends one byte, and closes
	greetingClients = 16
	// lostAfter is how long a session may be silent after a takeover. In this time TCP repeats a segment three times.
	lostAfter = 2 * time.Second
)

// A NATReport is the result of a run of nat, and the form of its --json.
type NATReport struct {
	Report
	Losses   int              `json:"losses,omitempty"` // of the active balancer's power, for each stack
	Sessions []SessionsResult `json:"sessions,omitempty"`
	Speeds   []SpeedResult    `json:"speeds,omitempty"`
}

// A SessionsResult says what became of the connections of one kind in all power losses.
type SessionsResult struct {
	Stack   string  `json:"stack"`
	Kind    string  `json:"kind"`
	Opened  int     `json:"opened"`
	Lost    int     `json:"lost"`
	StallMS float64 `json:"stall_ms"` // of those that have lived
}

// A SpeedResult is one repetition with one stack. Processor time is that of the whole machine, with clients and servers.
type SpeedResult struct {
	Stack               string  `json:"stack"`
	UpGbit              float64 `json:"up_gbit_s"`
	UpProcessor         float64 `json:"up_cpu_s_gb"`
	DownGbit            float64 `json:"down_gbit_s"`
	DownProcessor       float64 `json:"down_cpu_s_gb"`
	Connections         float64 `json:"connections_s"`
	ConnectionProcessor float64 `json:"connection_cpu_us"`
	Failed              int64   `json:"failed_connections"`
}

func natMissing(o options) error {
	if o.has("sessions") {
		return errors.Join(needPeers(o), sessions.Missing())
	}
	return needPeers(o)
}

// measureNAT measures mode = "nat" beside HAProxy's TCP mode.
func measureNAT(ctx context.Context, o options, out, errOut io.Writer) error {
	began := time.Now()
	report := NATReport{Began: began.UTC(), Results: []Result{}}
	var stacks []*stack
	if o.has("sessions") {
		report.Losses, stacks = o.losses, natStacks(o, sessions.Ports, apps[:1])
		for _, st := range stacks {
			tallies, err := sessionsThroughLosses(ctx, st, o.losses, errOut)
			if err != nil {
				return fmt.Errorf("%s: %w", st.name, err)
			}
			for _, t := range tallies {
				report.Sessions = append(report.Sessions, SessionsResult{st.name, t.Kind, t.Opened, t.Lost, millis(t.Stall)})
			}
		}
	}
	if o.has("speed") {
		stacks = natStacks(o, []uint16{bulkPort, greetingPort}, apps)
		var err error
		if report.Speeds, err = inTurns(ctx, o.n, stacks, errOut, speedOnce); err != nil {
			return err
		}
	}
	report.about(options{tandem: o.tandem}, stacks)
	report.Took, report.Load = time.Since(began).Seconds(), loadAverages()
	if o.json {
		return writeJSON(out, report)
	}
	t := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	report.writeSessions(t)
	report.writeSpeeds(t, stacks)
	return t.Flush()
}

func (r NATReport) writeSessions(w io.Writer) {
	if r.Sessions == nil {
		return
	}
	fmt.Fprintf(w, "%d power losses\tconnection\tlost\tlongest stall, ms (with a pause of %v)\n", r.Losses, sessions.Pause)
	for _, s := range r.Sessions {
		stall := "-"
		if s.Lost < s.Opened {
			stall = fmt.Sprintf("%.0f", s.StallMS)
		}
		fmt.Fprintf(w, "%s\t%s\t%d of %d\t%s\n", s.Stack, s.Kind, s.Lost, s.Opened, stall)
	}
	fmt.Fprintln(w)
}

// writeSpeeds prints a column for each stack. Tandem is the first one.
func (r NATReport) writeSpeeds(w io.Writer, stacks []*stack) {
	if r.Speeds == nil {
		return
	}
	fmt.Fprintf(w, "median of %d (least to most)", len(r.Speeds)/len(stacks))
	for _, st := range stacks {
		fmt.Fprintf(w, "\t%s", st.name)
		if st.peer {
			fmt.Fprint(w, "\tTandem / this")
		}
	}
	for _, row := range []struct {
		name   string
		digits int
		of     func(SpeedResult) float64
	}{
		{"to the apps, Gbit/s", 1, func(s SpeedResult) float64 { return s.UpGbit }},
		{"  processor, ms/GB", 0, func(s SpeedResult) float64 { return 1000 * s.UpProcessor }},
		{"from the apps, Gbit/s", 1, func(s SpeedResult) float64 { return s.DownGbit }},
		{"  processor, ms/GB", 0, func(s SpeedResult) float64 { return 1000 * s.DownProcessor }},
		{"new connections a second", 0, func(s SpeedResult) float64 { return s.Connections }},
		{"  processor, µs each", 0, func(s SpeedResult) float64 { return s.ConnectionProcessor }},
		{"  failed", 0, func(s SpeedResult) float64 { return float64(s.Failed) }},
	} {
		fmt.Fprintf(w, "\n%s", row.name)
		var ours float64
		for _, st := range stacks {
			var values []float64
			for _, s := range r.Speeds {
				if s.Stack == st.name {
					values = append(values, row.of(s))
				}
			}
			s := spreadOf(values)
			fmt.Fprintf(w, "\t%.*f (%.*f to %.*f)", row.digits, s.Median, row.digits, s.Min, row.digits, s.Max)
			switch {
			case !st.peer:
				ours = s.Median
			case s.Median > 0:
				fmt.Fprintf(w, "\t%.2f", ours/s.Median)
			default:
				fmt.Fprint(w, "\t-")
			}
		}
	}
	fmt.Fprintln(w)
}

// natStacks returns Tandem and the requested peers. Beside the site, they pass these ports to the servers. Those are
// not checked, since sshd turns away an address that keeps connecting without logging in.
func natStacks(o options, ports []uint16, servers []hostAddr) []*stack {
	ours := fmt.Sprintf("[cluster]\njoin = [%q, %q]\n[[vip]]\naddress = %q\n", balancers[0].addr.Addr(), balancers[1].addr.Addr(), vip)
	theirs := tcpDefaults + "\ttimeout tunnel 1h\n"
	add := func(port, serverPort uint16, servers []hostAddr, ourOption, theirOption string) {
		theirs += fmt.Sprintf("listen port%d\n\tbind :%[1]d\n\tbalance roundrobin\n", port)
		var backends []string
		for _, s := range servers {
			backends = append(backends, strconv.Quote(s.at(serverPort)+ourOption))
			theirs += fmt.Sprintf("\tserver %s %s%s\n", s.name, s.at(serverPort), theirOption)
		}
		ours += fmt.Sprintf("[[frontend]]\nlisten = \":%d\"\nmode = \"nat\"\nprotocol = \"both\"\nallow = [\"0.0.0.0/0\"]\n"+
			"pool = \"port%[1]d\"\n[pool.port%[1]d]\nbackends = [%s]\n", port, strings.Join(backends, ", "))
	}
	add(sitePort, appPort, apps, "", " check")
	for _, port := range ports {
		add(port, port, servers, " nocheck", "")
	}

	st := tandem(0)
	st.name = "tandem-nat"
	st.app = func(p hostAddr) unit { return unit{path: tandemPath(), args: webapp(p)} }
	st.balancer = func(int) ([]unit, error) {
		file := filepath.Join(os.Getenv(workVar), "nat.toml")
		return []unit{{path: tandemPath(), args: []string{"lb", "--config", file}}}, os.WriteFile(file, []byte(ours), 0o600)
	}
	stacks := []*stack{st}
	for _, s := range settings {
		if slices.Contains(o.peers, s.name) && (!s.realTime || isRealRoot()) {
			stacks = append(stacks, keepalivedWith(s, func(int) string { return theirs }))
		}
	}
	return stacks
}

// sessionsThroughLosses takes the power of the active balancer n times. The same connections go through all of that,
// unless one is lost: then all are opened again before the next time.
func sessionsThroughLosses(ctx context.Context, st *stack, n int, errOut io.Writer) (sum []sessions.Tally, err error) {
	dir, err := os.MkdirTemp(os.Getenv(workVar), "sessions")
	if err != nil {
		return nil, err
	}
	s, err := newSite(ctx, st)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	servers, err := sessions.Serve(ctx, s.apps[0].Host, dir)
	if err != nil {
		return nil, err
	}
	defer servers.Close()
	var clients *sessions.Clients
	for i := 1; i <= n; i++ {
		active, err := s.untilPaired(ctx, st.known)
		if err == nil && clients == nil {
			clients, err = servers.Open(ctx, s.Client, vip)
		}
		if err == nil {
			err = s.takePower(ctx, active)
		}
		if err != nil {
			return nil, err
		}
		alive, err := clients.Check(ctx, lostAfter)
		if err == nil && (!alive || i == n) {
			sum, err = clients.Close(ctx, lostAfter, sum)
			clients = nil
		}
		if err = errors.Join(err, active.powerOn()); err != nil {
			return nil, err
		}
		fmt.Fprintf(errOut, "%s: power loss %d of %d, at %s; all connections live: %v\n", st.name, i, n, active.name, alive)
	}
	return sum, nil
}

// untilPaired waits until the site serves and its backup can take over, and for at least the time warm. It returns the
// active balancer.
func (s *testbed) untilPaired(ctx context.Context, warm time.Duration) (active *node, err error) {
	began := time.Now()
	reached, err := s.wait(ctx, 0, startMax, func() bool { return s.stack.peer || s.lbs[0].canServe() && s.lbs[1].canServe() })
	if reached {
		reached, err = s.wait(ctx, warm, startMax, func() bool {
			active = s.active()
			return active != nil && (s.stack.home == "" || active.name == s.stack.home) && s.calm()
		})
	}
	if err == nil && !reached {
		err = fmt.Errorf("the pair is not ready after %v:\n%s\n%s", time.Since(began).Round(time.Second), &s.lbs[0].Log, &s.lbs[1].Log)
	}
	return active, err
}

// canServe reports whether a balancer knows the active one, and has nothing that keeps it from serving.
func (n *node) canServe() bool {
	output, err := n.tandem("status", "--json")
	var st struct {
		Groups []struct {
			Active      string
			CannotServe string `json:"cannot_serve"`
		}
	}
	return err == nil && json.Unmarshal([]byte(output), &st) == nil && len(st.Groups) == 1 && st.Groups[0].Active != "" && st.Groups[0].CannotServe == ""
}

// takePower switches the active balancer off at a random moment, and waits for the other one to own the VIP.
func (s *testbed) takePower(ctx context.Context, active *node) error {
	if err := errors.Join(sleep(ctx, rand.N(phaseMax)), active.PowerOff()); err != nil {
		return err
	}
	moved, err := s.wait(ctx, 0, startMax, func() bool { n := s.active(); return n != nil && n != active })
	if err == nil && !moved {
		err = fmt.Errorf("no balancer has taken the VIP from %s", active.name)
	}
	return err
}

func speedOnce(ctx context.Context, st *stack) (r SpeedResult, err error) {
	r.Stack = st.name
	s, err := newSite(ctx, st)
	if err != nil {
		return r, err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	for _, a := range s.apps {
		for port, serve := range map[uint16]func(net.Listener){bulkPort: serveBulk, greetingPort: serveGreetings} {
			l, err := a.Listen("tcp", netip.AddrPortFrom(netip.IPv4Unspecified(), port))
			if err != nil {
				return r, err
			}
			defer l.Close()
			go serve(l)
		}
	}
	if _, err := s.untilPaired(ctx, 0); err != nil {
		return r, err
	}
	s.Stop() // the observers' load must not count
	if r.UpGbit, r.UpProcessor, err = s.flood(ctx, true, netip.AddrPortFrom(vip, bulkPort)); err != nil {
		return r, err
	}
	if r.DownGbit, r.DownProcessor, err = s.flood(ctx, false, netip.AddrPortFrom(vip, bulkPort)); err != nil {
		return r, err
	}
	r.Connections, r.ConnectionProcessor, r.Failed, err = s.churn(ctx)
	return r, err
}

func serveGreetings(l net.Listener) {
	for {
		c, err := l.Accept()
		if err != nil {
			return
		}
		_, _ = c.Write([]byte{0})
		c.Close()
	}
}

// churn opens connections as fast as it can. One counts when it has brought the app's greeting and its end.
func (s *testbed) churn(ctx context.Context) (perSecond, processorMicros float64, failed int64, err error) {
	// A client that waits in a system call keeps one of Go's processors. The servers would wait for it beside an idle core.
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(runtime.GOMAXPROCS(0) + greetingClients))
	var good, bad atomic.Int64
	var group sync.WaitGroup
	defer group.Wait()
	work, stop := context.WithCancel(ctx)
	defer stop()
	for range greetingClients {
		group.Go(func() {
			entered := s.Client.Do(func() error {
				for work.Err() == nil {
					if greeted() {
						good.Add(1)
					} else {
						bad.Add(1)
					}
				}
				return nil
			})
			if entered != nil {
				bad.Add(1)
			}
		})
	}
	if err := sleep(ctx, bulkWarm); err != nil {
		return 0, 0, 0, err
	}
	at, before, busy := time.Now(), good.Load(), machineTime()
	if err := sleep(ctx, bulkFor); err != nil {
		return 0, 0, 0, err
	}
	n := float64(good.Load() - before)
	if n == 0 {
		return 0, 0, 0, errors.New("no connection has succeeded")
	}
	return n / time.Since(at).Seconds(), float64((machineTime() - busy).Microseconds()) / n, bad.Load(), nil
}

// greeted makes one connection from the namespace of its thread. It uses plain system calls, since a client with package
// net would cost more than the balancer. It allows less time than TCP waits before it repeats a SYN, so that a lost one
// counts as a failure.
func greeted() bool {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return false
	}
	defer unix.Close(fd)
	limit := unix.NsecToTimeval(int64(900 * time.Millisecond))
	if unix.SetsockoptTimeval(fd, unix.SOL_SOCKET, unix.SO_SNDTIMEO, &limit) != nil || unix.SetsockoptTimeval(fd, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &limit) != nil {
		return false
	}
	for err = unix.EINTR; err == unix.EINTR; {
		err = unix.Connect(fd, &unix.SockaddrInet4{Addr: vip.As4(), Port: greetingPort})
	}
	if err != nil {
		return false
	}
	for total, buf := 0, [2]byte{}; ; {
		switch n, err := unix.Read(fd, buf[:]); {
		case err == unix.EINTR:
		case err != nil || n == 0:
			return err == nil && total == 1
		default:
			total += n
		}
	}
}
