package client

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/internal/sys/chans"
)

// CrowdConfig says which clients a [Crowd] has. Target and Dial are required. There may be no client
// of a kind. The paths are those of internal/tools/webapp.
type CrowdConfig struct {
	Target netip.AddrPort // IPv4 or IPv6
	Dial   func(ctx context.Context, network string, to netip.AddrPort) (net.Conn, error)

	Slow     int           // clients whose requests take SlowTime, one after the other on kept connections
	SlowTime time.Duration // default 3 s
	Keep     int           // clients that ask for a small page every KeepPause on kept connections
	// KeepPause is a pause after an answer; default 20 ms.
	KeepPause time.Duration

	Streams     int           // upgraded connections that send a message and expect it back
	StreamEvery time.Duration // default 50 ms
	StreamLife  time.Duration // after this time the client ends a stream and opens the next one; 0: at the end

	Uploads    int           // clients that send one long body each, at a steady pace
	UploadPace int           // bytes a second of each; default 1 MiB
	UploadLife time.Duration // after this time a body ends and the next one begins; 0: at the end

	Patience time.Duration // for any single answer or message; default 15 s
}

// crowdMax is the most clients of a crowd: each has a goroutine.
const crowdMax = 1000

func (c CrowdConfig) checked() (CrowdConfig, error) {
	if !c.Target.IsValid() || c.Dial == nil {
		return c, fmt.Errorf("client: crowd to %v: want an address and port, and a way to dial", c.Target)
	}
	if n := c.Slow + c.Keep + c.Streams + c.Uploads; n < 1 || n > crowdMax || min(c.Slow, c.Keep, c.Streams, c.Uploads) < 0 {
		return c, fmt.Errorf("client: a crowd of %d: want 1 to %d", n, crowdMax)
	}
	for _, d := range []struct {
		set *time.Duration
		def time.Duration
	}{
		{&c.SlowTime, 3 * time.Second},
		{&c.KeepPause, 20 * time.Millisecond},
		{&c.StreamEvery, 50 * time.Millisecond},
		{&c.Patience, 15 * time.Second},
	} {
		if *d.set == 0 {
			*d.set = d.def
		}
	}
	if c.UploadPace == 0 {
		c.UploadPace = 1 << 20
	}
	if min(c.SlowTime, c.KeepPause, c.StreamEvery, c.StreamLife, c.UploadLife, c.Patience) < 0 || c.UploadPace < 0 {
		return c, errors.New("client: a crowd with a negative time or pace")
	}
	return c, nil
}

// CrowdReport counts what happened to a crowd's connections.
type CrowdReport struct {
	Requests   int           `json:"requests"`    // answered or failed, of Slow and Keep
	Failed     int           `json:"failed"`      // of these; also connections that ended without an announcement in an answer
	Reconnects int           `json:"reconnects"`  // connections that the server ended after announcing it in an answer
	Streams    int           `json:"streams"`     // streams that were opened
	Broken     int           `json:"broken"`      // of these: not ended by the client
	Messages   int           `json:"messages"`    // messages that came back
	Wrong      int           `json:"wrong_bytes"` // messages that came back changed, and uploads with a wrong hash
	Uploads    int           `json:"uploads"`     // uploads that the client has ended
	Sent       int64         `json:"upload_bytes"`
	UploadsBad int           `json:"uploads_failed"` // broken off, or not answered
	Stall      time.Duration `json:"stall_ns"`       // the longest time that a message took to come back
	Errors     []string      `json:"errors,omitempty"`
}

// Lost returns how many requests, streams, messages and uploads failed.
func (r CrowdReport) Lost() int { return r.Failed + r.Broken + r.Wrong + r.UploadsBad }

// Crowd is a set of clients that keep their connections open, as browsers do. A planned switch must
// not break these connections. [NewCrowd] makes a Crowd, which runs once. Report may be called from
// any goroutine.
type Crowd struct {
	cfg CrowdConfig

	mu     sync.Mutex // protects report
	report CrowdReport
}

// NewCrowd checks cfg and returns a crowd that has not begun.
func NewCrowd(cfg CrowdConfig) (*Crowd, error) {
	cfg, err := cfg.checked()
	if err != nil {
		return nil, err
	}
	return &Crowd{cfg: cfg}, nil
}

// Run keeps the clients at work until ctx ends. Then each client finishes its work, and Run returns
// with every connection closed.
func (c *Crowd) Run(ctx context.Context) {
	var wg sync.WaitGroup
	for i := range c.cfg.Slow {
		wg.Go(func() {
			c.pauseFirst(ctx, c.cfg.SlowTime, i, c.cfg.Slow)
			c.requestLoop(ctx, fmt.Sprintf("/slow?ms=%d", c.cfg.SlowTime.Milliseconds()), 0)
		})
	}
	for range c.cfg.Keep {
		wg.Go(func() { c.requestLoop(ctx, "/", c.cfg.KeepPause) })
	}
	for i := range c.cfg.Streams {
		wg.Go(func() { c.streamOn(ctx, i) })
	}
	for range c.cfg.Uploads {
		wg.Go(func() { c.uploadOn(ctx) })
	}
	wg.Wait()
}

