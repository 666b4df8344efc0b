package haproxy

import (
	"slices"

	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
	"github.com/tandem-lb/tandem/internal/tools/importer/report"
)

// This file imports the lines that keep HAProxy from sharing a connection to a server between clients.

const (
	closeKey = "close_after_response"
	// unsharedNote is for the settings with which HAProxy still reuses a connection for the same client.
	unsharedNote = closeKey + ": a connection to a server is not reused, even for the same client"
)

// closingOptions end the connection to the server after each response.
var closingOptions = []string{"http-server-close", "httpclose", "forceclose"}

// closingLine returns the section's line with one of closingOptions, unless a later line overrides it.
func (p *proxy) closingLine() (line directive, found bool) {
	for _, d := range p.body {
		switch w := d.words; {
		case len(w) > 1 && w[0] == "option" && slices.Contains(closingOptions, w[1]):
			line, found = d, true
		case len(w) > 1 && w[0] == "option" && w[1] == "http-keep-alive":
			found = false
		case len(w) > 2 && w[0] == "no" && found && w[2] == line.words[1]:
			found = false
		}
	}
	return line, found && !p.tcp
}

// closingOption returns the result for a line with one of closingOptions. closeConnections sets the key.
func (p *proxy) closingOption(d directive) (report.Verdict, string) {
	switch line, found := p.closingLine(); {
	case p.tcp:
		return report.Taken, ignoredInTCP
	case !found || line.Position != d.Position:
		return report.Taken, "a later line says when connections are closed"
	case d.words[1] != "http-server-close":
		return report.Changed, closeKey + "; connections of clients are kept for further requests"
	}
	return report.Taken, closeKey
}

// closeConnections applies each section's closing option to all pools that the section uses. As in HAProxy, it does not
// affect servers that speak HTTP/2.
func (b *builder) closeConnections() {
	for _, p := range b.proxies {
		line, found := p.closingLine()
		if !found {
			continue
		}
		for _, to := range b.backendsOf(p) {
			if to.pool != nil && to.pool.Value("protocol") != draft.Quote("h2") {
				to.closeAfterResponse(line.Position)
			}
		}
	}
}

// httpReuse returns the result for a line http-reuse.
func (p *proxy) httpReuse(d directive) (report.Verdict, string) {
	last, _ := p.find("http-reuse")
	switch {
	case p.tcp:
		return report.Taken, ignoredInTCP
	case !slices.Contains(d.words, "never"):
		return report.Taken, "connections to backends are reused"
	case p.pool == nil:
		return report.Needless, "it belongs to a backend"
	case last.Position != d.Position:
		return report.Taken, "a later line says when connections are reused"
	}
	p.closeAfterResponse(d.Position)
	return report.Changed, unsharedNote
}

// idleOption handles a server's option that limits its idle connections. With 0, HAProxy shares none of them.
func (s *server) idleOption(option, value string) {
	if d, ok := parseDuration(value); !ok || d != 0 {
		s.lose(option, option+" is not supported")
		return
	}
	s.p.closeAfterResponse(s.from.Position)
	s.note(unsharedNote)
}

func (p *proxy) closeAfterResponse(from report.Position) {
	if !p.tcp && !p.has(closeKey) {
		p.pool.Set(closeKey, "true", from)
	}
}
