package haproxy

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/tandem-lb/tandem/internal/sys/lazyregexp"
	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
	"github.com/tandem-lb/tandem/internal/tools/importer/report"
)

// lastErrorFiles returns a section's errorfile lines that count: the last one for each status.
func (p *proxy) lastErrorFiles() (all []directive) {
	for _, d := range p.body {
		if d.words[0] == "errorfile" && len(d.words) == 3 && !p.tcp {
			all = append(slices.DeleteFunc(all, func(o directive) bool { return o.words[1] == d.words[1] }), d)
		}
	}
	return all
}

// frontendPages returns the errorfile lines that all frontends share.
func (b *builder) frontendPages() (shared []report.Position) {
	first := true
	for _, p := range b.proxies {
		if p.tcp || len(p.binds()) == 0 {
			continue
		}
		own := placesOf(p.lastErrorFiles())
		if first {
			shared, first = own, false
		}
		shared = slices.DeleteFunc(shared, func(at report.Position) bool { return !slices.Contains(own, at) })
	}
	return shared
}

// poolPages takes over the errorfile lines of a backend, except for those that all frontends have anyway.
func (b *builder) poolPages(p *proxy, shared []report.Position) {
	if len(p.binds()) > 0 && !b.reached[p.from.name] {
		return
	}
	for _, d := range p.lastErrorFiles() {
		status, file := d.words[1], b.file("", d.words[2], d.Position)
		if slices.Contains(shared, d.Position) {
			continue
		}
		if status != "502" && status != "503" && status != "504" {
			if _, used := b.ruled[d.Position]; !used {
				b.amend(d.Position, report.Left, "a pool has pages for what its servers fail at (502, 503, 504); others belong to the frontend's error_pages")
			}
			continue
		}
		if _, err := b.ReadFile(file); err != nil {
			b.amend(d.Position, report.Left, fmt.Sprintf("cannot read %s: %v", file, err))
			continue
		}
		p.pool.Append("error_pages", draft.Quote(status+"="+file), d.Position)
		b.amend(d.Position, report.Taken, "pool.error_pages: keep that file")
	}
}

// nameservers gives a pool the name servers of the resolvers section that its servers name.
func (b *builder) nameservers(p *proxy) {
	name := ""
	for _, d := range p.body {
		if !strings.Contains(d.words[0], "server") || d.words[0] == "use-server" {
			continue
		}
		if own := optionOf(d.words, "resolvers"); name == "" {
			name = own
		} else if own != "" && own != name {
			b.AddDifference(d.Position, "a pool has one list of name servers, which is that of "+name)
		}
	}
	if name == "" {
		return
	}
	i := slices.IndexFunc(b.all, func(sec *section) bool { return sec.kind == "resolvers" && sec.name == name })
	if i < 0 {
		return
	}
	sec := b.all[i]
	_, system := lastOf(sec.body, "parse-resolv-conf")
	b.amend(sec.Position, report.Taken, "applied to the pools that use it")
	for _, d := range sec.body {
		switch w := d.words; {
		case d.wrong != "":
		case w[0] == system:
			b.amend(d.Position, report.Taken, "the name servers of /etc/resolv.conf are the default")
		case w[0] != "nameserver" || len(w) < 3:
			b.amend(d.Position, report.Left, "a name is looked up again when its TTL expires; its backends stay while name servers fail, and leave a minute after it has ceased to exist")
		case system != "":
			b.amend(d.Position, report.Left, "a pool asks either its own nameservers or those of /etc/resolv.conf")
		default:
			host, port, _ := cutPort(w[2][strings.IndexByte(w[2], '@')+1:])
			if _, err := netip.ParseAddr(host); err != nil {
				b.amend(d.Position, report.Left, "a name server needs an address and a port")
				continue
			}
			p.pool.Append("nameservers", draft.Quote(net.JoinHostPort(host, port)), d.Position)
			b.amend(d.Position, report.Changed, "pool.nameservers, for all names of the pool that are not in /etc/hosts; it is asked over UDP, and over TCP for long answers")
		}
	}
}

// externalPath gives the program of a check its PATH.
func (b *builder) externalPath(p *proxy) {
	command := p.pool.Value("check.command")
	if command == "" {
		return
	}
	for _, d := range slices.Concat(b.linesOf("global", "external-check"), b.linesOf("global", "insecure-fork-wanted")) {
		b.amend(d.Position, report.Taken, "check.command needs no permission")
	}
	for _, d := range p.body {
		if len(d.words) == 3 && d.words[0] == "external-check" && d.words[1] == "path" {
			p.pool.List("check.command", d.Position).Value = `["/usr/bin/env", ` + draft.Quote("PATH="+d.words[2]) + ", " + command[1:]
			b.amend(d.Position, report.Taken, "check.command")
		}
	}
}

// The usual checks for the role of a database: what Redis must answer, and the paths of Patroni.
var (
	primaryCheck = lazyregexp.New(`role:master|^"/(primary|master|leader|read-write|standby[-_]leader)["?]`)
	replicaCheck = lazyregexp.New(`role:slave|^"/replica["?]`)
)

// expectedBackends says how many servers can pass a check for a role. The others are healthy, and no trouble.
func (b *builder) expectedBackends(p *proxy) {
	if !p.pool.Has("backends") {
		return
	}
	servers := len(p.pool.List("backends", report.Position{}).Items)
	for _, l := range p.pool.Lines {
		expected := 1
		switch {
		case !strings.HasPrefix(l.Key, "check."):
			continue
		case primaryCheck().MatchString(l.Value) == replicaCheck().MatchString(l.Value): // no role, or either one
			continue
		case replicaCheck().MatchString(l.Value):
			expected = max(servers-1, 1)
		}
		p.pool.Set("expected_backends", strconv.Itoa(expected), l.From)
		b.AddDifference(l.From, fmt.Sprintf("expected_backends = %d, since the check asks for a role: it is no trouble that the others are down", expected))
		return
	}
}

// statsAdmins lets the users of a statistics page change servers there.
func (b *builder) statsAdmins(p *proxy) {
	for _, d := range p.body {
		if len(d.words) < 2 || d.words[0] != "stats" || d.words[1] != "admin" || p.tcp {
			continue
		}
		cond := strings.Join(d.words[2:], " ")
		if !p.needsPassword() || cond != "if TRUE" && cond != "if { always_true }" {
			b.amend(d.Position, report.Left, "the page is read-only: changes need a password, whatever the client's address, so name users in stats.admins")
			continue
		}
		for _, o := range p.body {
			if len(o.words) < 3 || o.words[0] != "stats" || o.words[1] != "auth" {
				continue
			}
			name, password, _ := strings.Cut(o.words[2], ":")
			h, err := b.hash(password)
			if err != nil {
				continue // that line reports it
			}
			if t := b.Table("[stats]", d.Position); !b.late.admins[o.words[2]] {
				b.late.admins[o.words[2]] = true
				t.Append("admins", draft.Quote(name+":"+h), d.Position)
			}
		}
		b.amend(d.Position, report.Changed, "stats.admins: these users can set any backend to ready, drain or maint, and close its connections; checks and agents cannot be switched")
	}
}
