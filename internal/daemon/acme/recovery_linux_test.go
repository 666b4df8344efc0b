package acme

import (
	"bytes"
	"crypto/rand"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"math/big"
	"net/http"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mholt/acmez/v3/acme"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/test/acmetest"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

const www = "www.example.com"

// storeWith returns a stored form that has this entry for www.
func storeWith(e Entry) []byte {
	return (&CertStore{Version: storeVersion, Names: map[string]Entry{www: e}}).marshal()
}

// certificateFrom makes a certificate for www that is valid for 90 days.
func certificateFrom(t *testing.T, authority string, notBefore time.Time) *Certificate {
	key, der, err := newKey()
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(1), DNSNames: []string{www}, NotBefore: notBefore, NotAfter: notBefore.AddDate(0, 0, 90), AuthorityKeyId: []byte{1}}
	leaf, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	return &Certificate{
		Authority: authority, NotBefore: template.NotBefore, NotAfter: template.NotAfter,
		Chain: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: leaf}), Key: pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}),
	}
}

// stored returns the store that the keeper has.
func (b *balancer) stored() CertStore {
	s, err := decodeStore(b.keep().Store)
	if err != nil {
		b.t.Fatal(err)
	}
	return s
}

// intercept lets f answer requests for paths with that part.
func (a *authority) intercept(part string, f http.HandlerFunc) {
	h := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.Contains(r.URL.Path, part) {
			f(w, r)
		} else {
			a.ServeHTTP(w, r)
		}
	})
	a.broken.Store(&h)
}

func TestTheCertificateOfANewAuthorityWinsThoughItBeginsEarlier(t *testing.T) {
	t.Parallel()
	a := newAuthority(t)
	lb1, lb2 := pair(t, a)
	old := storeWith(Entry{Certificate: certificateFrom(t, "https://former.test", time.Now().Add(time.Hour))})
	lb1.send(func(c *ipc.Certify) { c.Peers, c.Orders, c.Store = []netip.AddrPort{lb2.addr()}, true, old })
	testenv.Until(t, "the order has ended, or is repeated", func() bool {
		return a.Orders.Load() > 1 || !lb2.stored().Names[www].Plan.Renew.IsZero()
	})
	for _, b := range []*balancer{lb1, lb2} {
		if got := b.stored().Names[www].Certificate.Authority; got != a.url || a.Orders.Load() != 1 {
			t.Errorf("%s has the certificate of %s after %d orders", b.node, got, a.Orders.Load())
		}
	}
}

func TestOrdersInALoopAreStopped(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		why, path string
		answer    func(w http.ResponseWriter)
		want      int32
	}{
		{"each certificate is due at once", "/renewalInfo/", func(w http.ResponseWriter) {
			w.Header().Set("Content-Type", "application/json")
			fmt.Fprint(w, `{"suggestedWindow":{"start":"2020-01-01T00:00:00Z","end":"2020-01-02T00:00:00Z"}}`)
		}, 4},
		{"each order is refused", "/authZ/", func(w http.ResponseWriter) {
			w.Header().Set("Content-Type", "application/problem+json")
			w.WriteHeader(http.StatusBadRequest)
			fmt.Fprint(w, `{"type":"urn:ietf:params:acme:error:malformed","status":400}`)
		}, 10},
	} {
		t.Run(tc.why, func(t *testing.T) {
			t.Parallel()
			a := newAuthority(t)
			a.intercept(tc.path, func(w http.ResponseWriter, _ *http.Request) { tc.answer(w) })
			lb1, lb2 := pair(t, a)
			stopped := func(b *balancer, failures int) int {
				t.Helper()
				testenv.Until(t, "the limit is reached", func() bool {
					p := b.stored().Names[www].Plan
					return a.Orders.Load() > tc.want || strings.Contains(p.Error, "limit") && p.Failures > failures && time.Until(p.Retry) > 50*time.Minute
				})
				if n := a.Orders.Load(); n != tc.want {
					t.Fatalf("%d orders, want %d", n, tc.want)
				}
				return b.stored().Names[www].Plan.Failures
			}
			lb1.send(func(c *ipc.Certify) { c.Peers, c.Orders = []netip.AddrPort{lb2.addr()}, true })
			failures := stopped(lb2, 0)

			// A failover, a restart and the operator's command together do not lift the limit.
			lb1.stop()
			lb1.door.Close()
			lb2.stop()
			lb2.start()
			lb2.send(func(c *ipc.Certify) { c.Orders = true })
			_ = lb2.conn.Send(new(ipc.RetryCerts))
			stopped(lb2, failures)
		})
	}
}

