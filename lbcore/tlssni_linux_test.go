package lbcore_test

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/lbcore"
	"github.com/tandem-lb/tandem/lbcore/check"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// askHost sends a request for a host, with more header lines.
func (c *rawConn) askHost(t *testing.T, host string, lines ...string) (status int, body string) {
	t.Helper()
	c.send("GET / HTTP/1.1\r\nHost: " + host + "\r\n" + strings.Join(lines, "") + "\r\n")
	resp, body := c.response(t, "GET")
	return resp.StatusCode, body
}

func TestApacheServesEachHostWithItsSNI(t *testing.T) {
	a := newAuthority(t)
	var sites string
	for _, name := range []string{"default.example", "a.example", "b.example"} {
		sites += fmt.Sprintf("<VirtualHost *>\nServerName %s\nSSLEngine on\nSSLCertificateFile %s\n</VirtualHost>\n", name, a.certFile(a.sign(name)))
	}
	apache := apacheWithTLS(t, sites)
	fixed := newTestbed(t, one(apache), backendTLS(&lbcore.BackendTLS{RootCAs: a.pool(), ServerName: "a.example"}))
	if status, _ := fixed.dial().askHost(t, "b.example"); status != 421 {
		t.Fatalf("with a fixed name the status is %d, want 421", status)
	}
	pool := backendTLS(&lbcore.BackendTLS{RootCAs: a.pool(), AnyName: true, SNIFromHost: lbcore.SNIVerify})
	c := newTestbed(t, one(apache), pool, func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
		p.Check.Kind, p.Check.Path, p.Check.Host, p.Check.Expect = check.HTTP, "/", "b.example:443", "sni=b.example"
	}).dial()
	for range 3 {
		for _, name := range []string{"a.example", "b.example"} {
			if status, body := c.askHost(t, name+":8443"); !strings.Contains(body, "sni="+name) {
				t.Errorf("%s: %d %q", name, status, body)
			}
		}
	}
}

// sniBackend answers with the SNI of the connection, and says whether its session was resumed.
func sniBackend(t *testing.T, cfg *tls.Config) lbcore.BackendConfig {
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if fmt.Fprint(w, r.TLS.ServerName); r.TLS.DidResume {
			fmt.Fprint(w, " resumed")
		}
	}))
	cfg.NextProtos = []string{"h2", "http/1.1"}
	s.EnableHTTP2, s.TLS, s.Config.ErrorLog = true, cfg, quietLog
	s.StartTLS()
	t.Cleanup(s.Close)
	return backendAt("s1", s.Listener.Addr())
}

func TestASignInServiceIsAskedForItsHost(t *testing.T) {
	a := newAuthority(t)
	service := sniBackend(t, &tls.Config{Certificates: []tls.Certificate{a.sign("www")}})
	l := withSignIn(t, func(p *lbcore.PoolConfig) {
		p.TLS = &lbcore.BackendTLS{RootCAs: a.pool(), AnyName: true, SNIFromHost: lbcore.SNIVerify}
	}, service)
	l.expectStatus(t, 200, "www", "/", "")
	l.expectStatus(t, 503, "other", "/", "")
}

