package traefik

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"net/url"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/lbcore/route"
)

const ann = "ann:$2a$10$N9qo8uLOickgx2ZMRZoMyeIjZAgcfl7p92ldGxad68LJZdL17lhWy"

// container has one label on each line. "r.", "s." and "m." stand for the prefixes of routers, services and middlewares.
func container(name, lines string) Container {
	doc := Document{Name: name, Aliases: []string{name}, Labels: map[string]string{}}
	for line := range strings.Lines(strings.ReplaceAll(lines, "'", "`")) {
		if label, value, ok := strings.Cut(strings.TrimSpace(line), "="); ok {
			for short, long := range map[string]string{"r.": "routers.", "s.": "services.", "m.": "middlewares."} {
				if rest, ok := strings.CutPrefix(label, short); ok {
					label = "traefik.http." + long + rest
				}
			}
			doc.Labels[label] = value
		}
	}
	for _, s := range Parse(doc).Services() {
		port, _ := strconv.Atoi(s.Port)
		doc.Apps = append(doc.Apps, App{s.Name, uint16(port)})
	}
	return Container{Name: name, Definition: Parse(doc)}
}

func frontends() []settings.Routes {
	labels := func(entrypoint string) *settings.FrontendLabels {
		return &settings.FrontendLabels{Hosts: []string{"*.x", "x"}, Entrypoints: []string{entrypoint}, FreeHeaders: 63, MaxBody: 1000, Orders: entrypoint != "web"}
	}
	return []settings.Routes{
		{Frontend: "http", Labels: labels("web"), Rules: []route.Rule{{Name: "own", Hosts: []string{"own.x"}, Pool: "own"}}},
		{Frontend: "https", TLS: true, Labels: labels("websecure"), Filters: []route.Filter{{Name: "office", Hosts: []string{"a.x"}}}},
	}
}

var defaults = settings.Labels{ExposedByDefault: true, ForwardAuth: map[string]string{"sso.example": "sso"}}

type fields [][2]string

func (f fields) NumFields() int               { return len(f) }
func (f fields) Field(i int) ([]byte, []byte) { return []byte(f[i][0]), []byte(f[i][1]) }

// outcome describes what happens to a request such as "GET http://a.x/ Name:value", from 10.0.0.1.
func outcome(t testing.TB, r Result, request string) string {
	t.Helper()
	words := strings.Fields(request)
	if strings.HasPrefix(request, "http") {
		words = slices.Insert(words, 0, "GET")
	}
	u, _ := url.Parse(words[1])
	f := frontends()[map[string]int{"https": 1}[u.Scheme]].WithLabels(r.Frontends[u.Scheme])
	table, err := route.CompileFor(f.Rules, "")
	if _, err2 := route.CompileFilters(f.Filters); err != nil || err2 != nil {
		t.Fatal(err, err2)
	}
	var headers fields
	for _, w := range words[2:] {
		name, value, _ := strings.Cut(w, ":")
		headers = append(headers, [2]string{name, value})
	}
	e := table.Explain(&route.Request{
		Method: []byte(words[0]), Host: []byte(u.Host), Path: []byte(u.EscapedPath()), Query: []byte("?" + u.RawQuery), Fields: headers, Source: netip.MustParseAddr("10.0.0.1"),
	})
	if e.Why != "" {
		return "400"
	}
	if e.Winner < 0 {
		return "404"
	}
	rule := table.Rule(e.Winner)
	if status, to := route.NewRedirector(rule.URLRedirects).Redirect([]byte(words[0]), []byte(words[1])); status != 0 {
		return fmt.Sprintf("%d %s", status, to)
	}
	out := []string{rule.Pool, e.Sends}
	if rule.Pool == "" {
		out = []string{strconv.Itoa(map[bool]int{true: 404, false: rule.Status}[rule.Status == 0])}
	}
	if rule.Auth != "" {
		out = append(out, "auth")
	}
	attached := slices.Clone(rule.Filters)
	for _, k := range e.Guards {
		attached = append(attached, table.Rule(k).Filters...)
	}
	for _, filter := range f.Filters {
		if a := filter.ForwardAuth; slices.Contains(attached, filter.Name) && a != nil {
			out = append(out, fmt.Sprint("ask:", a.Pool, a.Path, a.Headers))
		} else if slices.Contains(attached, filter.Name) {
			out = append(out, fmt.Sprint(filter.Allow))
		}
	}
	if rule.Rate != nil || rule.BodyLimit != 0 {
		out = append(out, fmt.Sprint(rule.Rate, rule.BodyLimit))
	}
	for _, h := range slices.Concat(rule.SetRequest, rule.SetResponse) {
		out = append(out, h[0]+":"+h[1])
	}
	for _, name := range slices.Concat(rule.RemoveRequest, rule.RemoveResponse) {
		out = append(out, "-"+name)
	}
	return strings.ReplaceAll(strings.Join(out, " "), provider, "")
}

