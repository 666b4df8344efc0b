package e2e

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/http3"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/lab/client"
)

// The part of a site that deals with clients of the proxy.

// waiters are clients that wait for a slow answer.
type waiters struct {
	s    *site
	ends chan error // how each wait has ended
	n    int
}

// answered fails the test for each client that got no answer.
func (w *waiters) answered() {
	w.s.t.Helper()
	lost := 0
	for range w.n {
		if err := <-w.ends; err != nil {
			lost++
			w.s.t.Logf("a client that waited: %v", err)
		}
	}
	if lost > 0 {
		w.s.t.Errorf("%d of %d requests in flight were lost", lost, w.n)
	}
}

// reset fails the test unless each client learns that its connection is gone.
func (w *waiters) reset() {
	w.s.t.Helper()
	for range w.n {
		if err := <-w.ends; !errors.Is(err, syscall.ECONNRESET) {
			w.s.t.Errorf("a client whose connection is gone got %v, want a reset", err)
		}
	}
}

// closed fails the test unless each client learns that its connection is gone, by a reset or an orderly close.
func (w *waiters) closed() {
	w.s.t.Helper()
	for range w.n {
		if err := <-w.ends; !errors.Is(err, syscall.ECONNRESET) && !errors.Is(err, io.ErrUnexpectedEOF) {
			w.s.t.Errorf("a client whose connection is gone got %v, want its end", err)
		}
	}
}

// wait starts n clients that ask for a slow answer.
func (s *site) wait(n int, takes time.Duration) *waiters {
	s.t.Helper()
	w := &waiters{s: s, ends: make(chan error, n), n: n}
	for range n {
		c := s.kept(s.dial())
		s.must(c.Conn.(*net.TCPConn).SetKeepAlive(false)) // a probe would find out by itself that the connection is gone
		go func() {
			_, err := c.get(fmt.Sprintf("/slow?ms=%d", takes.Milliseconds()))
			w.ends <- err
		}()
	}
	return w
}

// clientConn is a client with its own address and one lasting connection.
type clientConn struct {
	*conn
	from    netip.Addr
	carrier string // the balancer that sent its first answer
}

// get sends a request, and returns the balancer through which it reached the app.
func (v *clientConn) get() (carrier string, err error) {
	r, err := v.conn.get("/whoami")
	if err != nil {
		return "", err
	}
	var who struct{ Remote string }
	if err := json.Unmarshal([]byte(r.text), &who); err != nil {
		return "", err
	}
	for _, lb := range threeBalancers {
		if strings.HasPrefix(who.Remote, fmt.Sprintf("192.168.42.%d:", numbers[lb])) {
			return lb, nil
		}
	}
	return "", fmt.Errorf("the app was asked by %q", who.Remote)
}

// openClients returns a client for each of these addresses of the client's host, each connected to the VIP.
func (s *site) openClients(vip netip.Addr, from []netip.Addr) (all []*clientConn) {
	s.t.Helper()
	for _, a := range from {
		c, err := dialHTTP(s.client, &net.TCPAddr{IP: a.AsSlice()}, netip.AddrPortFrom(vip, 80))
		v := &clientConn{conn: s.kept(c, err), from: a}
		if v.carrier, err = v.get(); err != nil {
			s.t.Fatalf("%v: %v", a, err)
		}
		all = append(all, v)
	}
	return all
}

// checkConnections sends another request on each connection. Those carried by the balancer lost must be broken. All others
// must still be answered by the same balancer.
func (s *site) checkConnections(all []*clientConn, lost string) {
	s.t.Helper()
	for _, v := range all {
		switch carrier, err := v.get(); {
		case v.carrier == lost:
			if err == nil {
				s.t.Errorf("%v: %s answers for %s, which is lost", v.from, carrier, lost)
			}
		case err != nil:
			s.t.Errorf("%v: the connection to %s has broken: %v", v.from, v.carrier, err)
		case carrier != v.carrier:
			s.t.Errorf("%v: the connection has moved from %s to %s", v.from, v.carrier, carrier)
		}
	}
}

