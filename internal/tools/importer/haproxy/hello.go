package haproxy

import (
	"cmp"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/tandem-lb/tandem/internal/sys/phrase"
	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
	"github.com/tandem-lb/tandem/internal/tools/importer/report"
)

// coversName reports whether s stands for all names that n stands for. Each is a name, or "**" and a suffix.
func coversName(s, n string) bool {
	suffix, wildcard := strings.CutPrefix(s, "**")
	return s == n || wildcard && strings.HasSuffix(n, suffix)
}

// helloRoutes says where connections go that are forwarded unchanged, by their first bytes.
type helloRoutes struct {
	names      []string
	tls, plain string // pools for all further connections with TLS, and for those without

	// After a line for all but some names, tls has its pool, and only these names reach further lines.
	excepted []string
}

// route sends the connections with a server name to a pool, as far as no earlier line has them. In HAProxy the first
// line decides, and in sni_pools the most specific name.
func (r *helloRoutes) route(f *draft.Block, name, pool string, from report.Position) {
	open := []string{name}
	if r.tls != "" && !slices.ContainsFunc(r.excepted, func(e string) bool { return coversName(e, name) }) {
		open = slices.DeleteFunc(slices.Clone(r.excepted), func(e string) bool { return !coversName(name, e) })
	}
	for _, n := range open {
		if !slices.ContainsFunc(r.names, func(o string) bool { return coversName(o, n) }) {
			r.names = append(r.names, n)
			f.Append("sni_pools", draft.Quote(n+"="+pool), from)
		}
	}
}

// routeExcepted sends the excepted names that no line has taken to a pool.
func (r *helloRoutes) routeExcepted(f *draft.Block, pool string, from report.Position) {
	for _, n := range r.excepted {
		r.route(f, n, pool, from)
	}
	r.excepted = nil
}

// byHello takes over which server name leads to which pool, and where connections without TLS go. pool is the default.
// It returns false if it has removed the frontend, since nothing leads anywhere.
func (b *builder) byHello(p *proxy, f *draft.Block, read reader, pool string) bool {
	read.raw = true
	var r helloRoutes
	rejects := slices.ContainsFunc(p.body, func(d directive) bool {
		name, does, cond := parseAccessLine(d.words)
		return name == "tcp-request content" && does == "reject" && (len(cond) == 0 || slices.ContainsFunc(partsOf(p.body, cond[1:]), func(x part) bool { return helloKind(x) != "" }))
	})
	for _, d := range p.body {
		if w := d.words; w[0] == "use_backend" && len(w) == 2 && !strings.Contains(w[1], "%[") { // this is the frontend's pool
			break
		} else if w[0] == "use_backend" && len(w) > 1 {
			b.helloRoute(&r, f, read, d)
		}
	}
	if len(r.names) == 0 && r.tls+r.plain == "" && (pool != "" || p.hasRoutingLines()) {
		if pool == "" {
			b.Drop(f, "none of its routing lines could be imported")
		}
		return pool != ""
	}
	nowhere := func() string { // its connections are reset, where HAProxy closes them
		name := b.poolName("no-servers")
		b.Table(draft.PoolHead(name), f.From)
		return name
	}
	if slices.ContainsFunc(r.excepted, func(e string) bool { return !slices.Contains(r.names, e) }) {
		if pool == "" {
			r.routeExcepted(f, nowhere(), f.From)
		}
		r.routeExcepted(f, pool, f.From)
	}
	secure, plain := cmp.Or(r.tls, pool), cmp.Or(r.plain, phrase.Either(rejects, "", pool))
	if secure == "" {
		secure = nowhere()
	}
	if plain == "" && len(r.names) == 0 && r.tls != "" {
		plain = nowhere()
	}
	if secure != pool {
		f.SetRequired("pool", draft.Quote(secure), f.From)
	}
	if plain != "" {
		f.SetRequired("plain_pool", draft.Quote(plain), f.From)
	}
	for _, d := range p.body {
		if name, does, cond := parseAccessLine(d.words); name == "tcp-request content" && does == "accept" && len(cond) > 1 {
			for _, x := range partsOf(p.body, cond[1:]) {
				if helloKind(x) != "" { // it only ends the wait for the first bytes
					b.takeACLs(x.definedAt)
				}
			}
		}
		if t, ok := parseDuration(optionOf(d.words, "inspect-delay")); ok && plain != "" {
			putTimeout(f, "frontend.header_timeout", t, d.Position)
			b.amend(d.Position, report.Taken, "frontend.header_timeout: a client that sends nothing goes to plain_pool then")
		}
	}
	return true
}

// helloKind says what a part of a condition tells apart: "tls", "sni" for TLS with any name, "http", or "" for
// anything else.
func helloKind(p part) string {
	w := p.criterion()
	switch text := strings.Replace(strings.Join(w, " "), "req_", "req.", 1); {
	case slices.Contains([]string{"req.ssl_hello_type 1", "req.ssl_hello_type eq 1", "req.ssl_hello_type gt 0", "req.ssl_hello_type ge 1", "req.ssl_hello_type -m found", "req.ssl_ver -m found"}, text),
		strings.HasPrefix(text, "req.ssl_ver ") && fitsAllTLS(w[1:]):
		return "tls"
	case text == "req.ssl_sni -m found":
		return "sni"
	case text == "req.proto_http" || p.name == "HTTP" && len(p.criteria) == 0:
		return "http"
	}
	return ""
}

