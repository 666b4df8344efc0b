package haproxy

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/sys/lazyregexp"
	"github.com/tandem-lb/tandem/internal/sys/phrase"
	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
	"github.com/tandem-lb/tandem/internal/tools/importer/report"
)

// clientHeader is the header from which a section takes the client's address, for requests from some networks.
type clientHeader struct {
	name    string
	trusted sourceSet
	from    report.Position

	// early holds the limits from the lines before set-src. These lines test the connection's own address, not the header's.
	early limits
}

// addressHeader matches a fetch of the last address in a header.
var addressHeader = lazyregexp.New(`^(?:req\.)?hdr(?:_ip)?\(([A-Za-z0-9-]+)(?:,-1)?\)$`)

// findClientHeader takes over http-request set-src. It removes the line from the section, since Tandem's conditions see
// that address anyway, and the lines that become connect_from.
func (b *builder) findClientHeader(p *proxy) {
	sets := func(d directive) bool {
		return len(d.words) > 2 && d.words[0] == "http-request" && d.words[1] == "set-src"
	}
	i := slices.IndexFunc(p.body, sets)
	if i < 0 || p.tcp {
		return
	}
	d := p.body[i]
	c, acls, err := p.clientHeader(d, slices.ContainsFunc(p.body[i+1:], sets))
	if err == nil {
		c.early, err = b.connectionLimits(p, i)
	}
	if err != nil {
		b.amend(d.Position, report.Left, "the client's address stays that of the connection: "+err.Error())
		return
	}
	if slices.ContainsFunc(p.body[:i], func(o directive) bool { return optionOf(o.words, "http-request") == "allow" }) {
		b.LosePart(d.Position, "it also applies to the requests that an earlier line allows")
	}
	for n, o := range slices.Backward(p.body) {
		_, early := c.early.results[o.Position]
		if early {
			b.amend(o.Position, phrase.Either(refuses(o.words), report.Changed, report.Taken), phrase.Either(refuses(o.words), connectFromNote, ""))
		}
		if n == i || early && o.words[0] != "acl" {
			p.removeLine(n)
		}
	}
	became, note := report.Taken, "frontend.trusted and trusted_header"
	if only := c.early.admitted; slices.Equal(c.trusted.networks, everywhere) {
		if only.empty() || !fitsTrusted(only) {
			became = report.Changed
			note += "; as in HAProxy, any client can claim any address: it is safer to list the networks of the proxies in front"
		} else {
			c.trusted = only
		}
	}
	p.client = &c
	b.takeACLs(acls)
	b.amend(d.Position, became, note)
}

const connectFromNote = "frontend.connect_from; a refused client gets 403, or a reset if it speaks TLS"

func (p *proxy) removeLine(i int) {
	p.removed = append(p.removed, p.body[i])
	if p.body = slices.Delete(p.body, i, i+1); i < p.own {
		p.own--
	}
}

func fitsTrusted(s sourceSet) bool {
	return len(s.networks) <= draft.ClampNumber("frontend.trusted", len(s.networks))
}

