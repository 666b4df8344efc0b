package route

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
)

type noFields struct{}

func (noFields) NumFields() int                 { return 0 }
func (noFields) Field(int) (name, value []byte) { return nil, nil }

var (
	office    = []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}
	everybody = []netip.Prefix{netip.MustParsePrefix("0.0.0.0/0")}
)

func requestFor(path string) *Request {
	return &Request{Method: []byte("GET"), Host: []byte("www"), Path: []byte(path), Fields: noFields{}}
}

// withManyGuards returns the rules behind enough others that the table uses its indexes.
func withManyGuards(rules []Rule) (all []Rule) {
	for i := range 2 * fewRules {
		all = append(all, Rule{Name: fmt.Sprint("unused", i), Prefixes: []string{fmt.Sprint("/unused", i)}, Auth: "staff"})
	}
	return append(all, rules...)
}

func TestProtect(t *testing.T) {
	strip := Rule{Name: "v2", Prefixes: []string{"/v2"}, ReplacePrefix: "/"}
	admin := Rule{Name: "admin", Prefixes: []string{"/admin"}, Auth: "staff"}
	api := Rule{Name: "api", Prefixes: []string{"/api"}, ReplacePrefix: "/", Pool: "api"}
	manage := Rule{Name: "manage", Prefixes: []string{"/manage"}, ReplacePrefix: "/admin"}
	closed := Rule{Name: "closed", Prefixes: []string{"/admin"}, Status: 403}
	for name, tc := range map[string]struct {
		rules []Rule
		want  map[string]string // by path: the rule that it follows, and the others that protect it
	}{
		"a whole path": {
			[]Rule{{Name: "login", Paths: []string{"/Login"}, Status: 403}},
			map[string]string{"/login": "login", "/LOGIN/": "login", "//LOGIN": "login", "/login/x": ""},
		},
		"a beginning": {
			[]Rule{{Name: "git", Regex: `^/\.git/`, Status: 403}},
			map[string]string{"/.GIT/": "git", "/.Git/config": "git", "/.gitx": ""},
		},
		"an expression": {
			[]Rule{{Name: "re", Regex: `^/[a-z]+/Secret$|^/[A-Z]{2}/admin`, Status: 403}},
			map[string]string{"/Shop/secret": "re", "/shop/Secret/": "re", "/DE/Admin": "re", "/shop/secrets": ""},
		},
		"a refusal of capitals": {
			[]Rule{{Name: "capitals", Regex: `[A-Z]`, Status: 404}},
			map[string]string{"/Shop": "capitals", "/shop": ""},
		},
		"an earlier rule is an exact exception": {
			[]Rule{strip, {Name: "public", Prefixes: []string{"/admin/public"}}, admin},
			map[string]string{"/admin/public": "public", "/Admin/public": "+admin", "/v2/admin/public": "v2", "/v2/admin/x": "v2+admin"},
		},
		"an exception with a weaker protection": {
			[]Rule{{Name: "public", Prefixes: []string{"/admin/public"}, Auth: "guests"}, admin},
			map[string]string{"/admin/public": "public", "/Admin/public": "+public+admin"},
		},
		"an earlier rule leaves the path to its protection": {
			[]Rule{{Name: "www", Hosts: []string{"www"}, NotPrefixes: []string{"/admin"}}, admin},
			map[string]string{"/admin": "admin", "/Admin": "www+admin", "/shop": "www"},
		},
		"an earlier rule leaves the path to a refusal of the rest": {
			[]Rule{strip, {Name: "open", NotPrefixes: []string{"/admin"}}, {Name: "rest", Status: 403}},
			map[string]string{"/admin": "rest", "/Admin": "rest", "/v2/admin": "rest", "/v2/shop": "v2", "/Shop": "open"},
		},
		"a redirect is no exception": {
			[]Rule{strip, {Name: "slash", Paths: []string{"/admin"}, Redirect: "/admin/"}, admin},
			map[string]string{"/admin": "slash", "/v2/admin": "v2+admin"},
		},
		"a rule for all other requests does not take rewritten ones": {
			[]Rule{strip, {Name: "rest", Prefixes: []string{"/"}, Status: 404}},
			map[string]string{"/v2/users": "v2", "/users": "rest"},
		},
		"an exception that rewrites within the protected paths": {
			[]Rule{{Name: "logo", Regex: `^/admin/logo/(.*)`, Rewrite: "/admin/static/$1"}, admin},
			map[string]string{"/admin/logo/a": "logo"},
		},
		"a client cannot make its rule an exception": {
			[]Rule{strip, {Name: "hidden", Regex: `^/admin|\.bak$`, Status: 403}},
			map[string]string{"/v2/admin/x.bak": "hidden"},
		},
		"the same path in another pool": {
			[]Rule{{Name: "api", Prefixes: []string{"/api"}, ReplacePrefix: "/", Pool: "api"}, admin},
			map[string]string{"/api/admin": "api"},
		},
		"a front controller": {
			[]Rule{{Name: "php", Regex: `\.php(/|$)`, Status: 404}, {Name: "front", Regex: `^/(.*)$`, Rewrite: "/index.php/$1"}},
			map[string]string{"/": "front", "/about": "front", "/x.php": "php", "/x.PHP/y": "php"},
		},
		"a front controller behind rules for other requests": {
			[]Rule{
				{Name: "static", Regex: `\.css$`},
				{Name: "blog", Hosts: []string{"blog"}},
				{Name: "php", Regex: `^/[^/]+\.php$`, Status: 404},
				{Name: "front", Hosts: []string{"www"}, Regex: `^/(\w+)$`, Rewrite: "/$1.php"},
			},
			map[string]string{"/about": "front", "/about.php": "php"},
		},
		"a rule that leads to a password": {[]Rule{manage, admin}, map[string]string{"/manage/x": "manage+admin"}},
		"a rule that leads to a second password": {
			[]Rule{admin, {Name: "partner", Prefixes: []string{"/partner"}, ReplacePrefix: "/admin/partner", Auth: "partner"}},
			map[string]string{"/partner": "partner", "/partner/x": "partner"},
		},
		"a client that leads itself to a second password": {
			[]Rule{admin, {Name: "v2", Prefixes: []string{"/v2"}, ReplacePrefix: "/", Auth: "guests"}},
			map[string]string{"/v2/admin": "v2+admin"},
		},
		"the only way to refused paths": {
			[]Rule{manage, closed, {Name: "keys", Prefixes: []string{"/admin/keys"}, Status: 403}},
			map[string]string{"/manage/x": "manage", "/manage/keys": "keys"},
		},
		"a way to refused paths with an exception": {
			[]Rule{{Name: "closed", Prefixes: []string{"/admin"}, NotPrefixes: []string{"/admin/public"}, Status: 403}, manage},
			map[string]string{"/manage/x": "closed", "/manage/public/a": "manage"},
		},
		"a way to refused paths of which a rule admits some": {
			[]Rule{{Name: "public", Prefixes: []string{"/admin/public"}}, closed, manage},
			map[string]string{"/manage/x": "closed", "/manage/public/a": "manage"},
		},
		"a front controller behind an exception": {
			[]Rule{{Name: "php", Regex: `\.php$`, NotPrefixes: []string{"/index.php"}, Status: 404}, {Name: "front", Regex: `^/(\w+)$`, Rewrite: "/$1.php"}},
			map[string]string{"/about": "front", "/about.php": "php"},
		},
		"a front controller that is the exception": {
			[]Rule{{Name: "php", Regex: `\.php`, NotPaths: []string{"/index.php"}, Status: 403}, {Name: "front", Regex: `^(/.*)$`, Rewrite: "/index.php$1"}},
			map[string]string{"/about": "front", "/about.php": "php"},
		},
		"a front controller of which a rule admits some paths": {
			[]Rule{
				{Name: "files", Prefixes: []string{"/index.php/files"}},
				{Name: "php", Regex: `\.php`, Status: 403},
				{Name: "front", Regex: `^/(.*)$`, Rewrite: "/index.php/$1"},
			},
			map[string]string{"/about": "front", "/about.php": "php"},
		},
		"a front controller in another language": {
			[]Rule{{Name: "perl", Regex: `\.pl`, NotPaths: []string{"/index.pl"}, Status: 403}, {Name: "front", Regex: `^(/.*)$`, Rewrite: "/index.pl$1"}},
			map[string]string{"/about": "front", "/about.pl": "perl"},
		},
		"a way to the refused paths of one script": {
			[]Rule{
				{Name: "closed", Prefixes: []string{"/index.php"}, NotPrefixes: []string{"/index.php/public"}, Status: 403},
				{Name: "app", Prefixes: []string{"/app"}, ReplacePrefix: "/index.php"},
			},
			map[string]string{"/app/admin": "closed", "/app/public/x": "app"},
		},
		"a way to a folder that a pattern refuses": {
			[]Rule{{Name: "closed", Regex: `/admin/`, NotPrefixes: []string{"/admin/public"}, Status: 403}, manage},
			map[string]string{"/manage/x": "closed", "/manage/public/a": "manage"},
		},
		"a way to paths that are refused to some": {
			[]Rule{manage, {Name: "outside", Prefixes: []string{"/admin"}, NotSources: office, Status: 403}},
			map[string]string{"/manage/x": "outside"},
		},
		"a way to paths that an earlier rule opens to some": {
			[]Rule{manage, {Name: "office", Prefixes: []string{"/admin"}, Sources: office}, closed},
			map[string]string{"/manage/x": "closed"},
		},
		"a refusal of odd characters exempts no rule": {
			[]Rule{strip, manage, {Name: "odd", Regex: `^/secret|^/admin/[^/]*$|[^ -~]`, Status: 403}},
			map[string]string{"/v2/secret": "odd", "/manage/x": "odd", "/manage/x/y": "manage"},
		},
		"refusals of another pool's paths": {
			[]Rule{api, {Name: "root", Paths: []string{"/"}, Status: 404}, {Name: "metrics", Regex: `^/(metrics|debug)`, Status: 403}},
			map[string]string{"/api": "api", "/api/": "api", "/api/metrics": "api", "/Metrics": "metrics"},
		},
		"a refusal of paths that some clients reach in that pool": {
			[]Rule{api, {Name: "office", Prefixes: []string{"/admin"}, Sources: office, Pool: "api"}, closed},
			map[string]string{"/api/Admin": "closed"},
		},
		"a refusal below a path of that pool": {
			[]Rule{api, {Name: "re", Regex: `^/shop/(admin|keys)`, Status: 403}, {Name: "shop", Prefixes: []string{"/shop"}, Pool: "api"}},
			map[string]string{"/api/shop/admin": "re"},
		},
		"a client cannot choose the pool that counts": {
			[]Rule{strip, closed, {Name: "css", Regex: `\.css$`, Pool: "static"}, {Name: "get", Methods: []string{"GET"}, Pool: "cache"}},
			map[string]string{"/v2/admin/x.css": "closed"},
		},
		"a negated class": {
			[]Rule{{Name: "re", Regex: `^/order/.*[^A-Z0-9]`, Status: 400}},
			map[string]string{"/order/AB12": "", "/Order/AB12": "", "/order/ab12": "re", "/ORDER/AB-12": "re"},
		},
		"a refusal of the other spellings": {
			[]Rule{{Name: "re", Regex: `^/(Admin|ADMIN|secret)`, Status: 404}},
			map[string]string{"/admin": "", "/Admin": "re", "/ADMIN": "re", "/Secret": "re"},
		},
		"a list of the other spellings": {
			[]Rule{{Name: "list", Prefixes: []string{"/Admin", "/ADMIN", "/.git"}, Status: 404}},
			map[string]string{"/admin": "", "/Admin": "list", "/.GIT/x": "list", "/.gitx": ""},
		},
		"a list that includes lower case": {
			[]Rule{{Name: "re", Regex: `^/(admin|Admin)\b`, Status: 404}},
			map[string]string{"/aDMIN": "re", "/admın": "re"},
		},
		"one spelling with capitals": {
			[]Rule{{Name: "gone", Prefixes: []string{"/API"}, Status: 410}, {Name: "re", Regex: `^/Keys\b`, Status: 403}},
			map[string]string{"/api/x": "gone", "/keys": "re"},
		},
		"a final slash": {
			[]Rule{
				{Name: "docs", Paths: []string{"/docs/"}, Status: 403},
				{Name: "secret", Regex: `^/secret/$`, Auth: "staff"},
				{Name: "either", Regex: `^/(one|two)/$|^/users/\d+(\.json|$)`, Status: 403},
			},
			map[string]string{"/docs": "docs", "/secret": "+secret", "/SECRET": "+secret", "/secret/x": "", "/two": "either", "/users/1/": "either"},
		},
		"refusals that are about the final slash": {
			[]Rule{{Name: "listing", Regex: `^/files/.*/$`, Status: 403}, {Name: "bare", Regex: `^/dirs/.*[^/]$`, Status: 403}},
			map[string]string{"/files/a": "", "/files/a/": "listing", "/dirs/a/": "", "/dirs/a": "bare"},
		},
		"a redirect of strangers": {
			[]Rule{strip, {Name: "login", Prefixes: []string{"/admin"}, NotSources: office, Redirect: "/login"}},
			map[string]string{"/Admin": "login", "/v2/admin": "login", "/login": ""},
		},
		"redirects that are routing, or would loop": {
			[]Rule{
				{Name: "moved", Prefixes: []string{"/old"}, Redirect: "/new"},
				{Name: "case", Prefixes: []string{"/Docs"}, NotSources: office, Redirect: "https://{host}/docs/{query}"},
				{Name: "slash", Paths: []string{"/shop"}, NotSources: office, Redirect: "{path}/"},
			},
			map[string]string{"/Old": "", "/docs/": "", "/shop/": ""},
		},
		"a limit of the body": {
			[]Rule{strip, {Name: "upload", Prefixes: []string{"/upload"}, BodyLimit: 10}},
			map[string]string{"/Upload": "+upload", "/v2/upload": "v2+upload"},
		},
		"a split that includes the pool": {
			[]Rule{{Name: "api", Prefixes: []string{"/api"}, ReplacePrefix: "/", Split: []Share{{"api", 1}, {"web", 1}}}, admin},
			map[string]string{"/api/admin": "api+admin"},
		},
	} {
		for _, rules := range [][]Rule{tc.rules, withManyGuards(tc.rules)} {
			table, err := CompileFor(rules, "web")
			if err != nil {
				t.Fatal(err)
			}
			for path, want := range tc.want {
				e, names := table.Explain(requestFor(path)), []string{""}
				if e.Winner >= 0 {
					names[0] = rules[e.Winner].Name
				}
				for _, k := range e.Guards {
					names = append(names, rules[k].Name)
				}
				if got := strings.Join(names, "+"); got != want || e.Why != "" {
					t.Errorf("%s, %d rules: %s gives %q %s, want %q", name, len(rules), path, got, e.Why, want)
				}
			}
		}
	}
}

