package lbcore_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
	"github.com/tandem-lb/tandem/lbcore/route"
	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"golang.org/x/sys/unix"
)

// frames is one side of an HTTP/2 connection, for tests that decide which frames go out together. Frames wait in out
// until send is called.
type frames struct {
	*http2.Framer
	c      *rawConn
	out    bytes.Buffer
	fields bytes.Buffer
	enc    *hpack.Encoder
	status string // of the last head that came
}

// farAhead is how many bytes of bodies the other side may send before they are read.
const farAhead = 64 << 20

func newFrames(c *rawConn) *frames {
	f := &frames{c: c}
	f.Framer = http2.NewFramer(&f.out, c.r)
	f.ReadMetaHeaders = hpack.NewDecoder(4096, nil)
	f.enc = hpack.NewEncoder(&f.fields)
	return f
}

func (f *frames) sendPreface() {
	_ = f.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: farAhead})
	_ = f.WriteWindowUpdate(0, farAhead)
}

func (f *frames) send() { f.sendFirst(f.out.Len()) }

// sendFirst sends the first n bytes that wait.
func (f *frames) sendFirst(n int) { _, _ = f.c.Write(f.out.Next(n)) }

// head writes the head of a message, which ends with it if it has no body.
func (f *frames) head(id uint32, ends bool, fields ...string) {
	f.fields.Reset()
	for i := 0; i < len(fields); i += 2 {
		_ = f.enc.WriteField(hpack.HeaderField{Name: fields[i], Value: fields[i+1]})
	}
	_ = f.WriteHeaders(http2.HeadersFrameParam{StreamID: id, BlockFragment: f.fields.Bytes(), EndHeaders: true, EndStream: ends})
}

func (f *frames) request(id uint32, method, path string) {
	f.head(id, method == "GET", ":method", method, ":scheme", "http", ":authority", "x", ":path", path)
}

// ended reads up to the end of a message, and returns its stream.
func (f *frames) ended() (id uint32, err error) {
	for {
		frame, err := f.ReadFrame()
		if err != nil {
			return 0, err
		}
		ends := false
		switch frame := frame.(type) {
		case *http2.MetaHeadersFrame:
			f.status, ends = frame.PseudoValue("status"), frame.StreamEnded()
		case *http2.DataFrame:
			ends = frame.StreamEnded()
		}
		if ends {
			return frame.Header().StreamID, nil
		}
	}
}

// dialFrames connects a client that has sent nothing yet.
func (l *testbed) dialFrames() *frames {
	l.t.Helper()
	f := newFrames(l.dial())
	f.out.WriteString(http2.ClientPreface)
	f.sendPreface()
	return f
}

// frameBackend starts a server that hands each connection to serve.
func frameBackend(t *testing.T, serve func(*frames)) lbcore.BackendConfig {
	t.Helper()
	return rawBackend(t, "s1", func(_ int, c *rawConn) {
		if _, err := io.ReadFull(c.r, make([]byte, len(http2.ClientPreface))); err != nil {
			return
		}
		f := newFrames(c)
		f.sendPreface()
		f.send()
		serve(f)
	})
}

const (
	// muchRead is when both sides' buffers in the kernel are full for long.
	muchRead = 6 << 20
	// soonRead is more than these buffers hold.
	soonRead = 8 << 20
)

// While a client takes a large response more slowly than it comes, its other requests are answered.
func TestHTTP2ClientIsHeardDuringALargeAnswer(t *testing.T) {
	t.Parallel()
	l := newTestbed(t, one(httpBackend(t, "s1", func(w http.ResponseWriter, r *http.Request) {
		piece := make([]byte, 64<<10)
		for r.URL.Path == "/large" {
			if _, err := w.Write(piece); err != nil {
				return
			}
		}
	})), withHTTP2)
	f := l.dialFrames()
	must(t, f.c.SetReadBuffer(64<<10))
	f.request(1, "GET", "/large")
	f.send()
	for read, asked := 0, false; read < muchRead+soonRead; {
		frame, err := f.ReadFrame()
		must(t, err)
		switch frame := frame.(type) {
		case *http2.DataFrame:
			read += len(frame.Data())
			time.Sleep(time.Millisecond) // this makes the client slow
		case *http2.MetaHeadersFrame:
			if frame.StreamID == 3 {
				return
			}
		}
		if read > muchRead && !asked {
			asked = true
			f.request(3, "GET", "/small")
			f.send()
		}
	}
	t.Error("a small request is not answered")
}

