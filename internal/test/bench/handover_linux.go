package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/tandem-lb/tandem/internal/lab/client"
	"github.com/tandem-lb/tandem/internal/lab/owners"
	"github.com/tandem-lb/tandem/internal/lab/site"
)

// handovers runs every scenario on every stack that supports it, n times. It prints the report, even of a run
// that was interrupted.
func handovers(ctx context.Context, o options, out, errOut io.Writer) error {
	if err := installNext(); err != nil {
		return err
	}
	began := time.Now()
	report := HandoverReport{Began: began.UTC(), Results: []Result{}, Handovers: []HandoverResult{}}
	stacks := []string{"tandem"}
	if len(o.peers) > 0 {
		stacks = append(stacks, "keepalived")
	}
	var seen []*stack
	for _, name := range o.scenarios {
		for i := range o.n {
			for _, kind := range stacks {
				do, st := planned(kind, name)
				if do == nil || ctx.Err() != nil {
					continue
				}
				seen = append(seen, st)
				r := runSwitch(ctx, o, st, name, do, logFile(o, repetition{name, st.name, i}))
				fmt.Fprintf(errOut, "%s %s, %s: %d moves, lost %d %s\n%v\n", time.Now().Format(time.TimeOnly), name, st.name, r.Moves, r.lost(), r.Error, r.Crowd.Errors)
				report.Handovers = append(report.Handovers, r)
			}
		}
	}
	report.about(options{tandem: o.tandem}, seen)
	report.Took, report.Load = time.Since(began).Seconds(), loadAverages()
	if o.json {
		return errors.Join(ctx.Err(), writeJSON(out, report))
	}
	return errors.Join(ctx.Err(), report.writeMarkdown(out))
}

// runSwitch carries out one scenario on a fresh site, under the full load.
func runSwitch(ctx context.Context, o options, st *stack, name string, do func(*handoverRun) error, logTo string) (r HandoverResult) {
	r = HandoverResult{Scenario: name, Stack: st.name}
	s, err := newSite(ctx, st)
	if err != nil {
		r.Error = err.Error()
		return r
	}
	p := &handoverRun{testbed: s, o: o, r: &r, ctx: ctx}
	err = s.serve(ctx, max(time.Second, st.start), s.lbs...)
	if err == nil {
		err = p.underLoad(name, do)
	}
	if logTo != "" {
		err = errors.Join(err, s.writeLogs(logTo, Trial{OutageMS: r.OutageMS, Requests: r.Requests, Failed: r.Failed, Calm: true}, []timestamp{p.gapAt}))
	}
	if err = errors.Join(err, s.Close()); err != nil {
		r.Error = err.Error()
	}
	return r
}

// A handoverRun orders planned switches on a site and notes what they cost.
type handoverRun struct {
	*testbed
	o       options
	r       *HandoverResult
	ctx     context.Context
	movedAt time.Duration // when the last move was seen, to 1 ms
	gapAt   timestamp     // when the longest gap began
}

// streamDuration is how long a stream and an upload last if a node must end. It is longer than any move and shorter than
// any drain.
const streamDuration = 5 * time.Second

// underLoad runs do while all clients are at work, and counts.
func (p *handoverRun) underLoad(name string, do func(*handoverRun) error) error {
	cfg := client.CrowdConfig{
		Target: netip.AddrPortFrom(vip, sitePort), Dial: p.Client.Dial,
		Slow: 20, Keep: 10, Streams: 20, Uploads: 1, StreamLife: streamDuration, UploadLife: streamDuration,
	}
	switch name {
	case "handovers":
		cfg.StreamLife, cfg.UploadLife = 0, 0
	case crashName: // it has clients of its own, and breaks the connections of all others
		return p.underRequests(do)
	}
	crowd, err := client.NewCrowd(cfg)
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancel(p.ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		crowd.Run(ctx)
	}()
	err = p.underRequests(func(p *handoverRun) error {
		defer func() {
			stop()
			<-done
		}()
		return errors.Join(p.rest(4*time.Second), do(p)) // by then, each slow request has begun
	})
	p.r.Crowd = crowd.Report()
	return err
}