// cases have containers, which are called a, b and so on, and requests with their outcomes.
var cases = []struct {
	name       string
	containers []string
	requests   map[string]string
	note       string
}{
	{
		"two services",
		[]string{`r.s3.rule=Host('s3.x')
		r.s3.service=api
		r.console.rule=Host('console.x')
		r.console.service=console@docker
		r.lost.rule=Host('lost.x')
		s.api.loadbalancer.server.port=9000
		s.console.loadBalancer.server.port=9001`},
		map[string]string{"http://s3.x/": "api /", "http://console.x/": "console /", "http://lost.x/": "404"},
		"has 2 services",
	},
	{
		"password and networks",
		[]string{`r.a.rule=Host('a.x')
		r.admin.rule=Host('a.x') && PathPrefix('/admin')
		r.admin.middlewares=both
		m.both.chain.middlewares=lan@docker, pw
		m.lan.ipallowlist.sourceRange=10.0.0.7/8, ::1
		m.pw.basicauth.removeheader=true
		m.pw.basicauth.headerfield=X-User
		m.pw.basicauth.users=` + ann},
		map[string]string{"http://a.x/": "a / -X-User", "http://a.x/adminx": "a /adminx auth [10.0.0.0/8 ::1/128] X-User:ann -Authorization", "http://a.x//admin": "400"},
		"",
	},
	{
		"only the allowed hosts, behind the file's rules",
		[]string{`r.a.rule=Host('own.x') || Host('A.x') || Host('bank.example')`, `r.b.rule=PathPrefix('/')`, `r.c.rule=HostRegexp('^c')`},
		map[string]string{"http://own.x/": "own /", "http://a.x/": "a /", "http://bank.example/": "404", "http://z.x/": "b /", "http://c.x/": "c /", "http://c.example/": "404", "http://a.b.x/": "404"},
		"bank.example: label_hosts",
	},
	{
		"priority",
		[]string{"r.a.rule=Host('x') && PathPrefix('/long')", "r.b.rule=Host('x')", "r.c.rule=Path('/long/c')\nr.c.priority=100"},
		map[string]string{"http://x/long": "a /long", "http://x/": "b /", "http://x/long/c": "c /long/c", "http://x/long/c/": "a /long/c/"},
		"",
	},
	{"matchers", []string{
		`r.a.rule=Host("a.x") && !(PathPrefix('/no') || Method('post')) && Header('K', 'v')`,
		`r.b.rule=Host('b.x','c.x') && Query('q', 'a b') && ClientIP('10.0.0.0/8') && Path('/u/{id:[0-9]+}')`, `r.c.rule=HostRegexp('{sub:d+}.x')`,
	}, map[string]string{
		"http://a.x/ K:v": "a /", "http://a.x/": "404", "http://a.x/nox K:v": "404", "POST http://a.x/ K:v": "404",
		"http://c.x/u/1?z&%71=a+b": "b /u/1", "http://c.x/u/x?q=a+b": "404", "http://c.x/u/1?q=a": "404", "http://dd.x/": "c /", "http://add.x/": "404",
	}, ""},
	{
		"entrypoints and TLS",
		[]string{"r.a.rule=Host('a.x')\nr.a.tls.certresolver=le", "r.b.rule=Host('b.x')", "r.c.rule=Host('c.x')\nr.c.entrypoints=websecure", "r.d.rule=Host('d.x')\nr.d.entrypoints=inner"},
		map[string]string{"http://a.x/": "404", "https://a.x/": "a /", "http://b.x/": "b /", "https://b.x/": "404", "http://c.x/": "404", "https://c.x/": "c /", "http://d.x/": "404"},
		"the entrypoint inner",
	},
	{
		"the open twin that redirects stays away from TLS",
		[]string{`r.a.rule=Host('a.x') && PathPrefix('/')
		r.a.entrypoints=web,websecure
		r.a.middlewares=up
		r.s.rule=Host('a.x')
		r.s.tls=true
		r.s.middlewares=pw
		m.up.redirectscheme.scheme=https
		m.up.redirectscheme.permanent=true
		m.pw.basicauth.users=` + ann},
		map[string]string{"http://a.x:80/p?q": "301 https://a.x/p?q", "PUT http://a.x/": "308 https://a.x/", "https://a.x/": "a / auth"},
		"",
	},
	{
		"a protection that may be meant for TLS",
		[]string{"r.s.rule=Host('a.x')\nr.s.tls=true\nr.a.rule=Host('a.x') && Path('/admin')\nr.a.middlewares=pw\nm.pw.basicauth.users=" + ann},
		map[string]string{"https://a.x/": "a /", "https://a.x/admin": "404", "http://a.x/admin": "a /admin auth"},
		"say tls=true",
	},
	{
		"a router beside one for TLS is not left out in silence",
		[]string{"r.a.rule=Host('a.x')\nr.a.tls=true", "r.b.rule=Host('a.x') && Path('/b')\nr.b.entrypoints=web,websecure"},
		map[string]string{"https://a.x/b": "a /b", "http://a.x/b": "b /b"},
		"say tls=true",
	},
	{
		"redirects",
		[]string{`r.a.rule=HostRegexp('{any:.+}')
		r.a.service=noop@internal
		r.a.middlewares=www
		m.www.redirectregex.regex=^http://www\.(.*)
		m.www.redirectregex.replacement=https://${1}`},
		map[string]string{"http://www.x/a?b": "302 https://x/a?b", "http://x/": "418"},
		"",
	},
	{"paths", []string{
		"r.a.rule=Host('a.x') && PathPrefix('/api')\nr.a.middlewares=strip\nm.strip.stripprefix.prefixes=/api,/v2/",
		"r.b.rule=Host('b.x')\nr.b.middlewares=strip,add\nm.add.addprefix.prefix=/in",
		"r.c.rule=Host('c.x')\nr.c.middlewares=re\nm.re.replacepathregex.regex=^/old/(.*)\nm.re.replacepathregex.replacement=/new/$1",
		"r.d.rule=Host('d.x')\nr.d.middlewares=one\nm.one.replacepath.path=/only",
		"r.e.rule=Host('e.x')\nr.e.middlewares=sr\nm.sr.stripprefixregex.regex=/v[0-9]+",
	}, map[string]string{
		"http://a.x/api": "a / X-Forwarded-Prefix:/api", "http://a.x/api/": "a / X-Forwarded-Prefix:/api", "http://a.x/apix": "a /x X-Forwarded-Prefix:/api",
		"http://a.x/api/a%2Bb%2Fc": "a /a%2Bb%2Fc X-Forwarded-Prefix:/api", "http://a.x/v2/": "404",
		"http://b.x/v2/k": "b /in/k X-Forwarded-Prefix:/v2/", "http://b.x/v2": "b /in/v2", "http://b.x/": "b /in/", "http://b.x/api": "b /in/ X-Forwarded-Prefix:/api",
		"http://c.x/old/a": "c /new/a", "http://c.x/a": "c /a", "http://d.x/a/b": "d /only", "http://e.x/v12/a": "e /a", "http://e.x/a": "e /a",
	}, "X-Replaced-Path"},
	{
		"headers",
		[]string{`r.a.rule=Host('a.x')
		r.a.entrypoints=web,websecure
		r.a.middlewares=outer,inner
		m.outer.headers.customrequestheaders.x-a=outer
		m.outer.headers.customrequestheaders.X-Forwarded-Proto=https
		m.outer.headers.frameDeny=true
		m.inner.headers.customrequestheaders.X-A=inner
		m.inner.headers.customFrameOptionsValue=SAMEORIGIN
		m.inner.headers.customresponseheaders.Server=
		m.inner.headers.stsSeconds=60
		m.inner.headers.stsPreload=true`},
		map[string]string{"http://a.x/": "a / X-A:inner X-Frame-Options:DENY -Server", "https://a.x/": "a / X-A:inner Strict-Transport-Security:max-age=60; preload X-Frame-Options:DENY -Server"},
		"X-Forwarded-Proto is ignored",
	},
	{
		"other origins",
		[]string{"r.a.rule=Host('a.x')\nr.a.middlewares=cors,pw\nm.cors.headers.accesscontrolalloworiginlist=o\nm.cors.headers.accesscontrolallowmethods=GET, PUT\nm.pw.basicauth.users=" + ann},
		map[string]string{
			"http://a.x/ Origin:o": "a / auth Access-Control-Allow-Origin:o", "http://a.x/ Origin:p": "a / auth", "OPTIONS http://a.x/": "a / auth",
			"OPTIONS http://a.x/ Origin:o Access-Control-Request-Method:PUT": "200 Access-Control-Allow-Methods:GET,PUT Access-Control-Max-Age:0 Access-Control-Allow-Origin:o",
		},
		"",
	},
	{
		"limits",
		[]string{"r.a.rule=Host('a.x')\nr.a.middlewares=rate,big,zip\nm.rate.ratelimit.average=5\nm.big.buffering.maxRequestBodyBytes=2000\nm.zip.compress=true"},
		map[string]string{"http://a.x/": "a / &{5 1s 1} 1000"},
		"zip.compress is ignored",
	},
	{"sign-in services", []string{
		"s.auth.loadbalancer.server.port=9091\nm.in.forwardauth.address=http://a:9091/verify?rd=x\nm.in.forwardauth.authResponseHeaders=Remote-User",
		"r.b.rule=Host('b.x')\nr.b.middlewares=in@docker",
		"r.c.rule=Host('c.x')\nr.c.middlewares=sso\nm.sso.forwardauth.address=https://sso.example",
		"r.d.rule=Host('d.x')\nr.d.middlewares=out\nm.out.forwardauth.address=http://192.0.2.1/",
	}, map[string]string{"http://b.x/": "b / ask:auth/verify?rd=x[Remote-User]", "http://c.x/": "c / ask:sso/[]", "http://d.x/": "404"}, "no container named 192.0.2.1"},
	{
		"a filter of the file",
		[]string{"r.a.rule=Host('a.x')\nr.a.tls=true\nr.a.middlewares=office@file", "r.b.rule=Host('b.x')\nr.b.tls=true\nr.b.middlewares=office@file"},
		map[string]string{"https://a.x/": "a /", "https://b.x/": "404"},
		`needs a filter named "office"`,
	},
	{
		"no pool of the file",
		[]string{"r.a.rule=Host('a.x')\nr.a.service=own", "r.b.rule=Host('b.x')\nr.b.service=own@file", "r.c.rule=Host('c.x')\nr.c.service=api@internal"},
		map[string]string{"http://a.x/": "404", "http://b.x/": "404", "http://c.x/": "404"},
		"a part of Traefik",
	},
	{
		"replicas disagree",
		[]string{"r.r.rule=Host('a.x')\nr.r.service=s\ns.s.loadbalancer.server.port=1", "r.r.rule=Host('a.x')\nr.r.service=s\nr.r.middlewares=pw\nm.pw.basicauth.users=" + ann, "r.c.rule=Method('GET')\nr.c.priority=1"},
		map[string]string{"http://a.x/": "404", "http://c.x/": "c /"},
		"defines it in another way",
	},
	{
		"a slip in a protected path closes the container",
		[]string{"r.a.rule=Host('a.x')\nr.admin.rule=Host('a.x') && PathPrefix('/admin/*')\nr.admin.middlewares=pw\nm.pw.basicauth.users=" + ann},
		map[string]string{"http://a.x/admin/users": "404"},
		"is no wildcard",
	},
	{"an unprotected path may have a comma", []string{"r.a.rule=Path('/a,b')"}, map[string]string{"http://a.x/a,b": "a /a,b"}, ""},
	{
		"a cut hash closes the container",
		[]string{"r.a.rule=Host('a.x')\nr.a.middlewares=pw\nm.pw.basicauth.users=ann:$6$k7Rw2pXe$gNoYBNoktxBcAVje"},
		map[string]string{"http://a.x/": "404"},
		"it is cut off",
	},
	{
		"an allow list covers other letter case and the stripped path",
		[]string{`r.a.rule=Host('a.x')
		r.v2.rule=Host('a.x') && PathPrefix('/v2')
		r.v2.middlewares=strip
		m.strip.stripprefix.prefixes=/v2
		r.admin.rule=Host('a.x') && PathPrefix('/admin')
		r.admin.middlewares=lan
		m.lan.ipallowlist.sourceRange=10.0.0.0/8`},
		map[string]string{"http://a.x/Admin": "a /Admin [10.0.0.0/8]", "http://a.x/v2/admin": "a /admin [10.0.0.0/8] X-Forwarded-Prefix:/v2"},
		"",
	},
	{
		"headers stay with their router",
		[]string{`r.a.rule=Host('a.x')
		r.v2.rule=Host('a.x') && PathPrefix('/v2')
		r.v2.middlewares=strip
		m.strip.stripprefix.prefixes=/v2
		r.admin.rule=Host('a.x') && PathPrefix('/admin')
		r.admin.middlewares=lan,role
		m.lan.ipallowlist.sourceRange=10.0.0.0/8
		m.role.headers.customrequestheaders.X-Role=admin`},
		map[string]string{"http://a.x/Admin": "a /Admin [10.0.0.0/8]", "http://a.x/v2/admin": "a /admin [10.0.0.0/8] X-Forwarded-Prefix:/v2"},
		"",
	},
	{"a broken rule takes no other app down", []string{"r.a.rule=Hots('a.x')\nr.a.priority=99", "r.b.rule=Host('b.x')"}, map[string]string{"http://b.x/": "b /"}, "Hots is unknown"},
	{
		"labels without effect",
		[]string{"r.a.rule=Host('a.x')\ntraefik.tcp.routers.db.rule=HostSNI('*')", "traefik.enable=false\nr.b.rule=Host('b.x')"},
		map[string]string{"http://a.x/": "a /", "http://b.x/": "404"},
		"traefik.tcp.routers.db.rule is ignored",
	},
}

