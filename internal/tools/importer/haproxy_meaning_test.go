package importer

import (
	"slices"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
	"github.com/tandem-lb/tandem/internal/tools/importer/haproxy"
	"github.com/tandem-lb/tandem/internal/tools/importer/report"
)

const httpDefaults = "defaults\n mode http\n"

// meaning is a file, with lines that its result must have, and texts that it must not have.
type meaning struct {
	file      string
	want, not []string
}

func checkMeanings(t *testing.T, all []meaning) {
	t.Helper()
	for _, m := range all {
		r, err := Import([]draft.Source{{Name: "haproxy.cfg", Data: []byte(m.file)}}, draft.Options{ReadFile: noFile})
		if err != nil {
			t.Fatal(err)
		}
		missing := slices.ContainsFunc(m.want, func(s string) bool { return !strings.Contains(r.TOML, s+"\n") })
		if missing || slices.ContainsFunc(m.not, func(s string) bool { return strings.Contains(r.TOML, s) }) {
			t.Errorf("want %q and not %q for\n%s\n%s", m.want, m.not, m.file, written(r))
		}
	}
}

// The requests are those that HAProxy 2.6 sends.
func TestTheRequestOfACheckIsMergedAsHAProxyMergesIt(t *testing.T) {
	file := func(defaults, own string) string {
		return httpDefaults + defaults + "\nlisten web\n bind :80\n" + own + "\n server a 10.0.0.1:80 check\n"
	}
	const root, options = `check.http = "/"`, `check.method = "OPTIONS"`
	checkMeanings(t, []meaning{
		{file("", "http-check send meth GET\n option httpchk"), []string{root}, []string{"check.method"}},
		{file("", "http-check send meth GET\n option httpchk /o"), []string{`check.http = "/o"`}, []string{"check.method"}},
		{file("", "http-check send uri /s\n option httpchk"), []string{`check.http = "/s"`, options}, nil},
		{file("", "http-check send meth HEAD uri /s hdr A b\n option httpchk GET /o"), []string{`check.http = "/o"`, `check.headers = ["A: b"]`}, []string{"check.method"}},
		{file("", "option httpchk GET /a\n option httpchk"), []string{root, options}, nil},
		{file("", "option httpchk GET /a\n http-check send uri /s"), []string{`check.http = "/s"`}, []string{"check.method"}},
		{file("option httpchk GET /d", "http-check send hdr A b"), []string{root, options}, nil},
		{file("option httpchk GET /d\n http-check send hdr A b\n http-check expect status 204", "option httpchk"), []string{root, options}, []string{"A: b", "204"}},
		{file("", "option httpchk\n http-check expect ! rstatus ^5"), []string{`check.status = "200-499"`}, nil},
		{file("", "option httpchk\n http-check expect status 200-399\n http-check expect ! status 204"), []string{`check.status = "200-203,205-399"`}, nil},
	})
}

func TestHeadersBecomeFilters(t *testing.T) {
	file := func(lines string) string {
		return httpDefaults + "listen web\n bind :80\n" + lines + "\n server a 10.0.0.1:80\n"
	}
	const https = `set_request_headers = ["X-Forwarded-Proto: https"]`
	none := []string{draft.FilterHead}
	checkMeanings(t, []meaning{
		{file("http-request add-header X-A b if { req.hdr_cnt(X-A) eq 0 }"), []string{`not_header = ["X-A"]`, `add_request_headers = ["X-A: b"]`}, nil},
		{file("acl none hdr_cnt(X-A) 0\n http-request set-header X-B b if !none"), []string{"\n" + `header = ["X-A"]`}, nil},
		{file("http-request set-header X-Forwarded-Proto https"), []string{https}, nil},
		{file("http-request add-header X-Forwarded-Proto https"), []string{https}, nil},
		{file("http-request set-header X-Forwarded-Proto http"), nil, none},
		{file("http-request del-header X-Forwarded-Proto\n http-request add-header X-Forwarded-Proto http"), []string{`set_request_headers = ["X-Forwarded-Proto: http"]`}, nil},
		{file("option forwardfor\n http-request del-header X-Forwarded-Port"), []string{`remove_request_headers = ["X-Forwarded-Port"]`}, nil},
		{file("option forwardfor\n http-request del-header X-Forwarded-For"), nil, []string{"X-Forwarded-For"}},
		{file("option forwardfor\n http-request add-header X-Forwarded-For 10.0.0.9"), nil, []string{"X-Forwarded-For"}},
		{file("http-response set-header X-A b if { status ge 400 }"), []string{`response_status = ["4xx", "5xx"]`}, nil},
		{file("http-response set-header X-A b if { status 301:302 404 } { src 10.0.0.0/8 }"), []string{`response_status = ["301", "302", "404"]`, `source = ["10.0.0.0/8"]`}, nil},
		{file("http-response set-header X-A b unless { res.hdr(X-A) -m found }"), []string{`not_response_header = ["X-A"]`}, nil},
		{file("http-response set-header X-A b if { res.hdr_cnt(X-A) eq 0 }"), []string{`not_response_header = ["X-A"]`}, nil},
		{file("http-response del-header X-B\n http-response set-header X-A b if { res.hdr(X-B) -m found }"), nil, none},
		{file("http-response set-header X-A b if { status 404 } or { src 10.0.0.0/8 }"), nil, none},
		{file("compression algo gzip"), []string{"min_bytes = 0"}, nil},
	})
}

