package check

import (
	"context"
	"crypto/tls"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"testing"
	"time"
)

func TestFailuresOfRealChecksHaveKinds(t *testing.T) {
	unavailable := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) })
	plain, secure, closed := httptest.NewServer(unavailable), httptest.NewTLSServer(unavailable), httptest.NewServer(nil)
	defer plain.Close()
	defer secure.Close()
	ctx, giveUp := context.WithCancelCause(t.Context())
	defer giveUp(nil)
	silent := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		giveUp(context.DeadlineExceeded)
		<-r.Context().Done()
	}))
	defer silent.Close()
	closed.Close() // only now, or another of these servers could get its port
	tooLate := &tls.Config{Time: func() time.Time { return secure.Certificate().NotAfter.Add(time.Hour) }}
	for _, tc := range []struct {
		server *httptest.Server
		tls    *tls.Config
		want   Failure
	}{
		{closed, nil, Failure{Stage: StageConnect, Cause: CauseRefused}},
		{secure, tooLate, Failure{Stage: StageHandshake, Cause: CauseCertificateDates}},
		{plain, nil, Failure{Stage: StageResponse, Status: 503}},
		{silent, nil, Failure{Stage: StageResponse, Cause: CauseTimeout}},
	} {
		a, err := New(Question{Kind: HTTP, Path: "/"})
		if err != nil {
			t.Fatal(err)
		}
		err = a.Ask(ctx, netip.MustParseAddrPort(tc.server.Listener.Addr().String()), tc.tls)
		if got := FailureOf(err); got != tc.want {
			t.Errorf("%v: %+v, want %+v", err, got, tc.want)
		}
	}
}