// carriers counts the visitors of each balancer. Both balancers must have some.
func (s *site) carriers(all []*clientConn) {
	s.t.Helper()
	of := map[string]int{}
	for _, v := range all {
		of[v.carrier]++
	}
	s.t.Logf("carriers: %v", of)
	if of["lb1"] == 0 || of["lb2"] == 0 {
		s.t.Fatalf("of %d clients %v were carried by each; want some by both", len(all), of)
	}
}

// untilEnded sends requests on each connection until one balancer has properly ended all of its own.
func (s *site) untilEnded(all []*clientConn, ending string) {
	s.t.Helper()
	s.until("the connections to "+ending+" have ended in order", func() (bool, string) {
		left := 0
		for _, v := range all {
			if v.last {
				continue
			}
			if carrier, err := v.get(); err != nil || carrier != v.carrier {
				s.t.Fatalf("%v: carried by %s before, and then by %q: %v", v.from, v.carrier, carrier, err)
			}
			if v.carrier == ending && !v.last {
				left++
			}
		}
		return left == 0, fmt.Sprint(left, " are left")
	})
}

// keepAlivesAt opens connections to a port of the VIP, and sends a request on each.
func (s *site) keepAlivesAt(port uint16, n int) (all []*conn) {
	s.t.Helper()
	for range n {
		c := s.kept(dialHTTP(s.client, nil, netip.AddrPortFrom(vip, port)))
		_, err := c.get("/")
		s.must(err)
		all = append(all, c)
	}
	return all
}

func (s *site) keepAlives(n int) []*conn { return s.keepAlivesAt(80, n) }

// crowd runs f while clients hold connections of every kind to a VIP. Then each client finishes its
// work, and all of them must have got their answers.
func (s *site) crowd(vip netip.Addr, life time.Duration, f func()) client.CrowdReport {
	s.t.Helper()
	return s.work(client.CrowdConfig{
		Target: netip.AddrPortFrom(vip, 80),
		Slow:   20, SlowTime: 2 * time.Second, Keep: 10, Streams: 20, StreamLife: life, Uploads: 1, UploadLife: life,
	}, f)
}

// streams does the same with clients that end their connections themselves after a second.
func (s *site) streams(vip netip.Addr, f func()) client.CrowdReport {
	s.t.Helper()
	return s.work(client.CrowdConfig{
		Target: netip.AddrPortFrom(vip, 80), Streams: 20, StreamLife: time.Second, Uploads: 1, UploadLife: time.Second,
	}, f)
}

func (s *site) work(cfg client.CrowdConfig, f func()) client.CrowdReport {
	s.t.Helper()
	cfg.Dial, cfg.Patience = s.client.Dial, patience
	c, err := client.NewCrowd(cfg)
	if err != nil {
		s.t.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		c.Run(ctx)
	}()
	defer func() { // also when f ends the test
		stop()
		<-done
	}()
	s.until("the crowd is at work", func() (bool, string) {
		r := c.Report()
		return r.Messages > 40, fmt.Sprintf("%+v", r)
	})
	f()
	stop()
	<-done
	r := c.Report()
	s.t.Logf("%d requests, %d reconnects, %d streams, %d messages, %d bytes uploaded, longest wait for a message %v",
		r.Requests, r.Reconnects, r.Streams, r.Messages, r.Sent, r.Stall)
	if r.Lost() != 0 {
		s.t.Errorf("%d requests failed, %d of %d streams broke, %d wrong bytes, %d uploads failed: %s; want none",
			r.Failed, r.Broken, r.Streams, r.Wrong, r.UploadsBad, strings.Join(r.Errors, "\n"))
	}
	if r.Messages == 0 || r.Uploads == 0 || r.Sent == 0 {
		s.t.Errorf("nobody streamed, or nothing was uploaded: %+v", r)
	}
	return r
}

func (s *site) noneFailed(tally client.Tally) {
	s.t.Helper()
	if tally.Failed != 0 {
		s.t.Errorf("%d of %d GETs failed: %v; want none", tally.Failed, tally.Requests, tally.Kinds)
	}
}

