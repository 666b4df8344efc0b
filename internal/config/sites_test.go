package config

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/certtest"
	"github.com/tandem-lb/tandem/lbcore/route"
)

const (
	including = "[pool.web]\n[[frontend]]\nlisten = \":80\"\ninclude = [\"sites/*.toml\"]\n"
	secured   = "[pool.web]\n[[frontend]]\nlisten = \":443\"\ninclude = [\"sites/*.toml\"]\n[frontend.tls]\n"
	staff     = "[auth.staff]\nusers = [\"ann:$2y$05$LhayLxezLhK1LhWvKxCyLOj0j1u.Kj0jZ0pEmm134uzrQlFvQJLF6\"]\n"
)

// siteFor returns a site with one rule, whose host is on line 2.
func siteFor(host string) string {
	return fmt.Sprintf("[[frontend.rule]]\nhost = [%q]\npool = \"web\"\n", host)
}

// folder has the texts of files by their names. "main" stands for tandem.toml.
type folder map[string]string

// write returns the path of the main file.
func (f folder) write(t testing.TB) string {
	t.Helper()
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "sites"), 0o700); err != nil {
		t.Fatal(err)
	}
	for name, text := range f {
		if name == "main" {
			name = "tandem.toml"
		}
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return filepath.Join(dir, "tandem.toml")
}

func (f folder) load(t testing.TB) *Config {
	t.Helper()
	cfg, err := Load(f.write(t))
	if err != nil {
		t.Fatal(err)
	}
	return cfg
}

// findings returns the errors or the warnings of a configuration, without its directory.
func findings(path string) string {
	cfg, err := Load(path)
	if err == nil {
		err = cfg.Warnings
	}
	return strings.ReplaceAll(err.Error(), filepath.Dir(path)+"/", "")
}

func hasAll(t *testing.T, got string, want ...string) {
	t.Helper()
	for _, part := range want {
		if !strings.Contains(got, part) {
			t.Errorf("%q is missing in:\n%s", part, got)
		}
	}
}

func TestSitesComeBetweenTheMainRulesAndTheirFallbacks(t *testing.T) {
	cfg := folder{
		"main": including + "[[frontend.rule]]\npath_prefix = [\"/admin\"]\nstatus = 403\n" + siteFor("*.example.com") +
			"[[frontend.rule]]\nstatus = 404\n[[frontend.filter]]\ncompression = false\n",
		"sites/b.toml": "\ufeff" + strings.ReplaceAll(siteFor("b.example.com"), "\n", "\r\n"),
		"sites/a.toml": "[[frontend.rule]]\npath_prefix = [\"/api\"]\npool = \"a\"\n" + siteFor("A.example.com") +
			"[[frontend.filter]]\nauth = \"staff\"\n[pool.a]\n" + staff,
		"sites/.#a.toml": "?", "sites/a.toml~": "?", "sites/.a.toml.swp": "?", "sites/a.toml.before-apply": "?",
		"sites/old.toml/x": "?",
	}.load(t)
	var got []string
	for _, r := range cfg.Frontends[0].Rules {
		got = append(got, fmt.Sprint(r.Name, r.Hosts))
	}
	for _, f := range cfg.Frontends[0].Filters {
		got = append(got, fmt.Sprint("filter ", f.Name, f.Hosts))
	}
	want := []string{
		"1[]", "a.1[a.example.com]", "a.2[A.example.com]", "b.1[b.example.com]", "2[*.example.com]", "3[]",
		"filter 1[]", "filter a.1[a.example.com]",
	}
	if !slices.Equal(got, want) || len(cfg.Warnings) > 0 {
		t.Errorf("got  %q\nwant %q\n%v", got, want, cfg.Warnings)
	}
}