func TestWhichFiltersSeeTheRewrittenPath(t *testing.T) {
	table, err := Compile([]Rule{{Name: "grafana", Prefixes: []string{"/grafana"}, ReplacePrefix: "/"}})
	if err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct {
		filter Rule
		want   bool
	}{
		{Rule{Prefixes: []string{"/admin"}, Auth: "staff"}, true},
		{Rule{Prefixes: []string{"/admin"}, NotRegex: `\.css$`, Auth: "staff"}, true},
		{Rule{Prefixes: []string{"/admin"}, NotPrefixes: []string{"/grafana"}, Auth: "staff"}, false},
		{Rule{Prefixes: []string{"/"}, NotPaths: []string{"/grafana/health"}, Auth: "staff"}, false},
		{Rule{NotPrefixes: []string{"/grafana"}, Auth: "staff"}, false},
		{Rule{Prefixes: []string{"/admin"}, SetResponse: [][2]string{{"X-A", "b"}}}, false},
	} {
		filters, err := CompileFilters([]Filter{{Rule: tc.filter}})
		if err != nil {
			t.Fatal(err)
		}
		if got := filters.AfterRewrite(table, 0) != 0; got != tc.want {
			t.Errorf("%+v: %v, want %v", tc.filter, got, tc.want)
		}
	}
}

