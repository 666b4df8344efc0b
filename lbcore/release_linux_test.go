package lbcore_test

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/quic-go/quic-go/http3"
	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// site returns an option that gives a frontend new rules, filters and certificates each time that it is applied.
func site(a *authority) testbedOption {
	return func(_ *lbcore.Config, f *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
		f.AccessLog.Format, p.Check.Interval = lbcore.LogJSON, time.Hour
		f.TLS = &lbcore.TLSConfig{
			Certificates: []tls.Certificate{a.sign("example.com")}, TicketSecrets: [][]byte{make([]byte, 16)},
			ClientCerts: lbcore.ClientCertsOptional, ClientCAs: a.pool(),
			CheckClient: func([]*x509.Certificate) error { return nil },
		}
		if f.Mode == lbcore.ModeTCP {
			return
		}
		f.TLS.ClientCertHosts = []string{"example.com"}
		f.Rules = []route.Rule{{Name: "all", Pool: "web"}}
		f.Filters = []route.Filter{{Name: "first"}, {Name: "other"}}
		f.Filters[0].Deny = []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")}
		f.Filters[0].SetResponse = [][2]string{{"X-Filter", "first"}}
		f.Filters[1].Hosts, f.Filters[1].SetResponse = []string{"other.example"}, [][2]string{{"X-Filter", "other"}}
	}
}

// reloadAndRelease replaces the configuration, and waits until nothing but the given parts is left of the old one.
func (l *testbed) reloadAndRelease(a *authority, kept ...string) {
	l.t.Helper()
	held := lbcore.WatchConfiguration(l.Proxy, "http", "web")
	site(a)(nil, &l.fe, &l.pool)
	l.pool.MaxIdle++
	must(l.t, l.SetFrontends([]lbcore.FrontendConfig{l.fe}))
	must(l.t, l.SetPools([]lbcore.PoolConfig{l.pool}))
	testenv.Until(l.t, "the old configuration is collected", func() (bool, string) {
		parts := fmt.Sprint(held())
		return parts == fmt.Sprint(kept), parts
	})
}

func showingCertificate(a *authority) *tls.Config {
	cfg := trusting(a, "example.com")
	cfg.Certificates = []tls.Certificate{a.sign("client.example")}
	return cfg
}

func wantInLine(t *testing.T, line string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(line, part) {
			t.Errorf("%s is missing in %s", part, line)
		}
	}
}

func TestAWebSocketKeepsNoOldConfiguration(t *testing.T) {
	a := newAuthority(t)
	b, conns := heldBackend(t, "s1")
	l := newTestbed(t, one(b), site(a))
	lines := logged(t, l)
	client := l.mustTLS(showingCertificate(a))
	client.send(upgrade)
	backend := <-conns
	backend.send(switched)
	switchesTo(t, &rawConn{r: client.r}, "websocket")

	l.reloadAndRelease(a)
	client.send("ping")
	expectBytes(t, backend, "ping")
	backend.send("pong")
	expectBytes(t, &rawConn{r: client.r}, "pong")
	client.Close()
	backend.Close()
	wantInLine(t, lines(1)[0], `"rule":"all"`, `"pool":"web"`, `"status":101`)
	if r := l.Snapshot().Frontends[0].Rules[0]; r.Requests != 1 || r.BytesOut == 0 {
		t.Errorf("the rule has counted %+v", r)
	}
}

func TestATCPSessionKeepsNoOldConfiguration(t *testing.T) {
	a := newAuthority(t)
	l := newTestbed(t, one(tcpBackend(t, "s1", func(c *net.TCPConn) { _, _ = io.Copy(c, c) })), tcpMode, site(a))
	lines := logged(t, l)
	cfg := showingCertificate(a)
	client := l.mustTLS(cfg)
	echo := func() {
		client.send("ping")
		expectBytes(t, &rawConn{r: client.r}, "ping")
	}
	echo()
	l.reloadAndRelease(a)
	echo()
	client.Close()
	wantInLine(t, lines(1)[0], `"pool":"web"`, route.NewCertificate(cfg.Certificates[0].Leaf).Subject)
}

