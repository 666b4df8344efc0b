package main

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/http3"
)

// unreadWindow is how much of a response a client takes that does not read.
const unreadWindow = 64 << 10

// newTransport returns a client of HTTP/2 or HTTP/3 with one connection, which ends with the generator's process.
func (l *loadGenerator) newTransport() http.RoundTripper {
	cfg := &tls.Config{InsecureSkipVerify: true, ServerName: "bench.example"}
	window := bigBody
	if l.mode == loadUnread {
		window = unreadWindow
	}
	if l.h2 > 0 {
		return &http.Transport{TLSClientConfig: cfg, ForceAttemptHTTP2: true, HTTP2: &http.HTTP2Config{MaxReceiveBufferPerStream: window}}
	}
	return &http3.Transport{TLSClientConfig: cfg, QUICConfig: &quic.Config{
		InitialStreamReceiveWindow: uint64(window), InitialConnectionReceiveWindow: uint64(2 * l.h3 * window),
	}}
}

// openStream returns the body of a good response.
func (l *loadGenerator) openStream(ctx context.Context, t http.RoundTripper) (io.ReadCloser, error) {
	path := "/big"
	if l.mode == loadKeep {
		path = "/"
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+l.addr+path, nil)
	if err != nil {
		return nil, err
	}
	req.Host = "bench.example"
	resp, err := t.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusOK || resp.ProtoMajor < 2 {
		resp.Body.Close()
		return nil, fmt.Errorf("answered %s %s", resp.Proto, resp.Status)
	}
	return resp.Body, nil
}

// startStreams keeps requests in flight on a new HTTP/3 connection, until the generator is told to stop.
func (l *loadGenerator) startStreams() {
	t := l.newTransport()
	for range l.h3 {
		l.tasks.Go(func() {
			ctx, cancel := context.WithTimeout(context.Background(), readyMax+l.warm+l.time)
			defer cancel()
			for !l.stop.Load() {
				body, err := l.openStream(ctx, t)
				if err == nil {
					_, err = io.Copy(io.Discard, body)
					body.Close()
				}
				if err != nil {
					l.fail(err)
					continue
				}
				l.done.Add(1)
			}
		})
	}
}

// unread asks for large responses that it does not read, and compares the proxy's memory before and after.
func (l *loadGenerator) unread() (t ProxyTrial, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), readyMax+l.time) // its end closes the bodies
	defer cancel()
	before := usageOfTree(l.pid)
	for range l.conns {
		transport := l.newTransport()
		for range max(l.h2, l.h3) {
			if _, err := l.openStream(ctx, transport); err != nil {
				return t, fmt.Errorf("after %d streams: %w", t.Requests, err)
			}
			t.Requests++
		}
	}
	time.Sleep(l.time)
	t.Value, t.Whole = before.memoryTo(usageOfTree(l.pid))
	return t, ctx.Err()
}