func TestAFrontendWithoutAPoolRefusesOtherSpellingsOfWhatNoRuleTakes(t *testing.T) {
	rules := []Rule{
		{Name: "v2", Prefixes: []string{"/v2"}, ReplacePrefix: "/", Pool: "web"},
		{Name: "app", Prefixes: []string{"/app"}, ReplacePrefix: "/", Pool: "app"},
		{Name: "open", NotPrefixes: []string{"/admin", "/api"}, Pool: "web"},
		{Name: "api", Prefixes: []string{"/api"}, Pool: "api"},
	}
	for pool, want := range map[string]map[string]int{
		"":      {"/admin": noRule, "/Admin": noRule, "/v2/admin": noRule, "/app/admin": 1, "/Shop": 2, "/API": 2, "/api": 3},
		"other": {"/Admin": 2, "/v2/admin": 0},
	} {
		table, err := CompileFor(rules, pool)
		if err != nil {
			t.Fatal(err)
		}
		for path, rule := range want {
			if got := table.Explain(requestFor(path)).Winner; got != rule {
				t.Errorf("with the pool %q, %s follows rule %d, want %d", pool, path, got, rule)
			}
		}
	}
}

func TestWhichRulesAreExemptFromAFilter(t *testing.T) {
	password := func(prefix, users string) Filter {
		return Filter{Name: users, Prefixes: []string{prefix}, Auth: users}
	}
	admin := password("/admin", "staff")
	api := Rule{Prefixes: []string{"/api"}, ReplacePrefix: "/", Pool: "api"}
	partner := Rule{Prefixes: []string{"/partner"}, ReplacePrefix: "/admin/partner"}
	withPassword, forAPI := partner, admin
	withPassword.Auth, forAPI.Pools = "partner", []string{"api"}
	for name, tc := range map[string]struct {
		pool    string
		rule    Rule
		filters []Filter
		exempt  bool // from the first filter
	}{
		"another pool":                 {"web", api, []Filter{admin}, true},
		"the same pool":                {"api", api, []Filter{admin}, false},
		"the only pool":                {"", api, []Filter{admin}, false},
		"a pool that the filter names": {"web", api, []Filter{forAPI}, false},
		"no password of its own":       {"web", partner, []Filter{admin}, false},
		"its own password":             {"web", withPassword, []Filter{admin}, true},
		"its own password by a filter": {"web", partner, []Filter{admin, password("/partner", "partner")}, true},
		"the whole site's password":    {"web", partner, []Filter{admin, password("/", "guests")}, false},
		"an allow list":                {"web", withPassword, []Filter{{Name: "a", Prefixes: []string{"/admin"}, Allow: office}}, false},
		"a refusal with an exception": {
			"web", partner, []Filter{{Name: "a", Prefixes: []string{"/admin"}, NotPrefixes: []string{"/admin/partner/logo"}, Deny: everybody}}, false,
		},
		"a front controller": {
			"web", Rule{Regex: `^/(.*)$`, Rewrite: "/index.php/$1"}, []Filter{{Name: "a", Regex: `\.php(/|$)`, Deny: everybody}}, true,
		},
	} {
		table, err := CompileFor([]Rule{tc.rule}, tc.pool)
		filters, err2 := CompileFilters(tc.filters)
		if err != nil || err2 != nil {
			t.Fatal(name, err, err2)
		}
		if got := filters.AfterRewrite(table, 0)&1 == 0; got != tc.exempt {
			t.Errorf("%s: exempt is %v, want %v", name, got, tc.exempt)
		}
	}
}

