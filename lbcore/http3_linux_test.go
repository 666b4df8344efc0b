package lbcore_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/netip"
	"net/textproto"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/http3"
	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
	"golang.org/x/sys/unix"
)

// withHTTP3 makes the frontend speak HTTP/3 at *at, on a new socket.
func withHTTP3(t testing.TB, at *string) testbedOption {
	return func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
		fd, addr := datagrams(t, "127.0.0.1:0")
		*at = addr.String()
		f.TLS = &lbcore.TLSConfig{Certificates: []tls.Certificate{newAuthority(t).sign("example.com")}}
		f.HTTP2.TLS = true
		f.HTTP3 = &lbcore.HTTP3Config{Socket: fd, Port: addr.Port(), Secret: bytes.Repeat([]byte("s"), 32)}
	}
}

func datagrams(t testing.TB, at string) (fd int, addr netip.AddrPort) {
	t.Helper()
	c, err := net.ListenPacket("udp", at)
	must(t, err)
	defer c.Close()
	file, err := c.(*net.UDPConn).File()
	must(t, err)
	defer file.Close()
	fd, err = syscall.Dup(int(file.Fd()))
	must(t, err)
	syscall.CloseOnExec(fd)
	return fd, netip.MustParseAddrPort(c.LocalAddr().String())
}

func h3Client(t testing.TB) *http.Client {
	tr := &http3.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableCompression: true}
	t.Cleanup(func() { tr.Close() })
	return &http.Client{Transport: tr, Timeout: testenv.Patience}
}

func TestHTTP3Requests(t *testing.T) {
	big := bytes.Repeat([]byte("0123456789abcdef"), 1<<17) // 2 MiB
	var at string
	l := newTestbed(t, []lbcore.BackendConfig{httpBackend(t, "b", func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/echo":
			b, _ := io.ReadAll(r.Body)
			_, _ = w.Write(b)
		case "/big":
			_, _ = w.Write(big)
		case "/none":
			w.WriteHeader(204)
		case "/hint":
			w.Header().Set("Link", "</a.css>")
			w.WriteHeader(103)
			w.Header().Del("Link")
			w.Header().Set("Trailer", "Sum")
			fmt.Fprint(w, "hinted")
			w.(http.Flusher).Flush()
			w.Header().Set("Sum", "6")
		default:
			fmt.Fprint(w, r.Host, r.RequestURI, r.Header["Via"], r.Header["X-Forwarded-For"], r.Header["X-Forwarded-Proto"], r.Header["User-Agent"], r.Header["Accept-Encoding"], r.ContentLength, r.TransferEncoding)
		}
	})}, withHTTP3(t, &at), func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) { f.Via = "tandem" })
	c, url := h3Client(t), "https://"+at

	get := func(path string) (*http.Response, string) {
		t.Helper()
		req, _ := http.NewRequest("GET", url+path, nil)
		req.Header.Set("X-Forwarded-For", "1.2.3.4")
		req.Header.Set("User-Agent", "")
		req.Host = "example.com"
		resp, err := c.Do(req)
		must(t, err)
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		must(t, err)
		return resp, string(body)
	}
	for _, path := range []string{"/", "//a//b?c=%2f&d;e", "/%7Ea/%2e%2e/b"} {
		resp, body := get(path)
		if want := "example.com" + path + "[3.0 tandem] [127.0.0.1] [https] [] [] 0 []"; body != want || resp.ProtoMajor != 3 {
			t.Errorf("the backend sees %s, want %s", body, want)
		}
		if svc := resp.Header.Get("Alt-Svc"); !strings.HasPrefix(svc, `h3=":`+at[strings.LastIndex(at, ":")+1:]+`"`) {
			t.Errorf("Alt-Svc: %s", svc)
		}
	}
	if _, got := get("/big"); got != string(big) {
		t.Errorf("%d bytes of %d, or others", len(got), len(big))
	}
	if resp, got := get("/none"); resp.StatusCode != 204 || got != "" {
		t.Errorf("%s %q", resp.Status, got)
	}
	for _, r := range []io.Reader{bytes.NewReader(big), struct{ io.Reader }{bytes.NewReader(big)}} { // with and without a length
		resp, err := c.Post(url+"/echo", "", r)
		must(t, err)
		if got, err := io.ReadAll(resp.Body); err != nil || !bytes.Equal(got, big) {
			t.Errorf("%d bytes of %d, or others (%v)", len(got), len(big), err)
		}
	}
	resp, err := c.Head(url + "/big")
	must(t, err)
	if resp.StatusCode != 200 {
		t.Errorf("HEAD: %s", resp.Status)
	}
	var hint string
	trace := &httptrace.ClientTrace{Got1xxResponse: func(code int, h textproto.MIMEHeader) error {
		hint = fmt.Sprint(code, h["Link"])
		return nil
	}}
	req, _ := http.NewRequestWithContext(httptrace.WithClientTrace(t.Context(), trace), "GET", url+"/hint", nil)
	resp, err = c.Do(req)
	must(t, err)
	body, err := io.ReadAll(resp.Body)
	if err != nil || string(body) != "hinted" || hint != "103 [</a.css>]" || resp.Header["Link"] != nil {
		t.Errorf("%q %v after %s, with %v", body, err, hint, resp.Header)
	}
	if n := l.counters(); n.HTTP3.Connections != 1 || n.HTTP3.Streams != 9 || n.Requests != 9 || n.Responses[2] != 9 || n.HTTP3.ResetsOut != 0 || n.HTTP2.Connections != 0 || n.TLS.Handshakes != 1 {
		t.Errorf("counters %+v", n)
	}
}

