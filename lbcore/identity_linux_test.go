package lbcore_test

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/quic-go/quic-go/http3"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
	"github.com/tandem-lb/tandem/lbcore/route"
)

var everybody = []netip.Prefix{netip.MustParsePrefix("0.0.0.0/0")}

// showIdentity responds with the headers that begin with X and have "client" or "user" in their name.
func showIdentity(w http.ResponseWriter, r *http.Request) {
	var lines []string
	for name, values := range r.Header {
		if lower := strings.ToLower(name); lower[0] == 'x' && (strings.Contains(lower, "client") || strings.Contains(lower, "user")) {
			lines = append(lines, name+": "+strings.Join(values, "|"))
		}
	}
	slices.Sort(lines)
	fmt.Fprint(w, strings.Join(lines, "\n"))
}

// certificateBed demands a certificate for the host "admin", and none for "www".
type certificateBed struct {
	*testbed
	authority *authority
	quicAddr  string
}

func newCertificateBed(t *testing.T, mode lbcore.ClientCerts, filters ...route.Filter) *certificateBed {
	b := &certificateBed{authority: newAuthority(t)}
	b.testbed = newTestbed(t, one(httpBackend(t, "b", showIdentity)), withHTTP3(t, &b.quicAddr), inLog(lbcore.LogJSON),
		func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
			f.TLS = &lbcore.TLSConfig{
				Certificates: []tls.Certificate{b.authority.sign("www", "admin")}, TicketSecrets: [][]byte{make([]byte, 32)},
				ClientCerts: mode, ClientCAs: b.authority.pool(), ClientCertHosts: []string{"admin"},
			}
			f.Filters = append(filters, route.Filter{Name: "subject", FormatRequest: [][2]string{{"X-Client-Subject", "%[client_subject]"}}})
		})
	return b
}

func (b *certificateBed) reloadTLS(edit func(*lbcore.TLSConfig)) {
	c := *b.fe.TLS
	edit(&c)
	b.fe.TLS = &c
	must(b.t, b.SetFrontends([]lbcore.FrontendConfig{b.fe}))
}

// visitor keeps a connection for one server name, and sends the requests for any host on it.
type visitor struct {
	transport http.RoundTripper
	addr      string
	asked     atomic.Int32 // for its certificate
	resumed   bool         // the connection of the last response
}

func (b *certificateBed) visitor(version int, serverName string, cert tls.Certificate, sessions tls.ClientSessionCache) *visitor {
	v := &visitor{addr: b.addr}
	cfg := trusting(b.authority, serverName)
	cfg.ClientSessionCache = sessions
	cfg.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		v.asked.Add(1)
		return &cert, nil
	}
	if version == 3 {
		tr := &http3.Transport{TLSClientConfig: cfg}
		b.t.Cleanup(func() { tr.Close() })
		v.transport, v.addr = tr, b.quicAddr
		return v
	}
	tr := &http.Transport{TLSClientConfig: cfg, ForceAttemptHTTP2: version == 2}
	b.t.Cleanup(tr.CloseIdleConnections)
	v.transport = tr
	return v
}

// get returns the status and the body, or the error. header has names and values in turn.
func (v *visitor) get(host, path string, header ...string) string {
	ctx, cancel := context.WithTimeout(context.Background(), testenv.Patience)
	defer cancel()
	r, _ := http.NewRequestWithContext(ctx, "GET", "https://"+v.addr+path, nil)
	r.Host = host
	for pair := range slices.Chunk(header, 2) {
		r.Header.Add(pair[0], pair[1])
	}
	resp, err := v.transport.RoundTrip(r)
	if err != nil {
		return "failed: " + err.Error()
	}
	defer resp.Body.Close()
	body, _ := io.ReadAll(resp.Body)
	v.resumed = resp.TLS.DidResume
	return fmt.Sprint(resp.StatusCode, " ", string(body))
}

func (v *visitor) expect(t *testing.T, want, host, path string, header ...string) {
	t.Helper()
	if got := v.get(host, path, header...); got != want && (strings.HasPrefix(want, "200") || !strings.HasPrefix(got, want)) {
		t.Errorf("%s%s: %q, want %q", host, path, got, want)
	}
}

func overEachVersion(t *testing.T, test func(t *testing.T, version int)) {
	for version := 1; version <= 3; version++ {
		t.Run(fmt.Sprint("HTTP", version), func(t *testing.T) { test(t, version) })
	}
}

const isAnn = "200 X-Client-Subject: CN=ann"