// conn is a client's connection for many requests of HTTP/1.1.
type conn struct {
	net.Conn
	in   *bufio.Reader
	host string // of its requests
	by   string // the app that has sent the first response
	last bool   // the server has announced the end of the connection
}

func newConn(c net.Conn, host string) *conn {
	return &conn{Conn: c, in: bufio.NewReader(c), host: host}
}

// reply is a whole response.
type reply struct {
	*http.Response
	text string
	by   string // the app
}

// request sends a GET with some more header fields.
func (c *conn) request(path string, fields ...string) error {
	c.SetDeadline(time.Now().Add(patience))
	_, err := fmt.Fprintf(c, "GET %s HTTP/1.1\r\nHost: %s\r\n%s\r\n", path, c.host, strings.Join(append(fields, ""), "\r\n"))
	return err
}

// open sends a request, and reads the head of its response.
func (c *conn) open(path string, fields ...string) (*http.Response, error) {
	if err := c.request(path, fields...); err != nil {
		return nil, err
	}
	return http.ReadResponse(c.in, nil)
}

// finish reads the body of a response.
func (c *conn) finish(resp *http.Response, err error) (reply, error) {
	if err != nil {
		return reply{}, err
	}
	body, err := io.ReadAll(resp.Body)
	r := reply{resp, string(body), resp.Header.Get("X-Served-By")}
	c.by = cmp.Or(c.by, r.by)
	c.last = resp.Close
	return r, err
}

// wantOK makes an error of any status but 200.
func wantOK(r reply, err error) (reply, error) {
	if err == nil && r.StatusCode != http.StatusOK {
		err = fmt.Errorf("status %s", r.Status)
	}
	return r, err
}

func (c *conn) fetch(path string) (reply, error) { return c.finish(c.open(path)) }
func (c *conn) get(path string) (reply, error)   { return wantOK(c.fetch(path)) }
func (c *conn) response() (reply, error)         { return wantOK(c.finish(http.ReadResponse(c.in, nil))) }

func (s *site) dial() (*conn, error) { return s.dialFrom(s.client) }

func (s *site) dialFrom(h *lab.Host) (*conn, error) {
	return dialHTTP(h, nil, netip.AddrPortFrom(cmp.Or(s.target, vip), 80))
}

// dialHTTP connects from a host, and from a local address unless that is nil.
func dialHTTP(h *lab.Host, local net.Addr, to netip.AddrPort) (*conn, error) {
	c, err := h.DialWith(context.Background(), net.Dialer{LocalAddr: local, Timeout: patience}, "tcp", to)
	if err != nil {
		return nil, err
	}
	return newConn(c, vip.String()), nil
}

// kept takes the results of a dial, and keeps the connection until the test ends.
func (s *site) kept(c *conn, err error) *conn {
	s.t.Helper()
	s.must(err)
	s.t.Cleanup(func() { c.Close() })
	return c
}

// fetchOnce asks for "/" on a new connection.
func (s *site) fetchOnce(to netip.AddrPort, host string) (reply, error) {
	c, err := connect(s.t.Context(), s.client, netip.Addr{}, to)
	if err != nil {
		return reply{}, err
	}
	defer c.Close()
	return newConn(c, host).fetch("/")
}

// httpFrom returns a client on a host, with a new connection for each request. Its URLs need an address and a port.
func httpFrom(h *lab.Host, timeout time.Duration) *http.Client {
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		return h.Dial(ctx, network, netip.MustParseAddrPort(addr))
	}
	return &http.Client{Timeout: timeout, Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}
}

// httpAt returns a client of a Unix socket. The caller closes its idle connections.
func httpAt(socket string) *http.Client {
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}
	return &http.Client{Timeout: patience, Transport: &http.Transport{DialContext: dial, MaxIdleConnsPerHost: 16}}
}

// backgroundClients is a set of clients that keep their connections open, as browsers do.
type backgroundClients struct {
	s    *site
	stop chan struct{}
	wg   sync.WaitGroup

	mu       sync.Mutex // protects what follows
	requests int
	moved    int // connections that the server ended after announcing it
	failed   []error
}

