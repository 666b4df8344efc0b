package demo

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/netip"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/lab/client"
	"github.com/tandem-lb/tandem/internal/lab/site"
	"github.com/tandem-lb/tandem/internal/tools/color"
	"github.com/tandem-lb/tandem/internal/tools/minilb"
)

// LoopbackReport is what --json prints for the loopback demo. It has no field of [Report] at its top, so no script
// takes it for a result of the full demo.
type LoopbackReport struct {
	Loopback Failover `json:"loopback"`
}

// Failover is what the client saw when the active balancer was killed. The fields mean the same as in [Fault].
type Failover struct {
	OutageMS     int64  `json:"outage_ms"`
	Requests     int    `json:"requests"`
	Failed       int    `json:"failed"`
	ActiveBefore string `json:"active_before"`
	ActiveAfter  string `json:"active_after"`
}

const loopbackIntro = `
This is the loopback demo: no address moves by netlink or ARP in it.
Two processes run Tandem's gossip, election and proxy, and the elected one
listens at the shared address. A client opens a connection every 2 ms.
`

// RunOnLoopback shows one failover on a machine that allows no lab, for the given reason. It needs no rights. It fails
// unless the other balancer takes over, but judges no time. All that it has started has ended when it returns.
func RunOnLoopback(ctx context.Context, opt Options, why *lab.Problem, out, errOut io.Writer) error {
	runtime.LockOSThread() // the kernel kills the processes when the thread that has started them ends
	defer runtime.UnlockOSThread()
	human := out
	if opt.JSON {
		human = errOut
	}
	v := view{w: human, ink: color.To(human)}
	v.line(loopbackIntro)
	l := &loopback{view: v, exe: cmp.Or(opt.Exe, "/proc/self/exe"), log: client.NewLog(time.Now())}
	f, err := l.run(ctx)
	if ctx.Err() != nil {
		return errors.New("interrupted; all that was started has ended")
	}
	if err != nil {
		fmt.Fprintf(errOut, "--- the last lines of the processes:\n%s\n", strings.Join(l.output.Last(explainLines), "\n"))
		return err
	}
	v.line("\n%s", v.ink.Bold(fmt.Sprintf("%-15s %9s %9s %7s   %s", "fault", "outage", "requests", "failed", "active")))
	v.line("%-15s %6d ms %9d %7d   %s -> %s", "kill", f.OutageMS, f.Requests, f.Failed, f.ActiveBefore, f.ActiveAfter)
	v.busy(punctualityOf(l.log.Requests(), client.Window{To: l.log.Now()}))
	v.line("\n%s\n", v.ink.Green("ok on loopback: "+f.ActiveAfter+" took over"))
	v.line("The full demo moves a real VIP between network namespaces.")
	v.line("It cannot run here: %s.\nTo get it: %s", why.Cause, why.Remedy)
	if opt.JSON {
		return json.NewEncoder(out).Encode(LoopbackReport{f})
	}
	return nil
}

// loopback is one run of the loopback demo.
type loopback struct {
	view   view
	exe    string
	log    *client.Log
	output site.Tail // of all processes

	running sync.WaitGroup
	giveUp  context.CancelCauseFunc
}

func (l *loopback) run(ctx context.Context) (Failover, error) {
	defer l.running.Wait()
	ctx, l.giveUp = context.WithCancelCause(ctx)
	defer l.giveUp(nil)

	// All sockets have one port, at different addresses. While this listener has it, no other demo gets it.
	reserved, err := net.Listen("tcp4", "127.0.42.1:0")
	if err != nil {
		return Failover{}, err
	}
	defer reserved.Close()
	port := reserved.Addr().(*net.TCPAddr).AddrPort().Port()
	at := func(host int) netip.AddrPort {
		return netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 42, byte(host)}), port)
	}
	shared, seeds := at(42), at(11).String()+","+at(12).String()

	kill := map[string]func(){}
	for i, lb := range balancers {
		kill[lb.name] = l.start(ctx, "demo-balancer %s %v %s %v", lb.name, at(11+i), seeds, shared)
	}
	for i, app := range apps {
		l.start(ctx, "webapp --name %s --listen %v", app.name, at(21+i))
		l.start(ctx, "agent --name %s --pool %s --addr %v --port %d --gossip %v --join %s",
			app.name, minilb.Pool, at(21+i).Addr(), port, at(31+i), seeds)
	}
	load, err := client.New(client.Config{Target: shared, NameHeader: balancerHeader}, l.log)
	if err != nil {
		return Failover{}, err
	}
	l.running.Go(func() { l.giveUp(load.Run(ctx)) })
	l.view.progress(l.log.Now(), "started: %d balancers for http://%v, %d apps with agents", len(balancers), shared, len(apps))
	return l.failOver(ctx, kill)
}

