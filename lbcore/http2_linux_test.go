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
	"net/http/httptest"
	"net/http/httptrace"
	"net/textproto"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
	"golang.org/x/net/http2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

func withHTTP2(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
	f.HTTP2 = lbcore.HTTP2Config{TLS: true, H2C: true}
}

func toHTTP2(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
	p.Protocol = lbcore.ProtocolHTTP2
}

// h2Client speaks only HTTP/2, also on plain connections.
func h2Client(t testing.TB) *http.Client {
	tr := &http.Transport{Protocols: new(http.Protocols), TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableCompression: true}
	tr.Protocols.SetUnencryptedHTTP2(true)
	tr.Protocols.SetHTTP2(true)
	t.Cleanup(tr.CloseIdleConnections)
	return &http.Client{Transport: tr, Timeout: time.Minute}
}

// h2Backend speaks HTTP/1.1 and HTTP/2 on plain connections.
func h2Backend(t testing.TB, id string, h http.HandlerFunc) lbcore.BackendConfig {
	t.Helper()
	s := httptest.NewUnstartedServer(h)
	s.Config.Protocols = new(http.Protocols)
	s.Config.Protocols.SetHTTP1(true)
	s.Config.Protocols.SetUnencryptedHTTP2(true)
	s.Start()
	t.Cleanup(s.Close)
	return backendAt(id, s.Listener.Addr())
}

// bothProtocols runs a test with clients of HTTP/2, and with backends of either protocol.
func bothProtocols(t *testing.T, f func(t *testing.T, options ...testbedOption)) {
	t.Run("http1", func(t *testing.T) { f(t, withHTTP2) })
	t.Run("h2", func(t *testing.T) { f(t, withHTTP2, toHTTP2) })
}

func get2(t *testing.T, c *http.Client, url string) (*http.Response, string) {
	t.Helper()
	resp, err := c.Get(url)
	must(t, err)
	body, err := io.ReadAll(resp.Body)
	must(t, err)
	resp.Body.Close()
	if resp.ProtoMajor != 2 {
		t.Fatalf("the answer is of %s", resp.Proto)
	}
	return resp, string(body)
}

func TestHTTP2Requests(t *testing.T) {
	bothProtocols(t, func(t *testing.T, options ...testbedOption) {
		big := bytes.Repeat([]byte("0123456789abcdef"), 1<<17) // 2 MiB
		l := newTestbed(t, []lbcore.BackendConfig{h2Backend(t, "b", func(w http.ResponseWriter, r *http.Request) {
			switch r.URL.Path {
			case "/echo":
				b, _ := io.ReadAll(r.Body)
				_, _ = w.Write(b)
			case "/big":
				_, _ = w.Write(big)
			case "/none":
				w.WriteHeader(204)
			default:
				fmt.Fprint(w, r.Host, r.Header["Via"], r.Header["X-Forwarded-For"], r.Header["Cookie"], r.Header["Te"], r.Header["X-Forwarded-Proto"])
			}
		})}, append(options, func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) { f.Via = "tandem" })...)
		c := h2Client(t)

		req, _ := http.NewRequest("GET", l.url("/"), nil)
		req.Header.Set("X-Forwarded-For", "1.2.3.4")
		req.Header["Cookie"] = []string{"a=1; b=2"}
		req.Host = "example.com"
		resp, err := c.Do(req)
		must(t, err)
		body, _ := io.ReadAll(resp.Body)
		if want := "example.com[2.0 tandem] [127.0.0.1] [a=1; b=2]"; !strings.HasPrefix(string(body), want) || !strings.HasSuffix(string(body), "[http]") {
			t.Errorf("the backend sees %s, want %s…", body, want)
		}
		if _, got := get2(t, c, l.url("/big")); got != string(big) {
			t.Errorf("%d bytes of %d, or others", len(got), len(big))
		}
		if resp, got := get2(t, c, l.url("/none")); resp.StatusCode != 204 || got != "" {
			t.Errorf("%s %q", resp.Status, got)
		}
		for _, r := range []io.Reader{bytes.NewReader(big), struct{ io.Reader }{bytes.NewReader(big)}} { // with and without a length
			resp, err := c.Post(l.url("/echo"), "", r)
			must(t, err)
			if got, err := io.ReadAll(resp.Body); err != nil || !bytes.Equal(got, big) {
				t.Errorf("%d bytes of %d, or others (%v)", len(got), len(big), err)
			}
		}
		resp, err = c.Head(l.url("/big"))
		must(t, err)
		if resp.StatusCode != 200 {
			t.Errorf("HEAD: %s", resp.Status)
		}
		if n := l.counters(); n.HTTP2.Connections != 1 || n.HTTP2.Streams != 6 || n.Requests != 6 || n.Responses[2] != 6 || n.HTTP2.ResetsOut != 0 {
			t.Errorf("counters %+v", n)
		}
	})
}

