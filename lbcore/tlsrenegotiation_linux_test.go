package lbcore_test

import (
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
	"github.com/tandem-lb/tandem/lbcore/check"
)

// apacheTLSConf answers each request with the client's name, the SNI, the cipher and the size of the request's body.
const apacheTLSConf = `
LoadModule mpm_event_module /usr/lib/apache2/modules/mod_mpm_event.so
LoadModule authz_core_module /usr/lib/apache2/modules/mod_authz_core.so
LoadModule ssl_module /usr/lib/apache2/modules/mod_ssl.so
LoadModule lua_module /usr/lib/apache2/modules/mod_lua.so
ServerName localhost
Listen %s
User #65534
Group #65534
PidFile pid
ErrorLog errors
DocumentRoot .
KeepAliveTimeout 600
MaxKeepAliveRequests 0
LuaMapHandler ^/ %s/app.lua
`

const apacheTLSApp = `function handle(r)
  local function var(name) return r:ssl_var_lookup(name) or "" end
  r:puts(("client=%s sni=%s cipher=%s body=%d"):format(
    var("SSL_CLIENT_S_DN_CN"), var("SSL_TLS_SNI"), var("SSL_CIPHER"), #(r:requestbody() or "")))
  return apache2.OK
end
`

// apacheWithTLS starts Apache with more lines of configuration.
func apacheWithTLS(t *testing.T, lines string) lbcore.BackendConfig {
	t.Helper()
	addr := runApache(t, func(dir, addr string) string {
		must(t, os.WriteFile(filepath.Join(dir, "app.lua"), []byte(apacheTLSApp), 0o644))
		return fmt.Sprintf(apacheTLSConf, addr, dir) + lines
	})
	return lbcore.BackendConfig{ID: "apache", Addr: netip.MustParseAddrPort(addr)}
}

// renegotiatingApache renegotiates for /private, to get a certificate, and for /128 and /256, to change the cipher.
func renegotiatingApache(t *testing.T, a *authority) lbcore.BackendConfig {
	return apacheWithTLS(t, fmt.Sprintf(`
<VirtualHost *>
	SSLEngine on
	SSLProtocol TLSv1.2
	SSLCertificateFile %s
	SSLCACertificateFile %s
	<Location /private>
		SSLVerifyClient require
		SSLRenegBufferSize 10000000
	</Location>
	<Location /128>
		SSLCipherSuite ECDHE-ECDSA-AES128-GCM-SHA256
	</Location>
	<Location /256>
		SSLCipherSuite ECDHE-ECDSA-AES256-GCM-SHA384
	</Location>
</VirtualHost>
`, a.certFile(a.sign("app.example")), a.caFile()))
}

func TestApacheMayRenegotiate(t *testing.T) {
	a := newAuthority(t)
	apache, pool := renegotiatingApache(t, a), appOf(a.cert)
	pool.Certificates = []tls.Certificate{a.sign("balancer")}
	want := func(t *testing.T, c *rawConn, path string, size int, parts ...string) {
		t.Helper()
		c.send(fmt.Sprintf("POST %s HTTP/1.1\r\nHost: app.example\r\nContent-Length: %d\r\n\r\n%s", path, size, strings.Repeat("x", size)))
		resp, body := c.response(t, "POST")
		for _, part := range append(parts, fmt.Sprint("body=", size)) {
			if !strings.Contains(body, part) {
				t.Fatalf("%s: %s %q, want %q", path, resp.Status, body, part)
			}
		}
	}
	for _, size := range []int{0, 10, 5 << 20} {
		t.Run(fmt.Sprint("a body of ", size), func(t *testing.T) {
			want(t, newTestbed(t, one(apache), backendTLS(pool)).dial(), "/private", size, "client=balancer")
		})
	}
	for name, options := range map[string][]testbedOption{"HTTP": nil, "TCP": {tcpMode}} {
		t.Run("often on one connection, with "+name, func(t *testing.T) {
			l := newTestbed(t, one(apache), append(options, backendTLS(pool))...)
			c := l.dial()
			want(t, c, "/", 0, "client= ")
			want(t, c, "/private", 10, "client=balancer")
			for range 20 {
				want(t, c, "/256", 50_000, "AES256")
				want(t, c, "/128", 0, "AES128")
			}
			if n := l.poolState().Backends[0].Counters.Connects; n != 1 {
				t.Errorf("%d connections, want 1", n)
			}
		})
	}
	t.Run("many clients", func(t *testing.T) {
		l := newTestbed(t, one(apache), backendTLS(pool))
		var clients sync.WaitGroup
		for range 16 {
			c := l.dial()
			clients.Go(func() {
				for i := range 12 {
					c.send("GET " + []string{"/256", "/128", "/private"}[i%3] + " HTTP/1.1\r\nHost: app.example\r\n\r\n")
					if status, err := readResponse(c); status != 200 {
						t.Errorf("status %d: %v", status, err)
						return
					}
				}
			})
		}
		clients.Wait()
	})
	t.Run("a check", func(t *testing.T) {
		l := newTestbed(t, nil, backendTLS(pool), func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
			p.Check.Kind, p.Check.Path, p.Check.Host, p.Check.Expect = check.HTTP, "/private", "app.example", "client=balancer"
		})
		must(t, l.Pool("web").Set(one(apache)))
		testenv.Until(t, "it is checked", func() bool { return !l.poolState().Backends[0].CheckedAt.IsZero() })
		if b := l.poolState().Backends[0]; b.State != lbcore.StateUp {
			t.Errorf("it is %s: %s", b.State, b.Reason)
		}
	})
	t.Run("no certificate", func(t *testing.T) {
		var log proxyLog
		c := newTestbed(t, one(apache), backendTLS(appOf(a.cert)), log.option).dial()
		c.send("GET /private HTTP/1.1\r\nHost: app.example\r\n\r\n")
		if resp, _ := c.response(t, "GET"); resp.StatusCode != 502 {
			t.Errorf("%s, want 502", resp.Status)
		}
		log.wantLast(t, "it asked for a TLS renegotiation", "it may want a client certificate")
	})
}

