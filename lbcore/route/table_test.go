package route

import (
	"fmt"
	"testing"
)

// request makes a request of a line: METHOD host path, and headers.
func request(method, host, target string, headers ...string) *Request {
	path, query := target, ""
	for i := range len(target) {
		if target[i] == '?' {
			path, query = target[:i], target[i:]
			break
		}
	}
	f := make(lines, 0, len(headers)/2)
	for i := 0; i < len(headers); i += 2 {
		f = append(f, [2]string{headers[i], headers[i+1]})
	}
	return &Request{Method: []byte(method), Host: []byte(host), Path: []byte(path), Query: []byte(query), Fields: f}
}

type lines [][2]string

func (l lines) NumFields() int { return len(l) }

func (l lines) Field(i int) (name, value []byte) { return []byte(l[i][0]), []byte(l[i][1]) }

func compile(t testing.TB, rules ...Rule) *Table {
	t.Helper()
	table, err := Compile(rules)
	if err != nil {
		t.Fatal(err)
	}
	return table
}

// matchedRule returns the name of the rule that a request matches, "" for none, or "refused".
func matchedRule(table *Table, r *Request) string {
	var s Scratch
	switch i, ok := table.Match(r, &s); {
	case !ok:
		return "refused"
	case i < 0:
		return ""
	default:
		return table.Rule(i).Name
	}
}

func TestEachConditionFitsWhatItSays(t *testing.T) {
	for _, tc := range []struct {
		rule      Rule
		fits, not []*Request
	}{
		{
			Rule{Hosts: []string{"www.Example.com", "*.example.org"}},
			[]*Request{request("GET", "WWW.example.com:8080", "/"), request("GET", "www.example.com.", "/"), request("GET", "a.example.org", "/")},
			[]*Request{request("GET", "example.com", "/"), request("GET", "example.org", "/"), request("GET", "a.b.example.org", "/"), request("GET", "", "/"), request("GET", ".example.org", "/x")},
		},
		{
			Rule{Hosts: []string{"shop.test"}, HostRegex: `(^|\.)example\.org$`},
			[]*Request{request("GET", "example.org:81", "/"), request("GET", "a.B.example.org", "/"), request("GET", "shop.test", "/")},
			[]*Request{request("GET", "badexample.org", "/"), request("GET", "example.org.test", "/"), request("GET", "", "/")},
		},
		{
			Rule{Methods: []string{"GET", "HEAD"}},
			[]*Request{request("GET", "x", "/"), request("HEAD", "x", "/")},
			[]*Request{request("POST", "x", "/"), request("get", "x", "/")},
		},
		{
			Rule{Paths: []string{"/a", "/caf%C3%A9"}},
			[]*Request{request("GET", "x", "/a?b=c"), request("GET", "x", "/%61"), request("GET", "x", "/café"), request("GET", "x", "/caf%c3%a9")},
			[]*Request{request("GET", "x", "/a/"), request("GET", "x", "/A"), request("GET", "x", "/"), request("OPTIONS", "x", "*")},
		},
		{
			Rule{Prefixes: []string{"/api/"}},
			[]*Request{request("GET", "x", "/api"), request("GET", "x", "/api/"), request("GET", "x", "/api/a%2Fb"), request("GET", "x", "/ap%69/b"), request("GET", "x", "/api;v=1")},
			[]*Request{request("GET", "x", "/apix"), request("GET", "x", "/"), request("GET", "x", "/x/api")},
		},
		{
			Rule{Prefixes: []string{"/"}},
			[]*Request{request("GET", "x", "/"), request("GET", "x", "/a")},
			[]*Request{request("OPTIONS", "x", "*")},
		},
		{
			Rule{Regex: `^/v[0-9]+/.*\.json$`},
			[]*Request{request("GET", "x", "/v1/a.json"), request("GET", "x", "/v1/a%0Ab.json")},
			[]*Request{request("GET", "x", "/v/a.json"), request("GET", "x", "/v1/a.json%0A"), request("OPTIONS", "x", "*")},
		},
		{
			Rule{Headers: [][2]string{{"X-Debug", ""}, {"X-Beta", "yes"}}},
			[]*Request{request("GET", "x", "/", "x-debug", "", "x-beta", "no", "X-Beta", "yes"), request("GET", "x", "/", "X_Debug", "1", "x-beta", "yes")},
			[]*Request{request("GET", "x", "/", "x-beta", "yes"), request("GET", "x", "/", "x-debug", "1", "x-beta", "yes, no")},
		},
		{
			Rule{HeaderRegex: [][2]string{{"User-Agent", "(?i)bot|crawler"}, {"Cookie", "(^|; *)beta=1(;|$)"}}},
			[]*Request{request("GET", "x", "/", "user-agent", "GoogleBot/2", "cookie", "a=b; beta=1")},
			[]*Request{request("GET", "x", "/", "user-agent", "GoogleBot/2"), request("GET", "x", "/", "cookie", "beta=1", "x-agent", "bot"), request("GET", "x", "/", "user-agent", "bot", "cookie", "beta=12")},
		},
		{
			Rule{QueryRegex: []string{`[?&]beta=1(&|$)`, `[?&]id=`}},
			[]*Request{request("GET", "x", "/?beta=1&id=7"), request("GET", "x", "/a?id=&beta=1")},
			[]*Request{request("GET", "x", "/?beta=1"), request("GET", "x", "/?id=7&beta=12"), request("GET", "x", "/&beta=1&id=7"), request("GET", "x", "/?id=7&beta=%31")},
		},
		{
			Rule{QueryRegex: []string{`^$`}},
			[]*Request{request("GET", "x", "/")},
			[]*Request{request("GET", "x", "/?"), request("GET", "x", "/?a")},
		},
	} {
		tc.rule.Name = "it"
		table := compile(t, tc.rule)
		for _, r := range tc.fits {
			if got := matchedRule(table, r); got != "it" {
				t.Errorf("%+v: %s %s %s: %q", tc.rule, r.Method, r.Host, r.Path, got)
			}
		}
		for _, r := range tc.not {
			if got := matchedRule(table, r); got != "" {
				t.Errorf("%+v: %s %s %s: %q, want none", tc.rule, r.Method, r.Host, r.Path, got)
			}
		}
	}
}

