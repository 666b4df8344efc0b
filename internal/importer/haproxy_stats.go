package importer

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/settings"
)

// statistics says where a section shows HAProxy's statistics page; ok is false if it does not. Any line that begins
// with "stats" enables it, at a default path unless another line sets one.
func (p *proxy) statistics() (uri string, from place, ok bool) {
	if p.tcp {
		return "", place{}, false
	}
	uri = "/haproxy?stats"
	for _, d := range p.body {
		if d.words[0] != "stats" || len(d.words) < 2 {
			continue
		}
		if !ok || d.words[1] == "uri" {
			from = d.place
		}
		if ok = true; d.words[1] == "uri" && len(d.words) > 2 {
			uri = d.words[2]
		}
	}
	return uri, from, ok
}

// statsOnly says whether the section serves nothing but the page.
func (p *proxy) statsOnly() bool {
	uri, _, ok := p.statistics()
	return ok && uri == "/" && p.pool == nil && !slices.ContainsFunc(p.body, func(d directive) bool {
		_, _, decides := deedOf(d.words)
		return decides || d.words[0] == "default_backend"
	})
}

// showStats adds the step that answers with the page. It comes between http-request and redirect, as in HAProxy.
func (r *rules) showStats(p *proxy, reach []conjunction) {
	uri, from, ok := p.statistics()
	if !ok {
		return
	}
	var is match
	if uri != "/" {
		is = target(textBegins, uri)
	}
	is.methods = []string{"GET", "HEAD", "POST"} // other methods go on to the servers
	s := step{from: from, does: deed{pool: settings.StatsPool}, routes: true}
	var err error
	if s.cond, err = both(reach, []conjunction{{is: []match{is}}}); err != nil {
		r.leave(s, err)
		return
	}
	r.add(s)
}

// statsLine reports a line about the page.
func (b *builder) statsLine(p *proxy, d directive) (became, note string) {
	switch w := d.words; {
	case len(w) < 2 || p.tcp:
		return Left, "a frontend of mode tcp shows no page"
	case w[1] == "auth" && len(w) > 2:
		return b.statsUser(d)
	case w[1] == "http-request" && refuses(w[1:]):
		return Left, letsIn + "the page is for stats.users, and for whom the frontend lets in"
	case w[1] == "admin":
		return Left, "the page gives no orders: there is 'tandem drain', the page on port 1936 with admin_token_file, and [stats] socket"
	case w[1] == "scope":
		return Changed, "the page shows everything"
	case (w[1] == "enable" || w[1] == "uri") && b.asks && !p.asks():
		return Changed, `the pool "@stats" answers, and asks for a password as the other pages do`
	case w[1] == "enable" || w[1] == "uri":
		return Taken, `the pool "@stats" answers`
	}
	return Taken, "the page looks a little different"
}

// asks says whether the page needs a password.
func (p *proxy) asks() bool {
	return slices.ContainsFunc(p.body, func(d directive) bool { return len(d.words) > 2 && d.words[0] == "stats" && d.words[1] == "auth" })
}

// statsUser takes over a user and password of the page. In Tandem all pages have the same users: each page accepts the
// users of all pages, and nobody else.
func (b *builder) statsUser(d directive) (became, note string) {
	name, password, _ := strings.Cut(d.words[2], ":")
	if b.users[d.words[2]] {
		return Taken, "stats.users"
	}
	h, err := b.hash(password)
	if err != nil {
		return Left, letsIn + err.Error()
	}
	b.users[d.words[2]] = true
	b.table("[stats]", d.place).append("users", quote(name+":"+h), d.place)
	return Taken, "stats.users, with the password as a bcrypt hash; they are the same for all pages"
}

// toolSocket is where tools find the runtime socket.
const toolSocket = "/run/tandem/haproxy.sock"

// statsSocket takes over HAProxy's runtime socket.
func (b *builder) statsSocket(d directive) {
	path := strings.TrimPrefix(d.words[2], "unix@")
	if !strings.HasPrefix(path, "/") {
		b.took(d.place, Left, "commands are taken on a unix socket alone")
		return
	}
	t := b.table("[stats]", d.place)
	if was := t.value("socket"); was != "" {
		b.took(d.place, Left, fmt.Sprintf("there is one such socket, %s", was))
		return
	}
	// /run/haproxy is removed with HAProxy's package, and systemd lets Tandem write only to /run/tandem.
	t.vital("socket", quote(toolSocket), d.place)
	note := "stats.socket, for root"
	if i := slices.Index(d.words, "group"); i > 0 && i+1 < len(d.words) {
		t.set("socket_group", quote(d.words[i+1]), d.place)
		note = "stats.socket, for root and the group " + d.words[i+1]
	}
	b.called = true
	b.took(d.place, Changed, note+": tools must look for "+toolSocket+"; it knows what monitoring and deploy scripts use; 'help' there lists it")
}
