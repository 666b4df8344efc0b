package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"sync"
	"text/tabwriter"
	"time"
)

// The keptClients are clients with kept connections. They have many addresses, so that a pair can share them.
const (
	keptClients     = 40
	keptClientHosts = 20
	keptClientPause = 20 * time.Millisecond // between a response and the next request
	keptClientWork  = 5 * time.Second       // in which the processor time is measured
	keptClientAfter = 5 * time.Second       // after the power loss; a guest without a response for this long is lost
)

// A SpreadReport is the result of a run of spread, and the form of its --json.
type SpreadReport struct {
	Report
	Spread []SpreadResult `json:"spread"`
}

// A SpreadResult has the cost of the guests' requests for a pair, and the guests that were lost with one of its
// nodes.
type SpreadResult struct {
	Stack   string  `json:"stack"`
	Lost    string  `json:"lost"`      // which node lost its power: active or other
	Active  float64 `json:"active_us"` // processor time of the active node's processes for each request, in µs
	Other   float64 `json:"other_us"`
	Guests  int     `json:"guests"`
	Broken  int     `json:"broken"`   // guests whose connection was lost
	StallMS float64 `json:"stall_ms"` // longest wait of the guests whose connection lived on
}

const spreadName = "tandem-spread"

// spreadStack is Tandem with spread = true.
func spreadStack() *stack {
	st := tandem(0)
	st.name = spreadName
	st.balancer = func(i int) ([]unit, error) {
		file := filepath.Join(os.Getenv(workVar), "spread-"+balancers[i].name+".toml")
		text := fmt.Sprintf("[cluster]\njoin = [%q, %q]\n[[vip]]\naddress = %q\nspread = true\n[[frontend]]\nlisten = \":%d\"\npool = \"web\"\n[pool.web]\n",
			balancers[0].addr.Addr(), balancers[1].addr.Addr(), vip, sitePort)
		return []unit{{path: tandemPath(), args: []string{"lb", "--config", file}}}, os.WriteFile(file, []byte(text), 0o600)
	}
	return st
}

// measureSpread cuts the power of either node of each stack, n times.
func measureSpread(ctx context.Context, o options, out, errOut io.Writer) error {
	began := time.Now()
	all := options{peers: o.peers, adverts: []time.Duration{0}, tandem: o.tandem, spread: true}
	stacks := stacksFor(all, errOut)
	report := SpreadReport{Began: began.UTC(), Results: []Result{}}
	for range o.n {
		for _, lost := range []string{"active", "other"} {
			for _, st := range stacks {
				r, err := spreadOnce(ctx, st, lost)
				if err != nil {
					return fmt.Errorf("%s, the %s is lost: %w", st.name, lost, err)
				}
				fmt.Fprintf(errOut, "%+v\n", r)
				report.Spread = append(report.Spread, r)
			}
		}
	}
	report.about(all, stacks)
	report.Took, report.Load = time.Since(began).Seconds(), loadAverages()
	if o.json {
		return writeJSON(out, report)
	}
	t := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "stack\tloses its power\tprocessor for a request, µs: active\tother\tconnections lost\tlongest wait of the others, ms")
	for _, r := range report.Spread {
		fmt.Fprintf(t, "%s\t%s\t%.0f\t%.0f\t%d of %d\t%.0f\n", r.Stack, r.Lost, r.Active, r.Other, r.Broken, r.Guests, r.StallMS)
	}
	return t.Flush()
}