// stallingRenegotiation passes connections on to b. Once the proxy has begun to renegotiate, it sends that connection
// to the channel, and passes nothing more to b.
func stallingRenegotiation(t *testing.T, b lbcore.BackendConfig) (lbcore.BackendConfig, <-chan *net.TCPConn) {
	const handshake, applicationData = 22, 23
	stalled := make(chan *net.TCPConn, 1)
	return tcpBackend(t, "relay", func(c *net.TCPConn) {
		to, err := net.Dial("tcp", b.Addr.String())
		if err != nil {
			return
		}
		defer to.Close()
		go func() { _, _ = io.Copy(struct{ io.Writer }{c}, to) }()
		for established := false; ; {
			var header [5]byte
			if _, err := io.ReadFull(c, header[:]); err != nil {
				return
			}
			if established = established || header[0] == applicationData; established && header[0] == handshake {
				stalled <- c
				<-t.Context().Done()
				return
			}
			_, _ = to.Write(header[:])
			_, _ = io.CopyN(to, c, int64(header[3])<<8|int64(header[4]))
		}
	}), stalled
}

func TestARenegotiationThatStallsHoldsNothingUp(t *testing.T) {
	a := newAuthority(t)
	apache := renegotiatingApache(t, a)
	for name, end := range map[string]func(t *testing.T, l *testbed, log *proxyLog, client *rawConn){
		"the timeout": func(t *testing.T, l *testbed, log *proxyLog, client *rawConn) {
			l.advance(time.Hour)
			if resp, _ := client.response(t, "POST"); resp.StatusCode != 504 {
				t.Errorf("%s, want 504", resp.Status)
			}
			log.wantLast(t, "it did not finish the TLS renegotiation")
		},
		"the client leaves": func(_ *testing.T, _ *testbed, _ *proxyLog, client *rawConn) { client.reset() },
		"the proxy stops":   func(_ *testing.T, l *testbed, _ *proxyLog, _ *rawConn) { l.stop() },
	} {
		t.Run(name, func(t *testing.T) {
			var log proxyLog
			relay, stalled := stallingRenegotiation(t, apache)
			l := newTestbed(t, one(relay), backendTLS(appOf(a.cert)), log.option, oneLoop)
			client := l.dial()
			client.send("POST /private HTTP/1.1\r\nHost: app.example\r\nContent-Length: 1\r\n\r\nx")
			var conn *net.TCPConn
			select {
			case conn = <-stalled:
			case <-time.After(testenv.Patience):
				t.Fatal("the proxy does not renegotiate")
			}
			other := l.dial()
			other.send("GET / HTTP/1.1\r\nHost: app.example\r\n\r\n")
			if resp, _ := other.response(t, "GET"); resp.StatusCode != 200 {
				t.Errorf("another client gets %s", resp.Status)
			}
			end(t, l, &log, client)
			must(t, conn.SetDeadline(time.Now().Add(testenv.Patience)))
			if _, err := io.Copy(io.Discard, conn); os.IsTimeout(err) {
				t.Error("the connection to the backend stays open")
			}
		})
	}
}
