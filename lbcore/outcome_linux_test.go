package lbcore_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
)

const (
	plainGET = "GET / HTTP/1.1\r\nHost: a\r\n\r\n"
	emptyOK  = "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"
)

func (l *testbed) wantOutcomes(want lbcore.Outcomes) {
	l.t.Helper()
	testenv.Until(l.t, fmt.Sprintf("the frontend and the pool have counted %+v", want), func() (bool, string) {
		frontend, pool := l.counters().Outcomes, l.poolState().Counters.Outcomes
		return frontend == want && pool == want, fmt.Sprintf("%+v and %+v", frontend, pool)
	})
}

func TestARequestCountsByWhatItsClientGot(t *testing.T) {
	type script func(l *testbed, client, app *rawConn)
	responds := func(text string) script {
		return func(_ *testbed, _, app *rawConn) {
			app.send(text)
			app.Close()
		}
	}
	resetsAfter := func(d time.Duration) script {
		return func(l *testbed, client, _ *rawConn) {
			l.advance(d)
			client.reset()
		}
	}
	closesAfter := func(d time.Duration) script {
		return func(l *testbed, client, app *rawConn) {
			l.advance(d)
			client.CloseWrite()
			l.advance(time.Second)
			app.send(emptyOK)
		}
	}
	fallsSilent := func(header string) script {
		return func(l *testbed, client, app *rawConn) {
			app.send("HTTP/1.1 200 OK\r\n" + header + "\r\n\r\n")
			_, err := client.r.Peek(1)
			must(l.t, err)
			l.advance(time.Minute)
		}
	}
	// Each is played twice, since one client that leaves is no failure.
	for name, c := range map[string]struct {
		play script
		want lbcore.Outcomes
	}{
		"404":                 {responds("HTTP/1.1 404 No\r\nContent-Length: 0\r\n\r\n"), lbcore.Outcomes{Served: 2}},
		"the app's 502":       {responds("HTTP/1.1 502 No\r\nContent-Length: 0\r\n\r\n"), lbcore.Outcomes{AppError: 2}},
		"malformed":           {responds("nonsense\r\n\r\n"), lbcore.Outcomes{BadGateway: 2}},
		"cut":                 {responds("HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nab"), lbcore.Outcomes{BadGateway: 2}},
		"silence":             {func(l *testbed, _, _ *rawConn) { l.advance(time.Minute) }, lbcore.Outcomes{Timeout: 2}},
		"cancelled at once":   {resetsAfter(100 * time.Millisecond), lbcore.Outcomes{}},
		"given up":            {resetsAfter(time.Second), lbcore.Outcomes{GaveUp: 1}},
		"half closed at once": {closesAfter(0), lbcore.Outcomes{Served: 2}},
		"quiet event stream":  {fallsSilent("Content-Type: text/event-stream"), lbcore.Outcomes{Served: 2}},
		"other quiet stream":  {fallsSilent("Transfer-Encoding: chunked"), lbcore.Outcomes{Timeout: 1}},
		"stalled download":    {fallsSilent("Content-Length: 9"), lbcore.Outcomes{Timeout: 2}},
		"answered too late":   {closesAfter(time.Second), lbcore.Outcomes{GaveUp: 1}},
	} {
		t.Run(name, func(t *testing.T) {
			b, apps := heldBackend(t, "s1")
			l := newTestbed(t, []lbcore.BackendConfig{b}, oneLoop)
			for range 2 {
				client := l.dial()
				client.send(plainGET)
				c.play(l, client, <-apps)
				testenv.Until(t, "the request has ended", func() bool { return l.poolState().Backends[0].Counters.Current == 0 })
				l.advance(time.Minute) // which also closes the idle connection to the app
			}
			l.wantOutcomes(c.want)
			lbcore.Settle(l.Proxy)
			if got := l.poolState().Backends[0].Counters.Outcomes; got != c.want {
				t.Errorf("the backend has counted %+v, want %+v", got, c.want)
			}
		})
	}
}

func TestOrderedRefusalsHaveNoOutcome(t *testing.T) {
	l := newTestbed(t, nil, oneLoop)
	ask := func(request string) {
		c := l.dial()
		c.send(request)
		c.response(t, "GET")
		lbcore.Settle(l.Proxy)
	}
	ask(plainGET)
	l.Pool("web").KeepShare(true)
	ask(plainGET)
	ask("CONNECT a:1 HTTP/1.1\r\nHost: a\r\n\r\n")
	l.wantOutcomes(lbcore.Outcomes{NoBackend: 1})
}

func TestATCPConnectionCountsOnceItIsAnsweredOrGivenUp(t *testing.T) {
	b, apps := heldBackend(t, "s1")
	l := newTestbed(t, []lbcore.BackendConfig{b}, oneLoop,
		func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) { f.Mode = lbcore.ModeTCP })
	open := func() (client, app *rawConn) {
		client = l.dial()
		client.send(plainGET)
		app = <-apps
		l.advance(time.Second)
		return client, app
	}
	client, app := open() // a protocol without answers
	client.Close()
	app.ended(t)
	app.Close()
	testenv.Until(t, "the connection has ended", func() bool { return l.counters().Current == 0 })
	l.wantOutcomes(lbcore.Outcomes{})

	for range 2 { // a server that hangs, and has never answered here
		client, app = open()
		client.CloseWrite()
		app.ended(t)
		l.advance(3 * time.Second)
	}
	l.wantOutcomes(lbcore.Outcomes{GaveUp: 1})
	app.send("late")
	app.Close()
	if got := client.ended(t); got != "late" {
		t.Errorf("after it was counted, the connection delivered %q, want late", got)
	}

	_, app = open()
	app.send("hello")
	l.wantOutcomes(lbcore.Outcomes{Served: 1, GaveUp: 1})
	_, app = open()
	app.Close()
	l.wantOutcomes(lbcore.Outcomes{Served: 1, GaveUp: 1, BadGateway: 1})
}