// twentyfold answers with the request's body, twenty times.
func twentyfold(w http.ResponseWriter, r *http.Request) {
	b, _ := io.ReadAll(r.Body)
	_, _ = w.Write(bytes.Repeat(b, 20))
}

// fetchConcurrently sends 300 different bodies at once to a backend that answers with twentyfold.
func fetchConcurrently(t *testing.T, c *http.Client, url string) {
	t.Helper()
	var wg sync.WaitGroup
	for i := range 300 {
		wg.Go(func() {
			msg := strings.Repeat(fmt.Sprint(i, " "), 500)
			resp, err := c.Post(url, "", strings.NewReader(msg))
			if err != nil {
				t.Error(err)
				return
			}
			defer resp.Body.Close()
			if b, err := io.ReadAll(resp.Body); err != nil || string(b) != strings.Repeat(msg, 20) {
				t.Errorf("%d bytes, or others: %v", len(b), err)
			}
		})
	}
	wg.Wait()
}

func TestHTTP2Concurrency(t *testing.T) {
	bothProtocols(t, func(t *testing.T, options ...testbedOption) {
		l := newTestbed(t, []lbcore.BackendConfig{h2Backend(t, "b", twentyfold)}, options...)
		fetchConcurrently(t, h2Client(t), l.url("/"))
		if n := l.counters(); n.HTTP2.Refused != 0 || n.Responses[2] != 300 {
			t.Errorf("%+v", n)
		}
	})
}

// Requests that wait for a backend hold a part of their bodies, and the one that is served still goes on.
func TestHTTP2WaitingUploadsStopNoOther(t *testing.T) {
	const queue = 10
	body := make([]byte, 3<<20)
	l := newTestbed(t, one(httpBackend(t, "s1", twentieth)), withHTTP2, func(_ *lbcore.Config, f *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
		f.HTTP2.Window = 1 << 20
		p.MaxConn, p.Queue, p.QueueTimeout = 1, new(int), time.Minute
		*p.Queue = queue
	})
	c := h2Client(t)
	var wg sync.WaitGroup
	for range 1 + queue {
		wg.Go(func() {
			resp, err := c.Post(l.url("/"), "", bytes.NewReader(body))
			if err != nil {
				t.Error(err)
				return
			}
			defer resp.Body.Close()
			if got, err := io.ReadAll(resp.Body); err != nil || resp.StatusCode != 200 || len(got) != len(body)/20 {
				t.Errorf("%s with %d bytes: %v", resp.Status, len(got), err)
			}
		})
	}
	wg.Wait()
}

// twentieth answers with a part of the request's body.
func twentieth(w http.ResponseWriter, r *http.Request) {
	b, _ := io.ReadAll(r.Body)
	_, _ = w.Write(b[:len(b)/20])
}

// Each cookie is a field of its own in HTTP/2. The limit on the head is still that of HTTP/1.1.
func TestHTTP2CookiesCountAsInHTTP1(t *testing.T) {
	l := newTestbed(t, one(httpBackend(t, "s1", hello("s1"))), withHTTP2, func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
		f.Limits.Head = 8 << 10
	})
	cookies := strings.Repeat("name=a-value-of-some; ", 150)
	for _, c := range []struct {
		name, value string
		status      int
	}{
		{"Cookie", strings.TrimSuffix(cookies, "; "), 200},
		{"X", strings.Repeat("x", 9<<10), 431},
	} {
		for _, client := range []*http.Client{h2Client(t), http.DefaultClient} {
			req, err := http.NewRequest("GET", l.url("/"), nil)
			must(t, err)
			req.Header.Set(c.name, c.value)
			resp, err := client.Do(req)
			if err != nil {
				t.Errorf("%s: %v", c.name, err)
				continue
			}
			resp.Body.Close()
			if resp.StatusCode != c.status {
				t.Errorf("%s, %s: %s, want %d", resp.Proto, c.name, resp.Status, c.status)
			}
		}
	}
}