func TestWhatIsWrongWithASiteIsToldAtItsPlace(t *testing.T) {
	const filter = "[[frontend.filter]]\ncompression = false\n"
	a, b := siteFor("a.example.com"), siteFor("b.example.com")
	for _, c := range []struct {
		main, a, b string
		want       []string
	}{
		{"", a + "retires = 1\n", "x = \n", []string{"sites/a.toml:4: unknown key", "sites/b.toml:1: x has no value"}},
		{"", a + "[[vip]]\n", b, []string{`sites/a.toml:4: "vip" cannot be in a site file`}},
		{"", a + "[cluster]\n", b, []string{`sites/a.toml:4: "cluster" cannot`}},
		{"", "[frontend]\nlisten = \":81\"\n", b, []string{`sites/a.toml:2: "frontend.listen" cannot`}},
		{"", "[[frontend]]\n" + a, b, []string{"sites/a.toml:1: a site file cannot have a frontend"}},
		{
			"", a + "[frontend.tls]\nclient_ca_file = \"x\"\n", b,
			[]string{`sites/a.toml:5: "frontend.tls.client_ca_file" cannot`},
		},
		{
			"", a + "[frontend.tls]\nnames = [\"a.example.com\"]\n", b,
			[]string{"sites/a.toml:4: no frontend that includes"},
		},
		{"", "[frontend]\ninclude = [\"*\"]\n", b, []string{"sites/a.toml:2: a site file cannot include"}},
		{"", "[frontend.rule]\n", b, []string{"sites/a.toml:1:", "two brackets"}},
		{"", a + "[pool.x]\n", "[pool.x]\n", []string{"sites/b.toml:1: [pool.x] is given twice", "in sites/a.toml:4"}},
		{"", "[pool.web]\n", b, []string{"sites/a.toml:1: [pool.web] is given twice", "in tandem.toml:1"}},
		{
			"", a + filter + "name = \"f\"\n", b + filter + "name = \"f\"\n",
			[]string{"sites/b.toml:6:", "in sites/a.toml:6"},
		},
		{
			"", a, siteFor("A.example.com"),
			[]string{`sites/b.toml:2: the host "a.example.com" is listed twice`, "in sites/a.toml:2"},
		},
		{"", a, siteFor("*.example.com"), []string{"sites/a.toml:2:", "in sites/b.toml:2"}},
		{"", a + filter + "host = [\"b.example.com\"]\n", b, []string{"sites/a.toml:6:", "no host of this site"}},
		{"", a + filter + "host_regex = '.'\n", b, []string{"sites/a.toml:6: host_regex cannot"}},
		{"", filter, b, []string{"sites/a.toml:1: no rule of this site names a host"}},
		{"", a + filter + "deny_files = [\"no.txt\"]\n", b, []string{"sites/a.toml:6:", "directory of the main file"}},
		{"", a + "[pool]\nx = {}\nx.retries = 1\n", b, []string{"sites/a.toml:6: not TOML"}},
		{"", strings.Repeat("#", MaxFile+1), b, []string{"sites/a.toml:1: larger than"}},
		{"", "# nothing\n", b, []string{"sites/a.toml: this site file has no settings"}},

		{a, a, b, []string{"sites/a.toml:2: the rule in tandem.toml:5 takes all requests"}},
		{siteFor("www.example.org"), a, siteFor("*.example.org"), []string{"tandem.toml:6:", "in sites/b.toml:2"}},
		{siteFor("*.example.com") + siteFor("example.org"), a, "", []string{"sites/a.toml:2: the rule in tandem.toml:5"}},
		{
			"[[frontend.rule]]\nhost = [\"*.example.com\"]\nstatus = 403\n", a, "",
			[]string{"sites/a.toml:2: the rule in tandem.toml:5"},
		},
		{
			"[[frontend.rule]]\nauth = \"staff\"\n" + staff, a, "",
			[]string{"sites/a.toml:1: rule a.1 hides the password of rule 1 in tandem.toml:5"},
		},
		{
			"[[frontend.rule]]\npath = [\"/x\"]\npool = \"web\"\n", a + "auth = \"staff\"\n" + staff, "",
			[]string{"tandem.toml:5: rule 1 hides the password of rule a.1 in sites/a.toml:1"},
		},
	} {
		hasAll(t, findings(folder{"main": including + c.main, "sites/a.toml": c.a, "sites/b.toml": c.b}.write(t)), c.want...)
	}
}

func TestWhatIncludeCannotFindIsTold(t *testing.T) {
	for pattern, want := range map[string]string{
		"none/*.toml":       "cannot read the folder of none/*.toml",
		"*.toml":            "the main file itself",
		"./tandem.toml":     "the main file itself",
		"sites/":            `write "sites/*.toml"`,
		"sites":             "cannot read sites: is not a regular file",
		"*/a.toml":          "only its last part",
		"sites/[a":          "malformed",
		"sites/*.conf":      "finds no file",
		"sites/b.toml":      "cannot read sites/b.toml",
		"odd/*.toml":        "cannot give a site its name",
		"tandem.toml/*.txt": "cannot read the folder",
	} {
		main := strings.Replace(including, "sites/*.toml", pattern, 1)
		hasAll(t, findings(folder{"main": main, "odd/a copy.toml": ""}.write(t)), "tandem.toml:4: ", want)
	}
}

func TestTheSizeOfAllSitesIsLimited(t *testing.T) {
	f := folder{"main": including}
	for i := range 20 {
		f[fmt.Sprintf("sites/%02d.toml", i)] = strings.Repeat("#", 1<<20)
	}
	hasAll(t, findings(f.write(t)), "tandem.toml:4:", "sites/16.toml is beyond that")
}

