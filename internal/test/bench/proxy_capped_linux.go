package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/lab/site"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

const (
	// All transfers start at once, and are watched for steadyTime after steadyWarm.
	steadyWarm = 5 * time.Second
	steadyTime = 10 * time.Second
	// steadyShare is how much of its rate a transfer must get to count as steady.
	steadyShare = 0.9
	steadyBody  = 1 << 30
	steadyStep  = 100 * time.Millisecond
)

const needsCgroups = "a cap needs cgroups that can be written (run as root, outside of containers)"

// A cappedTrial is the clients and the backend of a scenario with a cap. They run in this process, on a second host.
type cappedTrial struct {
	farTrial
	received []atomic.Int64 // by transfer
	cut      []atomic.Bool
}

// measureCapped starts the proxy in its host, in a cgroup.
func measureCapped(ctx context.Context, l *lab.Lab, near *lab.Host, s scenario, argv []string) (t ProxyTrial, err error) {
	other, err := l.Host("other", farHost)
	if err != nil {
		return t, err
	}
	group, err := testenv.NewMemoryCgroup(memoryCap)
	if err != nil {
		return t, fmt.Errorf("%s: %w", needsCgroups, err)
	}
	defer func() { err = errors.Join(err, near.PowerOff(), removeGroup(string(group))) }()
	c := &cappedTrial{scenario: s, host: other, received: make([]atomic.Int64, s.conns), cut: make([]atomic.Bool, s.conns)}
	listener, err := other.Listen("tcp", netip.MustParseAddrPort(s.backend()))
	if err != nil {
		return t, err
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	backend := c.newBackend(ctx)
	defer backend.Close()
	go backend.Serve(listener)
	output := new(site.Tail)
	if _, err := near.Start(lab.Command{Path: "/bin/sh", Args: group.ShellArgs(argv...), Stdout: output, Stderr: output}); err != nil {
		return t, err
	}
	c.client.Transport = c.newTransport(ctx)
	if err := c.untilServed(ctx); err != nil {
		return t, fmt.Errorf("%w: %s", err, output)
	}
	return c.measure(ctx, group)
}

type zeroReader struct{}

func (zeroReader) Read(p []byte) (int, error) {
	clear(p)
	return len(p), nil
}

func (c *cappedTrial) newBackend(ctx context.Context) *http.Server {
	mux := http.NewServeMux()
	mux.HandleFunc("/", func(http.ResponseWriter, *http.Request) {})
	mux.HandleFunc("GET /steady/{i}", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Length", strconv.Itoa(steadyBody))
		io.CopyN(w, zeroReader{}, steadyBody)
	})
	mux.HandleFunc("POST /steady/{i}", func(_ http.ResponseWriter, r *http.Request) {
		i, _ := strconv.Atoi(r.PathValue("i"))
		c.readSteadily(ctx, i, r.Body)
	})
	return &http.Server{Handler: mux, ConnContext: limitWriteBuffer}
}

// limitWriteBuffer keeps a backend's own buffers from using up net.ipv4.tcp_mem, which all hosts of a lab share.
func limitWriteBuffer(ctx context.Context, conn net.Conn) context.Context {
	conn.(*net.TCPConn).SetWriteBuffer(128 << 10)
	return ctx
}

func (c *cappedTrial) readSteadily(ctx context.Context, i int, body io.Reader) {
	buf := make([]byte, steadyRate*steadyStep/time.Second)
	for due := time.Now(); sleep(ctx, time.Until(due)) == nil; due = due.Add(steadyStep) {
		if _, err := io.ReadFull(body, buf); err != nil {
			return
		}
		c.received[i].Add(int64(len(buf)))
	}
}

// transfer runs one on a connection of its own, until it is cut or ctx ends.
func (c *cappedTrial) transfer(ctx context.Context, i int) {
	defer c.cut[i].Store(true)
	req, _ := http.NewRequestWithContext(ctx, http.MethodGet, c.url(fmt.Sprint("/steady/", i)), nil) // the URL is ours
	if c.mode == loadUpload {
		req.Method, req.Body, req.ContentLength = http.MethodPost, io.NopCloser(zeroReader{}), steadyBody
	}
	if resp, err := c.newTransport(ctx).RoundTrip(req); err == nil {
		defer resp.Body.Close()
		c.readSteadily(ctx, i, resp.Body)
	}
}

// measure counts as failed what was cut or too slow. The memory is the median of the seconds, less that of the idle proxy.
func (c *cappedTrial) measure(ctx context.Context, group testenv.MemoryCgroup) (t ProxyTrial, err error) {
	ctx, cancel := context.WithCancel(ctx)
	var transfers sync.WaitGroup
	defer transfers.Wait()
	defer cancel()
	idle := group.Used()
	for i := range c.conns {
		transfers.Go(func() { c.transfer(ctx, i) })
	}
	if err := sleep(ctx, steadyWarm); err != nil {
		return t, err
	}
	for i := range c.received {
		c.received[i].Store(0)
	}
	var used []float64
	for range steadyTime / time.Second {
		if err := sleep(ctx, time.Second); err != nil {
			return t, err
		}
		used = append(used, float64(group.Used()-idle))
	}
	open := 0
	for i := range c.conns {
		if c.cut[i].Load() {
			continue
		}
		if open++; float64(c.received[i].Load()) >= steadyShare*steadyRate*steadyTime.Seconds() {
			t.Requests++
		}
	}
	t.Failed, t.Value = c.conns-t.Requests, float64(t.Requests)
	if c.unit == memoryOfEach {
		if open == 0 {
			return t, errors.New("all transfers were cut")
		}
		t.Value = rangeOf(used).Median / float64(open) / 1e3
	}
	t.Whole = t.Value
	return t, nil
}