func TestConnectionsAreRoutedByTheirHello(t *testing.T) {
	file := func(lines string) string {
		return "frontend f\n bind :443\n" + lines + "\nbackend a\n server a 10.0.0.1:1\nbackend b\n server b 10.0.0.2:1\nbackend c\n server c 10.0.0.3:1\n"
	}
	const toA, plainToA, plainToB = "\n" + `pool = "a"`, `plain_pool = "a"`, `plain_pool = "b"`
	checkMeanings(t, []meaning{
		{file("acl hello req.ssl_ver 3:3.4\n use_backend a if hello\n use_backend b if !hello"), []string{toA, plainToB}, nil},
		{file("use_backend b unless { req_ssl_ver gt 2 }\n default_backend a"), []string{toA, plainToB}, nil},
		{file("use_backend b if { req.ssl_ver 3.1 }\n default_backend a"), []string{toA}, []string{`pool = "b"`}},
		{file("use_backend a if !{ req.ssl_sni x.example y.example }\n use_backend b if { req.ssl_sni x.example z.example }\n default_backend c"), []string{toA, plainToA, `sni_pools = ["x.example=b", "y.example=c"]`}, nil},
		{file("use_backend a if { req.ssl_hello_type 1 } !{ req.ssl_sni x.example }\n default_backend b"), []string{toA, plainToB, `sni_pools = ["x.example=b"]`}, nil},
	})
}

func TestWhatIsNoLongerServedIsMarked(t *testing.T) {
	const web = "listen web\n bind :80\n server a 10.0.0.1:80\n"
	for lines, want := range map[string]bool{
		" bind /run/web.sock":                          true,
		" bind :81,/run/web.sock":                      true,
		" bind :443 ssl crt missing.pem":               true,
		" server b 10.0.0.2:80 socks4 10.0.0.9:1080":   true,
		" use_backend web if { nbsrv(web) gt 1 }":      true,
		" http-request redirect location /%[rand]":     true,
		" http-request use-service lua.hello":          true,
		" server b 10.0.0.2:80 disabled":               false,
		" option http-ignore-probes":                   false,
		"backend unused\n server b sockpair@3":         false,
		"listen off\n disabled\n bind /run/other.sock": false,
	} {
		r, err := Import([]draft.Source{{Name: "haproxy.cfg", Data: []byte(httpDefaults + web + lines + "\n")}}, draft.Options{ReadFile: noFile})
		if err != nil {
			t.Fatal(err)
		}
		if got := slices.ContainsFunc(r.Report, func(i report.Item) bool { return i.Unserved }); got != want {
			t.Errorf("unserved is %v for %q\n%s", got, lines, written(r))
		}
	}
}

func TestClientsKeepTheirServers(t *testing.T) {
	const (
		front = httpDefaults + "frontend f\n bind :80\n use_backend api if { path_beg /api }\n default_backend web\n"
		web   = "backend web\n cookie SERVERID insert\n server a 10.0.0.1:80 check cookie s1\n"
	)
	checkMeanings(t, []meaning{
		{front + web + "backend api\n server a app.example:81 check cookie czE=\n cookie SERVERID insert\n", []string{`["10.0.0.1:80 cookie=s1"]`, `["app.example:81 addresses=1 cookie=czE="]`}, []string{"SERVERID-2"}},
		{front + web + "backend api\n cookie SERVERID insert dynamic\n server a 10.0.0.1:81 check\n", []string{`sticky.cookie = "SERVERID-2"`}, nil},
		{front + web + "backend api\n balance hdr(X-Shard)\n server a 10.0.0.1:81 check cookie s1\n", []string{`["10.0.0.1:81"]`, `hash_fallback = "random"`}, nil},
	})
}

func TestAFrontendThatEndsTLSKeepsItsDefaultPool(t *testing.T) {
	b := draft.New(draft.Options{ReadFile: noFile})
	haproxy.Read(b, []draft.Source{{Name: "haproxy.cfg", Data: []byte("frontend f\n bind :443 ssl crt /site.pem\n use_backend web if HTTP\n default_backend other\nbackend web\nbackend other\n")}})
	text, _ := b.Text()
	if became, _ := b.LastResult(report.Position{File: "haproxy.cfg", Line: 3}); became != report.Left || strings.Contains(text, "plain_pool") || !strings.Contains(text, `pool = "other"`) {
		t.Errorf("the route is %s in\n%s", became, text)
	}
}