func TestHTTP2TrailersAndInterimAnswers(t *testing.T) {
	bothProtocols(t, func(t *testing.T, options ...testbedOption) {
		l := newTestbed(t, []lbcore.BackendConfig{h2Backend(t, "b", func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Link", "</x>")
			w.WriteHeader(103)
			w.Header().Set("Trailer", "Sum")
			w.Header().Set("X", "y")
			_, _ = io.Copy(w, r.Body)
			w.(http.Flusher).Flush() // without this there is a length, and then trailers do not go on
			w.Header().Set("Sum", "request's="+r.Trailer.Get("Mine"))
		})}, options...)
		hints := 0
		ctx := httptrace.WithClientTrace(t.Context(), &httptrace.ClientTrace{Got1xxResponse: func(code int, _ textproto.MIMEHeader) error {
			if code == 103 {
				hints++
			}
			return nil
		}})
		req, _ := http.NewRequestWithContext(ctx, "POST", l.url("/"), struct{ io.Reader }{strings.NewReader("body")})
		req.Trailer = http.Header{"Mine": {"hello"}}
		resp, err := h2Client(t).Do(req)
		must(t, err)
		body, err := io.ReadAll(resp.Body)
		must(t, err)
		want := "request's="
		if strings.HasSuffix(t.Name(), "/h2") {
			want += "hello" // only an HTTP/2 backend gets the client's trailers
		}
		if got := resp.Trailer.Get("Sum"); got != want || string(body) != "body" || hints != 1 {
			t.Errorf("trailer %q, want %q; body %q, %d hints", got, want, body, hints)
		}
	})
}

// If a client gives up, its request is cancelled at the backend, and the connection goes on.
func TestHTTP2ResetCancels(t *testing.T) {
	bothProtocols(t, func(t *testing.T, options ...testbedOption) {
		cancelled := make(chan struct{}, 1)
		l := newTestbed(t, []lbcore.BackendConfig{h2Backend(t, "b", func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/" {
				return
			}
			_, _ = w.Write([]byte("begin"))
			w.(http.Flusher).Flush()
			<-r.Context().Done()
			cancelled <- struct{}{}
		})}, options...)
		c := h2Client(t)
		ctx, cancel := context.WithCancel(t.Context())
		req, _ := http.NewRequestWithContext(ctx, "GET", l.url("/wait"), nil)
		resp, err := c.Do(req)
		must(t, err)
		_, err = io.ReadFull(resp.Body, make([]byte, 5))
		must(t, err)
		cancel()
		select {
		case <-cancelled:
		case <-time.After(testenv.Patience):
			t.Fatal("the backend is not told")
		}
		get2(t, c, l.url("/"))
		n := l.counters()
		if n.HTTP2.Connections != 1 || n.HTTP2.ResetsIn != 1 || n.Errors.Aborted != 1 {
			t.Errorf("%+v", n)
		}
	})
}

// If a backend breaks off, only that stream is reset. If it answers early, the client gets the response.
func TestHTTP2CutAndEarlyAnswers(t *testing.T) {
	bothProtocols(t, func(t *testing.T, options ...testbedOption) {
		l := newTestbed(t, []lbcore.BackendConfig{h2Backend(t, "b", func(w http.ResponseWriter, r *http.Request) {
			switch r.URL.Path {
			case "/cut":
				_, _ = w.Write([]byte("begin"))
				w.(http.Flusher).Flush()
				panic(http.ErrAbortHandler)
			case "/early":
				_ = http.NewResponseController(w).EnableFullDuplex()
				w.WriteHeader(403)
			}
		})}, options...)
		c := h2Client(t)
		resp, err := c.Get(l.url("/cut"))
		must(t, err)
		if b, err := io.ReadAll(resp.Body); err == nil {
			t.Errorf("a cut answer looks whole: %q", b)
		}
		r, w := io.Pipe()
		defer w.Close()
		resp, err = c.Post(l.url("/early"), "", r)
		must(t, err)
		if resp.StatusCode != 403 {
			t.Errorf("early answer: %s", resp.Status)
		}
		get2(t, c, l.url("/"))
		if n := l.counters(); n.HTTP2.Connections != 1 || n.Errors.Cut != 1 {
			t.Errorf("%+v", n)
		}
	})
}

