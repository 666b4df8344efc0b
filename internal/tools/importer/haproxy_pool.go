package importer

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/tandem-lb/tandem/internal/sys/lazyregexp"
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
func (b *builder) frontendPages() (shared []position) {
	first := true
	for _, p := range b.proxies {
		if p.tcp || len(p.binds()) == 0 {
			continue
		}
		own := placesOf(p.lastErrorFiles())
		if first {
			shared, first = own, false
		}
		shared = slices.DeleteFunc(shared, func(at position) bool { return !slices.Contains(own, at) })
	}
	return shared
}

// poolPages takes over the errorfile lines of a backend, except for those that all frontends have anyway.
func (b *builder) poolPages(p *proxy, shared []position) {
	if len(p.binds()) > 0 && !b.reached[p.from.name] {
		return
	}
	for _, d := range p.lastErrorFiles() {
		status, file := d.words[1], b.file("", d.words[2], d.position)
		if slices.Contains(shared, d.position) {
			continue
		}
		if status != "502" && status != "503" && status != "504" {
			if _, used := b.ruled[d.position]; !used {
				b.amend(d.position, Left, "a pool has pages for what its servers fail at (502, 503, 504); others belong to the frontend's error_pages")
			}
			continue
		}
		if _, err := b.ReadFile(file); err != nil {
			b.amend(d.position, Left, fmt.Sprintf("cannot read %s: %v", file, err))
			continue
		}
		p.pool.append("error_pages", quote(status+"="+file), d.position)
		b.amend(d.position, Taken, "pool.error_pages: keep that file")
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
			b.addDifference(d.position, "a pool has one list of name servers, which is that of "+name)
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
	b.amend(sec.position, Taken, "applied to the pools that use it")
	for _, d := range sec.body {
		switch w := d.words; {
		case d.wrong != "":
		case w[0] == system:
			b.amend(d.position, Taken, "the name servers of /etc/resolv.conf are the default")
		case w[0] != "nameserver" || len(w) < 3:
			b.amend(d.position, Left, "a name is looked up again when its TTL expires; its backends stay while name servers fail, and leave a minute after it has ceased to exist")
		case system != "":
			b.amend(d.position, Left, "a pool asks either its own nameservers or those of /etc/resolv.conf")
		default:
			host, port, _ := cutPort(w[2][strings.IndexByte(w[2], '@')+1:])
			if _, err := netip.ParseAddr(host); err != nil {
				b.amend(d.position, Left, "a name server needs an address and a port")
				continue
			}
			p.pool.append("nameservers", quote(net.JoinHostPort(host, port)), d.position)
			b.amend(d.position, Changed, "pool.nameservers, for all names of the pool that are not in /etc/hosts; it is asked over UDP, and over TCP for long answers")
		}
	}
}

// externalPath gives the program of a check its PATH.
func (b *builder) externalPath(p *proxy) {
	command := p.pool.value("check.command")
	if command == "" {
		return
	}
	for _, d := range slices.Concat(b.linesOf("global", "external-check"), b.linesOf("global", "insecure-fork-wanted")) {
		b.amend(d.position, Taken, "check.command needs no permission")
	}
	for _, d := range p.body {
		if len(d.words) == 3 && d.words[0] == "external-check" && d.words[1] == "path" {
			p.pool.list("check.command", d.position).value = `["/usr/bin/env", ` + quote("PATH="+d.words[2]) + ", " + command[1:]
			b.amend(d.position, Taken, "check.command")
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
	if !p.pool.has("backends") {
		return
	}
	servers := len(p.pool.list("backends", position{}).items)
	for _, l := range p.pool.lines {
		expected := 1
		switch {
		case !strings.HasPrefix(l.key, "check."):
			continue
		case primaryCheck().MatchString(l.value) == replicaCheck().MatchString(l.value): // no role, or either one
			continue
		case replicaCheck().MatchString(l.value):
			expected = max(servers-1, 1)
		}
		p.pool.set("expected_backends", strconv.Itoa(expected), l.from)
		b.addDifference(l.from, fmt.Sprintf("expected_backends = %d, since the check asks for a role: it is no trouble that the others are down", expected))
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
			b.amend(d.position, Left, "the page is read-only: changes need a password, whatever the client's address, so name users in stats.admins")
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
			if t := b.table("[stats]", d.position); !b.late.admins[o.words[2]] {
				b.late.admins[o.words[2]] = true
				t.append("admins", quote(name+":"+h), d.position)
			}
		}
		b.amend(d.position, Changed, "stats.admins: these users can set any backend to ready, drain or maint, and close its connections; checks and agents cannot be switched")
	}
}