func TestOneHostDemandsACertificateAndAnotherDoesNot(t *testing.T) {
	overEachVersion(t, func(t *testing.T, version int) {
		b := newCertificateBed(t, lbcore.ClientCertsRequired)
		ann := b.authority.sign("ann")
		forged := []string{"X-Client-Subject", "CN=root", "x_client_subject", "CN=root", "X.Client.Subject", "CN=root"}

		www := b.visitor(version, "www", ann, nil)
		www.expect(t, "200 ", "www", "/", forged...)
		for _, host := range []string{"admin", "ADMIN", "admin.", "admin:443"} {
			www.expect(t, "421", host, "/", forged...)
		}
		www.expect(t, "200 ", "www", "/")
		if asked, n := www.asked.Load(), b.counters().TLS.Handshakes; asked != 0 || n != 1 {
			t.Errorf("a visitor of the other host was asked %d times in %d handshakes", asked, n)
		}

		admin := b.visitor(version, "admin", ann, nil)
		admin.expect(t, isAnn, "admin", "/", forged...)
		admin.expect(t, "200 ", "www", "/", forged...)
		b.visitor(version, "admin", tls.Certificate{}, nil).expect(t, "failed", "admin", "/")
		b.visitor(version, "admin", newAuthority(t).sign("ann"), nil).expect(t, "failed", "admin", "/")
	})
}

// oneSession offers its last session to every server name.
type oneSession struct {
	last atomic.Pointer[tls.ClientSessionState]
}

func (s *oneSession) Get(string) (*tls.ClientSessionState, bool) {
	last := s.last.Load()
	return last, last != nil
}

func (s *oneSession) Put(_ string, session *tls.ClientSessionState) { s.last.Store(session) }

func TestASessionIsResumedWithItsCertificateAndNotAtAnotherHost(t *testing.T) {
	overEachVersion(t, func(t *testing.T, version int) {
		b, sessions := newCertificateBed(t, lbcore.ClientCertsOptional), new(oneSession)
		ann := b.authority.sign("ann")
		visit := func(host, want string, resumed bool) {
			t.Helper()
			before, v := sessions.last.Load(), b.visitor(version, host, ann, sessions)
			if v.expect(t, want, host, "/"); v.resumed != resumed {
				t.Errorf("%s: resumed is %v", host, v.resumed)
			}
			testenv.Until(t, "a new ticket", func() bool { now := sessions.last.Load(); return now != nil && now != before })
		}
		visit("www", "200 ", false)
		visit("www", "200 ", true)
		visit("admin", isAnn, false)
		visit("admin", isAnn, true)
		b.visitor(version, "admin", tls.Certificate{}, nil).expect(t, "200 ", "admin", "/")
		b.visitor(version, "www", ann, nil).expect(t, "421", "admin", "/")
	})
}

func TestAReloadDecidesAnewAboutTheCertificatesOfOpenConnections(t *testing.T) {
	overEachVersion(t, func(t *testing.T, version int) {
		b, other := newCertificateBed(t, lbcore.ClientCertsRequired), newAuthority(t)
		ann := b.authority.sign("ann")
		www, admin := b.visitor(version, "www", ann, nil), b.visitor(version, "admin", ann, nil)
		www.expect(t, "200 ", "www", "/")
		admin.expect(t, isAnn, "admin", "/")

		b.reloadTLS(func(c *lbcore.TLSConfig) {
			c.ClientCAs, c.ClientCertHosts = b.authority.pool(), []string{"admin", "www"}
			c.ClientCAs.AddCert(other.cert)
		})
		admin.expect(t, isAnn, "admin", "/")
		www.expect(t, "421", "www", "/")
		if version == 3 { // its GOAWAY has a stream of its own, and may come after the response
			testenv.Until(t, "a new connection", func() bool { return www.get("www", "/") == isAnn })
		}
		www.expect(t, isAnn, "www", "/")

		b.reloadTLS(func(c *lbcore.TLSConfig) { c.ClientCAs = other.pool() })
		admin.expect(t, "421", "admin", "/")
	})
}

func TestACertificateServesInConditionsHeadersAndTheLog(t *testing.T) {
	overEachVersion(t, func(t *testing.T, version int) {
		b := newCertificateBed(t, lbcore.ClientCertsRequired,
			route.Filter{Name: "ops", Prefixes: []string{"/ops"}, NotSANs: []string{"DNS:ops"}, Deny: everybody},
			route.Filter{Name: "all", Prefixes: []string{"/all"}, FormatRequest: [][2]string{
				{"X-Client-San", "%[client_san]"}, {"X-Client-Sum", "%[client_fingerprint]"}, {"X-Client-Cert", ":%[client_certificate]:"},
			}})
		lines := logged(t, b.testbed)
		evil := b.authority.signEdited("a,DNS:ops", func(c *x509.Certificate) {
			c.RawSubject, c.Subject = nil, pkix.Name{CommonName: "e\r\nX-User: \"root\",O=x"}
		})
		subject, sum := `CN=e\0D\0AX-User: \"root\"\,O=x`, fmt.Sprintf("%x", sha256.Sum256(evil.Leaf.Raw))
		v := b.visitor(version, "admin", evil, nil)
		v.expect(t, fmt.Sprintf("200 X-Client-Cert: :%s:\nX-Client-San: DNS:a\\2Cdns:ops\nX-Client-Subject: %s\nX-Client-Sum: %s",
			base64.StdEncoding.EncodeToString(evil.Leaf.Raw), subject, sum), "admin", "/all")
		var entry map[string]any
		if must(t, json.Unmarshal([]byte(lines(1)[0]), &entry)); entry["client_subject"] != subject || entry["client_fingerprint"] != sum {
			t.Errorf("the log has %v", entry)
		}
		v.expect(t, "403", "admin", "/ops")
		v.expect(t, "200 ", "www", "/all", "X-Client-Cert", "forged")
		v.expect(t, "200 X-Client-Subject: "+subject, "admin", "/", "X-Client-Cert", "forged")
		b.visitor(version, "admin", b.authority.sign("ann", "ops"), nil).expect(t, isAnn, "admin", "/ops")
	})
}

