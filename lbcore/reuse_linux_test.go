package lbcore_test

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
)

func closeAfterResponse(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
	p.CloseAfterResponse = true
}

func withStatus(status int, body string) string {
	return fmt.Sprintf("HTTP/1.1 %d X\r\nContent-Length: %d\r\n\r\n%s", status, len(body), body)
}

// numbering is a backend that names the number of the connection in X-Conn. The path is the status of its response.
func numbering(t *testing.T) lbcore.BackendConfig {
	return rawBackend(t, "a", func(n int, c *rawConn) {
		for r, err := c.request(); err == nil; r, err = c.request() {
			_, _ = io.Copy(io.Discard, r.Body)
			c.send(fmt.Sprintf("HTTP/1.1 %s X\r\nX-Conn: %d\r\nContent-Length: 0\r\n\r\n", r.URL.Path[1:], n))
		}
	})
}

// sharesAfter reports whether another client gets the backend connection of the request.
func (l *testbed) sharesAfter(t *testing.T, request string) bool {
	t.Helper()
	method, _, _ := strings.Cut(request, " ")
	c := l.dial()
	c.send(request)
	first, _ := c.response(t, method)
	second, _ := l.send("/200").response(t, "GET")
	return first.Header.Get("X-Conn") == second.Header.Get("X-Conn")
}

func TestAConnectionIsNotReusedIfBytesMayBeLeftOnIt(t *testing.T) {
	const plain, withBody = " HTTP/1.1\r\nHost: a\r\n\r\n", " HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n\r\nx"
	for request, want := range map[string]bool{
		"GET /200" + plain:     true,
		"GET /404" + plain:     true,
		"POST /403" + plain:    true,
		"POST /201" + withBody: true,
		"POST /302" + withBody: false,
		"PUT /403" + withBody:  false,
		"POST /500" + withBody: false,
		"GET /200" + withBody:  false,
		"HEAD /200" + plain:    false,
		"GET /200 HTTP/1.1\r\nHost: a\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n": false,
	} {
		l := newTestbed(t, one(numbering(t)), oneLoop, longChecks)
		if got := l.sharesAfter(t, request); got != want || l.sentSurplus() {
			t.Errorf("after %q, the connection is reused: %v, want %v; the backend is blamed: %v", request, got, want, l.sentSurplus())
		}
	}
}

func (l *testbed) sentSurplus() bool { return l.poolState().Backends[0].SentSurplus }

// A port in TIME-WAIT is lost for a minute.
func TestCloseAfterResponseSharesNothingAndKeepsNoPort(t *testing.T) {
	b := numbering(t)
	l := newTestbed(t, one(b), oneLoop, closeAfterResponse, func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
		p.Check.Checker = alwaysHealthy{}
	})
	for range 10 {
		if l.sharesAfter(t, "GET /200 HTTP/1.1\r\nHost: a\r\n\r\n") {
			t.Fatal("a connection is reused")
		}
	}
	testenv.Until(t, "no socket to the backend is left", func() (bool, string) {
		sockets, err := os.ReadFile("/proc/net/tcp")
		must(t, err)
		for line := range strings.Lines(string(sockets)) {
			if remote := strings.Fields(line)[2]; remote == fmt.Sprintf("0100007F:%04X", b.Addr.Port()) {
				return false, line
			}
		}
		return true, ""
	})
}

func TestCloseAfterResponseSharesNoHTTP2Connection(t *testing.T) {
	b := h2Backend(t, "a", func(w http.ResponseWriter, r *http.Request) { w.Header().Set("X-Conn", r.RemoteAddr) })
	l := newTestbed(t, one(b), oneLoop, closeAfterResponse, func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
		p.Protocol = lbcore.ProtocolHTTP2
	})
	if l.sharesAfter(t, get) {
		t.Error("a connection is reused")
	}
	testenv.Until(t, "all are closed", func() bool { return l.poolState().Backends[0].Counters.Conns == 0 })
}

func TestSurplusBytesEndTheReuseOfABackendsConnections(t *testing.T) {
	for surplus, blamed := range map[string]bool{okResponse: true, "tail": true, "\r\n": false, withStatus(408, ""): false} {
		for _, when := range []string{"with the response", "later", "later, and closes"} {
			t.Run(fmt.Sprintf("%.12q %s", surplus, when), func(t *testing.T) {
				b, conns := heldBackend(t, "a")
				l := newTestbed(t, one(b), oneLoop, longChecks)
				c := l.send("/")
				first := <-conns
				if when == "with the response" {
					first.send(okResponse + surplus)
					c.wantBody(t, "ok")
				} else {
					first.send(okResponse)
					c.wantBody(t, "ok")
					release := lbcore.HoldLoops(l.Proxy)
					first.send(surplus)
					if when != "later" {
						first.Close()
					}
					release()
				}
				testenv.Until(t, "the connection is closed", func() bool { return l.poolState().Backends[0].Counters.Conns == 0 })

				c.send(get)
				(<-conns).send(okResponse)
				c.wantBody(t, "ok")
				lbcore.Settle(l.Proxy)
				if kept := l.poolState().Backends[0].Counters.Conns == 1; kept == blamed || l.sentSurplus() != blamed {
					t.Errorf("the next connection is kept: %v; the backend is blamed: %v, want %v", kept, l.sentSurplus(), blamed)
				}
			})
		}
	}
}

