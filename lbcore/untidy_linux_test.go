package lbcore_test

import (
	"bufio"
	"bytes"
	"cmp"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// An untidy message is one that a strict reader refuses, although it need not be an attack.
type untidy struct {
	name    string
	message string
	passes  bool
	why     string // it is refused although HAProxy, nginx and Caddy may all pass it
}

const (
	framing       = "it frames the message, and the next reader may find another end"
	noProgram     = "no known program needs it"
	readTwoWays   = "servers read it in different ways, so it could get past a rule"
	noCleanForm   = "it has no clean form, and dropping it would change the response silently"
	untidyContent = "whole"
)

func untidyRequests() []untidy {
	withTarget := func(target string) string { return "GET " + target + " HTTP/1.1\r\nHost: a\r\n\r\n" }
	with := func(lines string) string { return "GET / HTTP/1.1\r\nHost: a\r\n" + lines + "\r\n" }
	withHost := func(host string) string { return "GET / HTTP/1.1\r\nHost: " + host + "\r\n\r\n" }
	post := func(lines, body string) string { return "POST / HTTP/1.1\r\nHost: a\r\n" + lines + "\r\n" + body }
	chunked := func(body string) string { return post("Transfer-Encoding: chunked\r\n", body) }
	return []untidy{
		{"UTF-8 in the query", withTarget("/?q=café"), true, ""},
		{"UTF-8 in the path", withTarget("/café"), true, ""},
		{"Latin-1 in the query", withTarget("/?q=caf\xe9"), true, ""},
		{"single dot", withTarget("/debs/./Packages"), true, ""},
		{"final dot", withTarget("/debs/."), true, ""},
		{"two slashes", withTarget("/a//b"), true, ""},
		{"stray percent", withTarget("/sale-50%.png"), true, ""},
		{"brackets and bars", withTarget(`/a|b?c[]={"d"}^`), true, ""},
		{"backslash in the query", withTarget(`/?a=b\c`), true, ""},
		{"absolute form", withTarget("http://a/b"), true, ""},
		{"two dots", withTarget("/a/../b"), false, readTwoWays},
		{"escaped dot", withTarget("/a/%2e/b"), false, readTwoWays},
		{"backslash in the path", withTarget(`/a\b`), false, readTwoWays},
		{"escaped NUL", withTarget("/a%00b"), false, readTwoWays},
		{"fragment", withTarget("/a#b"), false, readTwoWays},
		{"space in the target", withTarget("/a b"), false, ""},
		{"control character in the target", withTarget("/a\x01b"), false, ""},
		{"no leading slash", withTarget("a"), false, ""},
		{"other scheme", withTarget("ws://a/b"), false, noProgram},
		{"user in the target", withTarget("http://u@a/b"), false, readTwoWays},
		{"two spaces", "GET  / HTTP/1.1\r\nHost: a\r\n\r\n", false, ""},
		{"space behind the version", "GET / HTTP/1.1 \r\nHost: a\r\n\r\n", false, ""},
		{"HTTP/1.2", "GET / HTTP/1.2\r\nHost: a\r\n\r\n", false, noProgram},
		{"lower-case version", "GET / http/1.1\r\nHost: a\r\n\r\n", false, ""},
		{"HTTP/1.0 without Host", "GET / HTTP/1.0\r\n\r\n", true, ""},
		{"HTTP/1.1 without Host", "GET / HTTP/1.1\r\n\r\n", false, ""},
		{"an empty line first", "\r\n" + with(""), true, ""},
		{"two empty lines first", "\r\n\r\n" + with(""), false, ""},
		{"LF as line end", "GET / HTTP/1.1\nHost: a\n\n", false, framing},
		{"underscore in Host", withHost("my_app"), true, ""},
		{"final dot in Host", withHost("a."), true, ""},
		{"empty Host", withHost(""), false, ""},
		{"UTF-8 in Host", withHost("café"), false, ""},
		{"zone in Host", withHost("[fe80::1%25eth0]"), false, noProgram},
		{"bad port in Host", withHost("a:b"), false, readTwoWays},
		{"comma in Host", withHost("a,b"), false, readTwoWays},
		{"the same Host twice", with("Host: a\r\n"), false, ""},
		{"empty Expect", with("Expect:\r\n"), true, ""},
		{"unknown Expect", with("Expect: x\r\n"), false, ""},
		{"Expect twice", with("Expect: 100-continue\r\nExpect: 100-continue\r\n"), false, noProgram},
		{"UTF-8 in a value", with("A: café\r\n"), true, ""},
		{"no space behind the colon", with("A:b\r\n"), true, ""},
		{"underscore in a name", with("A_B: c\r\n"), true, ""},
		{"lookalike name", with("X_Forwarded_For: 192.0.2.1\r\n"), true, ""},
		{"lookalike of the length", with("Content_Length: 0\r\n"), false, framing},
		{"control character in a value", with("A: b\x01c\r\n"), false, ""},
		{"folded line", with("A: b\r\n c\r\n"), false, framing},
		{"space before the colon", with("A : b\r\n"), false, ""},
		{"slash in a name", with("A/B: c\r\n"), false, ""},
		{"parameter in Connection", with("Connection: keep-alive; timeout=5\r\n"), false, noProgram},
		{"the same length twice", post("Content-Length: 1\r\nContent-Length: 1\r\n", "x"), false, framing},
		{"length and chunks", post("Content-Length: 5\r\nTransfer-Encoding: chunked\r\n", "0\r\n\r\n"), false, framing},
		{"identity", post("Transfer-Encoding: identity\r\nContent-Length: 1\r\n", "x"), false, ""},
		{"chunk extension", chunked("1;a=b\r\nx\r\n0\r\n\r\n"), true, ""},
		{"padded chunk size", chunked("1 \r\nx\r\n0\r\n\r\n"), false, framing},
		{"LF behind a chunk size", chunked("1\nx\r\n0\r\n\r\n"), false, framing},
		{"trailer", chunked("0\r\nA: b\r\n\r\n"), true, ""},
	}
}

func untidyResponses() []untidy {
	const length, end = "Content-Length: 5\r\n", "\r\n" + untidyContent
	const chunks, ok = "\r\n5\r\n" + untidyContent + "\r\n0\r\n", "HTTP/1.1 200 OK\r\n"
	withStatus := func(line string) string { return line + "\r\n" + length + end }
	with := func(lines string) string { return ok + lines + length + end }
	chunked := func(body string) string { return ok + "Transfer-Encoding: chunked\r\n" + body }
	return []untidy{
		{"two spaces", withStatus("HTTP/1.1  200  OK"), true, ""},
		{"tabs", withStatus("HTTP/1.1\t200\tOK"), true, ""},
		{"no reason", withStatus("HTTP/1.1 200"), true, ""},
		{"control character in the reason", withStatus("HTTP/1.1 200 O\x01K"), true, ""},
		{"HTTP/1.2", withStatus("HTTP/1.2 200 OK"), true, ""},
		{"HTTP/2.0", withStatus("HTTP/2.0 200 OK"), true, ""},
		{"HTTP/2", withStatus("HTTP/2 200"), true, ""},
		{"an empty line first", withStatus("\r\nHTTP/1.1 200 OK"), true, ""},
		{"no space before the reason", withStatus("HTTP/1.1 200OK"), false, ""},
		{"lower-case version", withStatus("http/1.1 200 OK"), false, ""},
		{"ICY", withStatus("ICY 200 OK"), false, ""},
		{"LF as line end", "HTTP/1.1 200 OK\nContent-Length: 5\n\n" + untidyContent, true, ""},
		{"folded line", with("A: b\r\n c\r\n"), true, ""},
		{"lines of a policy", with("Content-Security-Policy: \n  default-src 'self';\n\timg-src *;\n  \r\n"), true, ""},
		{"space before the colon", with("A : b\r\n"), true, ""},
		{"control character in a value", with("A: b\x01c\r\n"), true, ""},
		{"DEL in a value", with("A: b\x7fc\r\n"), true, ""},
		{"UTF-8 in a value", with("A: café\r\n"), true, ""},
		{"parameter in Connection", with("Connection: Keep-Alive; timeout=5\r\n"), true, ""},
		{"NUL in a value", with("A: b\x00c\r\n"), false, ""},
		{"CR in a value", with("A: b\rc\r\n"), false, ""},
		{"space before the first name", with(" A: b\r\n"), false, ""},
		{"space in a name", with("A B: c\r\n"), false, noCleanForm},
		{"slash in a name", with("A/B: c\r\n"), false, noCleanForm},
		{"no name", with(": c\r\n"), false, ""},
		{"no colon", with("A\r\n"), false, ""},
		{"the same length twice", with(length), true, ""},
		{"two lengths", with("Content-Length: 4\r\n"), false, ""},
		{"a list of lengths", ok + "Content-Length: 5, 5\r\n" + end, false, ""},
		{"folded length", ok + "Content-Length:\r\n 5\r\n" + end, false, framing},
		{"space behind Content-Length", ok + "Content-Length : 5\r\n" + end, false, framing},
		{"identity", with("Transfer-Encoding: identity\r\n"), false, framing},
		{"length and chunks", chunked(length + chunks + "\r\n"), true, ""},
		{"chunked twice", chunked("Transfer-Encoding: chunked\r\n" + chunks + "\r\n"), false, framing},
		{"padded chunk size", chunked("\r\n5  \r\n" + untidyContent + "\r\n0\r\n\r\n"), true, ""},
		{"LF behind a chunk size", chunked("\r\n5\n" + untidyContent + "\r\n0\r\n\r\n"), false, framing},
		{"trailer", chunked(chunks + "A: b\r\n\r\n"), true, ""},
		{"control character in a trailer", chunked(chunks + "A: b\x01c\r\n\r\n"), true, ""},
	}
}

var caddy = otherProxy{
	name: "caddy", path: "/usr/bin/caddy",
	run: func(conf string) []string { return []string{"run", "--adapter", "caddyfile", "--config", conf} },
	conf: func(dir, listen, backend string) string {
		host, port, _ := net.SplitHostPort(listen)
		return fmt.Sprintf(`{
	admin off
	auto_https off
	storage file_system %s
	log {
		output discard
	}
}
http://:%s {
	bind %s
	reverse_proxy %s
}
`, dir, port, host, backend)
	},
}

// untidyBackend responds to /N with the N-th untidy response, and to anything else with a clean one.
func untidyBackend(t *testing.T) lbcore.BackendConfig {
	responses := untidyResponses()
	return rawBackend(t, "b", func(_ int, c *rawConn) {
		first, err := c.r.ReadString('\n')
		for line := first; err == nil && strings.TrimSpace(line) != ""; {
			line, err = c.r.ReadString('\n')
		}
		response := "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 5\r\n\r\n" + untidyContent
		var i int
		if _, err := fmt.Sscanf(first, "GET /%d ", &i); err == nil {
			response = responses[i].message
		}
		c.send(response)
		_ = c.CloseWrite()
		_, _ = io.Copy(io.Discard, c) // an unread body would make the close a reset
	})
}

// getsThrough reports whether a request gets the backend's whole content. The response may still be untidy.
func getsThrough(t *testing.T, addr, request string) bool {
	c, err := net.Dial("tcp", addr)
	must(t, err)
	defer c.Close()
	must(t, c.SetDeadline(time.Now().Add(testenv.Patience)))
	_, _ = io.WriteString(c, request)
	r := bufio.NewReader(c)
	for {
		status, err := r.ReadString('\n')
		words := strings.Fields(status)
		if err != nil || len(words) < 2 || words[1] != "200" && words[1] != "100" {
			return false
		}
		head := "HTTP/1.1 200 OK\r\n"
		for line := status; err == nil && strings.TrimRight(line, "\r\n") != ""; {
			line, err = r.ReadString('\n')
			if name, _, _ := strings.Cut(strings.ToLower(line), ":"); name == "content-length" || name == "transfer-encoding" {
				head += line
			}
		}
		if words[1] == "100" {
			continue
		}
		resp, err := http.ReadResponse(bufio.NewReader(io.MultiReader(strings.NewReader(head+"\r\n"), r)), nil)
		if err != nil {
			return false
		}
		content := make([]byte, len(untidyContent))
		_, err = io.ReadFull(resp.Body, content)
		return err == nil && bytes.Equal(content, []byte(untidyContent))
	}
}

// With -v, this prints how many messages each proxy passes.
func TestWhatThreeOtherProxiesPassIsPassedOrHasAReason(t *testing.T) {
	backend := untidyBackend(t)
	l := newTestbed(t, one(backend), longChecks, func(_ *lbcore.Config, f *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
		f.Rules = []route.Rule{{Name: "admin", Prefixes: []string{"/admin"}, Status: 403}}
	})
	all := untidyRequests()
	for i, r := range untidyResponses() {
		r.name, r.message = "response: "+r.name, "GET /"+strconv.Itoa(i)+" HTTP/1.1\r\nHost: a\r\n\r\n"
		all = append(all, r)
	}
	passed := map[string]int{}
	for _, m := range all {
		got := getsThrough(t, l.addr, m.message)
		if got != m.passes {
			t.Errorf("%s: passes is %v", m.name, got)
		}
		if got {
			passed["tandem"]++
		}
	}
	t.Run("peers", func(t *testing.T) {
		peers := map[string]string{}
		for _, p := range append([]otherProxy{caddy}, otherProxies...) {
			if _, err := os.Stat(p.path); err != nil {
				testenv.Missing(t, "%s: apt-get install %s", p.path, p.name)
			}
			peers[p.name] = p.start(t, backend.Addr.String())
		}
		for _, m := range all {
			var by []string
			for name, addr := range peers {
				if getsThrough(t, addr, m.message) {
					by = append(by, name)
					passed[name]++
				}
			}
			if !m.passes && len(by) > 0 {
				t.Logf("%s: passed by %v; %s", m.name, by, cmp.Or(m.why, "another refuses it, too"))
			}
			if !m.passes && len(by) == len(peers) && m.why == "" {
				t.Errorf("%s: all others pass it, and there is no reason to refuse it", m.name)
			}
		}
		t.Logf("of %d messages: %v", len(all), passed)
	})
}

func TestAnUntidyTargetIsMatchedAsItIsSentOn(t *testing.T) {
	var at string
	l := newTestbed(t, one(httpBackend(t, "b", func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, r.RequestURI)
	})), longChecks, withHTTP3(t, &at))
	closed := []string{"/admin", "/caf%C3%A9/private"}
	var filter route.Filter
	filter.Deny = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
	filter.Name, filter.Prefixes = "admin", closed
	for name, edit := range map[string]func(*lbcore.FrontendConfig){
		"rule":   func(f *lbcore.FrontendConfig) { f.Rules = []route.Rule{{Name: "a", Prefixes: closed, Status: 403}} },
		"filter": func(f *lbcore.FrontendConfig) { f.Filters = []route.Filter{filter} },
	} {
		fe := l.fe
		edit(&fe)
		must(t, l.SetFrontends([]lbcore.FrontendConfig{fe}))
		t.Run(name, func(t *testing.T) {
			eachVersion(t, l, at, func(t *testing.T, c *http.Client, url string) {
				for target, want := range map[string]string{
					"/debs/././Packages?a=/./": "/debs/Packages?a=/./",
					"/debs/.":                  "/debs/",
					"/.well-known/a.":          "/.well-known/a.",
					"/café?q=thé":              "/caf%C3%A9?q=th%C3%A9",
					"/./admin":                 "403",
					"/admin/.":                 "403",
					"/café/./private":          "403",
					"/.//admin":                "400",
					"/a/./../admin":            "400",
					"/%2e/admin":               "400",
					"/.;/admin":                "400",
					"/.%2Fadmin":               "400",
				} {
					req, _ := http.NewRequest("GET", url, nil)
					req.URL.Opaque = target
					status, got := roundTrip(t, c, req)
					if status != 200 {
						got = strconv.Itoa(status)
					}
					if got != want {
						t.Errorf("%s: %s, want %s", target, got, want)
					}
				}
			})
		})
	}
}

