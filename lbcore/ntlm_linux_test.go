package lbcore_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/lbcore"
)

func TestASignInLastsBehindAPROXYHeader(t *testing.T) {
	// It tells whom the header names, and who has signed in on the connection.
	backend := rawBackend(t, "a", func(_ int, c *rawConn) {
		header, _ := c.r.ReadString('\n')
		for user := "nobody"; ; {
			r, err := c.request()
			if err != nil {
				return
			}
			if who, ok := strings.CutPrefix(r.Header.Get("Authorization"), "NTLM "); ok {
				user = who
			}
			text := user + " at " + strings.Fields(header)[2]
			c.send(fmt.Sprintf("HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s", len(text), text))
		}
	})
	l := newTestbed(t, []lbcore.BackendConfig{backend}, oneLoop, func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) { p.SendProxy = 1 })
	ask := func(c *rawConn, request, want string) {
		t.Helper()
		c.send(request)
		if _, got := c.response(t, "GET"); got != want {
			t.Errorf("the backend sees %s, want %s", got, want)
		}
	}
	alice := l.from("127.0.0.2")
	ask(alice, "GET / HTTP/1.1\r\nHost: a\r\nAuthorization: NTLM alice\r\n\r\n", "alice at 127.0.0.2")
	for _, stranger := range []string{"127.0.0.2", "127.0.0.3", "127.0.0.4"} {
		ask(l.from(stranger), get, "nobody at "+stranger)
		ask(alice, get, "alice at 127.0.0.2")
	}
}
