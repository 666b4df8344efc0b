package compare

import (
	"bufio"
	"context"
	"crypto/sha1"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/sys/lazyregexp"
	"github.com/tandem-lb/tandem/internal/tools/importer/haproxy"
)

// markHeader tells questions from checks. Its value is a number, and the status and media type of the response.
const markHeader = "X-Compare"

// mock answers in place of all servers of a file. It speaks HTTP/1 and 2, and TLS if a client begins with it. It accepts
// a PROXY header, and gives checks what they expect.
type mock struct {
	host        *lab.Host
	plan        *haproxy.TestPlan
	authorities *authorities
	untrusted   atomic.Bool  // servers show a certificate that nobody has signed
	failing     atomic.Int32 // which servers fail their checks: see failsCheck

	mu       sync.Mutex
	tcp      []io.Closer
	others   []io.Closer
	received map[string]*received // by their marks
	checks   map[string][]check   // by server
}

// link is how a connection has reached a server.
type link struct {
	server   string
	sections []string
	peer     netip.Addr
	proxy    string // its PROXY header, without the client's port
	tls      bool
	sni      string
	client   string // the certificate that the balancer showed
}

// received is a request that a server got.
type received struct {
	link
	fromClient     bool // the connection came from the client's address
	major          int
	method, target string
	header         http.Header
	body           string
}

func newMock(h *lab.Host, plan *haproxy.TestPlan, trust *authorities, socket func(n int) string) (*mock, error) {
	m := &mock{host: h, plan: plan, authorities: trust, received: map[string]*received{}, checks: map[string][]check{}}
	for i, s := range plan.Sockets {
		l, err := net.Listen("unix", socket(i))
		if err == nil {
			m.others = append(m.others, l)
			err = os.Chmod(socket(i), 0o666) // the proxy may have a user of its own
		}
		if err != nil {
			return m, fmt.Errorf("cannot start a mock of the server %s: %w", s.Old, err)
		}
		go m.serve(l, s.Old, s.TestServer)
	}
	for _, port := range plan.NamePorts {
		if err := m.serveNames(port); err != nil {
			return m, err
		}
	}
	return m, m.start()
}

// start makes the servers with an address listen.
func (m *mock) start() error {
	for at, s := range m.plan.Servers {
		l, err := listen(m.host, at)
		if err != nil {
			return fmt.Errorf("cannot start a mock of the server %s: %w", at, err)
		}
		m.tcp = append(m.tcp, l)
		go m.serve(l, at.String(), s)
	}
	return nil
}

// stop makes them refuse connections.
func (m *mock) stop() {
	for _, l := range m.tcp {
		l.Close()
	}
	m.tcp = nil
}

func (m *mock) close() {
	m.stop()
	for _, l := range m.others {
		l.Close()
	}
}

// serveNames answers in place of all name servers, since all their addresses are local.
func (m *mock) serveNames(port uint16) error {
	if len(m.plan.Names) == 0 {
		return nil
	}
	p, err := m.host.ListenPacket("udp", netip.AddrPortFrom(netip.IPv4Unspecified(), port))
	if err != nil {
		return fmt.Errorf("cannot start a mock of the name servers: %w", err)
	}
	m.others = append(m.others, p)
	server := dns.Server{PacketConn: p, Handler: dns.HandlerFunc(func(w dns.ResponseWriter, q *dns.Msg) {
		a := new(dns.Msg).SetReply(q)
		a.RecursionAvailable = true
		host := strings.ToLower(strings.TrimSuffix(q.Question[0].Name, "."))
		if addr, known := m.plan.Names[host]; !known {
			a.Rcode = dns.RcodeNameError
		} else if q.Question[0].Qtype == dns.TypeA {
			a.Answer = []dns.RR{&dns.A{Hdr: dns.RR_Header{Name: q.Question[0].Name, Rrtype: dns.TypeA, Class: dns.ClassINET, Ttl: 60}, A: addr.AsSlice()}}
		}
		_ = w.WriteMsg(a) // if the response is lost, the client asks again
	})}
	go server.ActivateAndServe()
	return nil
}

// listen shares the port, since a frontend may have it on all addresses.
func listen(h *lab.Host, at netip.AddrPort) (l net.Listener, err error) {
	shared := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) error {
		var serr error
		err := c.Control(func(fd uintptr) { serr = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_REUSEPORT, 1) })
		return errors.Join(err, serr)
	}}
	err = h.Do(func() error {
		l, err = shared.Listen(context.Background(), map[bool]string{true: "tcp4", false: "tcp6"}[at.Addr().Is4()], at.String())
		return err
	})
	return l, err
}

