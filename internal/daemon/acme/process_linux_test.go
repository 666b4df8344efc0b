package acme

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

func TestMain(m *testing.M) {
	flag.Set("test.parallel", "8") // the tests mostly wait, since the authority asks for pauses of seconds
	os.Exit(m.Run())
}

// balancer runs the process with a keeper and proxies that obey it.
type balancer struct {
	t    *testing.T
	node string
	site *site
	own  ed25519.PrivateKey
	door net.Listener // for other balancers
	stop func()

	mu   sync.Mutex // protects what follows
	conn *ipc.Conn
	last ipc.StoreCerts
	cfg  ipc.Certify
}

func newBalancer(t *testing.T, a *authority, node string, own ed25519.PrivateKey) *balancer {
	t.Helper()
	b := &balancer{t: t, node: node, site: a.site, own: own}
	b.cfg = ipc.Certify{
		Node: node, Names: []string{"www.example.com"}, Authority: a.url, CAs: a.cas, Emails: []string{"admin@example.com"}, HTTP: true,
		Own: own, Known: [][]byte{own.Public().(ed25519.PublicKey)},
	}
	var err error
	if b.door, err = net.Listen("tcp", "127.0.0.1:0"); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { b.door.Close() })
	go b.receive()
	b.start()
	return b
}

func (b *balancer) addr() netip.AddrPort { return netip.MustParseAddrPort(b.door.Addr().String()) }

// start starts the process with the store that was stored last.
func (b *balancer) start() {
	b.t.Helper()
	mine, its, err := ipc.Pair()
	if err != nil {
		b.t.Fatal(err)
	}
	keeper, err := ipc.New(mine)
	if err != nil {
		b.t.Fatal(err)
	}
	conn, err := ipc.New(its)
	if err != nil {
		b.t.Fatal(err)
	}
	out := io.Discard
	if testing.Verbose() {
		out = os.Stderr
	}
	p := newProcess(conn, new(slog.LevelVar), slog.New(slog.NewTextHandler(out, &slog.HandlerOptions{Level: slog.LevelDebug})).With("node", b.node))
	p.delay, p.pause = 10*time.Millisecond, func(int) time.Duration { return 50 * time.Millisecond }
	ctx, cancel := context.WithCancel(context.Background())
	var all sync.WaitGroup
	all.Go(func() { _ = keeper.Run(ctx, b.handle) })
	all.Go(func() { _ = p.run(ctx) })
	b.mu.Lock()
	b.conn, b.cfg.Store = keeper, b.last.Store
	b.mu.Unlock()
	b.stop = func() { cancel(); all.Wait() }
	b.t.Cleanup(b.stop)
}

func (b *balancer) receive() {
	for {
		c, err := b.door.Accept()
		if err != nil {
			return
		}
		f, err := c.(*net.TCPConn).File()
		c.Close()
		if err != nil {
			continue
		}
		b.mu.Lock()
		_ = b.conn.Send(new(ipc.CertPeer), f)
		b.mu.Unlock()
		f.Close()
	}
}

