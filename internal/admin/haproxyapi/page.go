package haproxyapi

import (
	"bytes"
	"context"
	"crypto/subtle"
	"html/template"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/lbcore/password"
)

// Page serves the statistics page at every path. Like HAProxy, it serves the CSV where the URL contains ";csv".
type Page struct {
	API     *API
	Metrics http.Handler  // replaces HAProxy's Prometheus exporter; nil: the page is served instead
	Secret  func() string // the value that settings.StatsHeader must have

	once    sync.Once
	checker *password.Checker
}

// Serve serves the page on l until ctx ends.
func (p *Page) Serve(ctx context.Context, l net.Listener) error {
	s := &http.Server{Handler: p, ReadHeaderTimeout: 5 * time.Second, ReadTimeout: 30 * time.Second, WriteTimeout: 30 * time.Second, IdleTimeout: time.Minute, MaxHeaderBytes: 64 << 10}
	stop := context.AfterFunc(ctx, func() { s.Close() })
	defer stop()
	if err := s.Serve(l); ctx.Err() == nil {
		return err
	}
	return nil
}

func (p *Page) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Cache-Control", "no-cache")
	h.Set("X-Content-Type-Options", "nosniff")
	secret, metrics := strings.CutSuffix(r.Header.Get(settings.StatsHeader), settings.MetricsMark)
	switch {
	case subtle.ConstantTimeCompare([]byte(secret), []byte(p.Secret())) != 1:
		http.Error(w, "Only Tandem's own frontends may use this address.", http.StatusForbidden)
		return
	case metrics && p.Metrics != nil:
		p.Metrics.ServeHTTP(w, r)
		return
	}
	verdict := password.Right
	if users := p.API.Users(); len(users) > 0 {
		verdict = p.checkPassword(r, users)
	}
	admin := verdict == password.Right && p.isAdmin(r)
	if r.Method == http.MethodPost && verdict == password.Right && !admin && len(p.API.Users()) == 0 && len(p.admins()) > 0 {
		verdict = password.Wrong // the page is open, but commands are not
	}
	switch {
	case verdict == password.Busy:
		h.Set("Retry-After", "1")
		http.Error(w, "Too many passwords are waiting to be checked.", http.StatusServiceUnavailable)
		return
	case verdict != password.Right:
		h.Set("WWW-Authenticate", `Basic realm="HAProxy Statistics"`) // browsers store passwords under this name
		http.Error(w, "A user and a password are needed to see the statistics.", http.StatusUnauthorized)
		return
	case r.Method == http.MethodPost:
		result := "DENY"
		if admin && new(http.CrossOriginProtection).Check(r) == nil { // a browser sends the password with any site's form
			result = p.act(w, r)
		}
		h.Set("Location", here(r)+";st="+result)
		w.WriteHeader(http.StatusSeeOther)
		return
	case r.Method != http.MethodGet && r.Method != http.MethodHead:
		h.Set("Allow", "GET, HEAD")
		http.Error(w, "Only GET is allowed here. To change a backend, use 'tandem drain', 'maint', 'ready' or 'weight'.", http.StatusMethodNotAllowed)
		return
	}
	s := p.API.Status()
	if len(p.API.Users()) == 0 && !admin { // anybody may be reading
		s = withoutCheckOutput(s)
	}
	if strings.Contains(r.URL.RequestURI(), ";csv") {
		h.Set("Content-Type", "text/plain; charset=utf-8")
		_, _ = w.Write([]byte(Stat(Rows(s)))) // an error means that the client hung up
		return
	}
	var out bytes.Buffer
	if err := page.Execute(&out, struct {
		status.Status
		Rows         []Row
		Here, Result string
		Admin        bool
		Process      Row
	}{s, Rows(s), here(r), lastResult(r), admin || len(p.admins()) > 0 && len(p.API.Users()) == 0, Process(s)}); err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	h.Set("Content-Type", "text/html; charset=utf-8")
	h.Set("Content-Security-Policy", "default-src 'none'; style-src 'unsafe-inline'")
	if len(p.admins()) > 0 {
		h.Set("X-Frame-Options", "SAMEORIGIN") // so that no other site can have its buttons pressed
	}
	_, _ = w.Write(out.Bytes())
}

// here returns the page's own address. A rule may lead here by path and query, so a link must keep both.
func here(r *http.Request) string {
	uri, _, _ := strings.Cut(r.URL.RequestURI(), ";st=")
	return "/" + strings.TrimLeft(uri, "/") // "//" would lead to another host
}

// checkPassword checks the request's user and password, with at most a quarter of a processor.
func (p *Page) checkPassword(r *http.Request, all []settings.User) password.Verdict {
	name, word, ok := r.BasicAuth()
	if !ok {
		return password.Wrong
	}
	users := password.NewUsers(func(yield func(string, string) bool) {
		for _, u := range all {
			if !yield(u.Name, u.Hash) {
				return
			}
		}
	})
	p.once.Do(func() { p.checker = password.NewChecker(0.25) })
	return p.checker.Check(r.Context(), users, netip.Addr{}, name, word) // all requests come from the proxy
}

var page = template.Must(template.New("page").Parse(`<!doctype html>
<html lang="en"><meta charset="utf-8"><meta http-equiv="refresh" content="10"><meta name="viewport" content="width=device-width">
<title>Statistics of {{.Node}}</title>
<style>
:root { color-scheme: light dark } body { font: 14px system-ui, sans-serif; margin: 1.5rem }
table { border-collapse: collapse } th, td { padding: .25rem .7rem; text-align: right } th { font-weight: 600 }
td:nth-child(-n+3), th:nth-child(-n+3) { text-align: left } tr { border-bottom: 1px solid #8884 }
.DOWN { color: #d33; font-weight: 600 } .MAINT, .DRAIN { color: #b80 }
</style>
<h1>Statistics of {{.Node}}</h1>
<p>Tandem stands in for HAProxy version {{.Process.Version}}, and has been up for {{.Process.Uptime}}.</p>
<p>The same as text: <a href="{{.Here}};csv">CSV</a>.</p>
{{with .Result}}<p role="status"><b>{{.}}</b></p>{{end}}
<table><tr><th>Proxy<th>Server<th>State<th>Weight<th>Now<th>Requests<th>Bytes in<th>Bytes out<th>Errors<th>Down for (s)<th>Last check{{if .Admin}}<th>Set to{{end}}</tr>
{{range .Rows}}<tr><td>{{.pxname}}<td>{{.svname}}<td class="{{.status}}">{{.status}}<td>{{.weight}}<td>{{.scur}}<td>{{.req_tot}}<td>{{.bin}}<td>{{.bout}}<td>{{.eresp}}<td>{{.downtime}}<td>{{.last_chk}}
{{- if and $.Admin (eq .type "2")}}<td><form method="post" action="{{$.Here}}"><input type="hidden" name="b" value="{{.pxname}}"><input type="hidden" name="s" value="{{.svname}}">
<button name="action" value="ready">ready</button> <button name="action" value="drain">drain</button> <button name="action" value="maint">maint</button></form>{{end}}</tr>
{{end}}</table></html>
`))

// withoutCheckOutput returns s without what backends and programs have answered to checks.
func withoutCheckOutput(s status.Status) status.Status {
	s.Pools = slices.Clone(s.Pools)
	for i := range s.Pools {
		backends := slices.Clone(s.Pools[i].Backends)
		for j := range backends {
			backends[j].Reason = backends[j].ReasonSummary()
		}
		s.Pools[i].Backends = backends
	}
	return s
}
