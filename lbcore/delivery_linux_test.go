package lbcore_test

import (
	"bufio"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/http3"
	"golang.org/x/net/http2"
	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
)

// fitsTheKernel is the size of a response that the proxy's socket takes at once, with dialSlowly.
const fitsTheKernel = 256 << 10

func sized(n int) string { return "/?framing=length&size=" + strconv.Itoa(n) }

// slowReader reads 1 KiB in each second of the testbed's clock.
type slowReader struct {
	l *testbed
	c net.Conn
}

func (r slowReader) Read(p []byte) (int, error) {
	n, err := r.c.Read(p[:min(len(p), 1<<10)])
	r.l.advance(time.Duration(n) * time.Second >> 10)
	return n, err
}

// dialSlowly connects a slowReader with a tiny buffer to a socket with a large one.
func (l *testbed) dialSlowly() *rawConn {
	l.t.Helper()
	for _, fd := range l.fds {
		must(l.t, unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_SNDBUF, 2*fitsTheKernel))
	}
	d := net.Dialer{Control: func(_, _ string, c syscall.RawConn) error {
		return c.Control(func(fd uintptr) {
			_ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_RCVBUF, 4<<10)
			_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_MAXSEG, 1<<10)
		})
	}}
	c, err := d.Dial("tcp", l.addr)
	must(l.t, err)
	l.t.Cleanup(func() { c.Close() })
	must(l.t, c.SetDeadline(time.Now().Add(testenv.Patience)))
	return &rawConn{c.(*net.TCPConn), bufio.NewReaderSize(slowReader{l, c}, 1<<10)}
}

// patientWithBackends keeps a slow machine's backend from timing out while a slowReader moves the clock.
func patientWithBackends(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
	p.Timeouts.Server = time.Hour
}

func TestASteadyReaderKeepsItsConnection(t *testing.T) {
	for name, tc := range map[string]struct {
		mode lbcore.Mode
		size int
	}{
		"min_rate":       {lbcore.ModeHTTP, 8 * fitsTheKernel},
		"idle_timeout":   {lbcore.ModeHTTP, fitsTheKernel},
		"tunnel_timeout": {lbcore.ModeTCP, 8 * fitsTheKernel},
	} {
		t.Run(name, func(t *testing.T) {
			l := newTestbed(t, one(httpBackend(t, "s1", mirror)), longChecks, distinctTimeouts, patientWithBackends,
				func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
					f.Mode = tc.mode
					f.Timeouts.Tunnel = time.Minute
				})
			c := l.dialSlowly()
			c.send("GET " + sized(tc.size) + " HTTP/1.1\r\nHost: x\r\n\r\n")
			c.response(t, "GET")
			if n := l.Connections().Total; n != 1 {
				t.Errorf("%d connections at the end of a slow download, want 1", n)
			}
		})
	}
}

func TestALastResponseIsAwaitedOnlyWhileItMoves(t *testing.T) {
	l := newTestbed(t, one(httpBackend(t, "s1", mirror)), longChecks, distinctTimeouts)
	l.Drain()
	c := l.dialSlowly()
	c.send("GET " + sized(fitsTheKernel/2) + " HTTP/1.1\r\nHost: x\r\n\r\n")
	testenv.Until(t, "the kernel has the response", func() bool { return l.counters().BytesOut > fitsTheKernel/2 })
	_, err := c.r.Discard(fitsTheKernel / 4)
	must(t, err)
	if n := l.Connections().Total; n != 1 {
		t.Fatalf("%d connections while the client reads, want 1", n)
	}
	testenv.Until(t, "a client that has stopped reading is given up", func() bool {
		l.advance(clientTimeout)
		return l.Connections().Total == 0
	})
}

// The client acknowledges each frame, and opens another stream before the GOAWAY has reached it.
func TestADrainDeliversHTTP2ToASlowReader(t *testing.T) {
	for _, size := range []int{fitsTheKernel, 8 * fitsTheKernel} {
		l := newTestbed(t, one(httpBackend(t, "s1", mirror)), longChecks, distinctTimeouts, patientWithBackends, withHTTP2)
		f := newFrames(l.dialSlowly())
		f.out.WriteString(http2.ClientPreface)
		f.sendPreface()
		f.request(1, "GET", sized(size))
		f.send()
		testenv.Until(t, "the response is under way", func() bool { return l.counters().BytesOut >= 8<<10 })
		l.Drain()
		l.advance(2 * lbcore.GoAwayTimeout)
		f.request(3, "GET", sized(1))
		f.send()
		for got := 0; got <= size; {
			frame, err := f.ReadFrame()
			if err != nil {
				t.Fatalf("after %d of %d bytes: %v", got, size+1, err)
			}
			switch frame := frame.(type) {
			case *http2.RSTStreamFrame:
				t.Fatalf("after %d of %d bytes: %v", got, size+1, frame)
			case *http2.DataFrame:
				got += len(frame.Data())
				must(t, f.WriteWindowUpdate(0, frame.Length))
				f.send()
			}
		}
		if n := l.Connections().Total; n != 1 {
			t.Errorf("%d connections when the client has its last byte, want 1", n)
		}
		testenv.Until(t, "a client that does not close is given up", func() bool {
			l.advance(clientTimeout)
			return l.Connections().Total == 0
		})
	}
}