func (b *balancer) handle(m ipc.Message, _ []*os.File) {
	k, ok := m.(*ipc.StoreCerts)
	if !ok {
		return
	}
	for _, p := range k.Issued.Proofs {
		b.site.proofs.Store(p.Token, p.Text)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.last = *k
	_ = b.conn.Send(&ipc.CertsStored{ID: k.ID})
}

// send changes the keeper's settings.
func (b *balancer) send(f func(*ipc.Certify)) {
	b.mu.Lock()
	defer b.mu.Unlock()
	f(&b.cfg)
	cfg := b.cfg
	_ = b.conn.Send(&cfg)
}

func (b *balancer) keep() ipc.StoreCerts {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.last
}

// certificate waits for the certificate of a name.
func (b *balancer) certificate(name string) *x509.Certificate {
	b.t.Helper()
	var leaf *x509.Certificate
	testenv.Until(b.t, b.node+" has a certificate for "+name, func() bool {
		c, ok := b.keep().Issued.Certificates[name]
		if !ok {
			return false
		}
		block, _ := pem.Decode(c.Chain)
		var err error
		leaf, err = x509.ParseCertificate(block.Bytes)
		return err == nil
	})
	return leaf
}

func balancerKey(t *testing.T) ed25519.PrivateKey {
	_, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	return key
}

func pair(t *testing.T, a *authority) (lb1, lb2 *balancer) {
	key := balancerKey(t)
	lb1, lb2 = newBalancer(t, a, "lb1", key), newBalancer(t, a, "lb2", key)
	lb2.send(func(c *ipc.Certify) { c.Peers = []netip.AddrPort{lb1.addr()} })
	return lb1, lb2
}

func TestOneOrdersAndBothHaveIt(t *testing.T) {
	t.Parallel()
	a := newAuthority(t)
	lb1, lb2 := pair(t, a)
	lb1.send(func(c *ipc.Certify) { c.Peers, c.Orders = []netip.AddrPort{lb2.addr()}, true })
	first, second := lb1.certificate("www.example.com"), lb2.certificate("www.example.com")
	if !first.Equal(second) || first.VerifyHostname("www.example.com") != nil {
		t.Errorf("lb1 has %v, lb2 %v", first.SerialNumber, second.SerialNumber)
	}
	testenv.Until(t, "the authority says when to renew, and lb2 knows", func() bool {
		s := lb2.keep().States
		return len(s) == 1 && s[0].Ordered.Next.After(time.Now()) && s[0].NotAfter.Equal(first.NotAfter)
	})

	// A restart causes no new order, nor does a change of the balancer that orders, nor both at once. A new
	// name does.
	lb1.stop()
	lb1.start()
	lb1.send(func(c *ipc.Certify) {})
	lb2.send(func(c *ipc.Certify) { c.Orders, c.Names = true, []string{"www.example.com", "other.example.com"} })
	lb2.certificate("other.example.com")
	if got := lb2.certificate("www.example.com"); !got.Equal(first) || a.Orders.Load() != 2 || a.Finalized.Load() != 2 {
		t.Errorf("%d orders for two names, %d finished", a.Orders.Load(), a.Finalized.Load())
	}
}

// The balancer that orders fails during a request that the authority has already run, so its answer is
// lost. The other balancer goes on. Each subtest does this at another request.
func TestTheNextOneGoesOn(t *testing.T) {
	t.Parallel()
	for _, at := range []string{"/chalZ/", "/authZ/", "/finalize-order/", "/certZ/"} {
		t.Run(strings.Trim(at, "/"), func(t *testing.T) {
			t.Parallel()
			a := newAuthority(t)
			lb1, lb2 := pair(t, a)
			struck := make(chan struct{})
			var once sync.Once
			a.After = func(r *http.Request) {
				if strings.HasPrefix(r.URL.Path, at) {
					once.Do(func() {
						close(struck)
						<-r.Context().Done() // until the client is gone
					})
				}
			}
			lb1.send(func(c *ipc.Certify) { c.Peers, c.Orders = []netip.AddrPort{lb2.addr()}, true })
			<-struck
			lb1.stop()
			lb1.door.Close()
			lb2.send(func(c *ipc.Certify) { c.Orders = true })
			lb2.certificate("www.example.com")
			if a.Orders.Load() != 1 || a.Finalized.Load() != 1 {
				t.Errorf("%d orders, %d finished: want 1 and 1", a.Orders.Load(), a.Finalized.Load())
			}
		})
	}
}

// An authority may want a certificate to be replaced long before its end, as when it has to revoke many.
func TestACertificateIsRenewedWhenTheAuthoritySaysSo(t *testing.T) {
	t.Parallel()
	a := newAuthority(t)
	var revoked atomic.Pointer[string] // what the authority calls the first certificate
	answer := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.Contains(r.URL.Path, "/renewalInfo/") || !revoked.CompareAndSwap(nil, &r.URL.Path) && *revoked.Load() != r.URL.Path {
			a.ServeHTTP(w, r)
			return
		}
		now := time.Now().UTC()
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("Retry-After", "21600")
		fmt.Fprintf(w, `{"suggestedWindow":{"start":%q,"end":%q}}`, now.Add(-2*time.Hour).Format(time.RFC3339), now.Add(-time.Hour).Format(time.RFC3339))
	})
	a.broken.Store(&answer)
	b := newBalancer(t, a, "lb1", balancerKey(t))
	b.send(func(c *ipc.Certify) { c.Orders = true })
	first := b.certificate("www.example.com")
	testenv.Until(t, "another certificate, which is good for a while", func() bool {
		return !b.certificate("www.example.com").Equal(first) && b.keep().States[0].Ordered.Next.After(time.Now())
	})
	if a.Orders.Load() != 2 || a.Finalized.Load() != 2 {
		t.Errorf("%d orders, %d finished: want 2 and 2", a.Orders.Load(), a.Finalized.Load())
	}
}

func TestAnAuthorityThatIsDownOrRefuses(t *testing.T) {
	t.Parallel()
	a := newAuthority(t)
	answer := func(f http.HandlerFunc) { a.broken.Store(&f) }
	answer(func(w http.ResponseWriter, r *http.Request) { // as if the authority were down
		c, _, _ := w.(http.Hijacker).Hijack()
		c.Close()
	})
	b := newBalancer(t, a, "lb1", balancerKey(t))
	b.send(func(c *ipc.Certify) { c.Orders = true })
	says := func(what string) {
		t.Helper()
		testenv.Until(t, "the status says "+what, func() bool {
			s := b.keep().States
			return len(s) == 1 && strings.Contains(s[0].Ordered.Error, what) && s[0].Ordered.Failures > 0 && !s[0].Ordered.Next.IsZero()
		})
	}
	says("EOF")
	answer(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/order-plz" {
			a.ServeHTTP(w, r)
			return
		}
		w.Header().Set("Retry-After", "3600")
		w.Header().Set("Content-Type", "application/problem+json")
		w.WriteHeader(http.StatusTooManyRequests)
		io.WriteString(w, `{"type":"urn:ietf:params:acme:error:rateLimited","detail":"too many","status":429}`)
	})
	says("rateLimited: too many")
	if next := b.keep().States[0].Ordered.Next; time.Until(next) < 50*time.Minute {
		t.Errorf("the authority wants to be left alone for an hour, and is asked again at %v", next)
	}
}

