package acme

import (
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

func TestUnfinishedHandshakesDoNotKeepOutABalancer(t *testing.T) {
	t.Parallel()
	lb1 := newBalancer(t, newAuthority(t), "lb1", balancerKey(t))
	lb1.send(func(*ipc.Certify) {})
	open := testenv.HoldConns(t, "127.0.0.3", lb1.addr().String(), maxInbound+8, []byte{22, 3, 1})
	for end := time.Now().Add(exchangeLimit / 2); open() > maxInbound; time.Sleep(5 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("%d connections are open, want at most %d", open(), maxInbound)
		}
	}
	cfg := lb1.cfg
	p := newProcess(nil, new(slog.LevelVar), slog.New(slog.DiscardHandler))
	p.store.Version = storeVersion
	if err := p.exchange(t.Context(), &cfg, lb1.addr()); err != nil {
		t.Errorf("a balancer with the key was kept out: %v", err)
	}
}

func TestAResponseOfTheAuthorityIsBounded(t *testing.T) {
	ca := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Write(make([]byte, 8<<20)) }))
	defer ca.Close()
	o, err := newOrderer(&ipc.Certify{Authority: ca.URL}, nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := o.client.HTTPClient.Get(ca.URL)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if n, err := io.Copy(io.Discard, resp.Body); err == nil || n > 1<<20 {
		t.Errorf("%d bytes were read: %v", n, err)
	}
}