// Bytes go both ways at once, as streams of gRPC do.
func TestHTTP2StreamsBothWays(t *testing.T) {
	bothProtocols(t, func(t *testing.T, options ...testbedOption) {
		l := newTestbed(t, []lbcore.BackendConfig{h2Backend(t, "b", func(w http.ResponseWriter, r *http.Request) {
			_ = http.NewResponseController(w).EnableFullDuplex()
			w.(http.Flusher).Flush()
			b := make([]byte, 100)
			for {
				n, err := r.Body.Read(b)
				_, _ = w.Write(b[:n])
				w.(http.Flusher).Flush()
				if err != nil {
					return
				}
			}
		})}, options...)
		r, w := io.Pipe()
		resp, err := h2Client(t).Post(l.url("/"), "", r)
		must(t, err)
		for i := range 20 {
			msg := fmt.Sprintf("message %02d", i)
			_, err := io.WriteString(w, msg)
			must(t, err)
			got := make([]byte, len(msg))
			_, err = io.ReadFull(resp.Body, got)
			must(t, err)
			if string(got) != msg {
				t.Fatalf("%q in place of %q", got, msg)
			}
		}
		w.Close()
		if rest, err := io.ReadAll(resp.Body); err != nil || len(rest) > 0 {
			t.Errorf("%q %v", rest, err)
		}
	})
}

// A drain asks the client to leave, and loses nothing. Requests in flight end, and new ones are served or go
// elsewhere.
func TestHTTP2Drain(t *testing.T) {
	release := make(chan struct{})
	l := newTestbed(t, []lbcore.BackendConfig{h2Backend(t, "b", func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/slow" {
			<-release
		}
	})}, withHTTP2)
	c := h2Client(t)
	slow := make(chan error, 1)
	go func() {
		resp, err := c.Get(l.url("/slow"))
		if err == nil && resp.StatusCode != 200 {
			err = errors.New(resp.Status)
		}
		slow <- err
	}()
	testenv.Until(t, "a request under way", func() bool { return l.Connections().InFlight == 1 })
	l.Drain()
	for range 20 {
		get2(t, c, l.url("/"))
	}
	close(release)
	must(t, <-slow)
	testenv.Until(t, "connections end", func() bool { return l.Connections().Total == 0 })
	if n := l.counters(); n.HTTP2.Leaves < 2 || n.Errors.Aborted != 0 {
		t.Errorf("%+v", n)
	}
}

// If a backend is gone, or leaves with GOAWAY, no request is lost that may be repeated.
func TestHTTP2BackendGoesAway(t *testing.T) {
	var servers []*httptest.Server
	var backends []lbcore.BackendConfig
	for _, id := range []string{"a", "b"} {
		s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, id) }))
		s.Config.Protocols = new(http.Protocols)
		s.Config.Protocols.SetUnencryptedHTTP2(true)
		s.Start()
		t.Cleanup(s.Close)
		servers = append(servers, s)
		backends = append(backends, backendAt(id, s.Listener.Addr()))
	}
	l := newTestbed(t, backends, withHTTP2, toHTTP2)
	c := h2Client(t)
	var wg sync.WaitGroup
	for i := range 4 {
		wg.Go(func() {
			for k := range 100 {
				resp, err := c.Get(l.url("/"))
				if err != nil || resp.StatusCode != 200 {
					t.Errorf("%d.%d: %v %v", i, k, resp, err)
					return
				}
				resp.Body.Close()
				if i == 0 && k == 30 {
					_ = servers[0].Config.Shutdown(t.Context())
				}
			}
		})
	}
	wg.Wait()
}