func TestAnHTTP3HandshakeOutlivesItsFrontend(t *testing.T) {
	var at string
	l := newTestbed(t, one(httpBackend(t, "b", hello("ok"))), withHTTP3(t, &at))
	var counted int64
	retire := sync.OnceValue(func() error {
		defer func() { counted = l.Connections().Total }()
		l.Drain()
		return l.SetFrontends(nil)
	})
	conn, err := quic.DialAddr(t.Context(), at, &tls.Config{
		InsecureSkipVerify: true, NextProtos: []string{"h3"}, VerifyConnection: func(tls.ConnectionState) error { return retire() },
	}, nil)
	must(t, err)
	defer conn.CloseWithError(0, "")
	c := &http.Client{Transport: new(http3.Transport).NewClientConn(conn)}
	resp, err := c.Get("https://" + at)
	must(t, err)
	if body, err := io.ReadAll(resp.Body); string(body) != "ok" || counted != 1 {
		t.Errorf("got %q (%v), and the handshake counted as %d connections; want ok and 1", body, err, counted)
	}
}

// The end of an idle connection shows that the time has passed after which a drain closes those.
func TestADrainLetsAnHTTP3ClientReadWhatItHasReceived(t *testing.T) {
	testenv.ForCI(t)
	t.Parallel()
	var at string
	l := newTestbed(t, one(httpBackend(t, "b", mirror)), withHTTP3(t, &at), func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
		f.Timeouts.Client = time.Hour
	})
	resp, err := h3Client(t).Get("https://" + at + sized(fitsTheKernel))
	must(t, err)
	idle, err := quic.DialAddr(t.Context(), at, &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"h3"}}, nil)
	must(t, err)
	testenv.Until(t, "both wait", func() bool { return l.counters().HTTP3.Current == 2 && l.Connections().InFlight == 0 })
	l.Drain()
	testenv.Until(t, "the idle connection is closed", func() bool { return idle.Context().Err() != nil })
	if n, err := io.Copy(io.Discard, resp.Body); err != nil {
		t.Errorf("after %d of %d bytes: %v", n, fitsTheKernel, err)
	}
}

func TestASmallResponseOvertakesADownload(t *testing.T) {
	l := newTestbed(t, one(httpBackend(t, "s1", mirror)), longChecks, patientWithBackends, withHTTP2)
	f := newFrames(l.dialSlowly())
	f.out.WriteString(http2.ClientPreface)
	f.sendPreface()
	f.request(1, "GET", sized(farAhead))
	f.send()
	l.waitStalled()
	f.request(3, "GET", sized(1))
	f.send()
	testenv.Until(t, "both have a response", func() bool { return l.counters().Responses[2] == 2 })
	for ahead := 0; ahead < fitsTheKernel/2; {
		frame, err := f.ReadFrame()
		must(t, err)
		if frame.Header().StreamID == 3 {
			return
		}
		ahead += int(frame.Header().Length)
	}
	t.Errorf("the small response waits behind more than %d bytes", fitsTheKernel/2)
}

// To the proxy, a response that is not read looks like one that waits for its turn.
func TestAnHTTP3ResponseMayWaitForMoreUrgentOnes(t *testing.T) {
	testenv.ForFullCI(t)
	const timeout = 5 * time.Second
	var at string
	l := newRealTimeTestbed(t, one(httpBackend(t, "b", endless)), withHTTP3(t, &at),
		func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) { f.Timeouts.Client = timeout })
	c := h3Client(t)
	open := func(priority string) io.Reader {
		req, err := http.NewRequest("GET", "https://"+at+"/endless", nil)
		must(t, err)
		req.Header.Set("Priority", priority)
		resp, err := c.Do(req)
		must(t, err)
		return resp.Body
	}
	waiting, urgent := open("u=5"), open("u=0")
	for began := time.Now(); time.Since(began) < 3*timeout; {
		_, err := io.CopyN(io.Discard, urgent, 1<<10)
		must(t, err)
	}
	if _, err := io.CopyN(io.Discard, waiting, 1<<10); err != nil {
		t.Errorf("the response that has waited: %v", err)
	}
	testenv.Until(t, "both are given up when neither is read", func() bool { return l.Connections().InFlight == 0 })
}
