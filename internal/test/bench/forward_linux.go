package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"text/tabwriter"
	"time"
)

// Bulk transfers use a port of their own. This program itself sends and receives on the apps' hosts, because an
// app that speaks HTTP would limit them.
const (
	bulkPort    = 81
	bulkStreams = 4
	bulkWarm    = 300 * time.Millisecond
	bulkFor     = 2 * time.Second
	bulkBuffer  = 1 << 20
)

// A ForwardReport is the result of a run of forward, and the form of its --json.
type ForwardReport struct {
	Report
	Forward []ForwardResult `json:"forward"`
}

// A ForwardResult is the result of connections through a pair that does not look into them.
type ForwardResult struct {
	Stack   string  `json:"stack"`
	Up      Bulk    `json:"up"`   // from the client to the apps
	Down    Bulk    `json:"down"` // from the apps to the client
	Guests  int     `json:"guests"`
	Broken  int     `json:"broken"`   // guests whose connection was lost with the active balancer
	StallMS float64 `json:"stall_ms"` // longest wait of the others
}

// Bulk is a transfer at full speed. The same transfer runs directly to the apps just before, so that a busy
// machine affects both.
type Bulk struct {
	Gbit            float64 `json:"gbit_s"`
	Processor       float64 `json:"cpu_s_gb"` // seconds of processor time of the whole machine for each GB
	DirectGbit      float64 `json:"direct_gbit_s"`
	DirectProcessor float64 `json:"direct_cpu_s_gb"`
}

func (b Bulk) String() string {
	return fmt.Sprintf("%.1f (%.1f)\t%.2f (%.2f)", b.Gbit, b.DirectGbit, b.Processor, b.DirectProcessor)
}

// measureForward makes each stack transfer data, and then takes the active balancer's power, n times.
func measureForward(ctx context.Context, o options, out, errOut io.Writer) error {
	began := time.Now()
	st, err := forwardStack()
	if err != nil {
		return err
	}
	stacks := []*stack{st}
	for _, s := range settings {
		for _, name := range o.peers {
			if name == s.name && (!s.realTime || isRealRoot()) {
				stacks = append(stacks, tcpPeerStack(s))
			}
		}
	}
	report := ForwardReport{Began: began.UTC(), Results: []Result{}}
	if report.Forward, err = inTurns(ctx, o.n, stacks, errOut, forwardOnce); err != nil {
		return err
	}
	report.about(options{tandem: o.tandem}, stacks)
	report.Took, report.Load = time.Since(began).Seconds(), loadAverages()
	if o.json {
		return writeJSON(out, report)
	}
	t := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "stack\tto the apps: Gbit/s (direct)\tprocessor, s/GB (direct)\tfrom them: Gbit/s (direct)\tprocessor, s/GB (direct)\tconnections lost with the active\tlongest wait of the others, ms")
	for _, r := range report.Forward {
		fmt.Fprintf(t, "%s\t%v\t%v\t%d of %d\t%.0f\n", r.Stack, r.Up, r.Down, r.Broken, r.Guests, r.StallMS)
	}
	return t.Flush()
}

// inTurns measures each stack n times, one stack after the other, and prints each result when it has it.
func inTurns[R any](ctx context.Context, n int, stacks []*stack, progress io.Writer, once func(context.Context, *stack) (R, error)) (results []R, err error) {
	for range n {
		for _, st := range stacks {
			r, err := once(ctx, st)
			if err != nil {
				return nil, fmt.Errorf("%s: %w", st.name, err)
			}
			fmt.Fprintf(progress, "%+v\n", r)
			results = append(results, r)
		}
	}
	return results, nil
}