func containersOf(labels []string) (all []Container) {
	for i, lines := range labels {
		all = append(all, container(string(rune('a'+i)), lines))
	}
	return all
}

func TestLabelsMeanWhatTheyMeanToTraefik(t *testing.T) {
	for _, tc := range cases {
		r := Translate(defaults, frontends(), containersOf(tc.containers))
		for request, want := range tc.requests {
			if got := outcome(t, r, request); got != want {
				t.Errorf("%s: %s: %q, want %q", tc.name, request, got, want)
			}
		}
		r.Notes = slices.DeleteFunc(r.Notes, func(n Note) bool { return strings.Contains(n.Text, "gets only plain HTTP") }) // most cases name no entrypoint
		if notes := fmt.Sprint(r.Notes); !strings.Contains(notes, tc.note) || tc.note == "" && len(r.Notes) > 0 {
			t.Errorf("%s: the notes are %s, want %q", tc.name, notes, tc.note)
		}
	}
}

func TestAContainerWhoseProtectionCannotBeHonouredGetsNoRoute(t *testing.T) {
	const uses = "r.admin.middlewares=m\n"
	for _, protection := range []string{
		uses, uses + "m.m.digestauth.users=a:b:c", uses + "m.m.plugin.crowdsec.enabled=true", uses + "m.m.basicauth.usersfile=/etc/shadow",
		uses + "m.m.basicauth.users=ann:{SHA}secret", uses + "m.m.basicauth.realm=r", uses + "m.m.basicauth.headerfield=U\nm.m.basicauth.users=" + ann + ",bob" + ann[3:],
		uses + "m.m.ipallowlist.sourcerange=", uses + "m.m.ipallowlist.sourcerange=lan", uses + "m.m.ipwhitelist.sourcerange=::1\nm.m.ipwhitelist.ipstrategy.depth=2",
		uses + "m.m.forwardauth.address=http://sso.example\nm.m.forwardauth.authResponseHeadersRegex=^X-", uses + "m.m.forwardauth.address=http://u:secret@sso.example",
		uses + "m.m.headers.allowedhosts=a", uses + "m.m.headers.customrequestheaders.K=secret\x01", uses + "m.m.chain.middlewares=m",
		uses + "m.m.compress=true\nm.m.ipallowlist.sourcerange=::1", uses + "m.m.ratelimit.average=many", uses + "m.m.inflightreq.amount=1",
		"r.admin.middlewares=m@file", "r.admin.middleware=m", "traefik.http.router.admin.middlewares=m", "r.admin.tls.options=mtls@file\nr.admin.tls=false",
		uses + "r.admin.Middlewares=\nm.m.compress=true", "s.a.middlewares=m\nm.m.basicauth.users=" + ann,
	} {
		r := Translate(defaults, frontends(), containersOf([]string{
			"r.a.rule=Host('a.x')\nr.admin.rule=Host('a.x') && PathPrefix('/admin')\n" + protection,
			"r.rest.rule=Method('GET')\nr.rest.priority=1\nr.borrow.rule=Host('borrow.x')\nr.borrow.service=a",
		}))
		for request, want := range map[string]string{"http://a.x/admin": "404", "http://a.x/": "404", "http://borrow.x/admin": "404", "http://b.x/": "b /"} {
			if got := outcome(t, r, request); got != want {
				t.Errorf("%q: %s: %q, want %q", protection, request, got, want)
			}
		}
		if notes := fmt.Sprint(r.Notes); !strings.Contains(notes, "it gets no route") || strings.Contains(notes, "secret") {
			t.Errorf("%q: the notes are %s", protection, notes)
		}
	}
}

