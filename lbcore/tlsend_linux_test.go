package lbcore_test

import (
	"bufio"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os/exec"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/lbcore"
)

// halving is a connection that can lose the second half of each write.
type halving struct {
	net.Conn
	on bool
}

func (h *halving) Write(p []byte) (int, error) {
	if h.on {
		p = p[:len(p)/2]
	}
	return h.Conn.Write(p)
}

func TestATLSBackendMayEndAResponseWithoutCloseNotify(t *testing.T) {
	const ok = "HTTP/1.1 200 OK\r\n"
	certificates := []tls.Certificate{newAuthority(t).sign("app")}
	for name, c := range map[string]struct {
		response          string
		reset, halfRecord bool
		cause             string // "": the response is whole
	}{
		"no length":     {response: ok + "\r\nhello"},
		"a length":      {response: ok + "Content-Length: 6\r\n\r\nhello", cause: "connection ended in the middle of it"},
		"chunks":        {response: ok + "Transfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n", cause: "connection ended in the middle of it"},
		"a reset":       {response: ok + "\r\nhello", reset: true, cause: "connection reset by peer"},
		"half a record": {response: ok + "\r\nhello", halfRecord: true, cause: "in the middle of a TLS record"},
	} {
		for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
			t.Run(name+"/"+tls.VersionName(version), func(t *testing.T) {
				begun := make(chan struct{})
				backend := tcpBackend(t, "s1", func(raw *net.TCPConn) {
					wire := &halving{Conn: raw}
					s := tls.Server(wire, &tls.Config{Certificates: certificates, MaxVersion: version})
					if _, err := http.ReadRequest(bufio.NewReader(s)); err != nil {
						return
					}
					_, _ = io.WriteString(s, c.response)
					<-begun
					if wire.on = c.halfRecord; wire.on {
						_, _ = io.WriteString(s, "more")
					}
					if c.reset {
						_ = raw.SetLinger(0)
					}
				})
				var log proxyLog
				conn := newTestbed(t, one(backend), log.option, backendTLS(&lbcore.BackendTLS{Unverified: true})).send("/")
				resp, err := http.ReadResponse(conn.r, nil)
				close(begun)
				must(t, err)
				body, err := io.ReadAll(resp.Body)
				if string(body) != "hello" || (err != nil) != (c.cause != "") {
					t.Fatalf("the client gets %q and the error %v", body, err)
				}
				if c.cause != "" {
					log.wantLast(t, "a response was cut off", c.cause)
				}
			})
		}
	}
}

// pythonApp prints its port. Its responses have no length, and it never sends close_notify.
const pythonApp = `
import http.server, ssl, sys
class App(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"x" * 300000)
server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), App)
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain(sys.argv[1])
server.socket = context.wrap_socket(server.socket, server_side=True)
print(server.server_port, flush=True)
server.serve_forever()
`

func TestPythonServesOverTLS(t *testing.T) {
	a := newAuthority(t)
	python := exec.CommandContext(t.Context(), tool(t, "python3"), "-c", pythonApp, a.certFile(a.sign("app.example")))
	out, err := python.StdoutPipe()
	must(t, err)
	must(t, python.Start())
	t.Cleanup(func() { _ = python.Wait() })
	port, err := bufio.NewReader(out).ReadString('\n')
	must(t, err)
	app := lbcore.BackendConfig{ID: "python", Addr: netip.MustParseAddrPort("127.0.0.1:" + strings.TrimSpace(port))}
	conn := newTestbed(t, one(app), backendTLS(appOf(a.cert))).dial()
	for range 5 {
		conn.send(get)
		if resp, body := conn.response(t, "GET"); len(body) != 300000 {
			t.Fatalf("%s with %d bytes", resp.Status, len(body))
		}
	}
}