func TestAnExpressionOfItsOwnRewritesThePathOfAnyRule(t *testing.T) {
	table := compile(t,
		Rule{Name: "by host", Hosts: []string{"a"}, RewriteRegex: "^/api/(.*)", Rewrite: "/$1"},
		Rule{Name: "by path", Regex: "^/old", RewriteRegex: "/([^/]+)$", Rewrite: "/new/$1"},
		Rule{Name: "every", RewriteRegex: "(.*)", Rewrite: "/all$1"},
	)
	alone := compile(t, Rule{Name: "alone", RewriteRegex: "^/api(/.*)", Rewrite: "/x$1"})
	for _, tc := range []struct {
		table      *Table
		host, path string
		want       string
	}{
		{table, "a", "/api/b%20c/%2F", "/b%20c/%2F"},
		{table, "a", "/api//b", "/b"},
		{table, "a", "/apix", "/apix"},
		{table, "a", "/%7Euser", "/%7Euser"}, // as it was sent
		{table, "b", "/old/x/y", "/new/y"},
		{table, "b", "/caf%C3%A9%0D%0AX:%20y", "/all/caf%C3%A9%0D%0AX:%20y"},
		{table, "b", "*", "*"},
		{alone, "b", "/api/y", "/x/y"},
	} {
		r := request("GET", tc.host, tc.path+"?q=1")
		var s Scratch
		i, ok := tc.table.Match(r, &s)
		if i < 0 || !ok || !tc.table.Rewrites(i) {
			t.Fatalf("%s: rule %d, %v", tc.path, i, ok)
		}
		if got, ok := tc.table.AppendPath(nil, i, r, &s); !ok || string(got) != tc.want {
			t.Errorf("%s of host %s became %q, %v: want %q", tc.path, tc.host, got, ok, tc.want)
		}
	}
	for _, r := range []Rule{{RewriteRegex: "^/a"}, {RewriteRegex: "(", Rewrite: "/"}, {Rewrite: "/x"}} {
		if _, err := Compile([]Rule{r}); err == nil {
			t.Errorf("%+v was taken", r)
		}
	}
}

func TestARedirectMayNameThePathTwice(t *testing.T) {
	for _, tc := range []struct {
		rule       Rule
		path, want string
	}{
		{Rule{Prefixes: []string{"/old"}, ReplacePrefix: "/new"}, "/old/a", "/new/a"},
		{Rule{Prefixes: []string{"/x", "/longer/prefix"}, ReplacePrefix: "/longer/prefix"}, "/x", "/longer/prefix"},
		{Rule{Regex: "^/a/(.*)", Rewrite: "/b/$1"}, "/a/c", "/b/c"},
		{Rule{RewriteRegex: "^/(.*)", Rewrite: "/all/$1"}, "/a", "/all/a"},
		{Rule{}, "/a", "/a"},
	} {
		tc.rule.Redirect = "https://{host}{path}?from={path}"
		table := compile(t, tc.rule)
		r := request("GET", "h", tc.path)
		var s Scratch
		i, _ := table.Match(r, &s)
		if got, ok := table.AppendLocation(nil, i, r, &s); !ok || string(got) != "https://h"+tc.want+"?from="+tc.want {
			t.Errorf("%+v: %s is redirected to %s, %v", tc.rule, tc.path, got, ok)
		}
		if e := table.Explain(r); e.Sends != tc.want || e.Location != "https://h"+tc.want+"?from="+tc.want {
			t.Errorf("%+v: %s is explained as %s and %s", tc.rule, tc.path, e.Sends, e.Location)
		}
	}
}

