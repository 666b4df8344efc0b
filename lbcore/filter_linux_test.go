package lbcore_test

import (
	"fmt"
	"io"
	"net/http"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// rewriting starts a proxy with one loop that rewrites /a and /longer. Its backend echoes target, X-Wait and body.
func rewriting(t *testing.T) *testbed {
	app := httpBackend(t, "s1", func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		fmt.Fprintf(w, "%s %s %s", r.RequestURI, r.Header.Get("X-Wait"), body)
	})
	return newTestbed(t, one(app), oneLoop, func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
		f.Rules = []route.Rule{
			{Name: "a", RewriteRegex: "^/a/(.*)", Rewrite: "/first/$1", Prefixes: []string{"/a"}},
			{Name: "b", Prefixes: []string{"/longer"}, ReplacePrefix: "/second"},
		}
	})
}

func wantBody(t *testing.T, c *rawConn, want string) {
	t.Helper()
	if resp, body := c.response(t, "GET"); body != want {
		t.Errorf("%s %q, want %q", resp.Status, body, want)
	}
}

// While a request is suspended, another one overwrites the loop's buffers.
func TestASuspendedRequestResumesUnchanged(t *testing.T) {
	for _, last := range []bool{false, true} {
		t.Run(fmt.Sprint("last=", last), func(t *testing.T) {
			waiting := lbcore.AddSuspendingFilter(t, last)
			l := rewriting(t)
			c, other := l.dial(), l.dial()
			const post = "POST /a/x?q HTTP/1.1\r\nHost: x\r\nX-Wait: yes\r\nContent-Length: 2\r\n\r\nhi"
			c.send(post + post + post + get)
			for _, status := range []int{0, 403, 0} {
				resume := <-waiting
				other.send("GET /longer/path/than/the/other HTTP/1.1\r\nHost: another.example\r\n\r\n")
				wantBody(t, other, "/second/path/than/the/other  ")
				if resume(status); status == 0 {
					wantBody(t, c, "/first/x?q yes hi")
				} else if resp, _ := c.response(t, "POST"); resp.StatusCode != status {
					t.Errorf("%s, want %d", resp.Status, status)
				}
			}
			wantBody(t, c, "/  ")
		})
	}
}

// The second request reuses the exchange of the first.
func TestTheTicketOfAnAbortedRequestResumesNoOther(t *testing.T) {
	waiting := lbcore.AddSuspendingFilter(t, false)
	l := rewriting(t)
	const request = "GET / HTTP/1.1\r\nHost: x\r\nX-Wait: yes\r\n\r\n"
	c := l.dial()
	c.send(request)
	stale := <-waiting
	c.reset()
	testenv.Until(t, "the abort is noticed", func() bool { return l.counters().Current == 0 })
	c = l.dial()
	c.send(request)
	resume := <-waiting
	stale(403)
	resume(0)
	wantBody(t, c, "/ yes ")
}
