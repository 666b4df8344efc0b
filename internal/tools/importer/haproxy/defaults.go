package haproxy

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
	"github.com/tandem-lb/tandem/internal/tools/importer/report"
)

// HAProxy and Tandem differ where a file says nothing. The import writes the key that restores HAProxy's behaviour. If
// there is none, or if it would open a hole, the report says what differs.

// restoreFrontend writes these keys for a frontend for HTTP. tables are its rules and filters.
func (b *builder) restoreFrontend(p *proxy, f *draft.Block, tables []*draft.Block) {
	from := p.from.Position
	sections := append(b.backendsOf(p), p)
	if !f.Has("forwarded") && !slices.ContainsFunc(sections, (*proxy).sendsForwarded) {
		f.Set("forwarded", draft.Quote("none"), from)
	}
	f.Set("min_rate", "0", from)
	if b.maxFields.Key != "" {
		f.Lines = append(f.Lines, b.maxFields)
	}
	if _, _, set := p.timeoutOf("client-fin"); !set { // HAProxy waits for the server, unless it is told to abort
		var longest time.Duration
		for _, to := range sections {
			if t, _, set := to.timeoutOf("server"); set && !to.enabled("abortonclose") {
				longest = max(longest, t)
			}
		}
		if longest > 0 {
			putTimeout(f, "frontend.half_close_timeout", longest, from)
		}
	}
	switch {
	case !slices.ContainsFunc(tables, func(x *draft.Block) bool { return x.Head == draft.RuleHead && usesPath(x) }):
	case !protectsPaths(tables) && !p.decodesPaths():
		f.Set("raw_paths", "true", from)
	default:
		b.guarded[p] = true
	}
	p.coversPaths = slices.ContainsFunc(tables, func(x *draft.Block) bool {
		protects := x.Protects() || slices.ContainsFunc([]string{"auth", "allow", "deny_files", "source_rate", "max_body_bytes"}, x.Has) || turnsAway(x)
		byPath := x.Has("path") || x.Has("path_prefix") || x.Has("path_regex")
		return protects && byPath && (x.Head == draft.FilterHead || !f.Has("raw_paths"))
	})
}

// sendsForwarded reports whether a section sets one of the headers X-Forwarded-*.
func (p *proxy) sendsForwarded() bool {
	return p.addsForwardedFor() || slices.ContainsFunc(p.body, func(d directive) bool {
		w := d.words
		return len(w) > 2 && w[0] == "http-request" && w[1] != "del-header" && strings.HasPrefix(strings.ToLower(w[2]), "x-forwarded-")
	})
}

// addsForwardedFor reports whether a section has option forwardfor for X-Forwarded-For.
func (p *proxy) addsForwardedFor() bool {
	return slices.ContainsFunc(p.body, func(d directive) bool {
		w := d.words
		return len(w) > 1 && w[0] == "option" && w[1] == "forwardfor" && (!slices.Contains(w, "header") || strings.EqualFold(optionOf(w, "header"), "x-forwarded-for"))
	})
}

// decodesPaths reports whether a section looks at paths in another form than the client's.
func (p *proxy) decodesPaths() bool {
	return slices.ContainsFunc(p.body, func(d directive) bool {
		return strings.Contains(d.Text, "url_dec") || slices.Contains(d.words, "normalize-uri")
	})
}

// usesPath reports whether a rule compares the path, rewrites it, or puts it into a redirect.
func usesPath(b *draft.Block) bool {
	return readsPath(b) || b.Has("rewrite") || strings.Contains(b.Value("redirect"), "{path}")
}

func readsPath(b *draft.Block) bool {
	return slices.ContainsFunc(b.Lines, func(l draft.Line) bool {
		return strings.HasPrefix(strings.TrimPrefix(l.Key, "not_"), "path")
	})
}

// turnsAway reports whether the block is a rule that redirects clients because of who they are. Package route takes that for
// a protection.
func turnsAway(b *draft.Block) bool {
	return b.Has("redirect") && slices.ContainsFunc(b.Lines, func(l draft.Line) bool {
		return l.Key == "not_header" || strings.HasPrefix(l.Key, "not_client_") || strings.HasPrefix(strings.TrimPrefix(l.Key, "not_"), "source")
	})
}

// protectsPaths reports whether it may depend on the path that a rule refuses a request or asks for a password: the rule
// or one before it looks at the path. HAProxy lets another spelling of the path get round that.
func protectsPaths(tables []*draft.Block) bool {
	byPath := false
	for _, x := range tables {
		if x.Head != draft.RuleHead {
			continue
		}
		byPath = byPath || readsPath(x)
		noBackend := x.Value("status") == "503" && !readsPath(x)
		if byPath && !noBackend && x.Protects() && x.Value("pool") != draft.Quote("@stats") {
			return true
		}
	}
	return false
}