func TestHTTP3Concurrency(t *testing.T) {
	var at string
	newTestbed(t, []lbcore.BackendConfig{httpBackend(t, "b", twentyfold)}, withHTTP3(t, &at))
	fetchConcurrently(t, h3Client(t), "https://"+at)
}

// Bad requests get the same responses as over HTTP/2, and clients notice a response that is cut off.
func TestHTTP3Refusals(t *testing.T) {
	var at string
	l := newTestbed(t, []lbcore.BackendConfig{rawBackend(t, "b", func(_ int, c *rawConn) {
		if _, err := c.request(); err == nil {
			c.send("HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\nhalf")
			c.reset()
		}
	})}, withHTTP3(t, &at), func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) { f.Limits.Body = 1000 })
	c, url := h3Client(t), "https://"+at
	status := func(method string, head int, body io.Reader) int {
		t.Helper()
		req, _ := http.NewRequest(method, url, body)
		req.Header.Set("X", strings.Repeat("x", head))
		resp, err := c.Do(req)
		must(t, err)
		defer resp.Body.Close()
		return resp.StatusCode
	}
	if got := status("GET", 20_000, nil); got != 431 {
		t.Errorf("a head of 20,000 bytes: %d", got)
	}
	if got := status("POST", 1, strings.NewReader(strings.Repeat("x", 5000))); got != 413 {
		t.Errorf("a body of 5000 bytes: %d", got)
	}
	if resp, err := c.Get(url); err == nil { // otherwise the reset came before the head
		if body, err := io.ReadAll(resp.Body); err == nil {
			t.Errorf("a cut answer was taken for whole: %q", body)
		}
	}
	if n := l.counters(); n.Errors.BadRequest != 1 || n.Errors.LargeBody != 1 || n.Errors.Cut != 1 {
		t.Errorf("%+v", n.Errors)
	}
}

// A client that is asked to leave loses no request in flight, and makes its next request elsewhere.
func TestHTTP3Drain(t *testing.T) {
	var at string
	begun, end := make(chan struct{}), make(chan struct{})
	l := newTestbed(t, []lbcore.BackendConfig{httpBackend(t, "b", func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/slow" {
			close(begun)
			<-end
		}
		fmt.Fprint(w, "ok")
	})}, withHTTP3(t, &at))
	c := h3Client(t)
	slow := make(chan string, 1)
	go func() {
		resp, err := c.Get("https://" + at + "/slow")
		if err != nil {
			slow <- err.Error()
			return
		}
		body, err := io.ReadAll(resp.Body)
		slow <- fmt.Sprint(string(body), err)
	}()
	<-begun
	l.DrainTo(netip.MustParseAddr("127.0.0.1")) // its own address: see withHTTP3
	testenv.Until(t, "another connection", func() bool {
		resp, err := c.Get("https://" + at)
		must(t, err)
		resp.Body.Close()
		return l.counters().HTTP3.Connections > 1
	})
	close(end)
	if got := <-slow; got != "ok<nil>" {
		t.Errorf("the request under way: %s", got)
	}
	l.Resume()
	testenv.Until(t, "no connection", func() bool { return l.Connections().Total == 0 })
}

// Two processes on one socket: the old one keeps its connections, and the new one gets all others.
func TestHTTP3Succession(t *testing.T) {
	begun, end := make(chan struct{}), make(chan struct{})
	b := httpBackend(t, "b", func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/slow" {
			close(begun)
			<-end
		}
		b, _ := io.ReadAll(r.Body)
		fmt.Fprint(w, len(b))
	})
	var at, unused string
	old := newTestbed(t, []lbcore.BackendConfig{b}, withHTTP3(t, &at))
	c := h3Client(t)
	slow, more := make(chan string, 1), make(chan struct{})
	go func() {
		body, w := io.Pipe()
		go func() {
			fmt.Fprint(w, "first")
			<-more
			w.Write(make([]byte, 1<<20))
			w.Close()
		}()
		resp, err := c.Post("https://"+at+"/slow", "", body)
		if err != nil {
			slow <- err.Error()
			return
		}
		got, err := io.ReadAll(resp.Body)
		slow <- fmt.Sprint(string(got), err)
	}()
	<-begun
	young := newTestbed(t, []lbcore.BackendConfig{b}, withHTTP3(t, &unused), func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
		must(t, syscall.Close(f.HTTP3.Socket))
		fd, err := syscall.Dup(old.fe.HTTP3.Socket)
		must(t, err)
		f.HTTP3.Socket = fd
	})
	old.StopAccepting()
	must(t, old.SetFrontends(nil))
	old.Drain()
	for range 20 {
		resp, err := h3Client(t).Post("https://"+at, "", strings.NewReader("x"))
		must(t, err)
		resp.Body.Close()
	}
	if n := young.counters().Requests; n != 20 {
		t.Errorf("the new process got %d requests of 20", n)
	}
	close(more)
	close(end)
	if got := <-slow; got != fmt.Sprint(5+1<<20, "<nil>") {
		t.Errorf("the request under way: %s", got)
	}
	testenv.Until(t, "the old process has none", func() bool { return old.Connections().Total == 0 })
}