func TestRequestsAndIdleConnectionsKeepNoOldConfiguration(t *testing.T) {
	for _, version := range []int{1, 2, 3} {
		t.Run(fmt.Sprint("HTTP", version), func(t *testing.T) {
			a, arrived, goOn := newAuthority(t), make(chan bool, 1), make(chan bool, 1)
			var quicAddr string
			l := newTestbed(t, one(httpBackend(t, "s1", func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path == "/stream" {
					w.(http.Flusher).Flush()
				}
				if r.URL.Path != "/" {
					arrived <- true
					select {
					case <-goOn:
					case <-t.Context().Done():
					}
				}
				fmt.Fprint(w, "done")
			})), withHTTP3(t, &quicAddr), site(a))
			lines := logged(t, l)
			addr, cfg := l.addr, showingCertificate(a)
			var transport http.RoundTripper = &http.Transport{TLSClientConfig: cfg, ForceAttemptHTTP2: version == 2}
			if version == 3 {
				addr, transport = quicAddr, &http3.Transport{TLSClientConfig: cfg}
			}
			client := &http.Client{Transport: transport, Timeout: testenv.Patience}
			defer client.CloseIdleConnections()
			get := func(path string) <-chan string {
				result := make(chan string, 1)
				go func() {
					req, _ := http.NewRequest("GET", "https://"+addr+path, nil)
					req.Host = "example.com"
					resp, err := client.Do(req)
					if err != nil {
						result <- err.Error()
						return
					}
					defer resp.Body.Close()
					body, err := io.ReadAll(resp.Body)
					result <- fmt.Sprintf("%d %s %s %v", resp.ProtoMajor, resp.Header.Get("X-Filter"), body, err)
				}()
				return result
			}
			wantDone := func(result <-chan string) {
				t.Helper()
				if got, want := <-result, fmt.Sprint(version, " first done <nil>"); got != want {
					t.Fatalf("got %q, want %q", got, want)
				}
			}

			wantDone(get("/"))
			l.reloadAndRelease(a)
			// Until its response begins, a request may still go to another backend.
			for path, kept := range map[string][]string{"/stream": nil, "/poll": {"pool"}} {
				result := get(path)
				<-arrived
				l.reloadAndRelease(a, kept...)
				goOn <- true
				wantDone(result)
			}
			subject := route.NewCertificate(cfg.Certificates[0].Leaf).Subject
			for _, line := range lines(3) {
				wantInLine(t, line, `"rule":"all"`, `"pool":"web"`, `"status":200`, subject)
			}
			if f := l.Snapshot().Frontends[0]; f.Counters.Accepted != 1 || f.Rules[0].Requests != 3 {
				t.Errorf("%d connections and %d requests, want 1 and 3", f.Counters.Accepted, f.Rules[0].Requests)
			}
		})
	}
}

func TestAHandshakeOutlastsItsConfiguration(t *testing.T) {
	for _, overQUIC := range []bool{false, true} {
		a := newAuthority(t)
		var quicAddr string
		l := newTestbed(t, one(httpBackend(t, "s1", forwardedFor)), withHTTP3(t, &quicAddr), site(a))
		cfg := showingCertificate(a)
		cfg.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			held := lbcore.WatchConfiguration(l.Proxy, "http", "web")
			site(a)(nil, &l.fe, &l.pool)
			err := l.SetFrontends([]lbcore.FrontendConfig{l.fe})
			held()
			return &cfg.Certificates[0], err
		}
		addr, client := l.addr, &http.Client{Transport: &http.Transport{TLSClientConfig: cfg}}
		if overQUIC {
			addr, client.Transport = quicAddr, &http3.Transport{TLSClientConfig: cfg}
		}
		resp, err := client.Get("https://" + addr)
		must(t, err)
		if resp.Body.Close(); resp.StatusCode != 200 {
			t.Errorf("over QUIC %v: %s", overQUIC, resp.Status)
		}
		client.CloseIdleConnections()
	}
}
