package lbcore_test

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
	"github.com/tandem-lb/tandem/lbcore/route"
	"golang.org/x/crypto/bcrypt"
)

// secretHash is the SHA-512 hash of "secret".
const secretHash = "$6$abcdefgh$ltjgWl6579NluT/Vi1nwEvcil.G5Nbc4NiXZaNGStk8PSwGfQv72N2CKPPrVACtLtip/cZ/1GM/O6IND4WQhG."

// withAuth is a bed that requires a password below /admin.
func withAuth(t *testing.T) *testbed {
	l := withRules(t, "web")
	l.fe.Rules = []route.Rule{{Name: "admin", Prefixes: []string{"/admin"}, Pool: "api", Auth: "staff"}}
	l.fe.Auth = []lbcore.Auth{{Name: "staff", Realm: `the "staff"`, Users: map[string]string{"ann": secretHash, "bob": secretHash}}}
	must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe}))
	return l
}

func basic(user, word string) string {
	return "Authorization: Basic " + base64.StdEncoding.EncodeToString([]byte(user+":"+word)) + "\r\n"
}

func TestARuleAsksForAPassword(t *testing.T) {
	l := withAuth(t)
	c := l.dial()
	for _, tc := range []struct {
		path, header string
		status       int
	}{
		{"/", "", 200},
		{"/admin", "", 401},
		{"/admin", "Authorization: Bearer abc\r\n", 401},
		{"/admin", "Authorization: Basic ???\r\n", 401},
		{"/admin", basic("ann", "Secret"), 401},
		{"/admin", basic("ann", "secret"), 200},
		{"/admin/x", basic("ann", "secret"), 200}, // remembered
		{"/admin", basic("carl", "secret"), 401},
		{"/admin", basic("", "\x00secret"), 401},
		{"/admin", strings.Replace(basic("bob", "secret"), "Basic", "bAsic", 1), 200},
		{"/", basic("ann", "wrong"), 200},
	} {
		for _, method := range []string{"GET", "POST"} {
			body := ""
			if method == "POST" {
				body = "hi"
			}
			c.send(fmt.Sprintf("%s %s HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n%s\r\n%s", method, tc.path, len(body), tc.header, body))
			resp, text := c.response(t, method)
			if resp.StatusCode != tc.status {
				t.Errorf("%s %s with %q: %d, want %d", method, tc.path, tc.header, resp.StatusCode, tc.status)
			}
			if asks := resp.Header.Get("WWW-Authenticate"); (tc.status == 401) != (asks == `Basic realm="the \"staff\"", charset="UTF-8"`) {
				t.Errorf("%s with %q: asked for %q", tc.path, tc.header, asks)
			}
			if tc.status == 200 && !strings.Contains(text, method+" x "+tc.path) {
				t.Errorf("%s with %q reached the backend as %q", tc.path, tc.header, text)
			}
		}
	}
}

// A rule that redirects, refuses or answers by itself needs the password, too.
func TestARulesOwnAnswerAsksForAPassword(t *testing.T) {
	for _, rule := range []route.Rule{
		{Redirect: "https://{host}/new{path}"}, {Redirect: "/new", Status: 308}, {Status: 403}, {Status: 204}, {Status: 200, Body: "hello"},
	} {
		for _, body := range []string{"", "hi"} {
			l := withAuth(t)
			rule.Name, rule.Prefixes, rule.Auth = "own", []string{"/admin"}, "staff"
			l.fe.Rules = []route.Rule{rule}
			must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe}))
			c := l.dial()
			for i, header := range []string{"", basic("ann", "wrong"), basic("ann", "secret"), basic("ann", "secret"), ""} { // the last one is remembered
				c.send(fmt.Sprintf("POST /admin HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n%s\r\n%s", len(body), header, body))
				want, location := 401, ""
				if i == 2 || i == 3 {
					want = rule.Status
					if location = strings.NewReplacer("{host}", "x", "{path}", "/admin").Replace(rule.Redirect); want == 0 {
						want = 302
					}
				}
				resp, text := c.response(t, "POST")
				if resp.StatusCode != want || resp.Header.Get("Location") != location || want == 200 && text != rule.Body {
					t.Errorf("%+v, request %d: %s to %q, %q; want %d to %q", rule, i, resp.Status, resp.Header.Get("Location"), text, want, location)
				}
			}
		}
	}
}

// Clients that leave while their password is compared, and many that come at once, are all dealt with.
func TestManyPasswordsAtOnce(t *testing.T) {
	l := withAuth(t)
	var all sync.WaitGroup
	for i := range 100 {
		all.Go(func() {
			user, word, want := "ann", "secret", http.StatusOK
			if i%2 == 0 {
				word, want = fmt.Sprint("wrong", i), http.StatusUnauthorized
			}
			c := l.dial()
			c.send("GET /admin HTTP/1.1\r\nHost: x\r\n" + basic(user, word) + "\r\n")
			if i%5 == 0 {
				c.reset()
				return
			}
			if status, err := readResponse(c); status != want && status != http.StatusServiceUnavailable {
				t.Errorf("%s: %d (%v), want %d", word, status, err, want)
			}
		})
	}
	all.Wait()
	c := l.dial()
	c.send("GET /admin HTTP/1.1\r\nHost: x\r\n" + basic("ann", "secret") + "\r\n")
	if resp, _ := c.response(t, "GET"); resp.StatusCode != 200 {
		t.Errorf("afterwards: %d", resp.StatusCode)
	}
}

func TestUsersThatCannotBeAskedForAreRefused(t *testing.T) {
	l := withAuth(t)
	for _, change := range []func(*lbcore.FrontendConfig){
		func(c *lbcore.FrontendConfig) { c.Auth = nil },
		func(c *lbcore.FrontendConfig) { c.Auth = append(c.Auth, c.Auth[0]) },
		func(c *lbcore.FrontendConfig) { c.Auth = []lbcore.Auth{{Name: "staff"}} },
		func(c *lbcore.FrontendConfig) {
			c.Auth = []lbcore.Auth{{Name: "staff", Users: map[string]string{"ann": "secret"}}}
		},
		func(c *lbcore.FrontendConfig) {
			c.Auth = []lbcore.Auth{{Name: "staff", Realm: "a\r\nb", Users: map[string]string{"ann": secretHash}}}
		},
	} {
		f := l.fe
		change(&f)
		if l.SetFrontends([]lbcore.FrontendConfig{f}) == nil {
			t.Errorf("%+v is taken", f.Auth)
		}
	}
}

// Each request has a new connection, so that it may reach a loop that has not seen the user.
func TestASignedInUserIsServedDuringAFloodOfWrongPasswords(t *testing.T) {
	t.Parallel()
	hash, err := bcrypt.GenerateFromPassword([]byte("secret"), 10)
	must(t, err)
	l := withAuth(t)
	l.fe.Auth[0].Users = map[string]string{"ann": string(hash)}
	must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe}))
	signIn := func() {
		t.Helper()
		c := l.dial()
		c.send("GET /admin HTTP/1.1\r\nHost: x\r\n" + basic("ann", "secret") + "\r\n")
		if status, err := readResponse(c); status != 200 {
			t.Fatalf("status %d (%v)", status, err)
		}
	}
	signIn()
	for i := range 300 {
		l.dial().send("GET /admin HTTP/1.1\r\nHost: x\r\n" + basic("ann", fmt.Sprint("wrong", i)) + "\r\n")
	}
	testenv.Until(t, "the flood has arrived", func() bool { return l.Snapshot().Frontends[0].Counters.Requests > 300 })
	for range 20 {
		signIn()
	}
}