// forwardStack is Tandem with mode = "forward". The agents set the VIP on the apps' hosts.
func forwardStack() (*stack, error) {
	var errs []error
	config := func(name, format string, args ...any) string {
		file := filepath.Join(os.Getenv(workVar), "forward-"+name+".toml")
		errs = append(errs, os.WriteFile(file, fmt.Appendf(nil, "[cluster]\njoin = [%q, %q]\n"+format,
			append([]any{balancers[0].addr.Addr(), balancers[1].addr.Addr()}, args...)...), 0o600))
		return file
	}
	agents, bulk := map[string]string{}, []string{}
	for _, a := range apps {
		bulk = append(bulk, strconv.Quote(a.at(bulkPort)))
		agents[a.name] = config(a.name, `
[agent]
vips = [%q]
[[app]]
pool = "web"
port = %d
process = "app"
[process.app]
command = [%q, "webapp", "--listen", ":%[4]d", "--name", %[6]q]
`, vip, sitePort, tandemPath(), a.name)
	}
	pair := config("pair", `
[[vip]]
address = %q
[[frontend]]
listen = ":%d"
mode = "forward"
protocol = "both"
pool = "web"
[pool.web]
[[frontend]]
listen = ":%d"
mode = "forward"
protocol = "both"
pool = "bulk"
[pool.bulk]
backends = [%s]
`, vip, sitePort, bulkPort, strings.Join(bulk, ", "))
	st := tandem(0)
	st.name = "tandem-forward"
	st.balancer = func(int) ([]unit, error) {
		return []unit{{path: tandemPath(), args: []string{"lb", "--config", pair}}}, nil
	}
	st.app = func(p hostAddr) unit {
		return unit{path: tandemPath(), args: []string{"agent", "--config", agents[p.name]}}
	}
	return st, errors.Join(errs...)
}

const tcpDefaults = "defaults\n\tmode tcp\n\toption splice-auto\n\ttimeout connect 5000\n\ttimeout client 50000\n\ttimeout server 50000\n"

// tcpPeerStack is keepalived with HAProxy in TCP mode, which moves data between sockets without copying it.
func tcpPeerStack(s setting) *stack {
	st := keepalivedWith(s, func(i int) string {
		text := tcpDefaults
		for _, port := range []uint16{sitePort, bulkPort} {
			text += fmt.Sprintf("listen port%d\n\tbind %v:%d transparent\n\tbind %s\n\tbalance roundrobin\n", port, vip, port, balancers[i].at(port))
			for _, a := range apps {
				text += fmt.Sprintf("\tserver %s %s check\n", a.name, a.at(port))
			}
		}
		return text
	})
	st.app = func(p hostAddr) unit {
		return unit{path: tandemPath(), args: []string{"webapp", "--listen", fmt.Sprint(":", sitePort), "--name", p.name}}
	}
	return st
}

