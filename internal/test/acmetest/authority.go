// Package acmetest is a certificate authority for tests, which speaks ACME. It is Pebble, the test server of
// Let's Encrypt, with all names at one address.
package acmetest

import (
	"encoding/base64"
	"errors"
	"log"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/letsencrypt/pebble/v2/ca"
	"github.com/letsencrypt/pebble/v2/db"
	"github.com/letsencrypt/pebble/v2/va"
	"github.com/letsencrypt/pebble/v2/wfe"
	"github.com/miekg/dns"
)

// DirectoryPath is the path of an authority's directory.
const DirectoryPath = wfe.DirectoryPath

// Authority is an http.Handler, to be served over TLS.
type Authority struct {
	// After is called when a request has been handled, before the answer is sent. It may be nil.
	After func(r *http.Request)

	Orders    atomic.Int32 // that were begun
	Finalized atomic.Int32 // that were finished

	issuer  *ca.CAImpl
	handler http.Handler
	names   *dns.Server
	at      net.IP
	records sync.Map // text records by name
}

// Binding is a key for external account binding.
type Binding struct {
	ID  string
	Key []byte
}

// New makes an authority that looks for proofs at an address, on these ports. With bindings, it makes an account only
// for a client that has one of them.
func New(at netip.Addr, httpPort, tlsPort int, log *log.Logger, bindings ...Binding) (*Authority, error) {
	os.Setenv("PEBBLE_VA_NOSLEEP", "1")
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	a := &Authority{at: at.AsSlice()}
	ready := make(chan struct{})
	a.names = &dns.Server{Listener: l, Handler: dns.HandlerFunc(a.resolve), NotifyStartedFunc: func() { close(ready) }}
	go a.names.ActivateAndServe()
	<-ready
	store := db.NewMemoryStore()
	for _, b := range bindings {
		if err := store.AddExternalAccountKeyByID(b.ID, base64.RawURLEncoding.EncodeToString(b.Key)); err != nil {
			return nil, errors.Join(err, a.Close())
		}
	}
	a.issuer = ca.New(log, store, "", "ecdsa", 0, 1, map[string]ca.Profile{"default": {}})
	prover := va.New(log, httpPort, tlsPort, false, l.Addr().String(), store)
	front := wfe.New(log, store, prover, a.issuer, []string{"ca.example"}, false, len(bindings) > 0, 1, 1)
	a.handler = front.Handler()
	return a, nil
}

// Close stops the name server.
func (a *Authority) Close() error { return a.names.Shutdown() }

// Root is the certificate that signs all others, in PEM form.
func (a *Authority) Root() []byte { return a.issuer.GetRootCert(0).PEM() }

// Record makes a text record.
func (a *Authority) Record(name, text string) { a.records.Store(name, text) }

func (a *Authority) resolve(w dns.ResponseWriter, q *dns.Msg) {
	m := new(dns.Msg).SetReply(q)
	head := dns.RR_Header{Name: q.Question[0].Name, Rrtype: q.Question[0].Qtype, Class: dns.ClassINET}
	switch head.Rrtype {
	case dns.TypeA:
		m.Answer = append(m.Answer, &dns.A{Hdr: head, A: a.at})
	case dns.TypeTXT:
		if v, ok := a.records.Load(head.Name); ok {
			m.Answer = append(m.Answer, &dns.TXT{Hdr: head, Txt: []string{v.(string)}})
		}
	}
	_ = w.WriteMsg(m)
}

// ServeHTTP implements http.Handler.
func (a *Authority) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	answer := httptest.NewRecorder()
	a.handler.ServeHTTP(answer, r)
	switch {
	case answer.Code >= 300: // it refuses some nonces, and the client asks again
	case r.URL.Path == "/order-plz":
		a.Orders.Add(1)
	case strings.HasPrefix(r.URL.Path, "/finalize-order/"):
		a.Finalized.Add(1)
	}
	if a.After != nil {
		a.After(r)
	}
	maps.Copy(w.Header(), answer.Header())
	w.WriteHeader(answer.Code)
	_, _ = answer.Body.WriteTo(w)
}