func TestALeavingContainerDoesNotContradictItsSuccessor(t *testing.T) {
	all := containersOf([]string{"r.r.rule=Host('old.x')", "r.r.rule=Host('new.x')"})
	all[0].Leaving = true
	if r := Translate(defaults, frontends(), all); outcome(t, r, "http://new.x/") != "b /" || outcome(t, r, "http://old.x/") != "404" {
		t.Errorf("%+v", r)
	}
}

func TestCertificatesAreOrderedOnlyForServedHosts(t *testing.T) {
	f := frontends()
	f[1].Labels.Certified = []string{"have.x"}
	r := Translate(defaults, f, containersOf([]string{
		"r.a.rule=Host('b.x','a.x','have.x','x','a_b.x','*.x','other.example')\nr.a.tls=true\nr.a.tls.domains[0].main=more.x", "r.b.rule=Host('plain.x')",
		"r.c.rule=Host('closed.x')\nr.c.tls=true\nr.c.middlewares=none",
	}))
	if got := fmt.Sprint(r.Frontends["https"].Names, r.Frontends["http"].Names); got != "[a.x b.x] []" {
		t.Error(got)
	}
}

func TestOnlyEnabledContainersCountIfTheConfigurationSaysSo(t *testing.T) {
	r := Translate(settings.Labels{}, frontends(), containersOf([]string{"r.a.rule=Host('a.x')", "r.b.rule=Host('b.x')\ntraefik.enable=True"}))
	if outcome(t, r, "http://a.x/") != "404" || outcome(t, r, "http://b.x/") != "b /" {
		t.Errorf("%+v", r)
	}
}