func forwardOnce(ctx context.Context, st *stack) (r ForwardResult, err error) {
	r = ForwardResult{Stack: st.name, Guests: keptClients}
	s, err := newSite(ctx, st)
	if err != nil {
		return r, err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	for _, a := range s.apps {
		l, err := a.Listen("tcp", netip.AddrPortFrom(netip.IPv4Unspecified(), bulkPort))
		if err != nil {
			return r, err
		}
		defer l.Close()
		go serveBulk(l)
	}
	if err := s.serve(ctx, max(warmUpTime, st.start)); err != nil {
		return r, err
	}
	active := s.active()
	if active == nil {
		return r, errors.New("not one node is active")
	}
	if reached, err := s.wait(ctx, 0, startMax, func() bool { return st.peer || s.lbs[0].forwardsTo(len(apps)) && s.lbs[1].forwardsTo(len(apps)) }); err != nil || !reached {
		return r, errors.Join(err, errors.New("not both balancers forward to all apps"))
	}
	s.Stop() // the other observers' load must not count
	if r.Up, err = s.transfer(ctx, true); err != nil {
		return r, err
	}
	if r.Down, err = s.transfer(ctx, false); err != nil {
		return r, err
	}
	all, leave, err := s.connectKeptClients(ctx)
	if err != nil {
		return r, err
	}
	defer leave()
	r.Broken, r.StallMS, err = lose(ctx, active, all)
	return r, err
}

// forwardsTo reports whether all forwarded frontends of a balancer have this many backends.
func (n *node) forwardsTo(backends int) bool {
	output, err := n.tandem("status", "--json")
	var st struct {
		Groups []struct {
			Forwards []struct{ Backends map[string]int }
		}
	}
	if err != nil || json.Unmarshal([]byte(output), &st) != nil || len(st.Groups) != 1 || len(st.Groups[0].Forwards) != 2 {
		return false
	}
	for _, f := range st.Groups[0].Forwards {
		if len(f.Backends) != backends {
			return false
		}
	}
	return true
}

// The first byte of a bulk connection says which side sends.
const (
	bulkUp   = 'u'
	bulkDown = 'd'
)

func serveBulk(l net.Listener) {
	for {
		c, err := l.Accept()
		if err != nil {
			return
		}
		go func() {
			defer c.Close()
			buf := make([]byte, bulkBuffer)
			if _, err := io.ReadFull(c, buf[:1]); err != nil {
				return // a check
			}
			move := c.Read
			if buf[0] == bulkDown {
				move = c.Write
			}
			for err == nil {
				_, err = move(buf)
			}
		}()
	}
}

// transfer makes the client move as much data as it can, to the apps or from them.
func (s *testbed) transfer(ctx context.Context, up bool) (b Bulk, err error) {
	var direct []netip.AddrPort
	for _, a := range apps {
		direct = append(direct, netip.AddrPortFrom(a.addr.Addr(), bulkPort))
	}
	if b.DirectGbit, b.DirectProcessor, err = s.flood(ctx, up, direct...); err == nil {
		b.Gbit, b.Processor, err = s.flood(ctx, up, netip.AddrPortFrom(vip, bulkPort))
	}
	return b, err
}

// flood is transfer with a few connections to these addresses, in turn.
func (s *testbed) flood(ctx context.Context, up bool, to ...netip.AddrPort) (gbit, processor float64, err error) {
	var moved atomic.Int64
	var group sync.WaitGroup
	defer group.Wait()
	for i := range bulkStreams {
		c, err := s.Client.Dial(ctx, "tcp", to[i%len(to)])
		if err != nil {
			return 0, 0, err
		}
		defer c.Close()
		who, move := byte(bulkDown), c.Read
		if up {
			who, move = bulkUp, c.Write
		}
		if _, err := c.Write([]byte{who}); err != nil {
			return 0, 0, err
		}
		group.Go(func() {
			buf := make([]byte, bulkBuffer)
			for {
				n, err := move(buf)
				if moved.Add(int64(n)); err != nil {
					return
				}
			}
		})
	}
	if err := sleep(ctx, bulkWarm); err != nil {
		return 0, 0, err
	}
	at, bytes, busy := time.Now(), moved.Load(), machineTime()
	if err := sleep(ctx, bulkFor); err != nil {
		return 0, 0, err
	}
	gb := float64(moved.Load()-bytes) / 1e9
	if gb == 0 {
		return 0, 0, errors.New("no data has passed")
	}
	return 8 * gb / time.Since(at).Seconds(), (machineTime() - busy).Seconds() / gb, nil
}

// machineTime returns how long the machine's processors have worked so far. Forwarding in the kernel belongs to
// no process, so no process's time includes it.
func machineTime() time.Duration {
	text, err := os.ReadFile("/proc/stat")
	if err != nil {
		return 0
	}
	line, _, _ := strings.Cut(string(text), "\n")
	var sum time.Duration
	for i, f := range strings.Fields(line) {
		if n, err := strconv.ParseInt(f, 10, 64); err == nil && i != 4 && i != 5 && i < 8 { // without idle, iowait, and what other fields include
			sum += time.Duration(n) * (time.Second / 100)
		}
	}
	return sum
}