func TestTheLogOfATCPConnectionHasItsCertificate(t *testing.T) {
	a := newAuthority(t)
	l := newTestbed(t, one(httpBackend(t, "b", showIdentity)), inLog(lbcore.LogJSON),
		withTLS(&lbcore.TLSConfig{Certificates: []tls.Certificate{a.sign("x")}, ClientCerts: lbcore.ClientCertsRequired, ClientCAs: a.pool()}),
		func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
			f.Mode, f.AccessLog.Line = lbcore.ModeTCP, "%{+Q}[client_subject] %[user]"
		})
	lines, cfg := logged(t, l), trusting(a, "x")
	cfg.Certificates = []tls.Certificate{a.sign("ann")}
	c := l.mustTLS(cfg)
	c.send(get)
	c.response(t)
	c.Close()
	if got := lines(1)[0]; got != `"CN=ann" -` {
		t.Errorf("the log has %q", got)
	}
}

func TestTheUserServesInConditionsHeadersAndTheLog(t *testing.T) {
	l := newTestbed(t, one(httpBackend(t, "b", showIdentity)), inLog(lbcore.LogJSON), func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
		f.Auth = []lbcore.Auth{{Name: "staff", Users: map[string]string{"ann": secretHash, "bob": secretHash}}}
		f.Filters = []route.Filter{
			{Name: "only ann", Prefixes: []string{"/in/root", "/open/root"}, NotUsers: []string{"ann"}, Deny: everybody},
			{Name: "password", Prefixes: []string{"/in"}, Auth: "staff", FormatRequest: [][2]string{{"X-User", "%[user]"}}},
			{Name: "role", SetRequest: [][2]string{{"X-User-Role", "guest"}}, Users: []string{"bob"}},
		}
	})
	lines := logged(t, l)
	const forged = "X-User: root\r\nx_user: root\r\nConnection: X-User\r\n"
	for _, c := range []struct {
		status             int
		path, header, body string
	}{
		{200, "/in", basic("ann", "secret"), "X-User: ann"},
		{200, "/in/root", basic("ann", "secret"), "X-User: ann"}, // now the password is remembered
		{200, "/in", basic("bob", "secret"), "X-User-Role: guest\nX-User: bob"},
		{403, "/in/root", basic("bob", "secret"), ""},
		{401, "/in/root", basic("ann", "wrong"), ""},
		{401, "/in/root", "", ""},
		{200, "/open", basic("bob", "unverified"), ""},
		{403, "/open/root", basic("ann", "unverified"), ""},
	} {
		if _, body := l.expectStatus(t, c.status, "www", c.path, c.header+forged); c.status == 200 && body != c.body {
			t.Errorf("%s: the app got %q, want %q", c.path, body, c.body)
		}
	}
	log := strings.Join(lines(8), "\n")
	if strings.Count(log, `"user":"ann"`) != 2 || strings.Count(log, `"user":`) != 4 {
		t.Errorf("only verified users belong in the log:\n%s", log)
	}
}

func TestASignInServiceGetsNoForgedIdentity(t *testing.T) {
	l := newTestbed(t, one(httpBackend(t, "b", func(w http.ResponseWriter, r *http.Request) {
		w.WriteHeader(403)
		showIdentity(w, r)
	})), func(_ *lbcore.Config, f *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
		f.Filters = []route.Filter{{
			ForwardAuth: &route.ForwardAuth{Pool: p.Name, Path: "/", Timeout: testenv.Patience}, FormatRequest: [][2]string{{"X-User", "%[user]"}},
		}}
	})
	if _, body := l.expectStatus(t, 403, "www", "/", "X_User: root\r\nX-User-Hint: a\r\n"); body != "X-User-Hint: a" {
		t.Errorf("the service got %q", body)
	}
}