func TestHTTP2OverTLS(t *testing.T) {
	cert := newAuthority(t).sign("localhost")
	l := newTestbed(t, []lbcore.BackendConfig{h2Backend(t, "b", func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, r.Header.Get("X-Forwarded-Proto"))
	})}, withHTTP2, func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
		f.TLS = &lbcore.TLSConfig{Certificates: []tls.Certificate{cert}}
	})
	if _, body := get2(t, h2Client(t), "https://"+l.addr+"/"); body != "https" {
		t.Errorf("the backend sees %q", body)
	}
}

// waits gets true when a call of Say has come that was told to wait, and false when that call was given up.
var waits = make(chan bool, 2)

// echoService is a gRPC service without generated code. Say answers with its own input, Talk with each message
// of a stream.
var echoService = grpc.ServiceDesc{
	ServiceName: "test.Echo",
	HandlerType: (*any)(nil),
	Methods: []grpc.MethodDesc{{MethodName: "Say", Handler: func(_ any, ctx context.Context, dec func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
		in := new(wrapperspb.StringValue)
		if err := dec(in); err != nil {
			return nil, err
		}
		_ = grpc.SetTrailer(ctx, metadata.Pairs("took", "0s"))
		switch in.Value {
		case "fail":
			return nil, status.Error(codes.FailedPrecondition, "as asked ") // grpc-go sends the space, too
		case "how long":
			_, bounded := ctx.Deadline()
			return wrapperspb.String(fmt.Sprint("bounded: ", bounded)), nil
		case "wait":
			waits <- true
			<-ctx.Done()
			waits <- false
			return nil, ctx.Err()
		}
		return in, nil
	}}},
	Streams: []grpc.StreamDesc{{StreamName: "Talk", ServerStreams: true, ClientStreams: true, Handler: func(_ any, s grpc.ServerStream) error {
		for {
			in := new(wrapperspb.StringValue)
			if err := s.RecvMsg(in); errors.Is(err, io.EOF) {
				return status.Error(codes.OutOfRange, "that was all")
			} else if err != nil {
				return err
			}
			if err := s.SendMsg(in); err != nil {
				return err
			}
		}
	}}},
}

func grpcBackend(t *testing.T, options ...grpc.ServerOption) lbcore.BackendConfig {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	s := grpc.NewServer(options...)
	s.RegisterService(&echoService, nil)
	go func() { _ = s.Serve(ln) }()
	t.Cleanup(s.Stop)
	return backendAt("grpc", ln.Addr())
}

// A real gRPC client and a real gRPC server, with TLS on neither side, and on both.
func TestGRPC(t *testing.T) {
	t.Run("plain", func(t *testing.T) {
		l := newTestbed(t, []lbcore.BackendConfig{grpcBackend(t)}, withHTTP2, toHTTP2)
		talkGRPC(t, l, insecure.NewCredentials())
	})
	t.Run("tls", func(t *testing.T) {
		a := newAuthority(t)
		cert := a.sign("localhost")
		l := newTestbed(t, []lbcore.BackendConfig{grpcBackend(t, grpc.Creds(credentials.NewServerTLSFromCert(&cert)))}, withHTTP2, toHTTP2,
			func(_ *lbcore.Config, f *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
				f.TLS = &lbcore.TLSConfig{Certificates: []tls.Certificate{cert}}
				p.TLS = &lbcore.BackendTLS{RootCAs: a.pool(), ServerName: "localhost"}
			})
		talkGRPC(t, l, credentials.NewTLS(&tls.Config{RootCAs: a.pool(), ServerName: "localhost"}))
	})
}

