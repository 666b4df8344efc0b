package client

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"time"
)

// Load sends the requests. [New] makes a Load, which runs once.
type Load struct {
	cfg  Config
	log  *Log
	text []byte // the request, the same each time
}

// New checks cfg and returns a load that will write into log.
func New(cfg Config, log *Log) (*Load, error) {
	cfg, err := cfg.checked()
	if err != nil {
		return nil, err
	}
	text := fmt.Sprintf("GET %s HTTP/1.1\r\nHost: %s\r\nUser-Agent: tandem-lab\r\nConnection: close\r\n\r\n", cfg.Path, cfg.Host)
	return &Load{cfg: cfg, log: log, text: []byte(text)}, nil
}

// Run sends until ctx ends, and then returns nil with every socket closed. Requests
// that are open at that moment are given up and not recorded. To get their results,
// wait for [Log.Settled] first. An error means that the client itself could not
// work (no namespace, no epoll, not Linux).
func (l *Load) Run(ctx context.Context) error {
	return l.cfg.Enter(func() error {
		if err := l.run(ctx); err != nil {
			return fmt.Errorf("client: %w", err)
		}
		return nil
	})
}

// defaultInterval is the default of Config.Interval.
const defaultInterval = 2 * time.Millisecond

// Config of a [Load]. Only Target is required.
type Config struct {
	Target     netip.AddrPort // the server to ask
	Host       string         // Host header; default Target's address
	Path       string         // default "/"
	NameHeader string         // answer's header that names the app; default "X-Served-By"

	Interval time.Duration // between two requests; default 2 ms, 100 µs at least
	Timeout  time.Duration // of one request, from its Start; default 1 s
	MaxOpen  int           // connections open at once; default 1024

	// Paced skips a request that is due while MaxOpen are open, where an open loop counts it as failed. A site that is slow
	// then gets fewer requests, and no queue grows. A paced load finds failures, but does not measure an outage.
	Paced bool

	// Enter runs fn on a thread inside the client's network namespace and
	// returns its error (lab's Host.Do). Default: run it here.
	Enter func(fn func() error) error
}

func (c Config) checked() (Config, error) {
	if !c.Target.IsValid() || !c.Target.Addr().Is4() {
		return c, fmt.Errorf("client: target %v: want an IPv4 address and port", c.Target)
	}
	if c.Host == "" {
		c.Host = c.Target.Addr().String()
	}
	if c.Path == "" {
		c.Path = "/"
	}
	if c.NameHeader == "" {
		c.NameHeader = "X-Served-By"
	}
	if c.Interval == 0 {
		c.Interval = defaultInterval
	}
	if c.Timeout == 0 {
		c.Timeout = time.Second
	}
	if c.MaxOpen == 0 {
		c.MaxOpen = 1024
	}
	if c.Interval < 100*time.Microsecond || c.Timeout < 0 || c.MaxOpen < 0 {
		return c, errors.New("client: interval under 100 µs, or a negative timeout or bound")
	}
	if c.Enter == nil {
		c.Enter = func(fn func() error) error { return fn() }
	}
	return c, nil
}

// AnswerMax is the most bytes of an answer, head and body, that are accepted.
const AnswerMax = 64 << 10

var getRequest = &http.Request{Method: http.MethodGet}

// response is what the bytes received so far show.
type response struct {
	done bool // the answer is complete, or can no longer become good
	code int
	from string
	fail Kind
}

// parse reads the bytes of a connection as the answer to one GET; eof says that
// no more will come. It is called again with more bytes while done is false.
func parse(b []byte, eof bool, nameHeader string) response {
	if len(b) > AnswerMax {
		return response{done: true, fail: Malformed}
	}
	src := bytes.NewReader(b)
	resp, err := http.ReadResponse(bufio.NewReader(src), getRequest)
	if err != nil {
		short := errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, io.EOF)
		switch {
		case short && !eof:
			return response{}
		case short:
			return response{done: true, fail: Truncated}
		}
		return response{done: true, fail: Malformed}
	}
	_, err = io.Copy(io.Discard, resp.Body)
	untilClose := resp.ContentLength < 0 && len(resp.TransferEncoding) == 0
	switch {
	case err != nil && !errors.Is(err, io.ErrUnexpectedEOF):
		return response{done: true, code: resp.StatusCode, fail: Malformed}
	case (err != nil || untilClose) && !eof:
		return response{}
	case err != nil:
		return response{done: true, code: resp.StatusCode, fail: Truncated}
	}
	a := response{done: true, code: resp.StatusCode, from: resp.Header.Get(nameHeader)}
	if a.code < 200 || a.code > 299 {
		a.fail = Status
	}
	return a
}
