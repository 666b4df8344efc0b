package acme

import (
	"encoding/pem"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/acmetest"
)

// authority is the ACME server of a test, with the site where it looks for proofs.
type authority struct {
	*acmetest.Authority
	url    string
	cas    []byte // the CAs that sign its own certificate
	site   *site
	broken atomic.Pointer[http.HandlerFunc]
}

// site shows proofs over HTTP, as a frontend does.
type site struct{ proofs sync.Map } // token → text

func newAuthority(t *testing.T, bindings ...acmetest.Binding) *authority {
	t.Helper()
	s := new(site)
	web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		text, ok := s.proofs.Load(strings.TrimPrefix(r.URL.Path, "/.well-known/acme-challenge/"))
		if !ok {
			http.NotFound(w, r)
			return
		}
		io.WriteString(w, text.(string))
	}))
	t.Cleanup(web.Close)
	quiet := log.New(io.Discard, "", 0)
	if testing.Verbose() {
		quiet = log.New(os.Stderr, "ca ", log.Lmicroseconds)
	}
	ca, err := acmetest.New(netip.MustParseAddr("127.0.0.1"), web.Listener.Addr().(*net.TCPAddr).Port, 1, quiet, bindings...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ca.Close() })
	a := &authority{Authority: ca, site: s}
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if f := a.broken.Load(); f != nil {
			(*f)(w, r)
			return
		}
		ca.ServeHTTP(w, r)
	}))
	server.Config.ErrorLog = quiet
	server.StartTLS()
	t.Cleanup(server.Close)
	a.url = server.URL + acmetest.DirectoryPath
	a.cas = pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	return a
}