// start runs tandem until ctx ends or kill is called. Any other end of it ends the demo.
func (l *loopback) start(ctx context.Context, format string, args ...any) (kill func()) {
	ctx, kill = context.WithCancel(ctx)
	cmd := exec.CommandContext(ctx, l.exe, strings.Fields(fmt.Sprintf(format, args...))...)
	cmd.Args[0], cmd.Stdout, cmd.Stderr = "tandem", &l.output, &l.output
	cmd.Env = append(cmd.Environ(), "STATE_DIRECTORY=") // the demo leaves nothing behind
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: true}
	if err := cmd.Start(); err != nil {
		l.giveUp(err)
		return kill
	}
	l.running.Go(func() {
		if cmd.Wait(); ctx.Err() == nil {
			l.giveUp(fmt.Errorf("tandem %s ended unexpectedly: %v", cmd.Args[1], cmd.ProcessState))
		}
	})
	return kill
}

// failOver waits until the site serves, kills the active balancer, and measures what that costs the client.
func (l *loopback) failOver(ctx context.Context, kill map[string]func()) (f Failover, err error) {
	if _, err = l.untilCalm(ctx, 0, func(client.Window, client.Tally) {}); err != nil {
		return f, fmt.Errorf("the site did not come up: %w", err)
	}
	if f.ActiveBefore, err = l.untilCalm(ctx, warmUp, l.live); err != nil {
		return f, err
	}
	killed := l.log.Now()
	l.view.fault(killed, "kill", "SIGKILL to "+f.ActiveBefore+", the active balancer")
	kill[f.ActiveBefore]()
	if f.ActiveAfter, err = l.untilCalm(ctx, windowMin, l.live); err != nil {
		return f, fmt.Errorf("no balancer took over: %w", err)
	}
	w, requests := client.Window{From: killed, To: l.log.Now()}, l.log.Requests()
	count := client.Count(requests, w)
	f.Requests, f.Failed = count.Requests, count.Failed
	f.OutageMS = millis(client.Outage(requests, w, l.log.Settled()).Length())
	return f, nil
}

// untilCalm shows each second, until atLeast has passed and one balancer has served all requests of a second. It
// returns that balancer.
func (l *loopback) untilCalm(ctx context.Context, atLeast time.Duration, show func(client.Window, client.Tally)) (string, error) {
	begun := l.log.Now()
	for w := (client.Window{To: begun}); w.To-begun < busyMax; {
		select {
		case <-ctx.Done():
			return "", context.Cause(ctx)
		case <-time.After(time.Second):
		}
		w = client.Window{From: w.To, To: l.log.Now()}
		count := client.Count(l.log.Since(w.From), w)
		show(w, count)
		if w.To-begun >= atLeast && count.Failed == 0 && len(count.From) == 1 {
			return answering(count), nil
		}
	}
	return "", fmt.Errorf("requests still failed after %v", busyMax)
}

func (l *loopback) live(w client.Window, count client.Tally) {
	rate := float64(count.Requests) / (w.To - w.From).Seconds()
	l.view.progress(w.To, "%5.0f req/s  %4d failed   answered by %s", rate, count.Failed, answering(count))
}

// answering names the balancers from which good answers came.
func answering(count client.Tally) string {
	return cmp.Or(strings.Join(slices.Sorted(maps.Keys(count.From)), " and "), "nobody")
}