func TestTheOrderOfArrivalDoesNotMatter(t *testing.T) {
	seed := uint64(time.Now().UnixNano())
	random := rand.New(rand.NewPCG(seed, 0))
	var pool []string
	for _, tc := range cases {
		pool = append(pool, tc.containers...)
	}
	for range 100 {
		var labels []string
		for range 8 {
			labels = append(labels, pool[random.IntN(len(pool))])
		}
		a, b := containersOf(labels), containersOf(labels)
		random.Shuffle(len(b), func(i, j int) { b[i], b[j] = b[j], b[i] })
		x, y := Translate(defaults, frontends(), a), Translate(defaults, frontends(), b)
		if !reflect.DeepEqual(x, y) {
			t.Fatalf("seed %d:\n%+v\n%+v", seed, x, y)
		}
		confined(t, x)
	}
}

// confined fails unless the rules compile, stay within the allowed hosts, and name only what the result has.
func confined(t *testing.T, r Result) {
	for request, want := range map[string]string{"http://bank.example/": "404", "https://bank.example/": "404", "http://own.x/": "own /"} {
		if got := outcome(t, r, request); got != want {
			t.Errorf("%s: %s", request, got)
		}
	}
	for _, f := range r.Frontends {
		for _, rule := range f.Rules {
			if rule.Pool != "" && !slices.ContainsFunc(r.Pools, func(p settings.Pool) bool { return p.Name == rule.Pool && strings.HasSuffix(p.Name, provider) }) ||
				rule.Auth != "" && !slices.ContainsFunc(f.Auth, func(a settings.Auth) bool { return a.Name == rule.Auth }) {
				t.Errorf("%+v names what is not there", rule)
			}
		}
	}
}

