package route

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

type noFields struct{}

func (noFields) NumFields() int                 { return 0 }
func (noFields) Field(int) (name, value []byte) { return nil, nil }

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