// fitsAllTLS reports whether patterns for req.ssl_ver fit each version that a ClientHello of TLS names: 3.1 to 3.3.
// TLS 1.3 names 3.3.
func fitsAllTLS(patterns []string) bool {
	fits := func(version float64) bool {
		operator := "eq"
		for _, p := range patterns {
			if slices.Contains([]string{"eq", "ge", "gt", "le", "lt"}, p) {
				operator = p
				continue
			}
			first, last, ranged := strings.Cut(p, ":")
			if !ranged {
				last = first
			}
			from, err := strconv.ParseFloat(cmp.Or(first, "0"), 64)
			to, wrong := strconv.ParseFloat(cmp.Or(last, "255"), 64)
			if err == nil && wrong == nil && map[string]bool{"eq": from <= version && version <= to, "ge": version >= from, "gt": version > from, "le": version <= to, "lt": version < to}[operator] {
				return true
			}
		}
		return false
	}
	return fits(3.1) && fits(3.2) && fits(3.3)
}

// helloRoute takes over one use_backend.
func (b *builder) helloRoute(r *helloRoutes, f *draft.Block, read reader, d directive) {
	w, pool := d.words[2:], b.poolName(d.words[1])
	if strings.Contains(d.words[1], "%[") {
		b.recordWorst(d.Position, report.Left, skippedNote(ruleAction{})+"the pools of sni_pools have fixed names")
		return
	}
	if read.tls {
		b.recordWorst(d.Position, report.Left, skippedNote(ruleAction{})+"a frontend that ends TLS in mode tcp has one pool")
		return
	}
	parts := partsOf(read.body, w[1:])
	if len(parts) == 1 && b.protocolRoute(r, f, d, parts[0], pool) {
		return
	}
	var acls []report.Position
	needsTLS, needsName := false, false
	if w[0] == "if" && !slices.ContainsFunc(parts, part.or) { // a server name implies TLS
		w = []string{"if"}
		for _, p := range parts {
			if kind := helloKind(p); (kind == "tls" || kind == "sni") && !p.negated {
				acls, needsTLS, needsName = append(acls, p.definedAt...), true, needsName || kind == "sni"
			} else {
				w = append(w, p.words...)
			}
		}
	}
	s, more, err := read.step(d.Position, ruleAction{}, w)
	if err != nil {
		b.recordWorst(d.Position, report.Left, skippedNote(ruleAction{})+err.Error())
		return
	}
	names, narrower, ok := serverNames(s.cond)
	allBut := len(s.cond) == 1 && slices.ContainsFunc(s.cond[0].is, match.all) && r.excepted == nil && !needsName
	if allBut {
		names, narrower, ok = serverNames([]conjunction{{is: s.cond[0].except}})
	}
	if !ok {
		b.recordWorst(d.Position, report.Left, skippedNote(ruleAction{})+"connections are routed only by the TLS server name or its end (sni_pools), and by whether they speak TLS (plain_pool)")
		return
	}
	before := *r
	if allBut {
		if r.tls == "" {
			r.tls, r.excepted = pool, names
		}
		if !needsTLS {
			r.plain = cmp.Or(r.plain, pool)
		}
	} else {
		for _, n := range names {
			r.route(f, n, pool, d.Position)
		}
	}
	if len(r.names) == len(before.names) && r.tls == before.tls && r.plain == before.plain {
		b.recordWorst(d.Position, report.Taken, unreachableNote)
	} else {
		b.recordWorst(d.Position, report.Changed, "frontend.sni_pools; names are compared in lower case"+narrower)
	}
	b.takeACLs(append(acls, more...))
}

// protocolRoute takes over a use_backend that only tells TLS from other protocols, and reports whether it is one.
func (b *builder) protocolRoute(r *helloRoutes, f *draft.Block, d directive, p part, pool string) bool {
	kind, negated := helloKind(p), p.negated != (d.words[2] == "unless")
	if kind == "" || kind == "sni" || kind == "http" && negated {
		return false
	}
	to, v := &r.plain, lineResult{report.Taken, "frontend.plain_pool"}
	if kind == "http" {
		v = lineResult{report.Changed, "frontend.plain_pool, for all connections without TLS, and not only for HTTP"}
	} else if !negated {
		to, v.note = &r.tls, "frontend.pool; connections without TLS go to plain_pool"
	}
	if *to == "" {
		*to = pool
	} else if to == &r.tls && r.excepted != nil {
		r.routeExcepted(f, pool, d.Position)
		v.note = "frontend.sni_pools"
	} else {
		v = lineResult{report.Taken, unreachableNote}
	}
	b.recordWorst(d.Position, v.became, v.note)
	b.takeACLs(p.definedAt)
	return true
}

// serverNames returns the names of conditions that check nothing else. narrower says which names no longer match.
func serverNames(cond []conjunction) (names []string, narrower string, ok bool) {
	for _, c := range cond {
		for _, m := range c.is {
			if len(c.except) > 0 || !m.equals(match{hosts: m.hosts}) || len(m.hosts) == 0 {
				return nil, "", false
			}
			for _, t := range m.hosts {
				text := t.text
				if t.kind == textRegex { // -m sub and -m dom look for a text anywhere in the name
					inner := strings.TrimSuffix(strings.TrimPrefix(text, `(?:^|[./?:])`), `(?:[./?:]|$)`)
					if text = strings.ReplaceAll(inner, `\.`, "."); regexp.QuoteMeta(text) != inner || !strings.Contains(strings.Trim(text, "."), ".") {
						return nil, "", false
					}
				}
				dotted := strings.HasPrefix(text, ".")
				switch {
				case t.kind == textIs:
					names = append(names, text)
					continue
				case t.kind == textBegins || strings.HasSuffix(text, "."):
					return nil, "", false
				case dotted:
					names = append(names, "**"+text)
				default:
					names = append(names, text, "**."+text)
				}
				if !dotted || t.kind == textRegex {
					narrower = "; only names that end with these whole labels match"
				}
			}
		}
	}
	return names, narrower, len(names) > 0
}