// underRequests counts the results of requests on new connections while do runs.
func (p *handoverRun) underRequests(do func(*handoverRun) error) error {
	from := p.Log.Now()
	err := do(p)
	end := p.Log.Now()
	if _, serr := p.wait(p.ctx, 0, calmTimeout, func() bool { return p.Log.Settled() >= end }); serr != nil {
		return errors.Join(err, serr)
	}
	tally := client.Count(p.Log.Requests(), client.Window{From: from, To: end})
	p.r.Requests, p.r.Failed, p.r.Kinds = tally.Requests, tally.Failed, map[string]int{}
	for kind, n := range tally.Kinds {
		p.r.Kinds[string(kind)] = n
	}
	gap := client.Outage(p.Log.Requests(), client.Window{From: from, To: end}, p.Log.Settled())
	p.r.OutageMS, p.gapAt = millis(gap.Length()), timestamp{"the longest gap begins", gap.From, time.Now().Add(gap.From - p.Log.Now())}
	p.r.Two = millis(p.Owners.Report(owners.Window{From: from, To: end}).Two)
	p.r.TookS = seconds(end - from)
	return err
}

// moved gives an order, and notes how long it took until the other node answered on the wire.
func (p *handoverRun) moved(order func(from *node) error) error {
	from, err := p.onlyActive()
	if err != nil {
		return err
	}
	return p.movedTo(p.other(from), func() error { return order(from) })
}

// onlyActive waits until exactly one node is active. On a busy machine, a late answer can look as if there was
// none.
func (p *handoverRun) onlyActive() (n *node, err error) {
	err = p.until("one node is active", func() bool { n = p.active(); return n != nil })
	return n, err
}

// movedTo is moved for a known new owner.
func (p *handoverRun) movedTo(to *node, order func() error) error {
	begun := p.Log.Now()
	ordered := make(chan error, 1)
	go func() { ordered <- order() }()
	reached, err := p.wait(p.ctx, 0, moveMax, func() bool {
		owns, _ := p.Owners.Owned(to.name, owners.Window{From: begun, To: p.Log.Now()})
		return owns
	})
	p.movedAt = p.owned(to, begun)
	took := p.movedAt - begun
	if err = errors.Join(err, <-ordered); err != nil {
		return err
	}
	if !reached {
		return fmt.Errorf("%s did not answer for the VIP within %v", to.name, moveMax)
	}
	p.r.Moves++
	p.r.MovesMS = append(p.r.MovesMS, millis(took))
	return p.until("sole owner", func() bool { return p.active() == to })
}

// owned returns when a node first answered for the VIP after since, or the present time if it has not.
func (p *handoverRun) owned(n *node, since time.Duration) time.Duration {
	now := p.Log.Now()
	for t := since; t < now; t += time.Millisecond {
		if owns, _ := p.Owners.Owned(n.name, owners.Window{From: since, To: t}); owns {
			return t
		}
	}
	return now
}

// moveMax bounds the time of one move.
const moveMax = 30 * time.Second

// until waits for a condition. It returns an error if this takes longer than moveMax.
func (p *handoverRun) until(what string, cond func() bool) error {
	reached, err := p.wait(p.ctx, 0, moveMax, cond)
	if err == nil && !reached {
		err = fmt.Errorf("waited %v in vain for: %s", moveMax, what)
	}
	return err
}

func (p *handoverRun) rest(d time.Duration) error {
	_, err := p.wait(p.ctx, d, d, func() bool { return true })
	return err
}

func (p *handoverRun) other(n *node) *node { return p.lbs[1-slices.Index(p.lbs, n)] }

// planned returns how a product does a planned switch, and a fresh stack for it. do is nil if the product has
// no such switch.
func planned(kind, name string) (do func(*handoverRun) error, st *stack) {
	if kind == "tandem" {
		st = tandem(0)
		do = map[string]func(*handoverRun) error{
			"handovers": tandemMoves, "upgrade": tandemUpgrade, "preempt": tandemPreempt, "reload-proxy": tandemReload, crashName: crash,
		}[name]
		if name == "preempt" {
			st.balancer = preemptConfig
		}
	} else {
		st = keepalived(settings[0])
		do = map[string]func(*handoverRun) error{"handovers": peerMoves, "upgrade": peerUpgrade, crashName: crash}[name]
	}
	st.clientTimeout = 5 * time.Second
	return do, st
}

// movePause is the pause between two moves, in which both nodes get connections.
const movePause = 500 * time.Millisecond