// Each answer is so slow that the order takes longer than any pause between two attempts.
func TestASlowAuthorityIsAskedForOneOrder(t *testing.T) {
	t.Parallel()
	a := newAuthority(t)
	slow := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		time.Sleep(200 * time.Millisecond)
		a.ServeHTTP(w, r)
	})
	a.broken.Store(&slow)
	lb1, lb2 := pair(t, a)
	lb1.send(func(c *ipc.Certify) { c.Peers, c.Orders = []netip.AddrPort{lb2.addr()}, true })
	if lb1.certificate("www.example.com").SerialNumber.Cmp(lb2.certificate("www.example.com").SerialNumber) != 0 {
		t.Error("the two have different certificates")
	}
	if n := a.Orders.Load(); n != 1 {
		t.Errorf("%d orders, want 1", n)
	}
}

func TestNamesAreProvenByDNSOneAfterTheOther(t *testing.T) {
	t.Parallel()
	a := newAuthority(t)
	dir := t.TempDir()
	script := filepath.Join(dir, "dns")
	if err := os.WriteFile(script, []byte("#!/bin/sh\necho \"$@\" >> "+dir+"/calls\n[ \"$2\" = present ] && until [ -e "+dir+"/seen$4 ]; do sleep 0.01; done\nexit 0\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	calls := func() []string {
		data, _ := os.ReadFile(dir + "/calls")
		return strings.Split(strings.TrimSpace(string(data)), "\n")
	}
	b := newBalancer(t, a, "lb1", balancerKey(t))
	b.send(func(c *ipc.Certify) {
		c.Orders, c.Names, c.DNS = true, []string{"*.example.com", "example.com"}, []string{script, "zone"}
	})
	for _, nth := range []int{0, 2} {
		testenv.Until(t, "the program is called", func() bool { all := calls(); return len(all) > nth && all[nth] != "" })
		words := strings.Fields(calls()[nth])
		if len(words) != 4 || words[0] != "zone" || words[1] != "present" || words[2] != "_acme-challenge.example.com." {
			t.Fatalf("calls %q", calls())
		}
		a.Record(words[2], words[3]) // it replaces the record, as simple programs do
		if err := os.WriteFile(dir+"/seen"+words[3], nil, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	for name, host := range map[string]string{"*.example.com": "a.example.com", "example.com": "example.com"} {
		if leaf := b.certificate(name); leaf.VerifyHostname(host) != nil {
			t.Errorf("that of %s is for %v", name, leaf.DNSNames)
		}
	}
	cleanup := strings.NewReplacer("present", "cleanup").Replace
	if all := calls(); len(all) != 4 || all[1] != cleanup(all[0]) || all[3] != cleanup(all[2]) {
		t.Errorf("calls %q", all)
	}
}

func TestCertificatesOfALaterVersionStayAsTheyAre(t *testing.T) {
	t.Parallel()
	a := newAuthority(t)
	b := newBalancer(t, a, "lb1", balancerKey(t))
	b.send(func(c *ipc.Certify) { c.Orders, c.Store = true, []byte(`{"version":2}`) })
	testenv.Until(t, "the status says why nothing is ordered", func() bool {
		s := b.keep().States
		return len(s) == 1 && s[0].Ordered.Failures > 0 && strings.Contains(s[0].Ordered.Error, "version 2")
	})
	if k := b.keep(); k.Store != nil || a.Orders.Load() > 0 {
		t.Errorf("the keeper was told to store %s; %d orders", k.Store, a.Orders.Load())
	}
}

// A process without the balancer key gets no store, and its store is not taken.
func TestStrangersGetNothing(t *testing.T) {
	t.Parallel()
	a := newAuthority(t)
	lb1 := newBalancer(t, a, "lb1", balancerKey(t))
	lb1.send(func(c *ipc.Certify) { c.Orders = true })
	lb1.certificate("www.example.com")
	stranger := newBalancer(t, a, "stranger", balancerKey(t))
	stranger.send(func(c *ipc.Certify) { c.Peers = []netip.AddrPort{lb1.addr()} })
	cfg := stranger.cfg
	p := newProcess(nil, new(slog.LevelVar), slog.New(slog.DiscardHandler))
	if err := p.exchange(t.Context(), &cfg, lb1.addr()); err == nil || len(p.store.Names) != 0 {
		t.Errorf("the stranger got %v (%v)", p.store.Names, err)
	}
	cfg.Known = lb1.cfg.Known // the stranger now accepts lb1's key, but has none that lb1 accepts
	if err := p.exchange(t.Context(), &cfg, lb1.addr()); err == nil || len(p.store.Names) != 0 {
		t.Errorf("the stranger got %v (%v)", p.store.Names, err)
	}
}