// Report returns the counts so far.
func (c *Crowd) Report() CrowdReport {
	c.mu.Lock()
	defer c.mu.Unlock()
	r := c.report
	r.Errors = append([]string(nil), r.Errors...)
	return r
}

// errorsMax is how many errors a report keeps.
const errorsMax = 10

// record changes the report, and keeps err if there is one.
func (c *Crowd) record(err error, change func(r *CrowdReport)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change(&c.report)
	if err != nil && len(c.report.Errors) < errorsMax {
		c.report.Errors = append(c.report.Errors, err.Error())
	}
}

// pauseFirst spreads the starts of n clients over a time, so that they do not act at the same
// moments.
func (c *Crowd) pauseFirst(ctx context.Context, over time.Duration, i, n int) {
	chans.Sleep(ctx, over*time.Duration(i)/time.Duration(n))
}

// crowdConn is a connection for more than one request.
type crowdConn struct {
	net.Conn
	r *bufio.Reader
}

// dial opens a connection. It does not end with the crowd's context, since each client finishes its
// work.
func (c *Crowd) dial() (*crowdConn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), c.cfg.Patience)
	defer cancel()
	conn, err := c.cfg.Dial(ctx, "tcp", c.cfg.Target)
	if err != nil {
		return nil, err
	}
	return &crowdConn{conn, bufio.NewReader(conn)}, nil
}

func (c *Crowd) host() string { return c.cfg.Target.String() }

// requestLoop asks for path again and again, with a pause after each answer. If an answer announces the
// end of its connection, the client opens another one. Any other end is a failure.
func (c *Crowd) requestLoop(ctx context.Context, path string, between time.Duration) {
	var l *crowdConn
	for ctx.Err() == nil {
		var err error
		if l == nil {
			l, err = c.dial()
		}
		last := false
		if err == nil {
			last, err = c.request(l, path)
		}
		c.record(err, func(r *CrowdReport) {
			r.Requests++
			if err != nil {
				r.Failed++
			}
			if last {
				r.Reconnects++
			}
		})
		if l != nil && (last || err != nil) {
			l.Close()
			l = nil
		}
		if err != nil { // a client whose connections are refused at once must not try ten thousand times
			chans.Sleep(ctx, max(between, 20*time.Millisecond))
		}
		chans.Sleep(ctx, between)
	}
	if l != nil {
		l.Close()
	}
}

// request sends a request and reads its answer. last means that the server will close the connection.
func (c *Crowd) request(l *crowdConn, path string) (last bool, err error) {
	if err := l.SetDeadline(time.Now().Add(c.cfg.Patience)); err != nil {
		return false, err
	}
	if _, err := fmt.Fprintf(l, "GET %s HTTP/1.1\r\nHost: %s\r\n\r\n", path, c.host()); err != nil {
		return false, fmt.Errorf("GET %s: %w", path, err)
	}
	resp, err := http.ReadResponse(l.r, nil)
	if err != nil {
		return false, fmt.Errorf("GET %s: %w", path, err)
	}
	defer resp.Body.Close()
	if _, err := io.Copy(io.Discard, resp.Body); err != nil {
		return false, fmt.Errorf("body of %s: %w", path, err)
	}
	if resp.StatusCode != http.StatusOK {
		return resp.Close, fmt.Errorf("GET %s: %s", path, resp.Status)
	}
	return resp.Close, nil
}

// streamOn always keeps one stream open. Each client's first stream has another length, so that the
// streams do not all end at once.
func (c *Crowd) streamOn(ctx context.Context, i int) {
	life := c.cfg.StreamLife * time.Duration(i+1) / time.Duration(c.cfg.Streams)
	for ctx.Err() == nil {
		err := c.stream(ctx, i, life)
		c.record(err, func(r *CrowdReport) {
			r.Streams++
			if err != nil {
				r.Broken++
			}
		})
		if life = c.cfg.StreamLife; err != nil {
			chans.Sleep(ctx, c.cfg.StreamEvery)
		}
	}
}

// messageSize is the size of a stream's message in bytes.
const messageSize = 64