func (p *proxy) clientHeader(d directive, again bool) (c clientHeader, acls []report.Position, err error) {
	m := addressHeader().FindStringSubmatch(d.words[2])
	switch {
	case m == nil:
		return c, nil, fmt.Errorf("trusted_header takes the last address of a header, and not %s", d.words[2])
	case again || len(p.binds()) == 0:
		return c, nil, fmt.Errorf("a frontend has one trusted_header, for all of its pools")
	}
	var cond []string
	for _, x := range partsOf(p.body, d.words[min(4, len(d.words)):]) {
		if w := x.criterion(); len(w) == 3 && strings.EqualFold(strings.TrimPrefix(w[0], "req."), "hdr("+m[1]+")") && w[2] == "found" && !x.negated && d.words[3] == "if" {
			acls = append(acls, x.definedAt...) // without the header the address stays anyway
			continue
		}
		cond = append(cond, x.words...)
	}
	if len(cond) > 0 {
		cond = append([]string{d.words[3]}, cond...)
	}
	alone := &proxy{patterns: p.patterns, body: slices.DeleteFunc(slices.Clone(p.body), func(o directive) bool { return o.words[0] != "acl" })}
	trusted, negated, more, ok := alone.sources(cond, false)
	if negated {
		trusted = sourceSet{}
		trusted.networks, _, ok = alone.networks(cond, false)
	}
	if !ok || !fitsTrusted(trusted) {
		return c, nil, fmt.Errorf("trusted is a list of up to %d networks, and its condition is not", draft.ClampNumber("frontend.trusted", 1<<30))
	}
	if o, is := (reader{body: p.body, at: d.Position}).rewritten(sample{fetch: "hdr", arg: m[1]}); is {
		return c, nil, fmt.Errorf("line %d modifies that header, and trusted_header reads it as it came", o.Line)
	}
	return clientHeader{name: m[1], trusted: trusted, from: d.Position}, append(acls, more...), nil
}

// connectionLimits reads the lines that look at the address of the connection, before the line with that index replaces it.
// All that they may do is to admit only some networks.
func (b *builder) connectionLimits(p *proxy, setSrc int) (limits, error) {
	alone := &proxy{from: p.from, patterns: p.patterns}
	var readers []directive
	for i, d := range p.body {
		early := d.words[0] == "tcp-request" || d.words[0] == "http-request" && i < setSrc
		reads := early && p.readsSource(d) && !slices.Contains(d.words, "expect-proxy")
		if reads {
			readers = append(readers, d)
		}
		_, does, cond := parseAccessLine(d.words)
		decides := does == "accept" || does == "allow" || does == "reject" && len(cond) == 0
		if reads || early && decides || d.words[0] == "acl" || d.words[0] == "monitor-uri" {
			alone.body = append(alone.body, d)
		}
	}
	if len(readers) == 0 {
		return limits{}, nil
	}
	l := b.limits(alone, directive{})
	onlyAdmits := !l.admitted.empty() && l.denied.empty() && len(l.filters)+len(l.bounds) == 0
	for _, d := range p.body {
		v, has := l.results[d.Position]
		needed := slices.Contains(placesOf(readers), d.Position)
		switch {
		case v.became == report.Left, needed && !(has && onlyAdmits):
			return l, fmt.Errorf("line %d looks at the proxy's address, and with trusted_header only connect_from does", d.Line)
		case slices.Contains(d.words, "accept-proxy"), slices.Contains(d.words, "expect-proxy"):
			return l, errors.New("earlier lines look at the address in the PROXY header, which trusted_header hides")
		case refuses(d.words) && !has && d.words[0] == "tcp-request":
			return l, fmt.Errorf("line %d refuses connections in a way that connect_from cannot", d.Line)
		}
	}
	return l, nil
}

// readsSource reports whether a line uses the client's address.
func (p *proxy) readsSource(d directive) bool {
	reads := slices.ContainsFunc(d.words, func(w string) bool {
		return w == "src" || strings.HasPrefix(w, "src,") || strings.Contains(w, "[src") || strings.Contains(w, "%ci")
	})
	for _, x := range partsOf(p.body, conditionOf(d.words)) {
		reads = reads || x.name == "LOCALHOST" || slices.ContainsFunc(x.criteria, func(w []string) bool { return strings.HasPrefix(w[0], "src") })
	}
	return reads
}

// trustClientHeader writes the keys for a frontend's set-src.
func (b *builder) trustClientHeader(f *draft.Block, p *proxy) {
	c := p.client
	if c == nil {
		return
	}
	c.trusted.write("trusted", func(key string, values ...string) { f.Set(key, draft.QuoteList(values), c.from) })
	f.Set("trusted_header", draft.Quote(c.name), c.from)
	for _, l := range c.early.lines {
		f.Set(strings.Replace(l.Key, "allow", "connect_from", 1), l.Value, l.From)
	}
}