func TestAFailedOrderIsRepeatedOnCommandToEitherBalancer(t *testing.T) {
	t.Parallel()
	a := newAuthority(t)
	lb1, lb2 := pair(t, a)
	failed := storeWith(Entry{Plan: Plan{Number: 1, Authority: a.url, Failures: 5, Retry: time.Now().Add(2 * time.Hour)}})
	lb1.send(func(c *ipc.Certify) { c.Peers, c.Orders, c.Store = []netip.AddrPort{lb2.addr()}, true, failed })
	testenv.Until(t, "lb2 knows of the failure", func() bool { return lb2.stored().Names[www].Plan.Failures == 5 })
	_ = lb2.conn.Send(new(ipc.RetryCerts))
	lb2.certificate(www)
}

func TestAFailedPollKeepsTheTimeOfRenewal(t *testing.T) {
	t.Parallel()
	a := newAuthority(t)
	a.intercept("/renewalInfo/", http.NotFound)
	b, renew := newBalancer(t, a, "lb1", balancerKey(t)), time.Now().Add(48*time.Hour)
	b.send(func(c *ipc.Certify) {
		c.Orders, c.Store = true, storeWith(Entry{Certificate: certificateFrom(t, a.url, time.Now()), Plan: Plan{Number: 1, Authority: a.url, Renew: renew}})
	})
	testenv.Until(t, "the authority was asked", func() bool { return !b.stored().Names[www].Plan.Ask.IsZero() })
	if got := b.stored().Names[www].Plan.Renew; !got.Equal(renew) {
		t.Errorf("renewal at %v, want %v", got, renew)
	}
}

func TestAnAuthorityWithoutRenewalInfoIsNotPolledInALoop(t *testing.T) {
	t.Parallel()
	a := newAuthority(t)
	a.intercept(acmetest.DirectoryPath, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprintf(w, `{"newNonce":%[1]q,"newAccount":%[1]q,"newOrder":%[1]q}`, a.url)
	})
	b, now := newBalancer(t, a, "lb1", balancerKey(t)), time.Now()
	b.send(func(c *ipc.Certify) { // the renewal is overdue, and has failed
		c.Orders, c.Store = true, storeWith(Entry{Certificate: certificateFrom(t, a.url, now.AddDate(0, 0, -70)), Plan: Plan{Number: 1, Authority: a.url, Retry: now.Add(time.Hour)}})
	})
	testenv.Until(t, "the authority was asked", func() bool { return !b.stored().Names[www].Plan.Ask.IsZero() })
	e := b.stored().Names[www]
	if _, at := e.next(a.url, now); !at.After(time.Now()) {
		t.Errorf("the next step is due since %v", at)
	}
}

func TestAnAccountThatTheAuthorityHasLostIsRegisteredAgain(t *testing.T) {
	t.Parallel()
	a, empty := newAuthority(t), newAuthority(t)
	var orders atomic.Int32
	a.intercept("/", func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/order-plz" {
			orders.Add(1)
		}
		if orders.Load() == 0 {
			a.ServeHTTP(w, r)
		} else {
			empty.ServeHTTP(w, r)
		}
	})
	a.site = empty.site
	b := newBalancer(t, a, "lb1", balancerKey(t))
	b.send(func(c *ipc.Certify) { c.Orders = true })
	b.certificate(www)
}