func TestTheOperatorCanClearABackendOfItsSurplus(t *testing.T) {
	b := rawBackend(t, "a", func(_ int, c *rawConn) {
		_, _ = c.request()
		c.send(okResponse + okResponse)
	})
	for name, clear := range map[string]func(*testbed){
		"maintenance": func(l *testbed) {
			l.Pool("web").SetMaintenance(one(b))
			must(t, l.Pool("web").Set(nil))
			must(t, l.Pool("web").Set(one(b)))
		},
		"CloseAfterResponse": func(l *testbed) {
			l.pool.CloseAfterResponse = true
			must(t, l.SetPools([]lbcore.PoolConfig{l.pool}))
			l.send("/").wantBody(t, "ok")
		},
	} {
		l := newTestbed(t, one(b))
		l.send("/").wantBody(t, "ok")
		testenv.Until(t, "the backend is blamed", l.sentSurplus)
		if clear(l); l.sentSurplus() {
			t.Errorf("it is still blamed after %s", name)
		}
	}
}

// ignoringBodies is a backend like Python's http.server, whose handler answers a POST with status and reads no body.
func ignoringBodies(t *testing.T, status int) lbcore.BackendConfig {
	return rawBackend(t, "a", func(_ int, c *rawConn) {
		for {
			line, err := c.r.ReadString('\n')
			for field := line; err == nil && field != "\r\n"; {
				field, err = c.r.ReadString('\n')
			}
			switch {
			case err != nil:
				return
			case strings.HasPrefix(line, "POST /"):
				c.send(withStatus(status, ""))
			case strings.HasPrefix(line, "GET /"):
				c.send(okResponse)
			default:
				c.send(fmt.Sprintf("HTTP/1.1 501 Unsupported method ('%s')\r\nConnection: close\r\n\r\n", strings.Fields(line)[0]))
				return
			}
		}
	})
}

func TestNoResponseQuotesTheUnreadBodyOfAnotherClient(t *testing.T) {
	for status, blamed := range map[int]bool{403: false, 200: true} {
		l := newTestbed(t, one(ignoringBodies(t, status)), oneLoop, longChecks, maxconn(1, 1, longQueueTimeout))
		for range 3 {
			ann := l.dial()
			ann.send(post(5))
			ann.response(t, "POST")
			l.send("/").wantBody(t, "ok")
		}
		if l.sentSurplus() != blamed {
			t.Errorf("after status %d, the backend is blamed: %v", status, !blamed)
		}
	}
}

func TestAWriteDoesNotGetTheUnreadBodyOfAnotherClient(t *testing.T) {
	l := newTestbed(t, one(ignoringBodies(t, 200)), oneLoop, longChecks)
	for _, want := range []string{"200 X", "502 Bad Gateway", "200 X", "200 X"} {
		c := l.dial()
		c.send(post(5))
		if resp, _ := c.response(t, "POST"); resp.Status != want {
			t.Errorf("%s, want %s", resp.Status, want)
		}
	}
}

func TestOnlyARefusalThatQuotesAnEarlierBodyIsWithheld(t *testing.T) {
	for status, quotes := range map[string]bool{
		"400 Bad Request":                                      false,
		"400 GET needs a query":                                false,
		"400 BAD TARGET":                                       false,
		"501 Unsupported method ('GET')":                       false,
		`501 Unsupported method ('"secret"GET')`:               true,
		"400 Bad request syntax ('a secret GET / HTTP/1.1')":   true,
		`400 Bad request syntax ("it's secretGET / HTTP/1.1")`: true,
	} {
		b, conns := heldBackend(t, "a")
		l := newTestbed(t, one(b), oneLoop, longChecks)
		c := l.dial()
		c.send(post(5))
		app := <-conns
		app.send(okResponse)
		c.wantBody(t, "ok")
		c.send(get)
		_, err := app.r.Discard(5)
		must(t, err)
		_, err = app.request()
		must(t, err)
		app.send("HTTP/1.1 " + status + "\r\nConnection: close\r\nContent-Length: 0\r\n\r\n")
		if quotes {
			(<-conns).send(okResponse)
			status = "200 OK"
		}
		if resp, _ := c.response(t, "GET"); resp.Status != status || l.sentSurplus() != quotes {
			t.Errorf("%s, want %s; the backend is blamed: %v", resp.Status, status, l.sentSurplus())
		}
	}
}

func TestASurplusResponseOfASignInServiceAdmitsNoStranger(t *testing.T) {
	anns := make(chan *rawConn, 16)
	l := withSignIn(t, func(*lbcore.PoolConfig) {}, rawBackend(t, "a", func(_ int, c *rawConn) {
		for r, err := c.request(); err == nil; r, err = c.request() {
			if r.Header.Get("Cookie") != "ann" {
				c.send(withStatus(401, ""))
				continue
			}
			c.send(okResponse)
			anns <- c
		}
	}))
	l.expectStatus(t, 200, "www", "/", "Cookie: ann\r\n")
	twice := <-anns
	twice.send(okResponse)
	testenv.Until(t, "the proxy has the surplus", func() bool { return twice.delivered() || twice.hungUp() })
	lbcore.Settle(l.Proxy)
	for range 10 {
		l.expectStatus(t, 401, "www", "/", "")
		l.expectStatus(t, 200, "www", "/", "Cookie: ann\r\n")
	}
	if !l.signInPool().Backends[0].SentSurplus {
		t.Error("the service is not blamed")
	}
}