// roundTripTime is enough for keepalived to move the VIP there and back, with HAProxy's soft stop.
const roundTripTime = 24 * time.Second

// keepPace waits after each second move of a comparison, so that both stacks get the same load for the same time.
func (p *handoverRun) keepPace(began time.Duration) error {
	if len(p.o.peers) == 0 || p.r.Moves%2 == 1 {
		return nil
	}
	return p.rest(max(0, began+time.Duration(p.r.Moves/2)*roundTripTime-p.Log.Now()))
}

func tandemMoves(p *handoverRun) error {
	began := p.Log.Now()
	for range p.o.moves {
		err := p.moved(func(from *node) error {
			output, err := from.tandem("handover")
			if err == nil && !strings.Contains(output, "no connection was lost") {
				err = errors.New(output)
			}
			return err
		})
		if err = errors.Join(err, p.rest(movePause), p.keepPace(began)); err != nil {
			return err
		}
	}
	return nil
}

// nextPath is the path of the binary to upgrade to.
func nextPath() string { return tandemPath() + "-next" }

// installNext copies the binary before any client runs, since that keeps a processor busy.
func installNext() error {
	program, err := os.ReadFile(tandemPath())
	if err != nil {
		return err
	}
	return os.WriteFile(nextPath(), program, 0o755)
}

// tandemUpgrade ends each node gracefully, the backup first, and starts it with another binary.
func tandemUpgrade(p *handoverRun) error {
	next := nextPath()
	active, err := p.onlyActive()
	if err != nil {
		return err
	}
	backup := p.other(active)
	if err := errors.Join(backup.stop(), backup.startAs(next), p.untilReady(active, backup)); err != nil {
		return err
	}
	if err := p.movedTo(backup, active.stop); err != nil {
		return err
	}
	return errors.Join(active.startAs(next), p.untilReady(backup, active), p.rest(time.Second))
}

// startAs starts a node's daemons from another path.
func (n *node) startAs(path string) error {
	for _, s := range n.services {
		s.path = path
	}
	return n.start()
}

// untilReady waits until a backup carries requests and the active knows how to hand over to it. A node that has
// just started has no state channel for up to a second, and the status may be just as old. It asks seldom, since each
// question starts a process on the processors that serve the clients.
func (p *handoverRun) untilReady(active, backup *node) error {
	const old = 2 * time.Second
	return p.until(backup.name+" is ready to take over", func() bool {
		var st struct {
			Groups []struct{ State, Lossy string }
		}
		if p.rest(old) != nil || active.query(&st, "status") != nil || len(st.Groups) == 0 {
			return false
		}
		return st.Groups[0].State == "active" && st.Groups[0].Lossy == "" && p.carries(backup)
	})
}

// preemptConfig is Tandem's configuration with the first node preferred.
func preemptConfig(i int) ([]unit, error) {
	file := filepath.Join(os.Getenv(workVar), "preempt-"+balancers[i].name+".toml")
	text := fmt.Sprintf("[node.%s]\npriority = 200\n", balancers[0].name) + pairFile("", "preempt = true")
	return []unit{{path: tandemPath(), args: []string{"lb", "--config", file}}}, os.WriteFile(file, []byte(text), 0o600)
}

// tandemPreempt ends the preferred node gracefully, and starts it again.
func tandemPreempt(p *handoverRun) error {
	home, other := p.lbs[0], p.lbs[1]
	if err := p.until(home.name+" is active", func() bool { return p.active() == home }); err != nil {
		return err
	}
	if err := p.untilReady(home, other); err != nil {
		return err
	}
	if err := p.movedTo(other, home.stop); err != nil {
		return err
	}
	return errors.Join(p.movedTo(home, home.start), p.rest(movePause))
}

func tandemReload(p *handoverRun) error {
	for range p.o.moves {
		n, err := p.onlyActive()
		if err != nil {
			return err
		}
		if _, err := n.tandem("reload", "--proxy"); err != nil {
			return err
		}
		if err := p.rest(movePause); err != nil {
			return err
		}
	}
	return nil
}

// commandMax bounds the time of one command.
const commandMax = time.Minute

// tandem runs one of Tandem's commands on a node, and returns its output.
func (n *node) tandem(args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), commandMax)
	defer cancel()
	return site.Run(ctx, n.Host, tandemPath(), args...)
}