func FuzzDocument(f *testing.F) {
	for _, tc := range cases {
		for _, c := range containersOf(tc.containers) {
			data, err := c.Encode()
			if err != nil {
				f.Fatal(err)
			}
			f.Add(data)
		}
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		if d, err := Decode(data); err == nil {
			confined(t, Translate(defaults, frontends(), []Container{{Name: "a", Definition: d}}))
		}
	})
}

func TestLimitsAreRefused(t *testing.T) {
	for _, rule := range []string{strings.Repeat("(", 100) + "Host(`a`)", strings.Repeat("(Method(`A`,`B`)||Header(`a`,`b`))&&", 50) + "Host(`a`)", "Host(`a`", "Host()", "Host('a')", "Host(`a`) && Host(`b`)"} {
		if matches, err := parseRule(rule, false); err == nil || len(matches) > 0 {
			t.Errorf("%.40s: %v, %v", rule, matches, err)
		}
	}
	if _, err := (Document{Labels: map[string]string{"traefik.a": strings.Repeat("x", MaxDocument)}}).Encode(); err == nil {
		t.Error("a document that is too large was encoded")
	}
	var many []Container
	for i := range route.MaxFilters + 1 {
		many = append(many, container(fmt.Sprint("c", i), fmt.Sprintf("r.r%[1]d.rule=Host('h%[1]d.x')\nr.r%[1]d.middlewares=m%[1]d\nm.m%[1]d.ipallowlist.sourcerange=10.0.0.%[1]d", i)))
	}
	if r := Translate(defaults, frontends(), many); len(r.Served) != route.MaxFilters || outcome(t, r, "http://h9.x/") != "404" {
		t.Errorf("%d routers are served: %v", len(r.Served), r.Notes)
	}
}