func TestADeactivatedAccountIsReplacedOnBothBalancers(t *testing.T) {
	t.Parallel()
	a := newAuthority(t)
	key, der, _ := newKey()
	o, err := newOrderer(&ipc.Certify{Authority: a.url, CAs: a.cas}, nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	account, err := o.client.NewAccount(t.Context(), acme.Account{PrivateKey: key, TermsOfServiceAgreed: true})
	if account.Status = acme.StatusDeactivated; err == nil {
		_, err = o.client.UpdateAccount(t.Context(), account)
	}
	if err != nil {
		t.Fatal(err)
	}
	old, _ := json.Marshal(CertStore{Version: storeVersion, Accounts: map[string]Account{a.url: {Key: der, Made: time.Now()}}})
	lb1, lb2 := pair(t, a)
	lb1.send(func(c *ipc.Certify) { c.Peers, c.Orders, c.Store = []netip.AddrPort{lb2.addr()}, true, old })
	lb2.certificate(www)
	if bytes.Equal(lb2.stored().Accounts[a.url].Key, der) {
		t.Error("lb2 keeps the deactivated account")
	}
}

func TestExternalAccountBinding(t *testing.T) {
	t.Parallel()
	binding := acmetest.Binding{ID: "kid-1", Key: make([]byte, 32)}
	io.ReadFull(rand.Reader, binding.Key)
	b := newBalancer(t, newAuthority(t, binding), "lb1", balancerKey(t))
	b.send(func(c *ipc.Certify) { c.Orders = true })
	testenv.Until(t, "the status names the keys to set", func() bool { return strings.Contains(b.stored().Names[www].Plan.Error, "eab_key_file") })
	b.send(func(c *ipc.Certify) { c.EABKeyID, c.EABKey = binding.ID, binding.Key })
	b.certificate(www)
}

func TestABindingKeyIsUsedOnlyOnce(t *testing.T) {
	t.Parallel()
	binding := acmetest.Binding{ID: "kid-1", Key: make([]byte, 32)}
	a := newAuthority(t, binding)
	var uses atomic.Int32
	a.intercept("/sign-me-up", func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		var request struct{ Payload string }
		json.Unmarshal(body, &request)
		payload, _ := base64.RawURLEncoding.DecodeString(request.Payload)
		r.Body = io.NopCloser(bytes.NewReader(body))
		a.ServeHTTP(w, r)
		refused := strings.Contains(w.Header().Get("Content-Type"), "problem") // the authority refuses some good nonces
		if bytes.Contains(payload, []byte("externalAccountBinding")) && !refused {
			uses.Add(1)
		}
	})
	order := func(c *ipc.Certify) { c.Orders, c.EABKeyID, c.EABKey = true, binding.ID, binding.Key }
	b := newBalancer(t, a, "lb1", balancerKey(t))
	b.send(order)
	b.certificate(www)
	b.stop()
	b.start()
	b.send(func(c *ipc.Certify) { c.Names = []string{www, "shop.example.com"} })
	b.certificate("shop.example.com")
	if n := uses.Load(); n != 1 {
		t.Errorf("the binding key was sent %d times, want once", n)
	}
}

// A registration would ignore Retry-After, and would send a binding key again that may be good only once.
func TestALookupThatTheAuthorityPutsOffIsNotFollowedByARegistration(t *testing.T) {
	t.Parallel()
	for kind, code := range map[string]int{"rateLimited": 429, "serverInternal": 503} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			a := newAuthority(t)
			var registrations atomic.Int32
			a.intercept("/sign-me-up", func(w http.ResponseWriter, r *http.Request) {
				var request struct{ Payload string }
				json.NewDecoder(r.Body).Decode(&request)
				payload, _ := base64.RawURLEncoding.DecodeString(request.Payload)
				if !bytes.Contains(payload, []byte("onlyReturnExisting")) {
					registrations.Add(1)
				}
				w.Header().Set("Content-Type", "application/problem+json")
				w.WriteHeader(code)
				fmt.Fprintf(w, `{"type": "urn:ietf:params:acme:error:%s", "detail": "try later"}`, kind)
			})
			b := newBalancer(t, a, "lb1", balancerKey(t))
			b.send(func(c *ipc.Certify) { c.Orders = true })
			testenv.Until(t, "the order has failed", func() bool { return b.stored().Names[www].Plan.Failures > 0 })
			if n := registrations.Load(); n != 0 {
				t.Errorf("%d registrations followed", n)
			}
		})
	}
}