// keep runs n clients that ask for path again and again, with a pause after each answer. If an
// answer announces the end of its connection, the client opens another one. Any other end is a
// failure.
func (c *backgroundClients) keep(n int, path string, pause time.Duration) {
	for range n {
		c.wg.Go(func() {
			var k *conn
			for {
				select {
				case <-c.stop:
					if k != nil {
						k.Close()
					}
					return
				default:
				}
				last, err := false, error(nil)
				if k == nil {
					k, err = c.s.dial()
				}
				if err == nil {
					_, err = k.get(path)
					last = err == nil && k.last
				}
				c.note(last, err)
				if k != nil && (last || err != nil) {
					k.Close()
					k = nil
				}
				time.Sleep(pause)
			}
		})
	}
}

// underWay waits until the clients are at work.
func (c *backgroundClients) underWay() {
	c.s.t.Helper()
	c.s.until("the clients are at work", func() (bool, string) {
		c.mu.Lock()
		defer c.mu.Unlock()
		return c.requests > 20, fmt.Sprint(c.requests, " requests")
	})
}

func (c *backgroundClients) note(last bool, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.requests++
	if last {
		c.moved++
	}
	if err != nil && len(c.failed) < 10 {
		c.failed = append(c.failed, err)
	}
}

// end lets each client finish its request, and fails the test if anything has failed.
func (c *backgroundClients) end() {
	c.s.t.Helper()
	close(c.stop)
	c.wg.Wait()
	c.s.t.Logf("%d requests on kept connections, %d connections were ended in order, failed: %v", c.requests, c.moved, c.failed)
	if err := errors.Join(c.failed...); err != nil {
		c.s.t.Errorf("requests on kept connections failed: %v", err)
	}
}

func (s *site) startBackgroundClients() *backgroundClients {
	return &backgroundClients{s: s, stop: make(chan struct{})}
}

// beside waits for a second proxy process of lb1 and returns it.
func (s *site) beside(old int) (pid int) {
	s.t.Helper()
	s.until("there is a second proxy", func() (bool, string) {
		pid = another(s, old)
		return pid != 0, "there is none"
	})
	return pid
}

// dialVIP connects the client to a port of the VIP.
func (s *site) dialVIP(port uint16) (net.Conn, error) {
	c, err := connect(s.t.Context(), s.client, netip.Addr{}, netip.AddrPortFrom(vip, port))
	if err == nil {
		err = c.SetDeadline(time.Now().Add(patience))
	}
	return c, err
}

func (s *site) tlsVIP(cfg *tls.Config) (*conn, tls.ConnectionState, error) {
	c, err := s.dialVIP(443)
	if err != nil {
		return nil, tls.ConnectionState{}, err
	}
	conn := tls.Client(c, cfg)
	a := newConn(conn, "www.example")
	if _, err = a.fetch("/"); err != nil {
		c.Close()
		return nil, tls.ConnectionState{}, err
	}
	return a, conn.ConnectionState(), nil
}

// http3Client speaks HTTP/3 with the VIP, from the client's host.
type http3Client struct {
	*http.Client
	s *site
}

// upload begins a request, and returns when a balancer has it. end sends the rest, and returns how the request ended.
func (b *http3Client) upload() (end func() error) {
	b.s.t.Helper()
	body, more := io.Pipe()
	answered := make(chan error, 1)
	go func() {
		resp, err := b.Post("https://www.example/upload", "", body)
		if err == nil {
			defer resp.Body.Close()
			var got []byte
			if got, err = io.ReadAll(resp.Body); err == nil && resp.StatusCode != 200 {
				err = fmt.Errorf("%s: %s", resp.Status, got)
			}
		}
		answered <- err
	}()
	more.Write(make([]byte, 512<<10)) // more than may be sent before the balancer has accepted some of it
	return func() error {
		go func() {
			more.Write(make([]byte, 1<<20))
			more.Close()
		}()
		return <-answered
	}
}

