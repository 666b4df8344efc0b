package rig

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
	"testing"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/http3"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/lab/client"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// The part of a site that deals with clients of the proxy.

// Waiters are clients that wait for a slow answer.
type Waiters struct {
	s    *Site
	ends chan error // how each wait has ended
	n    int
}

// Answered fails the test for each client that got no answer.
func (w *Waiters) Answered() {
	w.s.T.Helper()
	lost := 0
	for range w.n {
		if err := <-w.ends; err != nil {
			lost++
			w.s.T.Logf("a client that waited: %v", err)
		}
	}
	if lost > 0 {
		w.s.T.Errorf("%d of %d requests in flight were lost", lost, w.n)
	}
}

// Reset fails the test unless each client learns that its connection is gone.
func (w *Waiters) Reset() {
	w.s.T.Helper()
	for range w.n {
		if err := <-w.ends; !errors.Is(err, syscall.ECONNRESET) {
			w.s.T.Errorf("a client whose connection is gone got %v, want a reset", err)
		}
	}
}

// Closed fails the test unless each client learns that its connection is gone, by a reset or an orderly close.
func (w *Waiters) Closed() {
	w.s.T.Helper()
	for range w.n {
		if err := <-w.ends; !errors.Is(err, syscall.ECONNRESET) && !errors.Is(err, io.ErrUnexpectedEOF) {
			w.s.T.Errorf("a client whose connection is gone got %v, want its end", err)
		}
	}
}

// Wait starts n clients that ask for a slow answer.
func (s *Site) Wait(n int, takes time.Duration) *Waiters {
	s.T.Helper()
	w := &Waiters{s: s, ends: make(chan error, n), n: n}
	for range n {
		c := s.Kept(s.Dial())
		s.Must(c.Conn.(*net.TCPConn).SetKeepAlive(false)) // a probe would find out by itself that the connection is gone
		go func() {
			_, err := c.Get(fmt.Sprintf("/slow?ms=%d", takes.Milliseconds()))
			w.ends <- err
		}()
	}
	return w
}

// ClientConn is a client with its own address and one lasting connection.
type ClientConn struct {
	*HTTPConn
	From    netip.Addr
	Carrier string // the balancer that sent its first answer
}

// Get sends a request, and returns the balancer through which it reached the app.
func (v *ClientConn) Get() (carrier string, err error) {
	r, err := v.HTTPConn.Get("/whoami")
	if err != nil {
		return "", err
	}
	var who struct{ Remote string }
	if err := json.Unmarshal([]byte(r.Text), &who); err != nil {
		return "", err
	}
	for _, lb := range ThreeBalancers {
		if strings.HasPrefix(who.Remote, fmt.Sprintf("192.168.42.%d:", Numbers[lb])) {
			return lb, nil
		}
	}
	return "", fmt.Errorf("the app was asked by %q", who.Remote)
}

// OpenClients returns a client for each of these addresses of the client's host, each connected to the VIP.
func (s *Site) OpenClients(vip netip.Addr, from []netip.Addr) (all []*ClientConn) {
	s.T.Helper()
	for _, a := range from {
		c, err := DialHTTP(s.Client, &net.TCPAddr{IP: a.AsSlice()}, netip.AddrPortFrom(vip, 80))
		v := &ClientConn{HTTPConn: s.Kept(c, err), From: a}
		if v.Carrier, err = v.Get(); err != nil {
			s.T.Fatalf("%v: %v", a, err)
		}
		all = append(all, v)
	}
	return all
}

// CheckConnections sends another request on each connection. Those carried by the balancer lost must be broken. All others
// must still be answered by the same balancer.
func (s *Site) CheckConnections(all []*ClientConn, lost string) {
	s.T.Helper()
	for _, v := range all {
		switch carrier, err := v.Get(); {
		case v.Carrier == lost:
			if err == nil {
				s.T.Errorf("%v: %s answers for %s, which is lost", v.From, carrier, lost)
			}
		case err != nil:
			s.T.Errorf("%v: the connection to %s has broken: %v", v.From, v.Carrier, err)
		case carrier != v.Carrier:
			s.T.Errorf("%v: the connection has moved from %s to %s", v.From, v.Carrier, carrier)
		}
	}
}