// peerMoves stops the active node gracefully and starts it again. It then takes the VIP back, as keepalived
// does.
func peerMoves(p *handoverRun) error {
	for began := p.Log.Now(); p.r.Moves < p.o.moves; {
		home, other := p.lbs[0], p.lbs[1]
		if err := p.movedTo(other, home.stopGracefully); err != nil {
			return err
		}
		if err := errors.Join(p.rest(movePause), p.movedTo(home, home.start), p.rest(movePause), p.keepPace(began)); err != nil {
			return err
		}
	}
	return nil
}

// peerUpgrade stops and starts one node after the other, the backup first.
func peerUpgrade(p *handoverRun) error {
	home, other := p.lbs[0], p.lbs[1]
	if err := errors.Join(other.stopGracefully(), other.start(), p.until(other.name+" serves", func() bool { return p.carries(other) })); err != nil {
		return err
	}
	if err := p.movedTo(other, home.stopGracefully); err != nil {
		return err
	}
	return errors.Join(p.movedTo(home, home.start), p.rest(time.Second))
}

// softMax is how long HAProxy may keep its connections after its soft stop.
const softMax = 10 * time.Second

// stopGracefully stops a node in the kindest way. keepalived hands the VIP over, then HAProxy finishes its
// connections (SIGUSR1, its soft stop), and only then it is told to end.
func (n *node) stopGracefully() error {
	if err := n.services[0].stop(); err != nil {
		return err
	}
	soft := n.services[1]
	soft.unsupervise()
	if err := soft.proc.Signal(syscall.SIGUSR1); err != nil {
		return err
	}
	select {
	case <-soft.proc.Done():
		return nil
	case <-time.After(softMax):
		return soft.stop()
	}
}

const (
	// warmUpTime is how long the site has been well before a test. A backup that has just met an active waits
	// longer when that one is silent.
	warmUpTime = 5 * time.Second
	// waitingClients is how many clients wait for a slow response when the active loses its power.
	waitingClients = 20
	// syncDelay is how long the peer has to learn about these clients.
	syncDelay = 2 * time.Second
	// waitingMax is how long a client waits before it gives up. HAProxy's usual timeout is longer.
	waitingMax = 15 * time.Second
)

// crash makes clients wait for a response and takes the active's power. It notes when each client has connected
// again and got a response.
func crash(p *handoverRun) error {
	if err := p.rest(warmUpTime); err != nil {
		return err
	}
	active, err := p.onlyActive()
	if err != nil {
		return err
	}
	back := make(chan time.Duration, waitingClients)
	for range waitingClients {
		c, err := p.request("/slow?ms=60000")
		if err != nil {
			return err
		}
		go func() {
			defer c.Close()
			_, err := http.ReadResponse(bufio.NewReader(c), nil)
			var slow net.Error
			if errors.As(err, &slow) && slow.Timeout() {
				back <- 0
				return
			}
			back <- p.reconnect()
		}()
	}
	if err := p.rest(syncDelay); err != nil {
		return err
	}
	if err := p.movedTo(p.other(active), active.PowerOff); err != nil {
		return err
	}
	for range waitingClients {
		if at := <-back; at == 0 {
			p.r.Hung++
		} else {
			p.r.BackMS = append(p.r.BackMS, millis(max(0, at-p.movedAt)))
		}
	}
	return nil
}

// request sends a request on a new connection.
func (p *handoverRun) request(path string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(p.ctx, time.Second)
	defer cancel()
	to := netip.AddrPortFrom(vip, sitePort)
	c, err := p.Client.Dial(ctx, "tcp", to)
	if err != nil {
		return nil, err
	}
	c.SetDeadline(time.Now().Add(waitingMax))
	if _, err := fmt.Fprintf(c, "GET %s HTTP/1.1\r\nHost: %s\r\n\r\n", path, to); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// reconnect connects until a response has come. It returns the time of the response, or 0 if there was none.
func (p *handoverRun) reconnect() time.Duration {
	for end := time.Now().Add(waitingMax); time.Now().Before(end); time.Sleep(time.Millisecond) {
		c, err := p.request("/")
		if err != nil {
			continue
		}
		_, err = http.ReadResponse(bufio.NewReader(c), nil)
		c.Close()
		if err == nil {
			return p.Log.Now()
		}
	}
	return 0
}