// While a backend takes a large body more slowly than it comes, its responses to other requests are heard.
func TestHTTP2BackendIsHeardDuringALargeBody(t *testing.T) {
	t.Parallel()
	received := make(chan bool)
	l := newTestbed(t, one(frameBackend(t, func(f *frames) {
		_ = f.c.SetReadBuffer(64 << 10)
		for read, maximum := 0, farAhead; read < maximum; {
			frame, err := f.ReadFrame()
			if err != nil {
				return
			}
			switch frame := frame.(type) {
			case *http2.DataFrame:
				read += len(frame.Data())
				time.Sleep(time.Millisecond) // this makes the backend slow
			case *http2.MetaHeadersFrame:
				if frame.StreamEnded() {
					f.head(frame.StreamID, true, ":status", "204")
					f.send()
					maximum = read + soonRead
				}
			}
			select {
			case <-received:
				return
			default:
			}
		}
		t.Error("the answer to a small request is not heard")
	})), toHTTP2, oneLoop, longChecks)
	large := l.dial()
	large.send("POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 1000000000\r\n\r\n")
	go func() {
		piece := make([]byte, 64<<10)
		for err := error(nil); err == nil; {
			_, err = large.Write(piece)
		}
	}()
	testenv.Until(t, "much has gone on", func() bool { return l.poolState().Backends[0].Counters.BytesOut > muchRead })
	if resp, _ := l.send("/small").response(t, "GET"); resp.StatusCode != 204 {
		t.Errorf("a small request is answered %s", resp.Status)
	}
	close(received)
}

// The proxy's own responses need no backend, so no event of one continues those that had to wait.
func TestHTTP2ClientGetsAllOwnAnswers(t *testing.T) {
	l := newTestbed(t, nil, withHTTP2, func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
		f.Rules = []route.Rule{{Name: "none", Status: 404, Body: string(make([]byte, 8<<10))}}
	})
	f := l.dialFrames()
	next := uint32(1)
	for _, together := range []int{1, 20} { // 20 responses are more than may wait for a client
		for range together {
			f.request(next, "GET", "/")
			next += 2
		}
		f.send()
		for i := range together {
			if _, err := f.ended(); err != nil {
				t.Fatalf("after %d answers of %d: %v", i, together, err)
			}
		}
	}
}

// Two requests that together are more than may wait for the backend begin while its responses are read.
func TestHTTP2BackendGetsAllRequests(t *testing.T) {
	l := newTestbed(t, one(frameBackend(t, func(f *frames) {
		for _, together := range []int{1, 2, 2} {
			for range together {
				id, err := f.ended()
				if err != nil {
					return
				}
				f.head(id, true, ":status", "204")
			}
			f.send()
		}
		_, _ = f.ended()
	})), toHTTP2, oneLoop, longChecks)
	first := l.dial() // makes the connection that all others share
	first.send(post(0))
	first.response(t, "POST")
	var clients []*rawConn
	for range 2 {
		c := l.dial()
		c.send(post(0) + post(40_000))
		clients = append(clients, c)
	}
	for _, c := range clients {
		for range 2 {
			if resp, _ := c.response(t, "POST"); resp.StatusCode != 204 {
				t.Errorf("answered %s", resp.Status)
			}
		}
	}
}

// A frame of a body may take longer than a head, and a part of any other frame may not.
func TestHTTP2BodyMayPauseInAFrame(t *testing.T) {
	l := newTestbed(t, one(httpBackend(t, "s1", hello("s1"))), oneLoop, withHTTP2, distinctTimeouts)
	body := l.dialFrames()
	body.request(1, "POST", "/")
	_ = body.WriteData(1, true, []byte("hello"))
	body.sendFirst(body.out.Len() - 3)
	testenv.Until(t, "the request begins", func() bool { return l.poolState().Backends[0].Counters.Current == 1 })
	head := l.dialFrames()
	head.request(1, "GET", "/")
	head.sendFirst(head.out.Len() - 3)
	l.after(headerTimeout, "half a head is given up", func() bool { return l.counters().Errors.HeaderTime > 0 })
	if _, err := head.ended(); err == nil {
		t.Error("half a head is answered")
	}
	body.send() // it has paused as long as the head
	if _, err := body.ended(); err != nil || body.status != "200" {
		t.Errorf("status %q, %v", body.status, err)
	}
}

