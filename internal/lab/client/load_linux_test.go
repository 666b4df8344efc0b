package client

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// serve calls fn for every connection, and returns the address.
func serve(t *testing.T, fn func(net.Conn)) netip.AddrPort {
	t.Helper()
	ln, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ln.Close() })
	go func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			go fn(c)
		}
	}()
	return netip.MustParseAddrPort(ln.Addr().String())
}

// loadUntil runs a load until the log satisfies cond.
func loadUntil(t *testing.T, cfg Config, cond func(*Log) bool) *Log {
	t.Helper()
	log := NewLog(time.Now())
	load, err := New(cfg, log)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- load.Run(ctx) }()
	defer cancel()
	testenv.Until(t, "the log is as wanted", func() (bool, string) {
		return cond(log), fmt.Sprintf("%+v", Count(log.Requests(), Window{From: 0, To: log.Now()}))
	})
	cancel()
	if err := <-ended; err != nil {
		t.Fatal(err)
	}
	return log
}

func readHead(c net.Conn) {
	buf := make([]byte, 1024)
	_, _ = c.Read(buf)
}

func TestEachRequestIsRecordedWithItsFate(t *testing.T) {
	whole := "HTTP/1.1 200 OK\r\nX-Served-By: web1\r\nContent-Length: 2\r\nConnection: close\r\n\r\nok"
	for _, tc := range []struct {
		name string
		fn   func(net.Conn)
		want Kind
		code int
		from string
	}{
		{"good", func(c net.Conn) { readHead(c); _, _ = io.WriteString(c, whole); c.Close() }, "", 200, "web1"},
		{"good, never closed by the server", func(c net.Conn) { readHead(c); _, _ = io.WriteString(c, whole) }, "", 200, "web1"},
		{"truncated", func(c net.Conn) { readHead(c); _, _ = io.WriteString(c, whole[:len(whole)-1]); c.Close() }, Truncated, 200, ""},
		{"silent", func(c net.Conn) { <-t.Context().Done(); c.Close() }, Timeout, 0, ""},
		{"reset", func(c net.Conn) { readHead(c); _ = c.(*net.TCPConn).SetLinger(0); c.Close() }, Reset, 0, ""},
		{"not HTTP", func(c net.Conn) { _, _ = io.WriteString(c, "220 mail\r\n\r\n"); c.Close() }, Malformed, 0, ""},
	} {
		t.Run(tc.name, func(t *testing.T) {
			cfg := Config{Target: serve(t, tc.fn), Timeout: 100 * time.Millisecond}
			ended := func(r Request) bool {
				return r.Fail == tc.want && r.Code == tc.code && (tc.want != "" || r.From == tc.from)
			}
			// On a busy machine, many requests time out before they are served.
			log := loadUntil(t, cfg, func(l *Log) bool { return slices.ContainsFunc(l.Requests(), ended) })
			for _, r := range log.Requests() {
				if r.Start < r.Due || r.End < r.Start {
					t.Errorf("times out of order: %+v", r)
				}
			}
		})
	}
}

func TestARefusedConnectionIsAFailureAtOnce(t *testing.T) {
	ln, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	target := netip.MustParseAddrPort(ln.Addr().String())
	ln.Close()
	log := loadUntil(t, Config{Target: target}, func(l *Log) bool { return len(l.Requests()) >= 20 })
	if r := log.Requests()[0]; r.Fail != Refused {
		t.Errorf("got %+v, want refused", r)
	}
}

func TestTheScheduleDoesNotWaitForAnswers(t *testing.T) {
	silent := func(c net.Conn) { // it keeps c, since the collector closes a connection without references
		<-t.Context().Done()
		c.Close()
	}
	cfg := Config{Target: serve(t, silent), Timeout: time.Hour, MaxOpen: 10}
	log := loadUntil(t, cfg, func(l *Log) bool { return len(l.Requests()) >= 50 })
	overrun := 0
	for _, r := range log.Requests() {
		switch r.Fail {
		case Overrun:
			overrun++
		case Skipped: // on a busy machine the client may reach a request too late to send it
		default:
			t.Fatalf("got %+v, want overrun: ten are open and none answered", r)
		}
	}
	if overrun == 0 {
		t.Error("no request was an overrun")
	}
	recorded := map[time.Duration]bool{}
	for _, r := range log.Requests() {
		recorded[r.Due] = true
	}
	settled, open := log.Settled(), 0
	for due := settled; due < log.Requests()[len(log.Requests())-1].Due; due += 2 * time.Millisecond {
		if !recorded[due] {
			open++
		}
	}
	if recorded[settled] || open != cfg.MaxOpen {
		t.Errorf("settled up to %v, and %d without an answer from there on; want the first of the %d that are open", settled, open, cfg.MaxOpen)
	}
}