// Carriers counts the visitors of each balancer. Both balancers must have some.
func (s *Site) Carriers(all []*ClientConn) {
	s.T.Helper()
	of := map[string]int{}
	for _, v := range all {
		of[v.Carrier]++
	}
	s.T.Logf("carriers: %v", of)
	if of["lb1"] == 0 || of["lb2"] == 0 {
		s.T.Fatalf("of %d clients %v were carried by each; want some by both", len(all), of)
	}
}

// UntilEnded sends requests on each connection until one balancer has properly ended all of its own.
func (s *Site) UntilEnded(all []*ClientConn, ending string) {
	s.T.Helper()
	s.Until("the connections to "+ending+" have ended in order", func() (bool, string) {
		left := 0
		for _, v := range all {
			if v.Last {
				continue
			}
			if carrier, err := v.Get(); err != nil || carrier != v.Carrier {
				s.T.Fatalf("%v: carried by %s before, and then by %q: %v", v.From, v.Carrier, carrier, err)
			}
			if v.Carrier == ending && !v.Last {
				left++
			}
		}
		return left == 0, fmt.Sprint(left, " are left")
	})
}

// KeepAlivesAt opens connections to a port of the VIP, and sends a request on each.
func (s *Site) KeepAlivesAt(port uint16, n int) (all []*HTTPConn) {
	s.T.Helper()
	for range n {
		c := s.Kept(DialHTTP(s.Client, nil, netip.AddrPortFrom(VIP, port)))
		_, err := c.Get("/")
		s.Must(err)
		all = append(all, c)
	}
	return all
}

func (s *Site) KeepAlives(n int) []*HTTPConn { return s.KeepAlivesAt(80, n) }

// Crowd runs f while clients hold connections of every kind to a VIP. Then each client finishes its
// work, and all of them must have got their answers.
func (s *Site) Crowd(vip netip.Addr, life time.Duration, f func()) client.CrowdReport {
	s.T.Helper()
	return s.Work(client.CrowdConfig{
		Target: netip.AddrPortFrom(vip, 80),
		Slow:   20, SlowTime: 2 * time.Second, Keep: 10, Streams: 20, StreamLife: life, Uploads: 1, UploadLife: life,
	}, f)
}

// Streams does the same with clients that end their connections themselves after a second.
func (s *Site) Streams(vip netip.Addr, f func()) client.CrowdReport {
	s.T.Helper()
	return s.Work(client.CrowdConfig{
		Target: netip.AddrPortFrom(vip, 80), Streams: 20, StreamLife: time.Second, Uploads: 1, UploadLife: time.Second,
	}, f)
}