// On a slow link, many responses share a connection, and each may wait for its turn longer than a client may pause.
func TestHTTP2AnswersMayWaitForTheirTurn(t *testing.T) {
	const answers, pause = 40, 100 * time.Millisecond // the last one waits for 4 seconds
	l := newTestbed(t, one(httpBackend(t, "s1", func(w http.ResponseWriter, _ *http.Request) {
		_, _ = w.Write(make([]byte, 16<<10))
	})), withHTTP2, func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
		f.Timeouts.Client = 2 * time.Second
	})
	f := newFrames(l.dial())
	f.out.WriteString(http2.ClientPreface)
	_ = f.WriteSettings() // the window of the connection stays small
	for i := range uint32(answers) {
		f.request(2*i+1, "GET", "/")
	}
	f.send()
	testenv.Until(t, "all responses have begun", func() bool { return l.counters().Responses[2] == answers })
	for whole, taken := 0, 0; whole < answers; {
		frame, err := f.ReadFrame()
		must(t, err)
		switch frame := frame.(type) {
		case *http2.RSTStreamFrame:
			t.Fatalf("after %d answers, one is reset: %v", whole, frame.ErrCode)
		case *http2.DataFrame:
			if frame.StreamEnded() {
				whole++
			}
			if taken += len(frame.Data()); taken >= 16<<10 {
				l.advance(pause) // this makes the link slow
				_ = f.WriteWindowUpdate(0, uint32(taken))
				f.send()
				taken = 0
			}
		}
	}
}

// A client that takes no bodies cannot keep its responses by PING.
func TestHTTP2ClientThatOnlyPingsIsNotSpared(t *testing.T) {
	l := newTestbed(t, one(httpBackend(t, "s1", func(w http.ResponseWriter, _ *http.Request) {
		_, _ = w.Write(make([]byte, 100<<10))
	})), withHTTP2, distinctTimeouts)
	f := newFrames(l.dial())
	f.out.WriteString(http2.ClientPreface)
	_ = f.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: 1 << 20})
	f.request(1, "GET", "/")
	f.request(3, "GET", "/")
	f.send()
	testenv.Until(t, "both responses have come", func() bool { return l.poolState().Backends[0].Counters.Responses[2] == 2 })
	for window := 65535; window > 0; { // that of the connection
		frame, err := f.ReadFrame()
		must(t, err)
		if data, ok := frame.(*http2.DataFrame); ok {
			window -= len(data.Data())
		}
	}
	for resets := 0; resets < 2; {
		if l.clock.Now() > serverTimeout {
			t.Fatalf("%d responses are reset", resets)
		}
		l.advance(time.Second)
		_ = f.WritePing(false, [8]byte{})
		f.send()
		for answered := false; !answered; {
			frame, err := f.ReadFrame()
			must(t, err)
			if _, ok := frame.(*http2.RSTStreamFrame); ok {
				resets++
			}
			_, answered = frame.(*http2.PingFrame)
		}
	}
}

// A client that never says that its request has ended cannot keep the connection for ever.
func TestHTTP2RequestWithoutItsEndKeepsNoConnection(t *testing.T) {
	l := newTestbed(t, one(httpBackend(t, "s1", hello("s1"))), withHTTP2, distinctTimeouts)
	f := l.dialFrames()
	f.head(1, false, ":method", "POST", ":scheme", "http", ":authority", "x", ":path", "/", "content-length", "0")
	f.send()
	if _, err := f.ended(); err != nil || f.status != "200" {
		t.Fatalf("status %q, %v", f.status, err)
	}
	l.after(idleTimeout, "the client is asked to leave", func() bool { return l.counters().HTTP2.Leaves == 1 })
	l.after(lbcore.GoAwayTimeout, "the connection is closed", f.c.hungUp)
	if _, err := f.ended(); !errors.Is(err, io.EOF) {
		t.Errorf("the connection does not end: %v", err)
	}
}

