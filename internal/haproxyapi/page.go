package haproxyapi

import (
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"html/template"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/internal/settings"
	"github.com/tandem-lb/tandem/internal/status"
	"github.com/tandem-lb/tandem/lbcore/password"
)

// Page serves the statistics page at every path. Like HAProxy, it serves the CSV where the URL contains ";csv".
type Page struct {
	API     *API
	Metrics http.Handler  // replaces HAProxy's Prometheus exporter; nil: the page is served instead
	Secret  func() string // the value that settings.StatsHeader must have

	mu   sync.Mutex // held during a password check, which keeps a processor busy: one check at a time
	good [sha256.Size]byte
}

// Serve serves the page on l until ctx ends.
func (p *Page) Serve(ctx context.Context, l net.Listener) error {
	s := &http.Server{Handler: p, ReadHeaderTimeout: 5 * time.Second, WriteTimeout: 30 * time.Second, IdleTimeout: time.Minute, MaxHeaderBytes: 64 << 10}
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
		http.Error(w, "This address is asked by Tandem's own frontends alone.", http.StatusForbidden)
		return
	case metrics && p.Metrics != nil:
		p.Metrics.ServeHTTP(w, r)
		return
	case !p.allowed(r):
		h.Set("WWW-Authenticate", `Basic realm="HAProxy Statistics"`) // browsers store passwords under this name
		http.Error(w, "A user and a password are needed to see the statistics.", http.StatusUnauthorized)
		return
	case r.Method == http.MethodPost: // an order: answer as HAProxy does where the page is read-only
		h.Set("Location", here(r)+";st=DENY")
		w.WriteHeader(http.StatusSeeOther)
		return
	case r.Method != http.MethodGet && r.Method != http.MethodHead:
		h.Set("Allow", "GET, HEAD")
		http.Error(w, "Only GET is known here. Orders are given by 'tandem drain' and 'tandem backend'.", http.StatusMethodNotAllowed)
		return
	}
	s := p.API.Status()
	if strings.Contains(r.URL.RequestURI(), ";csv") {
		h.Set("Content-Type", "text/plain; charset=utf-8")
		_, _ = w.Write([]byte(Stat(Rows(s)))) // an error means that the client hung up
		return
	}
	var out bytes.Buffer
	if err := page.Execute(&out, struct {
		status.Status
		Rows []Row
		Here string
	}{s, Rows(s), here(r)}); err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	h.Set("Content-Type", "text/html; charset=utf-8")
	h.Set("Content-Security-Policy", "default-src 'none'; style-src 'unsafe-inline'")
	_, _ = w.Write(out.Bytes())
}

// here returns the page's own address. A rule may lead here by path and query, so a link must keep both.
func here(r *http.Request) string {
	return "/" + strings.TrimLeft(r.URL.RequestURI(), "/") // "//" would lead to another host
}

// allowed checks user and password. It remembers a correct pair, since a check is slow on purpose.
func (p *Page) allowed(r *http.Request) bool {
	users := p.API.Users()
	if len(users) == 0 {
		return true
	}
	name, word, ok := r.BasicAuth()
	if !ok {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, u := range users {
		if u.Name != name {
			continue
		}
		sum := sha256.Sum256([]byte(u.Name + "\x00" + u.Hash + "\x00" + word))
		if sum == p.good {
			return true
		}
		if r.Context().Err() == nil && password.Fits(u.Hash, word) {
			p.good = sum
			return true
		}
	}
	return false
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
<p>The same as text: <a href="{{.Here}};csv">CSV</a>.</p>
<table><tr><th>Proxy<th>Server<th>State<th>Weight<th>Now<th>Requests<th>Bytes in<th>Bytes out<th>Errors<th>Down for (s)<th>Last check</tr>
{{range .Rows}}<tr><td>{{.pxname}}<td>{{.svname}}<td class="{{.status}}">{{.status}}<td>{{.weight}}<td>{{.scur}}<td>{{.req_tot}}<td>{{.bin}}<td>{{.bout}}<td>{{.eresp}}<td>{{.downtime}}<td>{{.last_chk}}</tr>
{{end}}</table></html>
`))