// take returns the request with that mark; nil if no server got it.
func (m *mock) take(mark string) *received {
	m.mu.Lock()
	defer m.mu.Unlock()
	r := m.received[mark]
	delete(m.received, mark)
	return r
}

func (m *mock) serve(l net.Listener, name string, s *haproxy.TestServer) {
	for {
		c, err := l.Accept()
		if err != nil {
			return
		}
		k := link{server: name, sections: s.Sections}
		if from, is := c.RemoteAddr().(*net.TCPAddr); is {
			k.peer = from.AddrPort().Addr().Unmap()
		}
		go m.serveConn(c, k, s)
	}
}

// requestLine matches the beginning of a request of HTTP.
var requestLine = lazyregexp.New(`^[A-Z-]+ (/|\* HTTP/|https?://|\S+ HTTP/)`)

// serveConn serves one connection. Each has one request, so that a change of the servers shows in the next one.
func (m *mock) serveConn(c net.Conn, k link, s *haproxy.TestServer) {
	defer c.Close()
	c.SetDeadline(time.Now().Add(time.Minute))
	r := bufio.NewReader(c)
	if m.failsCheck(s) && greetingOf(s) != "" && waits(c, r) {
		return
	}
	first := begin(c, r, s)
	if k.proxy = readProxyHeader(r, first); k.proxy != "" {
		first = begin(c, r, s)
	}
	if len(first) > 0 && first[0] == 22 {
		k.tls = true
		t := tls.Server(buffered{c, r}, m.tlsConfig(s))
		if t.Handshake() == nil {
			state := t.ConnectionState()
			if k.sni = state.ServerName; len(state.PeerCertificates) > 0 {
				k.client = state.PeerCertificates[0].Subject.String()
			}
			c, r = t, bufio.NewReader(t)
			first = begin(c, r, s)
		} else {
			first = nil
		}
	}
	switch {
	case strings.HasPrefix(string(first), "PRI * HTTP/2"):
		m.serveHTTP2(buffered{c, r}, k, s)
	case requestLine().Match(first):
		m.serveHTTP1(c, r, k, s)
	default:
		m.serveCheck(c, r, first, k, s)
	}
}

func (m *mock) tlsConfig(s *haproxy.TestServer) *tls.Config {
	return &tls.Config{
		SessionTicketsDisabled: true, ClientAuth: map[bool]tls.ClientAuthType{true: tls.RequestClientCert}[s.AsksForCertificate], NextProtos: []string{"http/1.1", "h2"},
		GetCertificate: func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
			names := s.Names
			if s.HasAllHosts {
				names = append([]string{hello.ServerName}, names...)
			}
			if m.untrusted.Load() {
				return m.authorities.sign("", names)
			}
			return m.authorities.sign(s.Authority, names)
		},
	}
}

func (m *mock) serveHTTP1(c net.Conn, r *bufio.Reader, k link, s *haproxy.TestServer) {
	q, err := http.ReadRequest(r)
	if err != nil {
		return
	}
	status, header, body := m.respond(q, k, s)
	if status == 101 {
		accept := sha1.Sum([]byte(q.Header.Get("Sec-WebSocket-Key") + "258EAFA5-E914-47DA-95CA-C5AB0DC85B11")) // RFC 6455, 4.2.2
		fmt.Fprintf(c, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Accept: %s\r\n\r\n", base64.StdEncoding.EncodeToString(accept[:]))
		io.CopyN(c, r, 4)
		return
	}
	a := http.Response{StatusCode: status, ProtoMajor: 1, ProtoMinor: 1, Request: q, Header: header, Close: true, ContentLength: int64(len(body)), Body: io.NopCloser(strings.NewReader(body))}
	a.Write(c)
}

func (m *mock) serveHTTP2(c net.Conn, k link, s *haproxy.TestServer) {
	ended := make(chan struct{})
	server := http.Server{
		Protocols: new(http.Protocols),
		Handler: http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
			status, header, body := m.respond(q, k, s)
			maps.Copy(w.Header(), header)
			w.WriteHeader(max(status, 200))
			io.WriteString(w, body)
		}),
	}
	server.Protocols.SetUnencryptedHTTP2(true)
	server.Serve(&oneConn{conn: closing{c, sync.OnceFunc(func() { close(ended) })}, ended: ended})
}

