package lbcore_test

import (
	"bufio"
	"fmt"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// behindCDN is a bed that trusts its clients. The backend responds with the headers that describe the client.
func behindCDN(t *testing.T) *testbed {
	return newTestbed(t, one(httpBackend(t, "b", func(w http.ResponseWriter, r *http.Request) {
		h := r.Header
		if r.URL.Path == "/auth" {
			http.Error(w, h.Get("X-Original-Url")+" "+h.Get("X-Forwarded-Proto"), http.StatusForbidden)
			return
		}
		fmt.Fprint(w, h["X-Forwarded-Proto"], h["X-Forwarded-Port"], h["Forwarded"], h["X-Forwarded-For"], h["X-Forwarded-Host"], h["X-Real-Ip"])
	})), func(_ *lbcore.Config, f *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
		f.Trusted, f.Forwarded = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}, lbcore.ForwardedBoth
		p.Sticky = &lbcore.StickyConfig{Cookie: "lb", Secrets: [][]byte{[]byte("0123456789abcdef")}}
	})
}

func TestTheSchemeOfATrustedProxyCounts(t *testing.T) {
	const https, hop = "X-Forwarded-Proto: https\r\n", "for=127.0.0.1;proto=https]"
	l := behindCDN(t)
	l.fe.RedirectHTTPS = 443
	l.fe.Filters = []route.Filter{{Name: "in", Prefixes: []string{"/in"}, ForwardAuth: &route.ForwardAuth{Pool: l.fe.Pool, Path: "/auth", Timeout: time.Minute}}}
	must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe}))
	for _, c := range []struct{ host, header, want string }{
		{"a", https, "[https] [443] [" + hop},
		{"a:8443", https, "[https] [8443] [" + hop},
		{"a", https + "X-Forwarded-Host: b:8443\r\n", "[https] [8443] [" + hop},
		{"a", https + "X-Forwarded-Port: 444\r\n", "[https] [444] [" + hop},
		{"a", "X-Forwarded-Proto: HTTPS, http\r\n", "[HTTPS, http] [443] [" + hop},
		{"a", "Forwarded: for=1.1.1.1;proto=https, for=127.0.0.2;proto=http\r\n", "[https] [443] [for=1.1.1.1;proto=https, for=127.0.0.2;proto=http, " + hop},
	} {
		h, body := l.expectStatus(t, 200, c.host, "/", c.header)
		if !strings.HasPrefix(body, c.want) || !strings.HasSuffix(h.Get("Set-Cookie"), "; Secure") {
			t.Errorf("%q: %s with cookie %q, want %s", c.header, body, h.Get("Set-Cookie"), c.want)
		}
		if _, body := l.expectStatus(t, 403, c.host, "/in", c.header); body != "https://"+c.host+"/in https\n" {
			t.Errorf("%q: the sign-in service got %q", c.header, body)
		}
	}
	for _, header := range []string{"", "X-Forwarded-Proto: http\r\n", "Forwarded: proto=https, for=1.1.1.1;proto=http\r\n"} {
		l.expectStatus(t, 308, "a", "/", header)
	}
	l.fe.Trusted = []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}
	must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe}))
	l.expectStatus(t, 308, "a", "/", https+"Forwarded: proto=https\r\n")
}

func TestFiltersSetAndRemoveForwardedHeaders(t *testing.T) {
	l := behindCDN(t)
	l.fe.ClientAddressHeader, l.fe.HostHeader = "X-Real-IP", "X-Forwarded-Host"
	names := []string{"X-Forwarded-Proto", "X-Forwarded-Port", "Forwarded", "X-Forwarded-For", "X-Forwarded-Host", "X-Real-IP"}
	var set [][2]string
	for i, name := range names {
		set = append(set, [2]string{name, fmt.Sprint(i)})
	}
	l.fe.Filters = []route.Filter{
		{Name: "set", Prefixes: []string{"/set"}, SetRequest: set},
		{Name: "remove", Prefixes: []string{"/remove"}, RemoveRequest: names},
		{Name: "format", Prefixes: []string{"/format"}, RemoveRequest: names, FormatRequest: [][2]string{{"X-Forwarded-For", "%ci"}}},
		{Name: "edit", Prefixes: []string{"/edit"}, RemoveRequest: names[:5], EditRequest: []route.HeaderEdit{{Name: "X-Real-IP", Pattern: "x"}}},
	}
	must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe}))
	const sent = "X-Forwarded-For: 1.1.1.1\r\nX-Forwarded-Proto: https\r\nForwarded: for=1.1.1.1\r\nX-Real-IP: 2.2.2.2\r\n"
	for path, want := range map[string]string{
		"/set": "[0] [1] [2] [3] [4] [5]", "/remove": "[] [] [] [] [] []", "/format": "[] [] [] [1.1.1.1] [] []", "/edit": "[] [] [] [] [] [1.1.1.1]",
	} {
		if _, body := l.expectStatus(t, 200, "a", path, sent); body != want {
			t.Errorf("%s: %s, want %s", path, body, want)
		}
	}
}

func TestOnlyTheCDNMayConnectAndItsVisitorsCanBeBlocked(t *testing.T) {
	l := behindCDN(t)
	l.fe.Sources = lbcore.SourceLimits{ConnectFrom: networks("127.0.0.0/8"), Deny: networks("198.51.100.7/32")}
	must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe}))
	l.expectStatus(t, 200, "a", "/", "X-Forwarded-For: 192.0.2.1\r\n")
	l.expectStatus(t, 403, "a", "/", "X-Forwarded-For: 198.51.100.7\r\n")
	l.fe.Sources.ConnectFrom = networks("192.0.2.0/24")
	must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe}))
	l.expectStatus(t, 403, "a", "/", "X-Forwarded-For: 192.0.2.1\r\n")
}

func TestConnectFromSeesWhoSendsAPROXYHeader(t *testing.T) {
	l := behindCDN(t)
	l.fe.AcceptProxy, l.fe.Sources.ConnectFrom = networks("127.0.0.0/8"), networks("127.0.0.2/32")
	must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe}))
	for from, client := range map[string]string{"127.0.0.2": "192.0.2.1", "127.0.0.3": "127.0.0.2"} {
		conn := testenv.DialFrom(t, from, l.addr)
		fmt.Fprintf(conn, "PROXY TCP4 %s 192.0.2.2 4711 80\r\nGET / HTTP/1.0\r\n\r\n", client)
		status, _ := bufio.NewReader(conn).ReadString('\n')
		if strings.Contains(status, " 200 ") != (from == "127.0.0.2") {
			t.Errorf("%s names %s, and gets %q", from, client, status)
		}
	}
}

func TestHeadersAreRemovedByAnExpression(t *testing.T) {
	l := behindCDN(t)
	l.fe.Filters = []route.Filter{{
		Name: "all", AddRequest: [][2]string{{"X-Real-IP", "ours"}},
		RemoveRequestRegex: []string{"^x-", "host"}, RemoveResponseRegex: []string{"^content-"},
	}}
	must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe}))
	h, body := l.expectStatus(t, 200, "a", "/", "X-REAL-IP: forged\r\nX-Forwarded-For: forged\r\nX-Forwarded-Host: forged\r\n")
	if !strings.HasSuffix(body, "[127.0.0.1] [] [ours]") || h.Get("Content-Type") != "" || h.Get("Content-Length") == "" {
		t.Errorf("the app got %s, and the client %v", body, h)
	}
}
