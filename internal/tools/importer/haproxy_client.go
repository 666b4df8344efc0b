package importer

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/sys/lazyregexp"
)

// clientHeader is the header from which a section takes the client's address, for requests from some networks.
type clientHeader struct {
	name     string
	networks []netip.Prefix
	from     position
}

// addressHeader matches a fetch of the last address in a header.
var addressHeader = lazyregexp.New(`^(?:req\.)?hdr(?:_ip)?\(([A-Za-z0-9-]+)(?:,-1)?\)$`)

// findClientHeader takes over http-request set-src. It removes the line from the section, since Tandem's conditions see
// that address anyway.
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
	if err != nil {
		b.amend(d.position, Left, "the client's address stays that of the connection: "+err.Error())
		return
	}
	if p.body = slices.Delete(p.body, i, i+1); i < p.own {
		p.own--
	}
	b.late.clients[p] = c
	b.takeACLs(acls)
	note := "frontend.trusted and trusted_header"
	if slices.Equal(c.networks, everywhere) {
		note += "; as in HAProxy, any client can claim any address: it is safer to list the networks of the proxies in front"
	} else if slices.ContainsFunc(p.body, func(o directive) bool { return slices.Contains(acls, o.position) && slices.Contains(o.words, "-f") }) || slices.Contains(d.words, "-f") {
		note += "; the networks are those in the file now: import again when it changes"
	}
	b.amend(d.position, choose(strings.Contains(note, ";"), Changed, Taken), note)
}

func (p *proxy) clientHeader(d directive, again bool) (c clientHeader, acls []position, err error) {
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
	networks, more, ok := alone.networks(cond, false)
	if !ok || len(networks) > clampNumber("frontend.trusted", len(networks)) {
		return c, nil, fmt.Errorf("trusted is a list of up to %d networks, and its condition is not", clampNumber("frontend.trusted", 1<<30))
	}
	if o, is := p.readsSourceBefore(d); is {
		return c, nil, fmt.Errorf("line %d looks at the proxy's address, and with trusted_header all conditions see the client's", o.line)
	}
	return clientHeader{m[1], networks, d.position}, append(acls, more...), nil
}

// readsSourceBefore finds a line that decides by the address of the connection, before d replaces it.
func (p *proxy) readsSourceBefore(d directive) (directive, bool) {
	for _, o := range p.body {
		if o.words[0] != "tcp-request" && (o.words[0] != "http-request" || o.line >= d.line) || slices.Contains(o.words, "expect-proxy") {
			continue
		}
		reads := slices.ContainsFunc(o.words, func(w string) bool { return w == "src" || strings.Contains(w, "%[src]") || strings.Contains(w, "%ci") })
		for _, x := range partsOf(p.body, conditionOf(o.words)) {
			reads = reads || x.name == "LOCALHOST" || slices.ContainsFunc(x.criteria, func(w []string) bool { return strings.HasPrefix(w[0], "src") })
		}
		if reads {
			return o, true
		}
	}
	return d, false
}

// trustClientHeader writes the keys for a frontend's set-src.
func (b *builder) trustClientHeader(f *block, p *proxy) {
	if c, has := b.late.clients[p]; has {
		f.set("trusted", quoteList(networksOf(c.networks)), c.from)
		f.set("trusted_header", quote(c.name), c.from)
	}
}