func TestAPacedLoadWaitsForAnswers(t *testing.T) {
	var received atomic.Int64
	answer := make(chan struct{})
	target := serve(t, func(c net.Conn) {
		defer c.Close()
		readHead(c)
		received.Add(1)
		select {
		case <-answer:
			_, _ = io.WriteString(c, "HTTP/1.1 204 No Content\r\n\r\n")
		case <-t.Context().Done():
		}
	})
	const open = 10
	release := sync.OnceFunc(func() {
		if n := received.Load(); n != open {
			t.Errorf("%d requests were sent before the first answer, want %d", n, open)
		}
		close(answer)
	})
	var sum Tally
	loadUntil(t, Config{Target: target, Timeout: time.Hour, MaxOpen: open, Paced: true}, func(l *Log) bool {
		sum = Count(l.Requests(), Window{To: time.Hour})
		if received.Load() >= open && sum.Skipped+sum.Failed > 5*open {
			release()
		}
		return sum.Requests > 3*open
	})
	if sum.Failed != 0 {
		t.Errorf("got %+v, want no failure", sum)
	}
}

func TestEveryDueTimeAppearsOnce(t *testing.T) {
	cfg := Config{Target: serve(t, func(c net.Conn) { c.Close() })}
	log := loadUntil(t, cfg, func(l *Log) bool { return len(l.Requests()) >= 300 })
	seen := map[time.Duration]bool{}
	first := time.Duration(1 << 62)
	for _, r := range log.Requests() {
		if seen[r.Due] {
			t.Fatalf("two requests due at %v", r.Due)
		}
		seen[r.Due] = true
		first = min(first, r.Due)
	}
	for due := first; due < log.Settled(); due += 2 * time.Millisecond {
		if !seen[due] {
			t.Fatalf("nothing recorded for the request due at %v, settled %v", due, log.Settled())
		}
	}
}

func TestAClientThatComesLateSkipsWhatItMissedAndSaysSo(t *testing.T) {
	log := NewLog(time.Now())
	// No connection may be open, so every request that is not skipped is an
	// overrun.
	lp := &loop{Load: &Load{cfg: Config{Interval: 2 * ms, MaxOpen: 0}, log: log}}
	lp.startDue(1000 * ms)
	sum := Count(log.Requests(), Window{From: 0, To: time.Hour})
	if sum.Requests != catchUp || sum.Kinds[Overrun] != catchUp || sum.Skipped != 500+1-catchUp {
		t.Errorf("got %+v, want the latest %d requests and %d skipped", sum, catchUp, 500+1-catchUp)
	}
	if lp.next != 1002*ms {
		t.Errorf("the next is due at %v", lp.next)
	}
}

func TestWhatTheClientSleepsIsNoDelayOfTheAnswer(t *testing.T) {
	for slept, want := range map[time.Duration]int{1500 * ms: 0, 0: 1} {
		log := NewLog(time.Now().Add(-time.Hour))
		begun := log.Now() - 1600*ms
		c := &conn{fd: -1, req: Request{Start: begun}}
		lp := &loop{Load: &Load{cfg: Config{Interval: 2 * ms, Timeout: time.Second}, log: log}, order: []*conn{c}}
		lp.woke = log.Now() - slept
		lp.recordStall(log.Now())
		lp.giveUp()
		if got := len(log.Requests()); got != want {
			t.Errorf("asleep for %v of 1.6 s: %d requests are given up, want %d", slept, got, want)
		}
	}
}
