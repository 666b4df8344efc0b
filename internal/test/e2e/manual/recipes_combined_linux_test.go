package manual

import (
	"crypto/sha256"
	"crypto/x509"
	_ "embed"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/tandem-lb/tandem/internal/test/doctest"
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

// webRecipes are in the order that docs/recipes/README.md demands for their rules. The recipe for HTTPS gives only its redirect,
// since the browser must know the site's key.
var webRecipes = []string{
	"sign-in", "maintenance", "canary", "hosts",
	"client-certificates", "password", "headers", "cors", "sticky", "rate-limits", "api-keys", "websockets", "pauses",
}

//go:embed testdata/visit.js
var visitScript string

func TestOneSiteCombinesAllWebRecipes(t *testing.T) {
	r := newReader(t, "client-certificates")
	r.newPair()
	r.signInService()
	r.makeCertificates()
	r.turnTo("maintenance")
	r.beside["sorry.html"] = r.block("<!doctype")
	r.file = r.combinedFile()
	r.apply()
	if out := r.Run("lb1", "check", recipeDir+"/tandem.toml"); strings.Contains(strings.ToLower(out), "warning") {
		t.Errorf("tandem check warns:\n%s", out)
	}
	r.untilAllBackendsAreUp()

	browsers := r.browsersByProtocol()
	visit := func(when, frameOptions string) {
		t.Helper()
		r.combinedSiteRefusesCurl()
		for protocol, b := range browsers {
			want := []string{
				"protocol: " + protocol,
				"without a session: opaqueredirect",
				"callback: the sign-in service",
				"without a password: 401 401 401",
				"the app is told: X-Auth-Request-User: ann, X-Forwarded-Proto: https, X-Real-Ip: 192.168.42.100",
				"with a password: 200",
				"response headers: " + frameOptions + " null",
				"cached: max-age=86400 null",
				"api: web3",
				"without CORS: refused",
				"without a certificate: refused",
				"backends so far: 1",
				"logins: limited",
				"one key: limited",
				"WebSocket: hello",
				"event: 1",
			}
			if got := r.inBrowser(b, "visit()"); got != strings.Join(want, "\n") {
				t.Errorf("%s, %s:\n%s\n\nwant:\n%s", when, protocol, got, strings.Join(want, "\n"))
			}
		}
	}
	visit("at first", "DENY")

	r.file = strings.Replace(r.file, "X-Frame-Options: DENY", "X-Frame-Options: SAMEORIGIN", 1)
	r.apply()
	r.untilAllBackendsAreUp()
	visit("after a reload", "SAMEORIGIN")

	active := r.UntilOwnedBy("")
	r.Power(active, false)
	r.UntilOwnedBy(rig.Other(active))
	visit("after a failover", "SAMEORIGIN")

	// The first command alone must not send the visitors of web to the canary.
	const visitors = "client$ curl -s 'https://www.example.com/?[1-30]' | grep -c 'back soon'"
	r.Run(rig.Other(active), "maint", "web")
	r.expect(visitors+" | awk '{ print ($1 > 15) }'", "1")
	r.Run(rig.Other(active), "maint", "canary")
	r.expect(visitors, "30")
	r.expect("web3$ curl -s https://www.example.com/", "web…")
	for protocol, b := range browsers {
		if got := r.inBrowser(b, "maintenancePage()"); !strings.HasPrefix(got, "503 ") || !strings.Contains(got, "back soon") {
			t.Errorf("in maintenance, %s: %s", protocol, got)
		}
	}
}

// turnTo makes another recipe the reader's page.
func (r *reader) turnTo(name string) {
	var err error
	r.page, err = doctest.Read("../../../../docs/recipes/" + name + ".md")
	r.Must(err)
}

// tablesOf returns the tables in a recipe's file, each as its lines without those that are only comments.
func (r *reader) tablesOf(name string) (tables [][]string) {
	r.turnTo(name)
	for line := range strings.Lines(r.block("[cluster]")) {
		switch line = strings.TrimSpace(line); {
		case strings.HasPrefix(line, "["):
			tables = append(tables, []string{line})
		case line != "" && line[0] != '#':
			tables[len(tables)-1] = append(tables[len(tables)-1], line)
		}
	}
	return tables
}

// combinedFile follows "Combine recipes" in docs/recipes/README.md. Only app.example.com needs a sign-in, and web3 is the
// operator's own machine.
func (r *reader) combinedFile() string {
	keys := map[string]map[string]string{} // lines by table and key
	var entries []string                   // lines of rules and filters
	for _, name := range webRecipes {
		for _, table := range r.tablesOf(name) {
			header, text := table[0], strings.Join(table, "\n")
			switch {
			case !strings.HasPrefix(header, "[[frontend."):
				if keys[header] == nil {
					keys[header] = map[string]string{}
				}
				for _, line := range table[1:] {
					keys[header][strings.Fields(line)[0]] = line
				}
			case name == "sign-in" && header == "[[frontend.filter]]":
				entries = append(entries, text, `host = ["app.example.com"]`)
			case name == "maintenance" || name == "canary":
				entries = append(entries, strings.Replace(text, "192.168.42.100/", "192.168.42.23/", 1), `host = ["www.example.com"]`)
			case name == "hosts": // the split has replaced the rule for www, which now serves the two further hosts
				entries = append(entries, strings.NewReplacer(`["www.example.com"]`, `["app.example.com", "admin.example.com"]`, "http://", "https://").Replace(text))
			default:
				entries = append(entries, text)
			}
		}
	}
	frontend := keys["[[frontend]]"]
	frontend["listen"], frontend["http3"] = `listen = ":443"`, "http3 = true"
	delete(frontend, "pool")
	delete(keys["[pool.web]"], "sticky") // the recipe for sticky sessions has it as a table

	var file []string
	add := func(header string) {
		file = append(append(file, header), slices.Sorted(maps.Values(keys[header]))...)
		delete(keys, header)
	}
	add("[cluster]")
	add("[[vip]]")
	https := r.tablesOf("https")
	file = append(file, https[slices.IndexFunc(https, func(t []string) bool { return t[0] == "[[frontend]]" })]...)
	add("[[frontend]]")
	add("[frontend.tls]")
	file = append(file, entries...)
	add("[pool.web]")
	for _, header := range slices.Sorted(maps.Keys(keys)) {
		add(header)
	}
	return strings.Join(file, "\n") + "\n"
}

func (r *reader) untilAllBackendsAreUp() {
	r.T.Helper()
	for _, lb := range rig.Balancers {
		r.Until("all backends are up on "+lb, func() (bool, string) {
			st, err := r.Status(lb)
			up := 0
			for _, p := range st.Pools {
				for _, b := range p.Backends {
					if b.State == "up" {
						up++
					}
				}
			}
			return up == len(regexp.MustCompile(`:(3000|4180)"`).FindAllString(r.file, -1)), fmt.Sprint(st.Pools, err)
		})
	}
}

// combinedSiteRefusesCurl checks what a page in a browser cannot see or do.
func (r *reader) combinedSiteRefusesCurl() {
	r.T.Helper()
	const status = `client$ curl -s -o /dev/null -w '%{http_code} %{redirect_url}' `
	r.expect(status+"-H 'X-Forwarded-Proto: https' http://www.example.com/admin", "301 https://www.example.com/admin")
	r.expect(status+"https://example.com/a", "301 https://www.example.com/a")
	r.expect(status+"https://other.example.com/", "404")
	r.expect(status+"-H 'Host: admin.example.com' https://www.example.com/", "421")
	r.expect("client$ curl -s --cert ann.pem --key ann.key https://admin.example.com/headers | grep X-Client", "X-Client-Subject: CN=ann,O=Example")
	r.expect("client$ curl -s -H 'X-Canary: yes' 'https://www.example.com/?[1-5]' | uniq", "web3")
}

// browsersByProtocol starts a browser for each version of HTTP. Each shows a page of app.example.com and has signed in.
func (r *reader) browsersByProtocol() map[string]*rig.Browser {
	block, _ := pem.Decode([]byte(r.beside["example.com.pem"]))
	certificate, err := x509.ParseCertificate(block.Bytes)
	r.Must(err)
	pin := sha256.Sum256(certificate.RawSubjectPublicKeyInfo)
	browsers := map[string]*rig.Browser{}
	for protocol, flags := range map[string][]chromedp.ExecAllocatorOption{
		"http/1.1": {chromedp.Flag("disable-quic", true), chromedp.Flag("disable-http2", true)},
		"h2":       {chromedp.Flag("disable-quic", true)},
		"h3":       {chromedp.Flag("origin-to-force-quic-on", "app.example.com:443,www.example.com:443,api.example.com:443,admin.example.com:443")},
	} {
		b := r.NewBrowser("about:blank", append(flags,
			chromedp.Flag("no-proxy-server", true),
			chromedp.Flag("host-resolver-rules", fmt.Sprintf("MAP *.example.com %s, MAP * ~NOTFOUND", rig.VIP)),
			chromedp.Flag("ignore-certificate-errors-spki-list", base64.StdEncoding.EncodeToString(pin[:])))...)
		r.Until("the browser shows the site over "+protocol, func() (bool, string) {
			if err := chromedp.Do(b.Ctx, chromedp.Navigate("https://app.example.com/oauth2/start")); err != nil {
				return false, err.Error()
			}
			text := b.Reads("body")
			return strings.Contains(text, "the sign-in service"), text
		})
		b.HasText(visitScript + `; document.cookie = "session=ann; path=/"`)
		browsers[protocol] = b
	}
	return browsers
}

// inBrowser returns the result of a call of a function in visit.js. The call is repeated only if it throws, which it does
// when a connection is lost, so a wrong response is never tried again.
func (r *reader) inBrowser(b *rig.Browser, call string) (result string) {
	r.T.Helper()
	r.Until("the browser finishes "+call, func() (bool, string) {
		result = b.HasText("poll(() => " + call + ")")
		return !strings.HasPrefix(result, "not yet"), result
	})
	return result
}