// A frontend can be renamed: the sockets stay the same.
func TestHTTP3SocketPassesToAnotherFrontend(t *testing.T) {
	var at string
	l := newTestbed(t, one(httpBackend(t, "b", hello("ok"))), withHTTP3(t, &at))
	roundTrip := func(c *http.Client) {
		t.Helper()
		resp, err := c.Get("https://" + at)
		must(t, err)
		resp.Body.Close()
		if resp.StatusCode != 200 {
			t.Errorf("%s", resp.Status)
		}
	}
	old := h3Client(t)
	roundTrip(old)
	l.fe.Name = "other"
	must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe}))
	if _, err := unix.FcntlInt(uintptr(l.fe.HTTP3.Socket), unix.F_GETFD, 0); err != nil {
		t.Errorf("the socket: %v", err)
	}
	roundTrip(old)
	roundTrip(h3Client(t))
	if n := l.counters().HTTP3; n.Connections == 0 {
		t.Error("no client has reached the new frontend")
	}
}

// After an error, the sockets still belong to the caller.
func TestHTTP3SocketOfABadSetStaysOpen(t *testing.T) {
	var at string
	l := newTestbed(t, nil, withHTTP3(t, &at))
	bad, h := l.fe, *l.fe.HTTP3
	h.Socket, _ = datagrams(t, "127.0.0.1:0")
	bad.Name, bad.HTTP3, bad.Listeners = "bad", &h, []int{h.Socket}
	if err := l.SetFrontends([]lbcore.FrontendConfig{l.fe, bad}); err == nil {
		t.Error("a UDP socket was taken for a listener")
	}
	must(t, syscall.Close(h.Socket))
	bad.HTTP3, bad.Listeners = l.fe.HTTP3, l.fds
	if err := l.SetFrontends([]lbcore.FrontendConfig{l.fe, bad}); err == nil || !strings.Contains(err.Error(), "twice") {
		t.Errorf("one socket for two frontends: %v", err)
	}
}

// A node that does not know a connection sends a reset, which ends the connection at once.
func TestHTTP3LossIsToldAtOnce(t *testing.T) {
	begun := make(chan struct{}, 10)
	b := httpBackend(t, "b", func(w http.ResponseWriter, r *http.Request) {
		begun <- struct{}{}
		<-r.Context().Done()
	})
	var at, other string
	newTestbed(t, []lbcore.BackendConfig{b}, withHTTP3(t, &at))
	newTestbed(t, []lbcore.BackendConfig{b}, withHTTP3(t, &other), func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) { f.HTTP3.Node[0] = 1 })
	// From some moment on, the client's packets go to the other node.
	socket, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	must(t, err)
	defer socket.Close()
	turn := &switchingConn{UDPConn: socket}
	tr := &quic.Transport{Conn: turn}
	defer tr.Close()
	h := &http3.Transport{
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, QUICConfig: &quic.Config{KeepAlivePeriod: 50 * time.Millisecond, MaxIdleTimeout: time.Hour},
		Dial: func(ctx context.Context, _ string, t *tls.Config, q *quic.Config) (*quic.Conn, error) {
			return tr.Dial(ctx, net.UDPAddrFromAddrPort(netip.MustParseAddrPort(at)), t, q)
		},
	}
	defer h.Close()
	failed := make(chan error, 1)
	go func() {
		_, err := (&http.Client{Transport: h}).Get("https://" + at)
		failed <- err
	}()
	<-begun
	turn.to(netip.MustParseAddrPort(other))
	if err := <-failed; !errors.As(err, new(*quic.StatelessResetError)) {
		t.Errorf("the client ends with %v", err)
	}
}

// switchingConn is a socket that sends everything elsewhere from some moment on.
type switchingConn struct {
	*net.UDPConn
	now atomic.Pointer[net.UDPAddr]
}

func (c *switchingConn) to(a netip.AddrPort) { c.now.Store(net.UDPAddrFromAddrPort(a)) }

func (c *switchingConn) WriteMsgUDP(b, oob []byte, a *net.UDPAddr) (n, oobn int, err error) {
	if now := c.now.Load(); now != nil {
		a = now
	}
	return c.UDPConn.WriteMsgUDP(b, oob, a)
}