func TestTwoFrontendsShareASite(t *testing.T) {
	cfg := folder{
		"main":         secured + "[[frontend]]\nlisten = \":80\"\ninclude = [\"sites/*.toml\", \"sites/a.toml\"]\n",
		"sites/a.toml": siteFor("a.example.com") + "[pool.a]\n[frontend.tls]\ncertificates = [\"tls/a.pem\"]\n",
		"tls/a.pem":    certificateFor("a.example.com").File(),
	}.load(t)
	secure, plain := cfg.Frontends[0], cfg.Frontends[1]
	if len(secure.Rules) != 1 || len(plain.Rules) != 1 || len(secure.TLS.Certificates) != 1 || plain.TLS != nil {
		t.Errorf("%+v\n%+v", secure, plain)
	}
}

func TestADiffNamesTheSitesFirst(t *testing.T) {
	before := folder{
		"main":                   secured + "[[frontend.rule]]\nstatus = 404\n",
		"sites/example.com.toml": siteFor("example.com"), "sites/gone.toml": siteFor("gone.example"),
		"sites/same.toml": siteFor("same.example"),
	}
	after := folder{
		"main":                      before["main"],
		"sites/example.com.toml":    siteFor("example.com") + "max_body_bytes = 1\n",
		"sites/example.com.au.toml": siteFor("example.com.au") + "[frontend.tls]\nnames = [\"example.com.au\"]\n",
		"sites/same.toml":           "# a comment\n" + before["sites/same.toml"],
	}
	var got []string
	for _, c := range Diff(before.load(t), after.load(t)) {
		got = append(got, c.Heading())
	}
	want := []string{
		"+ site.example.com.au.toml", "- site.gone.toml", "~ site.example.com.toml",
		"+ frontend.:443.rule.example.com.au.1", "~ frontend.:443.rule.example.com.1.max_body_bytes",
		"- frontend.:443.rule.gone.1",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}

func TestTheOrderWithinASiteIsPartOfTheHash(t *testing.T) {
	one, two := siteFor("a.example.com")+"name = \"one\"\npath = [\"/1\"]\n", siteFor("a.example.com")+"name = \"two\"\n"
	hash := func(text string) string { return folder{"main": including, "sites/a.toml": text}.load(t).Hash() }
	if hash(one+two) == hash(two+one) || hash(one+two) != hash("# a comment\n"+one+two) {
		t.Error("the hash must cover the order of the rules, and no comment")
	}
}

func certificateFor(host string) *certtest.Cert {
	return certtest.Issue(nil, host, certtest.Hosts(host))
}

func TestCertificatesAreFoundInFolders(t *testing.T) {
	a, b := certificateFor("a.example.com"), certificateFor("b.example.com")
	files := folder{
		"tls/b.pem": b.File(), "tls/b.pem.ocsp": "?", "tls/b.pem.issuer": "?", "tls/b.pem.old": "?", "tls/.hidden": "?",
		"tls/a.crt": certtest.PEM(a), "tls/a.key": a.KeyPEM(), "tls/archive/x.pem": "?",
		"live/README": "?", "live/b/README": "?", "live/b/cert.pem": "?",
		"live/a/fullchain.pem": certtest.PEM(a), "live/a/privkey.pem": a.KeyPEM(),
		"live/b/fullchain.pem": certtest.PEM(b), "live/b/privkey.pem": b.KeyPEM(),
		"star/*.example.com.pem": a.File(), "star/www.example.com.pem": b.File(),
	}
	for list, want := range map[string]string{
		`"tls/"`:                   "tls/a.crt tls/b.pem",
		`"tls/b.pem", "tls/"`:      "tls/b.pem tls/a.crt",
		`"tls/*.pem"`:              "tls/b.pem",
		`"live/"`:                  "live/a/fullchain.pem live/b/fullchain.pem",
		`"live/b/", "live/*/"`:     "live/b/fullchain.pem live/a/fullchain.pem",
		`"star/*.example.com.pem"`: "star/*.example.com.pem",
		`"star/*.pem"`:             "star/*.example.com.pem star/www.example.com.pem",
	} {
		files["main"] = secured + "certificates = [" + list + "]\n"
		var got []string
		for _, c := range files.load(t).Frontends[0].TLS.Certificates {
			got = append(got, c.File)
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s finds %q, want %s", list, got, want)
		}
	}
	for name, want := range map[string]string{
		"sites/": "finds no certificate", "tls/*.der": "finds no certificate", "none/*.pem": "cannot read the folder",
		"none/": "cannot read none/fullchain.pem", "live/*/fullchain.pem": "live/*/",
		"tls/archive/": "x.pem contains no PEM data",
	} {
		files["main"] = secured + fmt.Sprintf("certificates = [%q]\n", name)
		hasAll(t, findings(files.write(t)), "tandem.toml:6:", want)
	}
}

func TestCertificatesAreOrderedForTheHostsOfRules(t *testing.T) {
	files := folder{
		"main": secured + "names_from_rules = true\nnames = [\"own.example.com\"]\ncertificates = [\"file.pem\"]\n" +
			siteFor("own.example.com") + "[[frontend.rule]]\nhost_regex = '^x[0-9]'\npool = \"web\"\n",
		"file.pem":     certificateFor("file.example.com").File(),
		"sites/a.toml": siteFor("A.example.com") + "path = [\"/\"]\n" + siteFor("a.example.com") + siteFor("file.example.com"),
		"sites/b.toml": siteFor("*.example.org") + siteFor("192.0.2.1") + siteFor("intranet"),
		"sites/c.toml": "[[frontend.rule]]\nhost = [\"gone.example.com\"]\nstatus = 410\n",
	}
	if got := files.load(t).ACME.Names; !slices.Equal(got, []string{"a.example.com", "own.example.com"}) {
		t.Errorf("ordered: %q", got)
	}
	hasAll(t, findings(files.write(t)), "tandem.toml:12: no certificate can be ordered for the host_regex",
		"sites/b.toml:1: rule b.1 is for *.example.org", "only with dns", "sites/b.toml:4:", "sites/b.toml:7:")
	files["main"] += "[acme]\ndns = [\"/bin/true\"]\n"
	if got := files.load(t).ACME.Names; !slices.Contains(got, "*.example.org") {
		t.Errorf("ordered with DNS: %q", got)
	}
}

func TestMoreCertificatesThanAWeekAllowsAreTold(t *testing.T) {
	for _, c := range []struct {
		format, acme string
		n            int
		warns        bool
	}{
		{"s%d.example.co.uk", "", 51, true},
		{"s%d.example.co.uk", "", 50, false},
		{"www.example%d.co.uk", "", 51, false},
		{"s%d.example.co.uk", "[acme]\ndirectory = \"https://ca.example.com/\"\n", 51, false},
	} {
		text := secured + "names_from_rules = true\n"
		for i := range c.n {
			text += siteFor(fmt.Sprintf(c.format, i))
		}
		got := findings(folder{"main": text + c.acme}.write(t))
		warned := strings.Contains(got, "tandem.toml:5: 51 certificates are ordered under example.co.uk")
		if warned != c.warns || !c.warns && strings.Contains(got, "week") {
			t.Errorf("%+v:\n%s", c, got)
		}
	}
}

func TestFiltersWithKeyRateAreLimited(t *testing.T) {
	const filter = "[[frontend.filter]]\nkey_rate = \"1/s\"\nkey_rate_by = \"header:Key\"\n"
	files := folder{"main": including, "sites/a.toml": siteFor("a.example.com") + strings.Repeat(filter, route.MaxKeyRates+1)}
	hasAll(t, findings(files.write(t)), "sites/a.toml:197: more than 64 filters")
}

// manySites returns the same sites as files of their own, and in one file.
func manySites(n int) (apart, together folder) {
	apart, together = folder{"main": including}, folder{"main": strings.Replace(including, "include", "#", 1)}
	var all strings.Builder
	for i := range n {
		text := strings.ReplaceAll(`[[frontend.rule]]
host = ["N.example.com"]
pool = "N"
[[frontend.filter]]
host = ["N.example.com"]
set_response_headers = ["X-Site: N"]
[[frontend.filter]]
host = ["N.example.com"]
path_prefix = ["/admin"]
allow = ["10.0.0.0/8"]
[pool.N]
backends = ["10.0.0.1:80"]
`, "N", fmt.Sprint("s", i))
		apart[fmt.Sprintf("sites/s%d.toml", i)] = text
		all.WriteString(text)
	}
	together["main"] += all.String()
	return apart, together
}

func BenchmarkManySites(b *testing.B) {
	apart, together := manySites(1000)
	for name, files := range map[string]folder{"files": apart, "one": together} {
		b.Run(name, func(b *testing.B) {
			path := files.write(b)
			b.ReportAllocs()
			for b.Loop() {
				if cfg, err := Load(path); err != nil || cfg.Inventory().Digest == "" || len(Diff(cfg, cfg)) > 0 {
					b.Fatal(err)
				}
			}
		})
	}
}
