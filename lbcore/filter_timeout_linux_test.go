package lbcore_test

import (
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// longPause is longer than each of distinctTimeouts.
const longPause = 3 * time.Hour

// pausing gives requests with the query "long" longPause, and those with "short" a second.
var pausing = filtering(
	route.Filter{QueryRegex: []string{"long|short"}, ClientTimeout: time.Second},
	route.Filter{QueryRegex: []string{"long"}, ClientTimeout: longPause},
)

// channel is a backend that counts the bytes of bodies, and the requests that have ended.
type channel struct{ got, ended atomic.Int64 }

func (b *channel) serve(w http.ResponseWriter, r *http.Request) {
	if r.Method != "POST" {
		return
	}
	defer b.ended.Add(1)
	for {
		if _, err := io.ReadFull(r.Body, make([]byte, 1)); err != nil {
			return
		}
		b.got.Add(1)
	}
}

// beats sends single bytes of a body, with pauses just below the timeout. It checks that a whole timeout then ends the request.
func (b *channel) beats(t *testing.T, l *testbed, c *http.Client, url, contentType string, pauses int, timeout time.Duration) {
	t.Helper()
	r, w := io.Pipe()
	defer w.Close()
	ended, failed := b.ended.Load(), l.counters().Responses
	go func() {
		if resp, err := c.Post(url, contentType, r); err == nil {
			resp.Body.Close()
		}
	}()
	givenUp := func() bool { return l.counters().Responses != failed }
	for i := 0; ; i++ {
		got := b.got.Load()
		_, _ = w.Write([]byte{0})
		testenv.Until(t, "the backend has the byte", func() bool { return b.got.Load() > got })
		if i == pauses {
			break
		}
		l.advance(timeout - time.Second)
	}
	l.after(timeout, url+" is given up", givenUp)
	testenv.Until(t, "the backend's request ends", func() bool { return b.ended.Load() > ended })
}

func TestAFilterLetsABodyPause(t *testing.T) {
	var at string
	var b channel
	l := newTestbed(t, one(httpBackend(t, "b", b.serve)), longChecks, distinctTimeouts, withHTTP3(t, &at), pausing)
	eachVersion(t, l, at, func(t *testing.T, c *http.Client, url string) {
		b.beats(t, l, c, url+"?long", "application/rpc", 3, longPause)
		b.beats(t, l, c, url, "application/rpc", 0, clientTimeout)
		b.beats(t, l, c, url+"?short", "application/rpc", 0, time.Second)
	})
}

func TestAFilterLetsAGRPCStreamIdle(t *testing.T) {
	var b channel
	l := newTestbed(t, one(h2Backend(t, "b", b.serve)), longChecks, distinctTimeouts, withHTTP2, toHTTP2, pausing)
	b.beats(t, l, h2Client(t), l.url("/?long"), "application/grpc", 2, longPause)
	b.beats(t, l, h2Client(t), l.url("/"), "application/grpc", 2, tunnelTimeout)
}

// stall waits until the proxy has something that a client does not take.
func (l *testbed) stall() {
	l.t.Helper()
	testenv.Until(l.t, "the response stalls", func() bool {
		streams, _ := lbcore.WaitingStreams(l.Proxy)
		return streams > 0 || lbcore.WaitsForClient(l.Proxy)
	})
}

// readOn takes more of a response than all buffers on its way hold.
func readOn(t *testing.T, r io.Reader) {
	t.Helper()
	_, err := io.CopyN(io.Discard, r, 24<<20)
	must(t, err)
}

func TestAFilterLetsADownloadPause(t *testing.T) {
	var at string
	l := newTestbed(t, one(httpBackend(t, "b", endless)), longChecks, distinctTimeouts, withHTTP3(t, &at), filtering(
		route.Filter{ClientTimeout: longPause, ServerTimeout: 100 * longPause}, // the backend may be next to send when time passes
	))
	eachVersion(t, l, at, func(t *testing.T, c *http.Client, url string) {
		aborted := l.counters().Errors.Aborted
		resp, err := c.Get(url + "/endless")
		must(t, err)
		defer resp.Body.Close()
		for name := range resp.Header {
			if strings.HasPrefix(name, "Timeout") {
				t.Errorf("the client sees %s", name)
			}
		}
		l.stall()
		must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe}))
		l.advance(longPause - 1)
		readOn(t, resp.Body)
		testenv.Until(t, "a longer pause ends it", func() bool {
			l.advance(longPause)
			return l.counters().Errors.Aborted > aborted
		})
	})
}

func TestAFilterLetsAnHTTP2ConnectionPause(t *testing.T) {
	l := newTestbed(t, one(httpBackend(t, "b", endless)), longChecks, distinctTimeouts, withHTTP2, pausing)
	f := l.dialFrames()
	fill := func(id uint32, path string) {
		f.request(id, "GET", path)
		f.send()
		testenv.Until(t, "the connection is full", func() bool {
			streams, conns := lbcore.WaitingStreams(l.Proxy)
			return streams == 1 && conns == 1
		})
	}
	fill(1, "/endless?long")
	if l.advance(serverTimeout - 1); l.counters().HTTP2.Current != 1 {
		t.Fatal("the connection is cut")
	}
	_ = f.WriteRSTStream(1, 0)
	f.request(3, "GET", "/")
	f.send()
	if id, err := f.ended(); id != 3 || err != nil {
		t.Fatalf("stream %d, %v", id, err)
	}
	began := l.clock.Now()
	fill(5, "/endless")
	testenv.Until(t, "the next stream has the frontend's time", func() bool {
		if l.clock.Now()-began < longPause/2 {
			l.advance(clientTimeout)
		}
		return l.counters().HTTP2.Current == 0
	})
}

// The timers of QUIC run in real time. A later response that is given up shows that the frontend's timeout has passed.
func TestAFilterReplacesTheWriteDeadlineOfHTTP3(t *testing.T) {
	var at string
	l := newTestbed(t, one(httpBackend(t, "b", endless)), withHTTP3(t, &at), pausing,
		func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
			f.Timeouts.Client = 500 * time.Millisecond
		})
	get := func(path string) io.Reader {
		resp, err := h3Client(t).Get("https://" + at + path)
		must(t, err)
		t.Cleanup(func() { resp.Body.Close() })
		return resp.Body
	}
	paused := get("/endless?long")
	l.stall()
	get("/endless?short")
	testenv.Until(t, "the later one is given up", func() bool { return l.counters().Errors.Aborted > 0 })
	readOn(t, paused)
}