// restoreRetries makes a pool retry as HAProxy does: three times, and after a second at the latest if no other server is
// left.
func (p *proxy) restoreRetries() {
	if len(p.servers) == 0 {
		return
	}
	if !p.pool.Has("retries") {
		p.pool.Set("retries", "3", p.from.Position)
	}
	if connect, _, _ := p.timeoutOf("connect"); p.pool.Value("retries") != "0" {
		p.pool.Set("retry_delay", quoteDuration(min(connect, time.Second)), p.from.Position)
	}
}

// isForwardProxy reports whether the servers of a section seem to be forward proxies.
func (p *proxy) isForwardProxy() bool {
	return !p.tcp && (p.enabled("http_proxy") || slices.ContainsFunc(p.body, func(d directive) bool {
		return d.words[0] == "server" && len(d.words) > 2 && (strings.HasSuffix(d.words[2], ":3128") || strings.Contains(strings.ToLower(p.from.name+d.Text), "squid"))
	}))
}

// noteDefaults reports what differs for single sections although no line says so.
func (b *builder) noteDefaults() {
	for _, p := range b.proxies {
		if became, _ := b.LastResult(p.from.Position); became == report.Left {
			continue
		}
		if b.guarded[p] {
			b.AddDifference(p.from.Position, `rules compare decoded paths, and a path that servers read in different ways ("//", "/../", ";", %2F) may get 400, since it could get round a refusal or a password; raw_paths = true compares as HAProxy does`)
		}
		if p.coversPaths {
			b.AddDifference(p.from.Position, "a refusal, a password or a limit for a path also covers that path in other letter case, with or without a final slash, and after a rewrite, since many apps take these for the same page")
		}
		if p.isForwardProxy() {
			b.AddDifference(p.from.Position, `its servers seem to be forward proxies, which Tandem serves only with mode = "tcp": CONNECT gets 501, and a request for a whole URL arrives with its path alone`)
		}
	}
}

// keepStatusPrivate keeps Tandem's own status page, which HAProxy does not have, from showing more than HAProxy did.
func (b *builder) keepStatusPrivate() {
	if len(b.proxies) == 0 {
		return
	}
	at := "127.0.0.1" + statusPort
	for port := 1937; b.listensAt(at[strings.IndexByte(at, ':'):]); port++ {
		at = "127.0.0.1:" + strconv.Itoa(port)
	}
	note := fmt.Sprintf("Tandem's own status page, which shows the backends without a password, is for this host alone, at %s", at)
	if b.userSets {
		at, note = "off", "Tandem's own status page is off, since it shows the backends without the password of your statistics"
	}
	b.Table("[control]", report.Position{}).Set("status", draft.Quote(at), report.Position{})
	b.Remark(note + ": see status in [control]")
}

// listensAt reports whether a frontend has this port, which is written with its colon.
func (b *builder) listensAt(port string) bool {
	return slices.ContainsFunc(b.Blocks, func(x *draft.Block) bool {
		return x.Head == "[[frontend]]" && strings.HasSuffix(x.Value("listen"), port+`"`)
	})
}

// generalDifferences hold for every frontend for HTTP.
var generalDifferences = []string{
	"Tandem removes X-Forwarded-*, Forwarded, Proxy, and X-Real-IP and the like from the requests of clients, and HAProxy passes them on. If other proxies are in front, such as a CDN or a balancer that terminates TLS, name their networks in trusted of each frontend: otherwise apps do not learn the client's address, nor that it used https. Lists of addresses then apply to the visitors, so move a list that admits only those proxies from allow or allow_files to the frontend's connect_from or connect_from_files. Where X-Forwarded-For is sent, -Proto and -Port are sent, too",
	`Tandem answers CONNECT with 501, and sends "GET http://host/path" on as "GET /path". It answers 400 to a request with bare line feeds, or with "\" or "%00" in its path. If no server accepts the connection, the status is 502 or 504, not 503`,
}

// noteGeneral reports these, and what holds for all servers with TLS.
func (b *builder) noteGeneral() {
	if b.serversUseTLS {
		b.Remark(olderServersNote)
	}
	http := func(x *draft.Block) bool { return x.Head == "[[frontend]]" && x.Value("mode") == "" }
	if len(b.all) == 0 || !slices.ContainsFunc(b.Blocks, http) {
		return
	}
	for _, note := range generalDifferences {
		b.Remark(note)
	}
}