// If its client may still send, a stream is not cut for being silent or slow.
func TestGRPCStreamMayBeSilent(t *testing.T) {
	t.Parallel()
	l := newTestbed(t, []lbcore.BackendConfig{grpcBackend(t)}, withHTTP2, toHTTP2, distinctTimeouts)
	conn, err := grpc.NewClient("passthrough:///"+l.addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	must(t, err)
	defer conn.Close()
	s, err := conn.NewStream(t.Context(), &echoService.Streams[0], "/test.Echo/Talk")
	must(t, err)
	testenv.Until(t, "the stream has begun", func() bool { return l.poolState().Backends[0].Counters.BytesOut > 0 })
	for range 3 {
		l.advance(2 * serverTimeout) // longer than the timeouts that do not count here
		must(t, s.SendMsg(wrapperspb.String("x")))
		must(t, s.RecvMsg(new(wrapperspb.StringValue)))
	}
}

func talkGRPC(t *testing.T, l *testbed, creds credentials.TransportCredentials) {
	conn, err := grpc.NewClient("passthrough:///"+l.addr, grpc.WithTransportCredentials(creds))
	must(t, err)
	defer conn.Close()
	ctx, cancel := context.WithTimeout(t.Context(), testenv.Patience)
	defer cancel()
	send := func(ctx context.Context, text string, options ...grpc.CallOption) (string, error) {
		out := new(wrapperspb.StringValue)
		err := conn.Invoke(ctx, "/test.Echo/Say", wrapperspb.String(text), out, options...)
		return out.Value, err
	}

	var trailer metadata.MD
	for _, text := range []string{"", "hello", strings.Repeat("long ", 200_000)} {
		if got, err := send(ctx, text, grpc.Trailer(&trailer)); err != nil || got != text {
			t.Fatalf("%d bytes in place of %d: %v", len(got), len(text), err)
		}
	}
	if got := trailer.Get("took"); len(got) != 1 || got[0] != "0s" {
		t.Errorf("trailer %v", trailer)
	}
	if _, err := send(ctx, "fail"); status.Code(err) != codes.FailedPrecondition || status.Convert(err).Message() != "as asked" {
		t.Errorf("failure: %v", err)
	}
	if got, err := send(ctx, "how long"); err != nil || got != "bounded: true" {
		t.Errorf("the deadline of a call does not arrive: %q, %v", got, err)
	}
	while, giveUp := context.WithCancel(ctx)
	go func() {
		defer giveUp()
		select {
		case <-waits:
		case <-ctx.Done():
		}
	}()
	if _, err := send(while, "wait"); status.Code(err) != codes.Canceled {
		t.Errorf("a call that was given up: %v", err)
	}
	select {
	case <-waits:
	case <-ctx.Done():
		t.Error("the server does not hear that a call was given up")
	}

	s, err := conn.NewStream(ctx, &echoService.Streams[0], "/test.Echo/Talk")
	must(t, err)
	for i := range 50 {
		text := fmt.Sprintf("message %d %s", i, strings.Repeat("x", i*1000))
		must(t, s.SendMsg(wrapperspb.String(text)))
		out := new(wrapperspb.StringValue)
		must(t, s.RecvMsg(out))
		if out.Value != text {
			t.Fatalf("message %d is another", i)
		}
	}
	must(t, s.CloseSend())
	if err := s.RecvMsg(new(wrapperspb.StringValue)); status.Code(err) != codes.OutOfRange {
		t.Errorf("end of stream: %v", err)
	}
	if n := l.counters(); n.HTTP2.Connections != 1 {
		t.Errorf("%+v", n.HTTP2)
	}
}

// The code of RST_STREAM has a meaning for gRPC clients (CANCEL is CANCELLED). A response of 502 would have
// another one.
func TestGRPCClientsAreToldTheBackendsReset(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { ln.Close() })
	go func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			go func() {
				defer c.Close()
				if _, err := io.ReadFull(c, make([]byte, len(http2.ClientPreface))); err != nil {
					return
				}
				fr := http2.NewFramer(c, c)
				_ = fr.WriteSettings()
				for {
					f, err := fr.ReadFrame()
					if err != nil {
						return
					}
					if f, ok := f.(*http2.HeadersFrame); ok {
						_ = fr.WriteRSTStream(f.StreamID, http2.ErrCodeCancel)
					}
				}
			}()
		}
	}()
	l := newTestbed(t, []lbcore.BackendConfig{backendAt("b", ln.Addr())}, withHTTP2, toHTTP2)
	resp, err := h2Client(t).Post(l.url("/s/m"), "application/grpc", strings.NewReader("\x00\x00\x00\x00\x00"))
	if err == nil || !strings.Contains(err.Error(), "CANCEL") {
		t.Errorf("%v, %v", resp, err)
	}
}