// A backend that refuses streams, or leaves with GOAWAY, does so in good order.
func TestHTTP2RefusedStreamsAreNoErrorsOfTheBackend(t *testing.T) {
	for name, refuse := range map[string]func(*frames, uint32){
		"REFUSED_STREAM": func(f *frames, id uint32) { _ = f.WriteRSTStream(id, http2.ErrCodeRefusedStream) },
		"GOAWAY":         func(f *frames, id uint32) { _ = f.WriteGoAway(id-1, http2.ErrCodeNo, nil) },
	} {
		t.Run(name, func(t *testing.T) {
			l := newTestbed(t, []lbcore.BackendConfig{frameBackend(t, func(f *frames) {
				for {
					id, err := f.ended()
					if err != nil {
						return
					}
					refuse(f, id)
					f.send()
				}
			}), h2Backend(t, "s2", hello("s2"))}, toHTTP2, longChecks)
			refused := func() lbcore.BackendCounters { return l.poolState().Backends[0].Counters }
			testenv.Until(t, "five requests are refused", func() bool {
				if resp, _ := l.send("/").response(t, "GET"); resp.StatusCode != 200 {
					t.Fatalf("answered %s", resp.Status)
				}
				return refused().Requests >= 5
			})
			if n := refused().Errors; n != (lbcore.BackendErrors{}) {
				t.Errorf("errors %+v", n)
			}
		})
	}
}

// When a write to a backend fails, answers that come, or have come already, still reach their clients.
func TestHTTP2AnswerOfABackendThatReadsNoMore(t *testing.T) {
	type call struct {
		f  *frames
		id uint32
	}
	calls := make(chan call)
	l := newTestbed(t, one(frameBackend(t, func(f *frames) {
		for {
			frame, err := f.ReadFrame()
			if err != nil {
				break
			}
			if _, ok := frame.(*http2.MetaHeadersFrame); ok {
				calls <- call{f, frame.Header().StreamID}
			}
		}
		<-t.Context().Done()
	})), toHTTP2, longChecks)
	c := l.dial()
	rest := strings.Repeat("x", 64<<10) // so much is written at once, and not with others
	c.send(fmt.Sprintf("POST / HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n", len(rest)))
	got := <-calls
	must(t, unix.Shutdown(otherEnd(t, got.f.c), unix.SHUT_WR))
	before := l.counters().BytesIn
	c.send(rest)
	testenv.Until(t, "the body is read", func() bool { return l.counters().BytesIn > before })
	got.f.head(got.id, true, ":status", "204")
	got.f.send()
	if resp, _ := c.response(t, "POST"); resp.StatusCode != 204 {
		t.Errorf("answered %s", resp.Status)
	}
}

// otherEnd returns the descriptor of the other end of a connection inside this process.
func otherEnd(t *testing.T, c *rawConn) int {
	t.Helper()
	all, err := os.ReadDir("/proc/self/fd")
	must(t, err)
	want := netip.MustParseAddrPort(c.RemoteAddr().String())
	for _, e := range all {
		fd, err := strconv.Atoi(e.Name())
		must(t, err)
		at, err := unix.Getsockname(fd)
		if in, ok := at.(*unix.SockaddrInet4); err == nil && ok && netip.AddrPortFrom(netip.AddrFrom4(in.Addr), uint16(in.Port)) == want {
			return fd
		}
	}
	t.Fatalf("no socket at %v", want)
	return -1
}

func TestTheWindowOfADistantUploadGrowsUnlessItIsSet(t *testing.T) {
	for _, set := range []int{0, lbcore.DefaultH2Stream} {
		l := newTestbed(t, one(httpBackend(t, "s1", hello("s1"))), withHTTP2, func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
			f.HTTP2.StreamWindow = set
		})
		f := l.dialFrames()
		f.send()
		_, err := f.ReadFrame()
		must(t, err)
		l.advance(100 * time.Millisecond)
		must(t, f.WriteSettingsAck())
		f.request(1, "POST", "/")
		window, largest := lbcore.MinH2Window, 0
		piece := make([]byte, 16<<10)
		for sent := 0; sent < 4<<20; sent += len(piece) {
			for window < len(piece) {
				frame, err := f.ReadFrame()
				must(t, err)
				if update, ok := frame.(*http2.WindowUpdateFrame); ok && update.StreamID == 1 {
					window += int(update.Increment)
					largest = max(largest, window)
				}
			}
			must(t, f.WriteData(1, false, piece))
			f.send()
			window -= len(piece)
		}
		if grown := largest > lbcore.DefaultH2Stream; grown != (set == 0) {
			t.Errorf("with a StreamWindow of %d, the window has reached %d", set, largest)
		}
	}
}