// A signature may cover the path, as with S3.
func TestADotStaysWhereNothingLooksAtPaths(t *testing.T) {
	c := withRules(t, "web", route.Rule{Name: "api", Hosts: []string{"api"}, Pool: "api"}).send("/a/./b")
	if _, body := c.response(t, "GET"); body != "web GET a /a/./b" {
		t.Errorf("the backend got %q", body)
	}
}

func TestALateErrorInATrailerReachesTheClient(t *testing.T) {
	app := h2Backend(t, "b", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Trailer", "X-Stream-Error")
		w.Header().Set("Content-Type", "text/plain")
		fmt.Fprint(w, "half")
		w.(http.Flusher).Flush()
		w.Header().Set("X-Stream-Error", "disk full")
	})
	for name, protocol := range map[string]testbedOption{"http1": longChecks, "h2": toHTTP2} {
		t.Run(name, func(t *testing.T) {
			var at string
			l := newTestbed(t, one(app), protocol, withHTTP3(t, &at))
			eachVersion(t, l, at, func(t *testing.T, c *http.Client, url string) {
				resp, err := c.Get(url)
				must(t, err)
				defer resp.Body.Close()
				body, err := io.ReadAll(resp.Body)
				if err != nil || string(body) != "half" || resp.Trailer.Get("X-Stream-Error") != "disk full" {
					t.Errorf("%q, %v, trailers %v", body, err, resp.Trailer)
				}
			})
		})
	}
	c := newTestbed(t, one(app)).dial()
	c.send("GET / HTTP/1.0\r\n\r\n")
	if got := c.ended(t); !strings.HasSuffix(got, "\r\n\r\nhalf") || strings.Contains(got, "X-Stream-Error") {
		t.Errorf("a client of HTTP/1.0 got %q", got)
	}
}