func (s *site) http3Client(roots *x509.CertPool) *http3Client {
	s.t.Helper()
	socket, err := s.client.ListenPacket("udp", netip.AddrPortFrom(netip.IPv4Unspecified(), 0))
	if err != nil {
		s.t.Fatal(err)
	}
	tr := &quic.Transport{Conn: socket}
	h := &http3.Transport{
		TLSClientConfig: &tls.Config{RootCAs: roots, ServerName: "www.example"},
		QUICConfig:      &quic.Config{KeepAlivePeriod: 100 * time.Millisecond, MaxIdleTimeout: time.Hour, HandshakeIdleTimeout: patience},
		Dial: func(ctx context.Context, _ string, t *tls.Config, q *quic.Config) (*quic.Conn, error) {
			return tr.Dial(ctx, net.UDPAddrFromAddrPort(netip.AddrPortFrom(vip, 443)), t, q)
		},
	}
	s.t.Cleanup(func() {
		h.Close()
		tr.Close()
		socket.Close()
	})
	return &http3Client{&http.Client{Transport: h, Timeout: 2 * patience}, s}
}

// http3Survives keeps a request under way while the proxy is replaced, and another while the VIP moves. It returns
// the new active.
func (s *site) http3Survives(b *http3Client, active string) string {
	s.t.Helper()
	for _, c := range []struct {
		what string
		do   func()
	}{
		{"a new proxy", func() {
			if out, err := s.tandem(active, "reload", "--proxy"); err != nil {
				s.t.Fatalf("reload --proxy: %s, %v", out, err)
			}
		}},
		{"a handover", func() {
			active = s.move(active)
			s.untilOwnedBy(active)
		}},
	} {
		end := b.upload()
		c.do()
		if resp, err := b.Get("https://www.example/"); err != nil {
			s.t.Errorf("%s: the next request: %v", c.what, err)
		} else {
			resp.Body.Close()
		}
		if err := end(); err != nil {
			s.t.Errorf("%s: the request under way: %v", c.what, err)
		}
	}
	return active
}

// http3Ends cuts the power of the active while a request is under way. The other balancer tells the client.
func (s *site) http3Ends(b *http3Client, active string) {
	s.t.Helper()
	end := b.upload()
	s.power(active, false)
	s.untilOwnedBy(other(active))
	if err := end(); !errors.As(err, new(*quic.StatelessResetError)) {
		s.t.Errorf("the request under way ends with %v, want a reset", err)
	}
	resp, err := b.Get("https://www.example/")
	if err != nil {
		s.t.Errorf("after the loss: %v", err)
		return
	}
	resp.Body.Close()
}

// get asks the VIP for "/" on a new connection and returns which app answered.
func (s *site) get() (app string, err error) { return s.getFrom(cmp.Or(s.target, vip)) }

func (s *site) getFrom(vip netip.Addr) (app string, err error) {
	c, err := connect(s.t.Context(), s.client, netip.Addr{}, netip.AddrPortFrom(vip, 80))
	if err != nil {
		return "", err
	}
	defer c.Close()
	k := newConn(c, netip.AddrPortFrom(vip, 80).String())
	r, err := wantOK(k.finish(k.open("/", "Connection: close")))
	if err != nil {
		return "", err
	}
	if r.by == "" {
		return "", fmt.Errorf("the answer names no app: %v", r.Header)
	}
	_, err = io.Copy(io.Discard, k.in) // the connection must end in order
	return r.by, err
}

// untilServedBy waits until several answers in a row come from exactly these apps.
func (s *site) untilServedBy(apps ...string) {
	s.t.Helper()
	s.until(fmt.Sprintf("requests are answered by %v", apps), func() (bool, string) {
		from := map[string]bool{}
		for range 4 * len(apps) {
			app, err := s.get()
			if err != nil {
				return false, err.Error()
			}
			from[app] = true
		}
		for _, a := range apps {
			if !from[a] {
				return false, fmt.Sprint(from)
			}
		}
		return len(from) == len(apps), fmt.Sprint(from)
	})
}