func spreadOnce(ctx context.Context, st *stack, lost string) (r SpreadResult, err error) {
	r = SpreadResult{Stack: st.name, Lost: lost, Guests: keptClients}
	s, err := newSite(ctx, st)
	if err != nil {
		return r, err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	if err := s.serve(ctx, max(warmUpTime, st.start), s.lbs...); err != nil {
		return r, err
	}
	active := s.active()
	if active == nil {
		return r, errors.New("not one node is active")
	}
	other := s.lbs[0]
	if other == active {
		other = s.lbs[1]
	}
	if reached, err := s.wait(ctx, 0, startMax, func() bool { return st.name != spreadName || active.shares() }); err != nil || !reached {
		return r, errors.Join(err, errors.New("the connections are not shared"))
	}
	s.Stop() // the other observers' load must not count
	all, leave, err := s.connectKeptClients(ctx)
	if err != nil {
		return r, err
	}
	defer leave()
	requests, a, b := totalResponses(all), active.processorTime(), other.processorTime()
	if err := sleep(ctx, keptClientWork); err != nil {
		return r, err
	}
	requests = totalResponses(all) - requests
	r.Active = (active.processorTime() - a).Seconds() * 1e6 / float64(requests)
	r.Other = (other.processorTime() - b).Seconds() * 1e6 / float64(requests)

	gone := map[string]*node{"active": active, "other": other}[lost]
	r.Broken, r.StallMS, err = lose(ctx, gone, all)
	return r, err
}

// lose cuts a node's power. It returns how many guests have lost their connection, and the longest wait of the
// others.
func lose(ctx context.Context, gone *node, all []*keptClient) (broken int, stallMS float64, err error) {
	for _, g := range all {
		g.resetLongest()
	}
	if err := gone.PowerOff(); err != nil {
		return 0, 0, err
	}
	if err := sleep(ctx, keptClientAfter); err != nil {
		return 0, 0, err
	}
	for _, g := range all {
		wait, lost := g.outcome()
		if lost {
			broken++
		} else {
			stallMS = max(stallMS, millis(wait))
		}
	}
	return broken, stallMS, nil
}

// shares reports whether both balancers get new connections.
func (n *node) shares() bool {
	output, err := n.tandem("status", "--json")
	var st struct {
		Groups []struct{ Spread struct{ On bool } }
	}
	return err == nil && json.Unmarshal([]byte(output), &st) == nil && len(st.Groups) == 1 && st.Groups[0].Spread.On
}

// processorTime returns the processor time of all processes of a node so far.
func (n *node) processorTime() (sum time.Duration) {
	all, err := n.Processes()
	if err != nil {
		return 0
	}
	for _, p := range all {
		sum += processTime(p.PID)
	}
	return sum
}

// keptClient is one client with a kept connection.
type keptClient struct {
	conn net.Conn

	mu        sync.Mutex // protects what follows
	responses int
	since     time.Time     // when the current request began, or the last response came
	longest   time.Duration // wait for a response
	broken    bool
}

// connectKeptClients connects the guests, a few from each of their hosts. They send requests until leave is called. invite
// returns after a second.
func (s *testbed) connectKeptClients(ctx context.Context) (all []*keptClient, leave func(), err error) {
	if all, err = s.connect(); err != nil {
		return nil, nil, err
	}
	work, stop := context.WithCancel(ctx)
	var group sync.WaitGroup
	for _, g := range all {
		group.Go(func() { g.run(work) })
	}
	leave = func() { stop(); group.Wait() }
	if err = sleep(ctx, time.Second); err != nil {
		leave()
	}
	return all, leave, err
}

func (s *testbed) connect() (all []*keptClient, err error) {
	for i := range keptClientHosts {
		h, err := s.Lab.Host(fmt.Sprint("guest", i), netip.PrefixFrom(netip.AddrFrom4([4]byte{192, 168, 42, byte(110 + i)}), 24))
		if err != nil {
			return nil, err
		}
		for range keptClients / keptClientHosts {
			ctx, cancel := context.WithTimeout(context.Background(), keptClientAfter)
			c, err := h.Dial(ctx, "tcp", netip.AddrPortFrom(vip, sitePort))
			cancel()
			if err != nil {
				return nil, err
			}
			all = append(all, &keptClient{conn: c})
		}
	}
	return all, nil
}

// run sends requests until ctx ends or the connection does.
func (g *keptClient) run(ctx context.Context) {
	defer g.conn.Close()
	defer context.AfterFunc(ctx, func() { g.conn.Close() })()
	in := bufio.NewReader(g.conn)
	for sleep(ctx, keptClientPause) == nil {
		g.begin()
		_, err := fmt.Fprintf(g.conn, "GET / HTTP/1.1\r\nHost: %v\r\n\r\n", vip)
		var resp *http.Response
		if err == nil {
			resp, err = http.ReadResponse(in, nil)
		}
		if err == nil {
			_, err = io.Copy(io.Discard, resp.Body)
		}
		if g.end(err); err != nil {
			return
		}
	}
}

func (g *keptClient) begin() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.since = time.Now()
}

func (g *keptClient) end(err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.longest = max(g.longest, time.Since(g.since))
	g.since = time.Time{}
	g.responses++
	g.broken = err != nil
}

// resetLongest sets the longest wait back to zero.
func (g *keptClient) resetLongest() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.longest = 0
}

// outcome returns how long the guest has waited, and whether its connection is lost.
func (g *keptClient) outcome() (longest time.Duration, broken bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.longest, g.broken || !g.since.IsZero() && time.Since(g.since) > keptClientAfter/2
}

func totalResponses(all []*keptClient) (sum int) {
	for _, g := range all {
		g.mu.Lock()
		sum += g.responses
		g.mu.Unlock()
	}
	return sum
}