// stream opens a stream, and exchanges messages until ctx or its life ends.
func (c *Crowd) stream(ctx context.Context, i int, life time.Duration) error {
	l, err := c.dial()
	if err != nil {
		return fmt.Errorf("stream: %w", err)
	}
	defer l.Close()
	if err := c.upgrade(l); err != nil {
		return err
	}
	began := time.Now()
	got := make([]byte, messageSize)
	for n := 0; ctx.Err() == nil && (life == 0 || time.Since(began) < life); n++ {
		want := fmt.Appendf(nil, "%-*s", messageSize, fmt.Sprintf("stream %d message %d", i, n))
		sent := time.Now()
		if err := l.SetDeadline(sent.Add(c.cfg.Patience)); err != nil {
			return err
		}
		if _, err := l.Write(want); err != nil {
			return fmt.Errorf("stream, message %d: %w", n, err)
		}
		if _, err := io.ReadFull(l.r, got); err != nil {
			return fmt.Errorf("stream, answer %d: %w", n, err)
		}
		took := time.Since(sent)
		c.record(nil, func(r *CrowdReport) {
			r.Messages++
			r.Stall = max(r.Stall, took)
			if !bytes.Equal(got, want) {
				r.Wrong++
			}
		})
		chans.Sleep(ctx, c.cfg.StreamEvery-took)
	}
	return nil
}

// upgrade turns a new connection into a stream (RFC 9110, 7.8).
func (c *Crowd) upgrade(l *crowdConn) error {
	if err := l.SetDeadline(time.Now().Add(c.cfg.Patience)); err != nil {
		return err
	}
	if _, err := fmt.Fprintf(l, "GET /echo HTTP/1.1\r\nHost: %s\r\nConnection: Upgrade\r\nUpgrade: echo\r\n\r\n", c.host()); err != nil {
		return fmt.Errorf("upgrade: %w", err)
	}
	resp, err := http.ReadResponse(l.r, nil)
	if err != nil {
		return fmt.Errorf("upgrade: %w", err)
	}
	if resp.StatusCode != http.StatusSwitchingProtocols {
		return fmt.Errorf("upgrade: %s", resp.Status)
	}
	return nil
}

// uploadOn sends one body after the other.
func (c *Crowd) uploadOn(ctx context.Context) {
	for ctx.Err() == nil {
		n, same, err := c.upload(ctx)
		c.record(err, func(r *CrowdReport) {
			r.Sent += n
			switch {
			case err != nil:
				r.UploadsBad++
			case !same:
				r.Wrong++
			}
			r.Uploads++
		})
		if err != nil {
			chans.Sleep(ctx, c.cfg.StreamEvery)
		}
	}
}

// uploadChunks is how many pieces of a body are sent per second.
const uploadChunks = 50

// upload sends a body of unknown length until ctx or its life ends. It then compares its hash with
// the one that the app reports.
func (c *Crowd) upload(ctx context.Context) (n int64, same bool, err error) {
	l, err := c.dial()
	if err != nil {
		return 0, false, fmt.Errorf("upload: %w", err)
	}
	defer l.Close()
	_, err = fmt.Fprintf(l, "POST /upload HTTP/1.1\r\nHost: %s\r\nTransfer-Encoding: chunked\r\nConnection: close\r\n\r\n", c.host())
	hash := sha256.New()
	piece := make([]byte, max(1, c.cfg.UploadPace/uploadChunks))
	for began := time.Now(); err == nil && ctx.Err() == nil && (c.cfg.UploadLife == 0 || time.Since(began) < c.cfg.UploadLife); {
		for i := range piece {
			piece[i] = byte(n>>10) + byte(i*7) // each piece is different, so that a lost or doubled one changes the hash
		}
		hash.Write(piece)
		if err = l.SetDeadline(time.Now().Add(c.cfg.Patience)); err == nil {
			_, err = fmt.Fprintf(l, "%x\r\n%s\r\n", len(piece), piece)
		}
		n += int64(len(piece))
		chans.Sleep(ctx, time.Second/uploadChunks)
	}
	if err == nil {
		_, err = io.WriteString(l, "0\r\n\r\n")
	}
	if err != nil {
		return n, false, fmt.Errorf("upload, after %d bytes: %w", n, err)
	}
	reported, err := c.reportedHash(l)
	if err != nil {
		return n, false, fmt.Errorf("upload of %d bytes: %w", n, err)
	}
	return n, reported == hex.EncodeToString(hash.Sum(nil)), nil
}

// reportedHash reads the app's answer to an upload.
func (c *Crowd) reportedHash(l *crowdConn) (string, error) {
	if err := l.SetDeadline(time.Now().Add(c.cfg.Patience)); err != nil {
		return "", err
	}
	resp, err := http.ReadResponse(l.r, nil)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return "", fmt.Errorf("answer %s", resp.Status)
	}
	var reported struct{ SHA256 string }
	return reported.SHA256, json.NewDecoder(io.LimitReader(resp.Body, AnswerMax)).Decode(&reported)
}
