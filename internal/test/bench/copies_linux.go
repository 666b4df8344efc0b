package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"syscall"
	"text/tabwriter"
	"time"

	"golang.org/x/sys/unix"
)

const (
	copiedConnections = 100_000
	// The connections go to several ports, since the client has only one address.
	copiedPorts     = 4
	firstCopiedPort = 83
	// heldEvery says which connections stay open at both ends, to show that they survive. The sockets of the others are
	// given up without a packet, so the balancers cannot tell the difference.
	heldEvery = 100
	// lateMemory is how long a balancer remembers its worst delay at most.
	lateMemory = 10 * time.Second
)

// A CopiesReport is the result of a run of copies, and the form of its --json.
type CopiesReport struct {
	Report
	Copies []CopiesResult `json:"copies"`
}

// A CopiesResult is one repetition.
type CopiesResult struct {
	Phases []CopiesPhase `json:"phases"`
	Held   int           `json:"held"` // connections on which the server speaks after the active's power loss
	Lost   int           `json:"lost"`
}

// A CopiesPhase ends when the standby says that it has a copy of every connection.
type CopiesPhase struct {
	Name        string  `json:"name"`
	Seconds     float64 `json:"seconds"`
	Copies      int     `json:"copies"`
	IntervalMS  float64 `json:"advert_interval_ms"`
	WorstLateMS float64 `json:"worst_late_ms"` // of the active's adverts, beyond the interval; it may be 10 s older than the phase
	Takeovers   uint64  `json:"takeovers"`
	KeeperCPU   float64 `json:"keepers_cpu_s"` // both together
}

// measureCopies opens many connections through mode = "nat", lets a balancer join, and takes the power of the other.
func measureCopies(ctx context.Context, o options, out, errOut io.Writer) error {
	began := time.Now()
	var ports []uint16
	for i := range uint16(copiedPorts) {
		ports = append(ports, firstCopiedPort+i)
	}
	stacks := natStacks(o, ports, apps[:1])
	report := CopiesReport{Began: began.UTC(), Results: []Result{}}
	for range o.n {
		r, err := copiesOnce(ctx, stacks[0])
		if err != nil {
			return err
		}
		fmt.Fprintf(errOut, "%+v\n", r)
		report.Copies = append(report.Copies, r)
	}
	report.about(options{tandem: o.tandem}, stacks)
	report.Took, report.Load = time.Since(began).Seconds(), loadAverages()
	if o.json {
		return writeJSON(out, report)
	}
	t := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "phase\ts\tcopies\tlatest advert, ms late (interval)\ttakeovers\tprocessor of both keepers, s")
	for _, r := range report.Copies {
		for _, p := range r.Phases {
			fmt.Fprintf(t, "%s\t%.1f\t%d\t%.1f (%.0f)\t%d\t%.2f\n", p.Name, p.Seconds, p.Copies, p.WorstLateMS, p.IntervalMS, p.Takeovers, p.KeeperCPU)
		}
	}
	for _, r := range report.Copies {
		fmt.Fprintf(t, "lost with the active: %d of the %d connections that were tried\n", r.Lost, r.Held)
	}
	return t.Flush()
}