func (s *Site) Work(cfg client.CrowdConfig, f func()) client.CrowdReport {
	s.T.Helper()
	cfg.Dial, cfg.Patience = s.Client.Dial, testenv.Patience
	c, err := client.NewCrowd(cfg)
	if err != nil {
		s.T.Fatal(err)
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
	s.Until("the crowd is at work", func() (bool, string) {
		r := c.Report()
		return r.Messages > 40, fmt.Sprintf("%+v", r)
	})
	f()
	stop()
	<-done
	r := c.Report()
	s.T.Logf("%d requests, %d reconnects, %d streams, %d messages, %d bytes uploaded, longest wait for a message %v",
		r.Requests, r.Reconnects, r.Streams, r.Messages, r.Sent, r.Stall)
	if r.Lost() != 0 {
		s.T.Errorf("%d requests failed, %d of %d streams broke, %d wrong bytes, %d uploads failed: %s; want none",
			r.Failed, r.Broken, r.Streams, r.Wrong, r.UploadsBad, strings.Join(r.Errors, "\n"))
	}
	if r.Messages == 0 || r.Uploads == 0 || r.Sent == 0 {
		s.T.Errorf("nobody streamed, or nothing was uploaded: %+v", r)
	}
	return r
}

func (s *Site) NoneFailed(tally client.Tally) {
	s.T.Helper()
	if tally.Failed != 0 {
		s.T.Errorf("%d of %d GETs failed: %v; want none", tally.Failed, tally.Requests, tally.Kinds)
	}
}

// HTTPConn is a client's connection for many requests of HTTP/1.1.
type HTTPConn struct {
	net.Conn
	in   *bufio.Reader
	host string // of its requests
	By   string // the app that has sent the first response
	Last bool   // the server has announced the end of the connection
}

func NewHTTPConn(c net.Conn, host string) *HTTPConn {
	return &HTTPConn{Conn: c, in: bufio.NewReader(c), host: host}
}

// Reply is a whole response.
type Reply struct {
	*http.Response
	Text string
	By   string // the app
}

// Request sends a GET with some more header fields.
func (c *HTTPConn) Request(path string, fields ...string) error {
	c.SetDeadline(time.Now().Add(testenv.Patience))
	_, err := fmt.Fprintf(c, "GET %s HTTP/1.1\r\nHost: %s\r\n%s\r\n", path, c.host, strings.Join(append(fields, ""), "\r\n"))
	return err
}

// Open sends a request, and reads the head of its response.
func (c *HTTPConn) Open(path string, fields ...string) (*http.Response, error) {
	if err := c.Request(path, fields...); err != nil {
		return nil, err
	}
	return http.ReadResponse(c.in, nil)
}

// finish reads the body of a response.
func (c *HTTPConn) finish(resp *http.Response, err error) (Reply, error) {
	if err != nil {
		return Reply{}, err
	}
	body, err := io.ReadAll(resp.Body)
	r := Reply{resp, string(body), resp.Header.Get("X-Served-By")}
	c.By = cmp.Or(c.By, r.By)
	c.Last = resp.Close
	return r, err
}

// wantOK makes an error of any status but 200.
func wantOK(r Reply, err error) (Reply, error) {
	if err == nil && r.StatusCode != http.StatusOK {
		err = fmt.Errorf("status %s", r.Status)
	}
	return r, err
}

func (c *HTTPConn) Fetch(path string) (Reply, error) { return c.finish(c.Open(path)) }
func (c *HTTPConn) Get(path string) (Reply, error)   { return wantOK(c.Fetch(path)) }
func (c *HTTPConn) Response() (Reply, error)         { return wantOK(c.finish(http.ReadResponse(c.in, nil))) }

func (s *Site) Dial() (*HTTPConn, error) { return s.DialFrom(s.Client) }

func (s *Site) DialFrom(h *lab.Host) (*HTTPConn, error) {
	return DialHTTP(h, nil, netip.AddrPortFrom(cmp.Or(s.Target, VIP), 80))
}

// DialHTTP connects from a host, and from a local address unless that is nil.
func DialHTTP(h *lab.Host, local net.Addr, to netip.AddrPort) (*HTTPConn, error) {
	c, err := h.DialWith(context.Background(), net.Dialer{LocalAddr: local, Timeout: testenv.Patience}, "tcp", to)
	if err != nil {
		return nil, err
	}
	return NewHTTPConn(c, VIP.String()), nil
}

// Kept takes the results of a dial, and keeps the connection until the test ends.
func (s *Site) Kept(c *HTTPConn, err error) *HTTPConn {
	s.T.Helper()
	s.Must(err)
	s.T.Cleanup(func() { c.Close() })
	return c
}

// FetchOnce asks for "/" on a new connection.
func (s *Site) FetchOnce(to netip.AddrPort, host string) (Reply, error) {
	c, err := Connect(s.T.Context(), s.Client, netip.Addr{}, to)
	if err != nil {
		return Reply{}, err
	}
	defer c.Close()
	return NewHTTPConn(c, host).Fetch("/")
}

// HTTPFrom returns a client on a host, with a new connection for each request. Its URLs need an address and a port.
func HTTPFrom(h *lab.Host, timeout time.Duration) *http.Client {
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		return h.Dial(ctx, network, netip.MustParseAddrPort(addr))
	}
	return &http.Client{Timeout: timeout, Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}
}