// Widening an expression must neither fail nor lose a path that it matches.
func FuzzSpellings(f *testing.F) {
	for _, expr := range []string{`^/a/$`, `(a|$)`, `^/(Ab|AB)[^a]$`, `[a-z]+/$|/$`, `(?i)^/K$`, `^/[\pL]$`, `(x/$)+`} {
		f.Add(expr, "/a/")
	}
	f.Fuzz(func(t *testing.T, expr, path string) {
		r := Rule{Regex: expr, Rewrite: "/$1"}
		if len(r.Problems()) > 0 {
			return
		}
		c := newRule(&r)
		g := newGuard(c, 0)
		c.sampleResults()
		if s := newSample(path); c.matchesPath(s.path) && !g.coversSample(s) {
			t.Errorf("%q no longer matches %q as %q", expr, path, g.place.regex)
		}
	})
}

func BenchmarkManyRefusalsByExpression(b *testing.B) {
	var rules []Rule
	for i := range 30 {
		rules = append(rules, Rule{Name: fmt.Sprint(i), Regex: fmt.Sprintf(`/bad%d/.*\.php`, i), Status: 403})
	}
	table, err := CompileFor(rules, "web")
	if err != nil {
		b.Fatal(err)
	}
	for name, path := range map[string]string{"lower": "/static/assets/large/item-123456789.png", "mixed": "/static/Assets/Large/item-123456789.png"} {
		r, s := requestFor(path), new(Scratch)
		b.Run(name+"/match", func(b *testing.B) {
			for b.Loop() {
				table.Match(r, s)
			}
		})
		b.Run(name+"/protect", func(b *testing.B) {
			for b.Loop() {
				i, _ := table.Match(r, s)
				table.Protect(i, r, s)
			}
		})
	}
}