// load sends a request on a new connection every loadInterval while f runs. It waits until all of
// them have ended, and returns the results of those that were under way while f ran.
func (s *site) load(f func()) client.Tally {
	s.t.Helper()
	return s.loadWithin(loadTimeout, f)
}

// loadWithin is load with another timeout, for a fault that leaves requests without an answer.
func (s *site) loadWithin(timeout time.Duration, f func()) client.Tally {
	s.t.Helper()
	tally, _ := s.loadWithGap(timeout, f)
	return tally
}

// loadWithGap also returns the longest time in which no request succeeded.
func (s *site) loadWithGap(timeout time.Duration, f func()) (_ client.Tally, gap time.Duration) {
	s.t.Helper()
	began := time.Now()
	log := client.NewLog(began)
	load, err := client.New(client.Config{
		Target: netip.AddrPortFrom(cmp.Or(s.target, vip), 80), Enter: s.client.Do,
		Interval: loadInterval, Timeout: timeout, MaxOpen: loadMaxOpen, Paced: true,
	}, log)
	if err != nil {
		s.t.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- load.Run(ctx) }()
	defer func() {
		stop()
		if err := <-done; err != nil {
			s.t.Error(err)
		}
	}()
	s.until("the load runs", func() (bool, string) {
		n := client.Count(log.Requests(), client.Window{To: log.Now()}).Requests
		return n > 50, fmt.Sprint(n, " requests")
	})
	from := log.Now()
	f()
	to := log.Now()
	s.until("the load has settled", func() (bool, string) { return log.Settled() >= to, log.Settled().String() })
	requests := slices.DeleteFunc(log.Since(from), func(r client.Request) bool { return r.Due >= to })
	tally := client.Count(requests, client.Window{To: log.Now()})
	s.t.Logf("%d requests, %d failed %v, from %v, slowest %v", tally.Requests, tally.Failed, tally.Kinds, tally.From, tally.Slowest)
	served := []time.Duration{from, to}
	for _, r := range requests {
		if r.Good() {
			served = append(served, r.End)
		}
	}
	slices.Sort(served)
	for i := range served[1:] {
		gap = max(gap, served[i+1]-served[i])
	}
	failed := slices.DeleteFunc(requests, func(r client.Request) bool { return r.Good() || r.Fail == client.Skipped })
	for _, r := range failed[:min(len(failed), 5)] {
		s.t.Logf("a request of %s failed after %v: %s, status %d", began.Add(r.Start).Format("15:04:05.000"), r.End-r.Start, r.Fail, r.Code)
	}
	return tally, gap
}

// refused makes a balancer reload. It must refuse, for a reason that contains why.
func (s *site) refused(lb, why string) {
	s.t.Helper()
	out, err := s.tandem(lb, "reload")
	if err == nil || !strings.Contains(err.Error(), why) || !strings.Contains(err.Error(), "nothing has changed") {
		s.t.Errorf("a reload is not refused for %q: %q, %v", why, out, err)
	}
}

// serveEndless runs an app whose response to /endless has a terabyte.
func (s *site) serveEndless(host string) {
	l, err := s.hosts[host].Listen("tcp", netip.AddrPortFrom(netip.IPv4Unspecified(), 3000))
	if err != nil {
		s.t.Fatal(err)
	}
	piece := make([]byte, 32<<10)
	app := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("X-Served-By", host)
		if r.URL.Path != "/endless" {
			fmt.Fprintln(w, "hello from", host)
			return
		}
		w.Header().Set("Content-Length", fmt.Sprint(int64(1)<<40))
		for {
			if _, err := w.Write(piece); err != nil {
				return
			}
		}
	})}
	app.ConnState = func(c net.Conn, state http.ConnState) {
		if tcp, ok := c.(*net.TCPConn); ok && state == http.StateNew {
			tcp.SetWriteBuffer(64 << 10) // the app's own buffers are not under test
		}
	}
	go app.Serve(l)
	s.t.Cleanup(func() { app.Close() })
}