func TestTheFirstRuleThatFitsDecides(t *testing.T) {
	table := compile(t, Rule{Name: "a", Paths: []string{"/x"}}, Rule{Name: "b", Prefixes: []string{"/x"}}, Rule{Name: "rest"})
	for path, want := range map[string]string{"/x": "a", "/x/y": "b", "/": "rest"} {
		if got := matchedRule(table, request("GET", "h", path)); got != want {
			t.Errorf("%s: %s, want %s", path, got, want)
		}
	}
}

// Each of these reaches /admin/ on some server that is in use.
func TestNoSpellingGetsRoundARule(t *testing.T) {
	table := compile(t, Rule{Name: "admin", Prefixes: []string{"/admin"}}, Rule{Name: "rest"})
	for _, path := range []string{
		"//admin/x", "/./admin/x", "/a/../admin/x", "/a/%2e%2e/admin/x", "/a/.%2E/admin", "/%2e/admin", "/a/..;/admin/x", "/a/..%3Bx/admin",
		"/a%2F..%2Fadmin/x", "/%2Fadmin/x", "/;x/admin", "/a/%252e%252e/admin", "/%5Cadmin", "/a/..%5C..%5Cadmin", "/%252Fadmin/x",
		"/.;%2Fadmin", "/a;%2F../admin", "//admin/..;/..",
	} {
		if got := matchedRule(table, request("GET", "h", path)); got != "refused" {
			t.Errorf("%s: %q, want it refused", path, got)
		}
	}
	for path, want := range map[string]string{
		"/%61dmin/x": "admin", "/admin;x/y": "admin", "/admin%2Fx": "refused", "/ADMIN": "rest", "/a%2Fb": "rest", "/a//b": "rest", "/a;b/c": "rest",
		"/admin/a%2Fb": "admin", "/admin/a//b;c": "admin", "/a/...": "rest", "/a/.well-known": "rest", "/a%252Fb": "rest", "/x%25": "rest",
	} {
		if got := matchedRule(table, request("GET", "h", path)); got != want {
			t.Errorf("%s: %q, want %q", path, got, want)
		}
	}
	hosts := compile(t, Rule{Name: "h", Hosts: []string{"h"}})
	if got := matchedRule(hosts, request("GET", "h", "/a/..//b")); got != "h" {
		t.Errorf("no rule looks at paths, but a path was refused: %q", got)
	}
}

type none struct{}

func (none) NumFields() int { return 0 }

func (none) Field(int) (name, value []byte) { return nil, nil }

// BenchmarkMatch sends a request that meets the last of many rules: with hosts, with prefixes, and with regular
// expressions.
func BenchmarkMatch(b *testing.B) {
	kinds := []struct {
		name string
		rule func(i int) Rule
	}{
		{"host", func(i int) Rule { return Rule{Hosts: []string{fmt.Sprintf("host%04d.example.com", i)}} }},
		{"prefix", func(i int) Rule { return Rule{Prefixes: []string{fmt.Sprintf("/service%04d/", i)}} }},
		{"regex", func(i int) Rule { return Rule{Regex: fmt.Sprintf("^/service%04d/v[0-9]+/", i)} }},
	}
	for _, kind := range kinds {
		for _, n := range []int{1, 10, 100, 10_000} {
			if kind.name == "regex" && n > 100 {
				continue // each is tried
			}
			b.Run(fmt.Sprintf("%s/%d", kind.name, n), func(b *testing.B) {
				var rules []Rule
				for i := range n {
					r := kind.rule(i)
					r.Name = fmt.Sprint(i)
					rules = append(rules, r)
				}
				table := compile(b, rules...)
				r := request("GET", fmt.Sprintf("host%04d.example.com", n-1), fmt.Sprintf("/service%04d/v1/items/42?page=3", n-1))
				r.Fields = none{}
				var s Scratch
				b.ReportAllocs()
				for b.Loop() {
					if i, ok := table.Match(r, &s); i != n-1 || !ok {
						b.Fatal(i, ok)
					}
				}
			})
		}
	}
}
