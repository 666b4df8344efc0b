package acme

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

func TestUnfinishedHandshakesDoNotKeepOutABalancer(t *testing.T) {
	t.Parallel()
	lb1 := newBalancer(t, newAuthority(t), "lb1", balancerKey(t))
	lb1.send(func(*ipc.Certify) {})
	testenv.Until(t, "the oldest handshakes are closed before their timeout", func() (bool, string) {
		open := testenv.HoldConns(t, "127.0.0.3", lb1.addr().String(), maxInbound+8, []byte{22, 3, 1})
		early, cancel := context.WithTimeout(t.Context(), exchangeLimit/2)
		defer cancel()
		return testenv.Poll(early, func() bool { return open() <= maxInbound }) && open() > 0, fmt.Sprint(open(), " are open")
	})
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