// HTTPAt returns a client of a Unix socket. The caller closes its idle connections.
func HTTPAt(socket string) *http.Client {
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}
	return &http.Client{Timeout: testenv.Patience, Transport: &http.Transport{DialContext: dial, MaxIdleConnsPerHost: 16}}
}

// BackgroundClients is a set of clients that keep their connections open, as browsers do.
type BackgroundClients struct {
	s    *Site
	stop chan struct{}
	wg   sync.WaitGroup

	mu       sync.Mutex // protects what follows
	requests int
	Moved    int // connections that the server ended after announcing it
	failed   []error
}

// Keep runs n clients that ask for path again and again, with a pause after each answer. If an
// answer announces the end of its connection, the client opens another one. Any other end is a
// failure.
func (c *BackgroundClients) Keep(n int, path string, pause time.Duration) {
	for range n {
		c.wg.Go(func() {
			var k *HTTPConn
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
					k, err = c.s.Dial()
				}
				if err == nil {
					_, err = k.Get(path)
					last = err == nil && k.Last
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

// UnderWay waits until the clients are at work.
func (c *BackgroundClients) UnderWay() {
	c.s.T.Helper()
	c.s.Until("the clients are at work", func() (bool, string) {
		c.mu.Lock()
		defer c.mu.Unlock()
		return c.requests > 20, fmt.Sprint(c.requests, " requests")
	})
}

func (c *BackgroundClients) note(last bool, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.requests++
	if last {
		c.Moved++
	}
	if err != nil && len(c.failed) < 10 {
		c.failed = append(c.failed, err)
	}
}

// End lets each client finish its request, and fails the test if anything has failed.
func (c *BackgroundClients) End() {
	c.s.T.Helper()
	close(c.stop)
	c.wg.Wait()
	c.s.T.Logf("%d requests on kept connections, %d connections were ended in order, failed: %v", c.requests, c.Moved, c.failed)
	if err := errors.Join(c.failed...); err != nil {
		c.s.T.Errorf("requests on kept connections failed: %v", err)
	}
}

func (s *Site) StartBackgroundClients() *BackgroundClients {
	return &BackgroundClients{s: s, stop: make(chan struct{})}
}

// Beside waits for a second proxy process of lb1 and returns it.
func (s *Site) Beside(old int) (pid int) {
	s.T.Helper()
	s.Until("there is a second proxy", func() (bool, string) {
		pid = s.Another(old)
		return pid != 0, "there is none"
	})
	return pid
}

// DialVIP connects the client to a port of the VIP.
func (s *Site) DialVIP(port uint16) (net.Conn, error) {
	c, err := Connect(s.T.Context(), s.Client, netip.Addr{}, netip.AddrPortFrom(VIP, port))
	if err == nil {
		err = c.SetDeadline(time.Now().Add(testenv.Patience))
	}
	return c, err
}

func (s *Site) DialTLS(cfg *tls.Config) (*HTTPConn, tls.ConnectionState, error) {
	c, err := s.DialVIP(443)
	if err != nil {
		return nil, tls.ConnectionState{}, err
	}
	conn := tls.Client(c, cfg)
	a := NewHTTPConn(conn, "www.example")
	if _, err = a.Fetch("/"); err != nil {
		c.Close()
		return nil, tls.ConnectionState{}, err
	}
	return a, conn.ConnectionState(), nil
}

// HTTP3Client speaks HTTP/3 with the VIP, from the client's host.
type HTTP3Client struct {
	*http.Client
	s *Site
}

// Upload begins a request, and returns when a balancer has it. end sends the rest, and returns how the request ended.
func (b *HTTP3Client) Upload() (end func() error) {
	b.s.T.Helper()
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

func (s *Site) NewHTTP3Client(roots *x509.CertPool) *HTTP3Client {
	s.T.Helper()
	socket, err := s.Client.ListenPacket("udp", netip.AddrPortFrom(netip.IPv4Unspecified(), 0))
	if err != nil {
		s.T.Fatal(err)
	}
	tr := &quic.Transport{Conn: socket}
	h := &http3.Transport{
		TLSClientConfig: &tls.Config{RootCAs: roots, ServerName: "www.example"},
		QUICConfig:      &quic.Config{KeepAlivePeriod: 100 * time.Millisecond, MaxIdleTimeout: time.Hour, HandshakeIdleTimeout: testenv.Patience},
		Dial: func(ctx context.Context, _ string, t *tls.Config, q *quic.Config) (*quic.Conn, error) {
			return tr.Dial(ctx, net.UDPAddrFromAddrPort(netip.AddrPortFrom(VIP, 443)), t, q)
		},
	}
	s.T.Cleanup(func() {
		h.Close()
		tr.Close()
		socket.Close()
	})
	return &HTTP3Client{&http.Client{Transport: h, Timeout: 2 * testenv.Patience}, s}
}

// HTTP3Survives keeps a request under way while the proxy is replaced, and another while the VIP moves. It returns
// the new active.
func (s *Site) HTTP3Survives(b *HTTP3Client, active string) string {
	s.T.Helper()
	for _, c := range []struct {
		what string
		do   func()
	}{
		{"a new proxy", func() {
			if out, err := s.Tandem(active, "reload", "--proxy"); err != nil {
				s.T.Fatalf("reload --proxy: %s, %v", out, err)
			}
		}},
		{"a handover", func() {
			active = s.Move(active)
			s.UntilOwnedBy(active)
		}},
	} {
		end := b.Upload()
		c.do()
		if resp, err := b.Get("https://www.example/"); err != nil {
			s.T.Errorf("%s: the next request: %v", c.what, err)
		} else {
			resp.Body.Close()
		}
		if err := end(); err != nil {
			s.T.Errorf("%s: the request under way: %v", c.what, err)
		}
	}
	return active
}

// HTTP3Ends cuts the power of the active while a request is under way. The other balancer tells the client.
func (s *Site) HTTP3Ends(b *HTTP3Client, active string) {
	s.T.Helper()
	end := b.Upload()
	s.Power(active, false)
	s.UntilOwnedBy(Other(active))
	if err := end(); !errors.As(err, new(*quic.StatelessResetError)) {
		s.T.Errorf("the request under way ends with %v, want a reset", err)
	}
	resp, err := b.Get("https://www.example/")
	if err != nil {
		s.T.Errorf("after the loss: %v", err)
		return
	}
	resp.Body.Close()
}

// Get asks the VIP for "/" on a new connection and returns which app answered.
func (s *Site) Get() (app string, err error) { return s.GetFrom(cmp.Or(s.Target, VIP)) }

func (s *Site) GetFrom(vip netip.Addr) (app string, err error) {
	c, err := Connect(s.T.Context(), s.Client, netip.Addr{}, netip.AddrPortFrom(vip, 80))
	if err != nil {
		return "", err
	}
	defer c.Close()
	k := NewHTTPConn(c, netip.AddrPortFrom(vip, 80).String())
	r, err := wantOK(k.finish(k.Open("/", "Connection: close")))
	if err != nil {
		return "", err
	}
	if r.By == "" {
		return "", fmt.Errorf("the answer names no app: %v", r.Header)
	}
	_, err = io.Copy(io.Discard, k.in) // the connection must end in order
	return r.By, err
}

// UntilServedBy waits until several answers in a row come from exactly these apps.
func (s *Site) UntilServedBy(apps ...string) {
	s.T.Helper()
	s.Until(fmt.Sprintf("requests are answered by %v", apps), func() (bool, string) {
		from := map[string]bool{}
		for range 4 * len(apps) {
			app, err := s.Get()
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

// Load sends a request on a new connection every loadInterval while f runs. It waits until all of
// them have ended, and returns the results of those that were under way while f ran.
func (s *Site) Load(f func()) client.Tally {
	s.T.Helper()
	return s.LoadWithin(LoadTimeout, f)
}

// LoadWithin is load with another timeout, for a fault that leaves requests without an answer.
func (s *Site) LoadWithin(timeout time.Duration, f func()) client.Tally {
	s.T.Helper()
	tally, _ := s.LoadWithGap(timeout, f)
	return tally
}

// LoadWithGap also returns the longest time in which no request succeeded.
func (s *Site) LoadWithGap(timeout time.Duration, f func()) (_ client.Tally, gap time.Duration) {
	s.T.Helper()
	began := time.Now()
	log := client.NewLog(began)
	load, err := client.New(client.Config{
		Target: netip.AddrPortFrom(cmp.Or(s.Target, VIP), 80), Enter: s.Client.Do,
		Interval: loadInterval, Timeout: timeout, MaxOpen: loadMaxOpen, Paced: true,
	}, log)
	if err != nil {
		s.T.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- load.Run(ctx) }()
	defer func() {
		stop()
		if err := <-done; err != nil {
			s.T.Error(err)
		}
	}()
	s.Until("the load runs", func() (bool, string) {
		n := client.Count(log.Requests(), client.Window{To: log.Now()}).Requests
		return n > 50, fmt.Sprint(n, " requests")
	})
	from := log.Now()
	f()
	to := log.Now()
	s.Until("the load has settled", func() (bool, string) { return log.Settled() >= to, log.Settled().String() })
	requests := slices.DeleteFunc(log.Since(from), func(r client.Request) bool { return r.Due >= to })
	tally := client.Count(requests, client.Window{To: log.Now()})
	s.T.Logf("%d requests, %d failed %v, from %v, slowest %v", tally.Requests, tally.Failed, tally.Kinds, tally.From, tally.Slowest)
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
		s.T.Logf("a request of %s failed after %v: %s, status %d", began.Add(r.Start).Format("15:04:05.000"), r.End-r.Start, r.Fail, r.Code)
	}
	return tally, gap
}

// Refused makes a balancer reload. It must refuse, for a reason that contains why.
func (s *Site) Refused(lb, why string) {
	s.T.Helper()
	out, err := s.Tandem(lb, "reload")
	if err == nil || !strings.Contains(err.Error(), why) || !strings.Contains(err.Error(), "nothing has changed") {
		s.T.Errorf("a reload is not refused for %q: %q, %v", why, out, err)
	}
}

// ServeEndless runs an app whose response to /endless has a terabyte.
func (s *Site) ServeEndless(host string) {
	l, err := s.Hosts[host].Listen("tcp", netip.AddrPortFrom(netip.IPv4Unspecified(), 3000))
	if err != nil {
		s.T.Fatal(err)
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
	s.T.Cleanup(func() { app.Close() })
}

// KeepConnecting tries a port twenty times a second, until the test ends.
func (s *Site) KeepConnecting(from netip.Addr, to netip.AddrPort) {
	for s.T.Context().Err() == nil {
		ctx, cancel := context.WithTimeout(s.T.Context(), 50*time.Millisecond)
		if conn, err := Connect(ctx, s.Client, from, to); err == nil {
			conn.Close()
		}
		<-ctx.Done()
		cancel()
	}
}

func NoFailures(t *testing.T, s *Site, f func()) {
	t.Helper()
	tally := s.Load(f)
	if tally.Failed != 0 {
		t.Errorf("%d of %d GETs failed: %v; want none", tally.Failed, tally.Requests, tally.Kinds)
	}
}

// GetWithin returns the body of a response to the client, or the error.
func (s *Site) GetWithin(timeout time.Duration, url string) string {
	resp, err := HTTPFrom(s.Client, timeout).Get(url)
	if err != nil {
		return err.Error()
	}
	defer resp.Body.Close()
	body, _ := io.ReadAll(resp.Body)
	return string(body)
}

// AnswersWithin sends a request, and says whether a whole answer comes in time.
func AnswersWithin(c net.Conn, d time.Duration) bool {
	c.SetDeadline(time.Now().Add(d))
	fmt.Fprintf(c, "HEAD / HTTP/1.1\r\nHost: %s\r\n\r\n", VIP)
	for answer, buf := "", make([]byte, 4096); !strings.HasSuffix(answer, "\r\n\r\n"); {
		n, err := c.Read(buf)
		if err != nil {
			return false
		}
		answer += string(buf[:n])
	}
	return true
}
