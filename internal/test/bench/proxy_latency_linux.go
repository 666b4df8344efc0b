package main

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"runtime"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// latencyWarm lets a pair form before requests count. Tandem also collects the garbage of its start within that time.
	latencyWarm = 7 * time.Second
	// maxStep is the longest that one step of a latencyGenerator takes, unless it loses its processor.
	maxStep = 100 * time.Microsecond
)

var errAllLeftOut = errors.New("the generator lost its processor during every request")

// A latencyGenerator measures how long requests take. It is both the clients and the backend, in one thread that never
// sleeps and makes no garbage. Goroutines would not do: their timers are late by ten times as long as a request takes.
type latencyGenerator struct {
	epoll, listener int
	sockets         map[int]*polledSocket
	idle            chan *polledSocket // clients without a request
	origin          time.Time

	now      time.Duration // since origin, after the last step
	due      time.Duration // when the next request is to be sent
	resumed  time.Duration // when the generator last got its processor back
	answered int
	waits    []time.Duration // of the answered requests during which it kept its processor
}

// A polledSocket is a connection of a client or of the backend.
type polledSocket struct {
	fd     int
	client bool
	in     []byte
	due    time.Duration // of a client's request
}

// measureLatency sends the requests of a scenario to a proxy, and answers them at the backend's address. ready must
// return when the proxy serves.
func measureLatency(s scenario, proxy, backend netip.AddrPort, ready func() error, warm, d time.Duration) (t ProxyTrial, err error) {
	g := &latencyGenerator{sockets: map[int]*polledSocket{}, idle: make(chan *polledSocket, s.conns), origin: time.Now()}
	g.waits = make([]time.Duration, 0, int(2*max(warm, d).Seconds()*float64(s.rate)))
	if g.epoll, err = unix.EpollCreate1(unix.EPOLL_CLOEXEC); err != nil {
		return t, err
	}
	defer g.close()
	if err := g.listen(backend); err != nil {
		return t, err
	}
	if err := g.serveDuring(ready); err != nil {
		return t, err
	}
	for range s.conns {
		if err := g.connect(proxy); err != nil {
			return t, err
		}
	}
	for _, length := range []time.Duration{warm, d} {
		if err := g.run(s.rate, length); err != nil {
			return t, err
		}
	}
	t = ProxyTrial{Requests: g.answered, PerS: float64(g.answered) / d.Seconds(), Waits: g.waits}
	if len(g.waits) == 0 {
		return t, errAllLeftOut
	}
	return t, nil
}

func (g *latencyGenerator) close() {
	unix.Close(g.epoll)
	for fd := range g.sockets {
		unix.Close(fd)
	}
}

// add takes over a new socket.
func (g *latencyGenerator) add(fd int, err error) (*polledSocket, error) {
	if err != nil {
		return nil, err
	}
	s := &polledSocket{fd: fd, in: make([]byte, 0, 4096)}
	g.sockets[fd] = s
	return s, unix.EpollCtl(g.epoll, unix.EPOLL_CTL_ADD, fd, &unix.EpollEvent{Events: unix.EPOLLIN, Fd: int32(fd)})
}

func (g *latencyGenerator) listen(at netip.AddrPort) error {
	s, err := g.add(unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0))
	if err != nil {
		return err
	}
	g.listener = s.fd
	if err := unix.Bind(s.fd, &unix.SockaddrInet4{Addr: at.Addr().As4(), Port: int(at.Port())}); err != nil {
		return err
	}
	return unix.Listen(s.fd, 4096)
}

func (g *latencyGenerator) connect(to netip.AddrPort) error {
	s, err := g.add(unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0))
	if err != nil {
		return err
	}
	s.client = true
	g.idle <- s
	return unix.Connect(s.fd, &unix.SockaddrInet4{Addr: to.Addr().As4(), Port: int(to.Port())})
}

// serveDuring acts as the backend until f returns.
func (g *latencyGenerator) serveDuring(f func() error) error {
	done := make(chan error, 1)
	go func() { done <- f() }()
	for ; len(done) == 0; runtime.Gosched() {
		if err := g.poll(); err != nil {
			return err
		}
	}
	return <-done
}

// run sends requests for the time d, and waits for their responses. They come at random, as from many independent
// clients, but with the same gaps in each run. A request that finds no idle client counts from when it was due.
func (g *latencyGenerator) run(rate int, d time.Duration) error {
	text, random := request("/", false), rand.New(rand.NewPCG(1, 1))
	g.endStep()
	g.due, g.answered, g.waits = g.now, 0, g.waits[:0]
	for end := g.now + d; g.due < end || len(g.idle) < cap(g.idle); {
		if g.now > end+readyMax {
			return errors.New("the proxy has stopped answering")
		}
		if g.due < min(g.now, end) && len(g.idle) > 0 {
			s := <-g.idle
			s.due = g.due
			g.due += time.Duration(random.ExpFloat64() * float64(time.Second) / float64(rate))
			if _, err := unix.Write(s.fd, text); err != nil {
				return err
			}
			g.endStep()
		}
		if err := g.poll(); err != nil {
			return err
		}
	}
	return nil
}

// endStep reads the clock. If the generator has lost its processor, it does not catch up with a burst.
func (g *latencyGenerator) endStep() {
	step := time.Since(g.origin) - g.now
	if g.now += step; step > maxStep {
		g.resumed = g.now
		g.due += step
	}
}

// poll handles one event, if there is one.
func (g *latencyGenerator) poll() error {
	defer g.endStep()
	var events [1]unix.EpollEvent
	if n, err := unix.EpollWait(g.epoll, events[:], 0); n < 1 { // it does not sleep, so no signal interrupts it
		return err
	}
	s := g.sockets[int(events[0].Fd)]
	if s.fd == g.listener {
		fd, _, err := unix.Accept4(s.fd, unix.SOCK_CLOEXEC)
		_, err = g.add(fd, err)
		return err
	}
	n, _ := unix.Read(s.fd, s.in[len(s.in):cap(s.in)])
	s.in = s.in[:len(s.in)+max(n, 0)]
	head, body, found := bytes.Cut(s.in, headEnd)
	switch {
	case s.client && (n <= 0 || found && !bytes.HasPrefix(head, okLine)):
		return fmt.Errorf("the proxy answered %q", s.in)
	case n <= 0:
		delete(g.sockets, s.fd)
		return unix.Close(s.fd)
	case !s.client && found:
		s.in = s.in[:0]
		_, _ = unix.Write(s.fd, smallResponse) // if this fails, so does the next read
	case string(body) == smallBody:
		s.in = s.in[:0]
		g.answered++
		if g.endStep(); s.due >= g.resumed {
			g.waits = append(g.waits, g.now-s.due)
		}
		g.idle <- s
	}
	return nil
}
