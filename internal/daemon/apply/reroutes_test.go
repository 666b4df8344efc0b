package apply

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// siteWith returns a site whose frontend has these lines, which are separated by semicolons.
func siteWith(t *testing.T, frontend string) *outline {
	t.Helper()
	text := strings.NewReplacer("RULE", "[[frontend.rule]]", "FILTER", "[[frontend.filter]]", "; ", "\n").Replace(frontend)
	if !strings.Contains(text, "listen") {
		text = "listen = ':80'\n" + text
	}
	return outlineWith(t, balancerKey, "listen = ':80'\npool = 'web'\nerror_pages = []", text+"\n[pool.blue]\n[pool.green]")
}

func TestEachClientThatAVersionSendsElsewhereIsFound(t *testing.T) {
	const (
		a, b     = "RULE; host = ['a.example']; ", "RULE; host = ['b.example']; "
		api      = "RULE; path_prefix = ['/api']; "
		tcp, web = "mode = 'tcp'; pool = 'web'; ", "pool = 'web'; "
	)
	check := func(name, was, next, want string) {
		t.Helper()
		var got []string
		for _, r := range reroutes(siteWith(t, was).routes, siteWith(t, next).routes) {
			got = append(got, fmt.Sprint(r.From.Pools, slices.Concat(r.To.Pools, r.To.SignIn)))
		}
		if got = slices.Compact(slices.Sorted(slices.Values(got))); strings.Join(got, ", ") != want {
			t.Errorf("%s: got %q, want %q", name, got, want)
		}
	}
	for name, c := range map[string][3]string{
		"the own pool":         {"pool = 'blue'", "pool = 'green'", "[blue] [green]"},
		"a renamed frontend":   {"pool = 'blue'", "name = 'www'; listen = '192.168.42.42:80'; pool = 'green'", "[blue] [green]"},
		"a new port":           {"pool = 'blue'", "listen = ':81'; pool = 'green'", "[] [green]"},
		"a new rule":           {web, web + a + "pool = 'green'", "[web] [green]"},
		"a new host":           {a + "pool = 'blue'", a + "pool = 'blue'; " + b + "pool = 'green'", "[] [green]"},
		"a removed rule":       {web + a + "pool = 'blue'", web, "[blue] [web]"},
		"a harmless order":     {a + "pool = 'blue'; " + b + "pool = 'green'", b + "pool = 'green'; " + a + "pool = 'blue'", ""},
		"an order that counts": {a + "pool = 'blue'; " + api + "pool = 'green'", api + "pool = 'green'; " + a + "pool = 'blue'", "[blue] [green]"},
		"one more host":        {web + a + "pool = 'green'", web + "RULE; host = ['a.example', '*.b.example']; pool = 'green'", "[web] [green]"},
		"one exception less":   {web + api + "not_method = ['POST']; pool = 'green'", web + api + "pool = 'green'", "[web] [green]"},
		"a split":              {"RULE; split = ['blue=1', 'green=0']", "RULE; split = ['blue=0', 'green=1']", "[blue] [green]"},
		"a share of 0":         {"RULE; pool = 'blue'", "RULE; split = ['blue=1', 'green=0']", ""},
		"a refusal":            {web, web + a + "status = 403", ""},
		"a sign-in service":    {web, web + "FILTER; path_prefix = ['/admin']; forward_auth = 'green'", "[web] [web green]"},
		"a server name":        {tcp + "sni_pools = ['a.example=blue']", tcp + "sni_pools = ['a.example=green']", "[blue] [green]"},
		"a name that is gone":  {tcp + "sni_pools = ['a.b.example=blue', '**.example=green']", tcp + "sni_pools = ['**.example=green']", "[blue] [green]"},
		"without TLS":          {tcp, tcp + "plain_pool = 'green'", "[web] [green]"},
	} {
		check(name, c[0], c[1], c[2])
	}
	for _, condition := range []string{
		"host = ['*.example.com']", `host_regex = '^shop[0-9]+\.example$'`, "path = ['/a']", `path_regex = '\.php$'`, "method = ['PUT']",
		"header = ['X-Canary: yes', 'X-Team']", "header_regex = ['Cookie: beta=[0-9]']", "query_regex = ['(^|&)v=2', 'lang=..']", "source = ['10.1.0.0/16']",
	} {
		check(condition, web+"RULE; "+condition+"; pool = 'blue'", web+"RULE; name = 'other'; "+condition+"; pool = 'green'", "[blue] [green]")
	}
}

func TestOnlyARouteThatDidNotExistCountsAsAdded(t *testing.T) {
	const shop = "pool = 'web'; RULE; host = ['a.example']; pool = '%s'"
	was := siteWith(t, fmt.Sprintf(shop, "blue")).routes
	for next, want := range map[string]bool{
		fmt.Sprintf(shop, "green"): false,
		fmt.Sprintf(shop, "blue") + "; RULE; host = ['b.example']; pool = 'green'": true,
	} {
		if got := reroutes(was, siteWith(t, next).routes); len(got) != 1 || got[0].Added != want {
			t.Errorf("%s: %+v", next, got)
		}
	}
}

func TestAReportNamesThePoolsThatMayRecoverOrStayEmpty(t *testing.T) {
	was := siteWith(t, "RULE; split = ['blue=1', 'web=1']")
	r := was.compare(siteWith(t, "RULE; split = ['blue=0', 'web=1', 'red=0']; [pool.red]; backends = ['192.0.2.1:80']; [pool.green.check]; http = '/'"))
	if got := fmt.Sprint(r.AddedPools, r.IdlePools, r.ChangedPools, r.Awaited); got != "[red] [blue] [green] [the pool green has no backend that is up]" {
		t.Error(got)
	}
}