func copiesOnce(ctx context.Context, st *stack) (r CopiesResult, err error) {
	s, err := newSite(ctx, st)
	if err != nil {
		return r, err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	active, err := s.untilPaired(ctx, 0)
	if err != nil {
		return r, err
	}
	standby := s.lbs[0]
	if standby == active {
		standby = s.lbs[1]
	}
	s.Stop() // the observers' connections must not count
	if err := sleep(ctx, lateMemory); err != nil {
		return r, err
	}
	var held []heldConnection
	defer func() {
		for _, h := range held {
			h.client.Close()
			h.server.Close()
		}
	}()
	for _, p := range []struct {
		name   string
		copies int
		do     func() error
	}{
		{"nothing happens", 0, func() error { return sleep(ctx, 2*time.Second) }},
		{"the connections are opened", copiedConnections, func() (err error) { held, err = s.openCopied(ctx); return err }},
		{"the standby boots", copiedConnections, func() error { return errors.Join(standby.PowerOff(), standby.powerOn()) }},
	} {
		phase, err := watchCopies(ctx, active, standby, p.copies, p.do)
		if err != nil {
			return r, fmt.Errorf("%s: %w", p.name, err)
		}
		phase.Name = p.name
		r.Phases = append(r.Phases, phase)
	}
	if err := active.PowerOff(); err != nil {
		return r, err
	}
	r.Held, r.Lost = len(held), countLost(held)
	return r, nil
}

// copyStatus is a part of a balancer's status.
type copyStatus struct {
	Interval time.Duration `json:"advert_interval"`
	Adverts  struct {
		WorstLate time.Duration `json:"worst_late"`
	}
	Processes []struct { // the keeper is the first
		Since time.Time
		CPU   time.Duration
	}
	Groups []struct {
		Epoch       uint64
		CannotServe string `json:"cannot_serve"`
		Copies      struct {
			InStep  bool `json:"in_step"`
			Entries int
		}
	}
}

func (n *node) copyStatus() (st copyStatus, err error) {
	output, err := n.tandem("status", "--json")
	if err == nil {
		err = json.Unmarshal([]byte(output), &st)
	}
	if err == nil && (len(st.Groups) != 1 || len(st.Processes) == 0) {
		err = fmt.Errorf("the keeper of %s has not reported", n.name)
	}
	return st, err
}

// watchCopies calls do, and watches both balancers until it has returned and the standby is ready with these copies.
func watchCopies(ctx context.Context, active, standby *node, copies int, do func() error) (p CopiesPhase, err error) {
	first, err := active.copyStatus()
	if err != nil {
		return p, err
	}
	before, err := standby.copyStatus()
	if err != nil {
		return p, err
	}
	began, done := time.Now(), make(chan error, 1)
	go func() { done <- do() }()
	for ended := false; ; {
		if !ended {
			select {
			case err = <-done:
				ended = true
			case <-time.After(2 * time.Second):
			}
		}
		now, statusErr := active.copyStatus()
		p.WorstLateMS = max(p.WorstLateMS, millis(now.Adverts.WorstLate))
		if !ended {
			continue
		}
		if err = errors.Join(err, statusErr, sleep(ctx, 100*time.Millisecond)); err != nil {
			return p, err
		}
		st, err := standby.copyStatus()
		if err == nil && st.Groups[0].CannotServe == "" && st.Groups[0].Copies.InStep && st.Groups[0].Copies.Entries >= copies {
			p.Seconds, p.Copies, p.IntervalMS = time.Since(began).Seconds(), st.Groups[0].Copies.Entries, millis(now.Interval)
			break
		}
		if time.Since(began) > 2*startMax {
			return p, fmt.Errorf("the standby is not ready: %+v, %v", st, err)
		}
	}
	if err := sleep(ctx, time.Second); err != nil { // a keeper reports that often
		return p, err
	}
	last, err := active.copyStatus()
	after, err2 := standby.copyStatus()
	if err := errors.Join(err, err2); err != nil {
		return p, err
	}
	used := last.Processes[0].CPU - first.Processes[0].CPU + after.Processes[0].CPU
	if after.Processes[0].Since.Equal(before.Processes[0].Since) {
		used -= before.Processes[0].CPU
	}
	p.WorstLateMS, p.KeeperCPU = max(p.WorstLateMS, millis(last.Adverts.WorstLate)), used.Seconds()
	p.Takeovers = max(last.Groups[0].Epoch, after.Groups[0].Epoch) - first.Groups[0].Epoch
	return p, nil
}

type heldConnection struct{ client, server net.Conn }

// openCopied opens the connections one after the other, and returns those that are held.
func (s *testbed) openCopied(ctx context.Context) (held []heldConnection, err error) {
	for port := uint16(firstCopiedPort); port < firstCopiedPort+copiedPorts; port++ {
		l, err := s.apps[0].Listen("tcp", netip.AddrPortFrom(netip.IPv4Unspecified(), port))
		if err != nil {
			return held, err
		}
		err = s.Client.Do(func() error {
			for i := range copiedConnections / copiedPorts {
				// The kernel would choose the ports of abandoned sockets again.
				from := &net.TCPAddr{Port: 2000 + i}
				d := net.Dialer{LocalAddr: from, KeepAlive: -1, Timeout: startMax, Control: reuseAddr}
				client, err := d.DialContext(ctx, "tcp4", netip.AddrPortFrom(vip, port).String())
				if err != nil {
					return err
				}
				server, err := l.Accept()
				if err != nil {
					return errors.Join(err, client.Close())
				}
				if i%heldEvery == 0 {
					held = append(held, heldConnection{client, server})
				} else if err := errors.Join(abandon(client), abandon(server)); err != nil {
					return err
				}
			}
			return nil
		})
		if err = errors.Join(err, l.Close()); err != nil {
			return held, err
		}
	}
	return held, nil
}

// reuseAddr lets a socket have the port of a held one, for another destination.
func reuseAddr(_, _ string, raw syscall.RawConn) error {
	return setOption(raw, unix.SOL_SOCKET, unix.SO_REUSEADDR)
}

func setOption(raw syscall.RawConn, level, option int) (err error) {
	failed := raw.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), level, option, 1) })
	return errors.Join(err, failed)
}

// abandon closes a socket without telling the other end.
func abandon(c net.Conn) error {
	raw, err := c.(*net.TCPConn).SyscallConn()
	if err == nil {
		err = setOption(raw, unix.IPPROTO_TCP, unix.TCP_REPAIR)
	}
	return errors.Join(err, c.Close())
}

// countLost makes the server speak on each connection. Without a copy, nothing of that reaches the client.
func countLost(held []heldConnection) (lost int) {
	for _, h := range held {
		_, _ = h.server.Write([]byte{1}) // a failure shows at the client
	}
	end := time.Now().Add(holdMax)
	for _, h := range held {
		_ = h.client.SetReadDeadline(time.Now().Add(max(time.Until(end), 10*time.Millisecond)))
		if _, err := h.client.Read([]byte{0}); err != nil {
			lost++
		}
	}
	return lost
}