// For a client without TLS, HAProxy sends no SNI, and does not verify the request's host.
func TestTheClientsSNIIsTakenOverOnlyIfAllClientsUseTLS(t *testing.T) {
	const secure, server = " bind :443 ssl crt /site.pem\n", " server a 10.0.0.1:443 ssl ca-file @system-ca sni ssl_fc_sni verifyhost a.test\n"
	const backend = "backend web\n" + server + "backend other\nfrontend secure\n" + secure + " default_backend web\nfrontend plain\n bind :80\n"
	for sections, taken := range map[string]bool{
		"listen web\n" + secure + server:                  true,
		"listen web\n bind :80\n" + secure + server:       false,
		backend + " default_backend other\n":              true,
		backend + " use_backend web if { path /a }\n":     false,
		backend + " use_backend %[req.hdr(host),lower]\n": false,
	} {
		b := draft.New(draft.Options{ReadFile: noFile})
		haproxy.Read(b, []draft.Source{{Name: "haproxy.cfg", Data: []byte("defaults\n mode http\n" + sections)}})
		text, _ := b.Text()
		line := 3 + strings.Count(sections[:strings.Index(sections, server)], "\n")
		became, _ := b.LastResult(report.Position{File: "haproxy.cfg", Line: line})
		if (became != report.Left) != taken || strings.Contains(text, "sni_from_host") != taken {
			t.Errorf("the server is %s for\n%s\n%s", became, sections, text)
		}
	}
}

func TestMaxlifeWithoutAUnitIsInSeconds(t *testing.T) {
	file := func(life string) string {
		return httpDefaults + "listen web\n bind :80\n cookie S insert maxlife " + life + "\n server a 10.0.0.1:80 cookie a\n"
	}
	want := []string{`sticky.max_age = "5h0m0s"`}
	checkMeanings(t, []meaning{{file("18000"), want, nil}, {file("300m"), want, nil}})
}

// checkNote requires that the note of a changed line has this text, or that none has it.
func checkNote(t *testing.T, file, text string, want bool) {
	t.Helper()
	r, err := Import([]draft.Source{{Name: "haproxy.cfg", Data: []byte(file)}}, draft.Options{ReadFile: noFile})
	if err != nil {
		t.Fatal(err)
	}
	if got := slices.ContainsFunc(r.Report, func(i report.Item) bool { return i.Became == report.Changed && strings.Contains(i.Note, text) }); got != want {
		t.Errorf("%q is reported: %v, want %v, for\n%s\n%s", text, got, want, file, written(r))
	}
}

func TestTheReportSaysThatClientsLeaveABackup(t *testing.T) {
	const web = httpDefaults + "listen web\n bind :80\n server a 10.0.0.1:80 check cookie a\n server b 10.0.0.2:80 "
	for rest, want := range map[string]bool{
		"backup cookie b\n cookie S insert\n": true,
		"backup\n cookie S insert\n":          false,
		"cookie b\n cookie S insert\n":        false,
		"backup cookie b\n":                   false,
	} {
		checkNote(t, web+rest, "leave this backup", want)
	}
}

func TestTheReportNamesACheckThatHAProxySendsWithoutItsRequest(t *testing.T) {
	for own, want := range map[string]bool{
		"http-check connect port 81":                          true,
		"http-check expect status 204":                        true,
		"http-check disable-on-404":                           false,
		"http-check connect port 81\n http-check send uri /s": false,
		"http-check expect status 204\n option httpchk":       false,
	} {
		file := httpDefaults + " option httpchk GET /d\nlisten web\n bind :80\n" + own + "\n server a 10.0.0.1:80 check\n"
		checkNote(t, file, "sends no request", want)
	}
}

func TestTheReportNamesAnOrderOfStepsThatFailsInHAProxy(t *testing.T) {
	const option, connect, send, expect = " option httpchk\n", " http-check connect\n", " http-check send uri /s\n", " http-check expect status 200\n"
	for _, tc := range []struct {
		defaults, own string
		fails         bool
	}{
		{"", expect + send + option, true},
		{"", connect + expect + send + option, true},
		{"", send + send + option, true},
		{"", send + expect + send + option, true},
		{expect + send + option, "", true},
		{"", send + expect + option, false},
		{"", expect + option, false},
		{"", option + send + expect + connect + send, false},
		{expect + send + option, send, false},
		{expect + send + option, option, false},
	} {
		checkNote(t, httpDefaults+tc.defaults+"listen web\n bind :80\n"+tc.own+" server a 10.0.0.1:80 check\n", "the check fails in HAProxy", tc.fails)
	}
}

func TestACookieWithoutOptionsKeepsClientsSticky(t *testing.T) {
	checkNote(t, httpDefaults+"listen web\n bind :80\n cookie S\n server a 10.0.0.1:80 cookie a\n", "sticky.cookie", true)
}