func TestProtectAllocatesNothingForOtherPaths(t *testing.T) {
	rules := []Rule{{Name: "v2", Prefixes: []string{"/v2"}, ReplacePrefix: "/"}, {Name: "admin", Regex: `^/admin\b`, Status: 403}}
	for _, rules := range [][]Rule{rules, withManyGuards(rules)} {
		table, err := CompileFor(rules, "web")
		if err != nil {
			t.Fatal(err)
		}
		r, s := requestFor("/v2/Shop//items"), new(Scratch)
		if n := testing.AllocsPerRun(100, func() { i, _ := table.Match(r, s); table.Protect(i, r, s) }); n != 0 {
			t.Errorf("%d rules: %v allocations", len(rules), n)
		}
	}
}

// However a path is spelled, a rewrite must not lead a request past the rule that protects its result.
func FuzzProtect(f *testing.F) {
	table, err := CompileFor([]Rule{
		{Name: "v2", Prefixes: []string{"/v2"}, ReplacePrefix: "/"},
		{Name: "admin", Prefixes: []string{"/admin"}, Auth: "staff"},
	}, "web")
	if err != nil {
		f.Fatal(err)
	}
	for _, path := range []string{"v2/Admin/x", "ADMIN;a", "v2//%61dmin", "v2/\xff"} {
		f.Add(path)
	}
	f.Fuzz(func(t *testing.T, path string) {
		e := table.Explain(requestFor(string(EscapeStrayPercent([]byte("/" + strings.ReplaceAll(path, "?", ""))))))
		if e.Why != "" {
			return
		}
		direct := table.Explain(requestFor(strings.ToLower(e.Sends)))
		if direct.Winner == 1 && e.Winner != 1 && !slices.Contains(e.Guards, 1) {
			t.Errorf("%q reaches %q without the password", path, e.Sends)
		}
	})
}