func TestAConnectionOrSessionServesOnlyItsName(t *testing.T) {
	a := newAuthority(t)
	backend := sniBackend(t, &tls.Config{Certificates: []tls.Certificate{a.sign("app.example")}})
	pool := appOf(a.cert)
	pool.SNIFromHost = lbcore.SNISend
	const maxIdle = 4
	common := func(_ *lbcore.Config, f *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
		p.MaxIdle = maxIdle
		f.Rules = []route.Rule{{Name: "renamed", Hosts: []string{"old.example"}, Pool: "web", SetRequest: [][2]string{{"Host", "b.example"}}}}
	}
	for protocol, options := range map[string][]testbedOption{"HTTP1": nil, "HTTP2": {toHTTP2}} {
		t.Run(protocol, func(t *testing.T) {
			l := newTestbed(t, one(backend), append(options, oneLoop, common, backendTLS(pool))...)
			c := l.dial()
			want := func(host, sni string, connects uint64) {
				t.Helper()
				status, body := c.askHost(t, host)
				if n := l.poolState().Backends[0].Counters.Connects; status != 200 || body != sni || n != connects {
					t.Fatalf("%.20s: %d %q after %d connections, want %q after %d", host, status, body, n, sni, connects)
				}
			}
			want("a.example", "a.example", 1)
			want("b.example", "b.example", 2)
			want("A.Example.:8443", "a.example", 2)
			want("old.example", "b.example", 2)
			want("192.0.2.1:80", "", 3)
			want("[2001:db8::1]:80", "", 4)
			want("[2001:db8::1]", "", 4)
			want(strings.Repeat("a", 254), "", 5)
			for i := range uint64(20) {
				name := fmt.Sprint("h", i, ".example")
				want(name, name, 6+i)
				want(name, name, 6+i)
			}
			if n := l.poolState().Backends[0].Counters.Conns; n != maxIdle {
				t.Errorf("%d connections are kept, want %d", n, maxIdle)
			}
			want("a.example", "a.example resumed", 26)
		})
	}
	t.Run("private", func(t *testing.T) {
		c := newTestbed(t, one(backend), backendTLS(pool)).dial()
		for _, name := range []string{"a.example", "b.example", "a.example"} {
			if _, body := c.askHost(t, name, "Authorization: NTLM abcd\r\n"); body != name {
				t.Errorf("%s: %q", name, body)
			}
		}
	})
}

func TestAClientsHostNeitherWeakensVerificationNorTakesABackendDown(t *testing.T) {
	a := newAuthority(t)
	certificates := map[string]tls.Certificate{
		"both.example":      a.sign("both.example", "app.example"),
		"own.example":       a.sign("own.example"),
		"untrusted.example": newAuthority(t).sign("untrusted.example", "app.example"),
	}
	fallback := a.sign("app.example")
	backend := sniBackend(t, &tls.Config{GetConfigForClient: func(h *tls.ClientHelloInfo) (*tls.Config, error) {
		cert, has := certificates[h.ServerName]
		if !has {
			cert = fallback
		}
		if h.ServerName == "refused.example" {
			return nil, fmt.Errorf("no such host")
		}
		return &tls.Config{Certificates: []tls.Certificate{cert}}, nil
	}})
	backend.Host = "app.example"
	for name, c := range map[string]struct {
		pool   lbcore.BackendTLS
		served string
	}{
		"send, the pool's name":    {lbcore.BackendTLS{SNIFromHost: lbcore.SNISend, ServerName: "app.example"}, "both other 192"},
		"send, the backend's name": {lbcore.BackendTLS{SNIFromHost: lbcore.SNISend}, "both other 192"},
		"send, any name":           {lbcore.BackendTLS{SNIFromHost: lbcore.SNISend, AnyName: true}, "both own other 192"},
		"send, unverified":         {lbcore.BackendTLS{SNIFromHost: lbcore.SNISend, Unverified: true}, "both own untrusted other 192"},
		"verify, the pool's name":  {lbcore.BackendTLS{SNIFromHost: lbcore.SNIVerify, ServerName: "app.example"}, "both"},
		"verify, any name":         {lbcore.BackendTLS{SNIFromHost: lbcore.SNIVerify, AnyName: true}, "both own"},
	} {
		t.Run(name, func(t *testing.T) {
			var log proxyLog
			c.pool.RootCAs = a.pool()
			l := newTestbed(t, one(backend), backendTLS(&c.pool), log.option, func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
				p.Check.Interval, p.Outlier.ConsecutiveErrors = time.Hour, 1
			})
			for _, host := range []string{"refused.example", "untrusted.example", "own.example", "other.example", "192.0.2.1", "both.example"} {
				label, _, _ := strings.Cut(host, ".")
				want := 502
				if strings.Contains(c.served, label) {
					want = 200
				}
				if status, _ := l.dial().askHost(t, host); status != want {
					t.Errorf("%s: status %d, want %d", host, status, want)
				}
			}
			log.wantLast(t, "with the request's host as SNI")
			if b := l.poolState().Backends[0]; b.State != lbcore.StateUp || b.Reason != "" {
				t.Errorf("the backend is %s: %s", b.State, b.Reason)
			}
		})
	}
}