// oneConn is a listener with one connection. It ends with it.
type oneConn struct {
	conn  net.Conn
	ended chan struct{}
	taken bool
}

func (l *oneConn) Accept() (net.Conn, error) {
	if !l.taken {
		l.taken = true
		return l.conn, nil
	}
	<-l.ended
	return nil, net.ErrClosed
}
func (l *oneConn) Close() error   { return nil }
func (l *oneConn) Addr() net.Addr { return l.conn.LocalAddr() }

// closing is a connection that reports its end.
type closing struct {
	net.Conn
	end func()
}

func (c closing) Close() error {
	c.end()
	return c.Conn.Close()
}

// page is the body of responses: large enough to be compressed.
var page = strings.Repeat("This is the page of a server.\n", 100)

// appCookies are the cookies that each response sets.
var appCookies = []string{"app=1; Path=/", "other=2"}

// respond records a request, and returns its response.
func (m *mock) respond(q *http.Request, k link, s *haproxy.TestServer) (status int, header http.Header, body string) {
	sent, _ := io.ReadAll(io.LimitReader(q.Body, 1<<20)) // a part differs from the whole
	if q.Host != "" {
		q.Header.Set("Host", q.Host)
	}
	r := &received{link: k, major: q.ProtoMajor, method: q.Method, target: q.RequestURI, header: q.Header, body: string(sent)}
	mark := strings.Fields(q.Header.Get(markHeader))
	if len(mark) != 3 {
		m.recordCheck(k, check{what: strings.TrimSpace(r.method + " " + r.target + " " + r.body), header: r.header})
		if m.failsCheck(s) {
			return map[bool]int{false: 503, true: 404}[s.Status >= 500], http.Header{}, ""
		}
		if status = max(s.Status, 200); status == 204 {
			return status, http.Header{}, ""
		}
		return status, http.Header{}, strings.Join(s.Expected, "\n")
	}
	m.mu.Lock()
	m.received[q.Header.Get(markHeader)] = r
	m.mu.Unlock()
	status, _ = strconv.Atoi(mark[1]) // cannot fail: the client wrote a number
	header = http.Header{"Content-Type": {mark[2]}, "Server": {"mock"}, "X-Powered-By": {"mock"}, "Etag": {`"1"`}, "Cache-Control": {"max-age=60"}, "Set-Cookie": slices.Clone(appCookies)}
	if status == 302 {
		header.Set("Location", "http://"+q.Host+"/moved")
	}
	if status == 404 { // lines that add a header see other responses without it
		for _, h := range m.plan.ResponseHeaders {
			if !framing(h[0]) && !slices.Contains([]string{"Content-Encoding", "Set-Cookie"}, http.CanonicalHeaderKey(h[0])) {
				header.Set(h[0], h[1])
			}
		}
	}
	return status, header, page
}

// buffered is a connection whose first bytes were already read.
type buffered struct {
	net.Conn
	r *bufio.Reader
}

func (b buffered) Read(p []byte) (int, error) { return b.r.Read(p) }

// furtherFields ends the description of a PROXY header that has more than the addresses.
const furtherFields = ", and further fields"

// readProxyHeader reads the PROXY header with which a connection begins, and describes it; "" if there is none.
func readProxyHeader(r *bufio.Reader, first []byte) string {
	if strings.HasPrefix(string(first), "PROXY ") {
		line, _ := r.ReadString('\n')
		if w := strings.Fields(line); len(w) == 6 {
			return fmt.Sprintf("version 1, from %s to %s port %s", w[2], w[3], w[5])
		}
		return "version 1"
	}
	if !strings.HasPrefix(string(first), "\r\n\r\n\x00\r") || len(first) < 16 {
		return ""
	}
	all := make([]byte, 16+int(first[14])<<8+int(first[15]))
	size := map[byte]int{0x11: 4, 0x21: 16}[first[13]]
	if _, err := io.ReadFull(r, all); err != nil || size == 0 || len(all) < 20+2*size {
		return "version 2"
	}
	from, _ := netip.AddrFromSlice(all[16 : 16+size])
	to, _ := netip.AddrFromSlice(all[16+size : 16+2*size])
	what := fmt.Sprintf("version 2, from %s to %s port %d", from.Unmap(), to.Unmap(), int(all[18+2*size])<<8|int(all[19+2*size]))
	if len(all) > 20+2*size {
		what += furtherFields
	}
	return what
}
