package agent

import (
	"crypto/tls"
	"encoding/pem"
	"errors"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/test/certtest"
)

// An app that refuses connections is usually just starting. One that is silent is already busy enough.
func TestAnAppIsAskedSoonAgainWhileItRefuses(t *testing.T) {
	c := &checker{every: 2 * time.Second, probe: probe{timeout: time.Second}}
	refused := errors.New("connection refused")
	for _, tc := range []struct {
		what         string
		err          error
		took, unwell time.Duration
		want         time.Duration
	}{
		{"well", nil, time.Millisecond, 0, 2 * time.Second},
		{"refuses", refused, time.Millisecond, time.Second, eagerInterval},
		{"refuses for long", refused, time.Millisecond, eagerTime, 2 * time.Second},
		{"silent", refused, time.Second, time.Second, 2 * time.Second},
	} {
		if got := c.next(tc.err, tc.took, tc.unwell); got != tc.want {
			t.Errorf("%s: asked again after %v, want %v", tc.what, got, tc.want)
		}
	}
}

func TestHealthCountsRiseAndFall(t *testing.T) {
	for _, tc := range []struct {
		what       string
		rise, fall int
		results    string // + passed, - failed, * the app restarts
		want       string // after each result: W well, . not well
	}{
		{"a new app needs one", 3, 2, "+", "W"},
		{"one failure is none", 1, 2, "+-+-+", "WWWWW"},
		{"fall in a row", 1, 3, "+--+---", "WWWWWW."},
		{"rise in a row after a fall", 3, 1, "+-++-+++", "W......W"},
		{"anew", 3, 2, "+--*+", "WW..W"},
		{"never well", 1, 1, "---", "..."},
	} {
		h := health{rise: tc.rise, fall: tc.fall}
		h.begin()
		var got strings.Builder
		for _, r := range tc.results {
			if r == '*' {
				h.begin()
			} else {
				h.observe(r == '+')
			}
			got.WriteByte(map[bool]byte{true: 'W', false: '.'}[h.healthy])
		}
		if got.String() != tc.want {
			t.Errorf("%s: %s gives %s, want %s", tc.what, tc.results, got.String(), tc.want)
		}
	}
}

// An app with TLS is checked as its part of the file says, by HTTP/1.1, HTTP/2 and gRPC.
func TestAnAppThatSpeaksTLSIsAskedByTLS(t *testing.T) {
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/grpc.health.v1.Health/Check" {
			io.WriteString(w, "ready by "+r.Proto)
			return
		}
		w.Header().Set("Content-Type", "application/grpc")
		w.Header().Set("Trailer", "Grpc-Status")
		w.Write([]byte{0, 0, 0, 0, 2, 8, 1}) // a message of 2 bytes: status is SERVING
		w.Header().Set("Grpc-Status", "0")
	}))
	s.Config.ErrorLog = log.New(io.Discard, "", 0)
	s.EnableHTTP2 = true
	s.StartTLS()
	t.Cleanup(s.Close)
	dir := t.TempDir()
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw})
	if err := os.WriteFile(filepath.Join(dir, "ca.pem"), ca, 0o600); err != nil {
		t.Fatal(err)
	}
	for name, tc := range map[string]struct{ check, want string }{
		"its authority":       {"http = \"/\"\nca_file = \"ca.pem\"\nexpect = \"HTTP/1.1\"", ""},
		"another name of its": {"http = \"/\"\nca_file = \"ca.pem\"\nserver_name = \"example.com\"", ""},
		"by HTTP/2":           {"http = \"/\"\nca_file = \"ca.pem\"\nprotocol = \"h2\"\nexpect = \"HTTP/2\"", ""},
		"by gRPC":             {"grpc = true\nca_file = \"ca.pem\"", ""},
		"a handshake alone":   {"ca_file = \"ca.pem\"", ""},
		"whoever it is":       {"http = \"/\"\nverify = false", ""},
		"a stranger's":        {"http = \"/\"\ntls = true", "TLS handshake: x509: certificate signed by unknown authority"},
		"not its name":        {"grpc = true\nca_file = \"ca.pem\"\nserver_name = \"other.example\"", "TLS handshake: x509: certificate is valid for"},
		"plain text":          {"http = \"/\"", "status 400"},
	} {
		t.Run(name, func(t *testing.T) {
			file := filepath.Join(dir, "agent.toml")
			text := "[cluster]\njoin = [\"lb1\"]\n[[app]]\npool = \"web\"\nport = 3000\n[app.check]\ntimeout = \"20s\"\n" + tc.check + "\n"
			if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
			a, err := config.LoadAgent(file, config.AgentFlags{})
			if err != nil {
				t.Fatal(err)
			}
			at := netip.MustParseAddrPort(s.Listener.Addr().String())
			err = newProbe(a.Apps[0].Check, at.Addr(), at.Port()).run(t.Context())
			if (err == nil) != (tc.want == "") || err != nil && !strings.Contains(err.Error(), tc.want) {
				t.Errorf("found %v, want %q", err, tc.want)
			}
		})
	}
}

func TestAnAppsCertificateMayHaveANegativeSerialNumber(t *testing.T) {
	ca := certtest.Issue(nil, "CA", certtest.CA, certtest.Serial(-1))
	cert := certtest.Issue(ca, "app.example", certtest.Serial(-2))
	s := httptest.NewUnstartedServer(nil)
	s.TLS = &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{cert.Raw}, PrivateKey: cert.Key}}}
	s.StartTLS()
	t.Cleanup(s.Close)
	trust := &settings.PoolTLS{CAs: []byte(certtest.PEM(ca)), ServerName: "app.example", Verify: true}
	at := netip.MustParseAddrPort(s.Listener.Addr().String())
	p := newProbe(settings.Check{TLS: trust, Timeout: time.Minute}, at.Addr(), at.Port())
	if err := p.run(t.Context()); err != nil {
		t.Error(err)
	}
}

func TestAnAppThatRefusesHasTheTimeOfItsRegularChecks(t *testing.T) {
	h, began := health{fall: 3, healthy: true}, time.Now()
	for _, step := range []struct {
		ms       time.Duration
		err      error
		restarts bool
	}{
		{0, syscall.ECONNRESET, false},
		{1000, syscall.ECONNREFUSED, true},
		{3999, syscall.ECONNRESET, true},
		{4000, syscall.ECONNREFUSED, false},
		{4050, nil, false},
		{5000, syscall.ECONNREFUSED, true},
	} {
		if got := h.restarts(began.Add(step.ms*time.Millisecond), step.err, time.Second); got != step.restarts {
			t.Errorf("%+v: got %v", step, got)
		}
	}
}
