package haproxy

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
	"github.com/tandem-lb/tandem/internal/tools/importer/report"
)

// statistics says where a section shows HAProxy's statistics page; ok is false if it does not. Any line that begins
// with "stats" enables it, at a default path unless another line sets one.
func (p *proxy) statistics() (uri string, from report.Position, ok bool) {
	if p.tcp {
		return "", report.Position{}, false
	}
	uri = "/haproxy?stats"
	for _, d := range p.body {
		if d.words[0] != "stats" || len(d.words) < 2 {
			continue
		}
		if !ok || d.words[1] == "uri" {
			from = d.Position
		}
		if ok = true; d.words[1] == "uri" && len(d.words) > 2 {
			uri = d.words[2]
		}
	}
	return uri, from, ok
}

// isMonitored reports whether a section has the page or the exporter, which name the servers of all sections.
func (p *proxy) isMonitored() bool {
	_, _, shows := p.statistics()
	return shows || slices.ContainsFunc(p.body, func(d directive) bool {
		return len(d.words) > 2 && slices.Equal(d.words[1:3], exporter)
	})
}

// hasSocket reports whether scripts can send commands.
func (b *builder) hasSocket() bool {
	i := slices.IndexFunc(b.Blocks, func(t *draft.Block) bool { return t.Head == "[stats]" })
	return i >= 0 && b.Blocks[i].Value("socket") != ""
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
	s := step{from: from, action: ruleAction{pool: settings.StatsPool}, routes: true}
	var err error
	if s.cond, err = both(reach, []conjunction{{is: []match{is}}}); err != nil {
		r.skip(s, err)
		return
	}
	if p.pageAuth != "" && !r.add(step{from: from, action: ruleAction{auth: p.pageAuth}, cond: s.cond, routes: true}) {
		return // the page must not be open
	}
	r.add(s)
}

// pageUsers returns the lines with the users of a section's page.
func (p *proxy) pageUsers() (all []directive) {
	for _, d := range p.body {
		if len(d.words) > 2 && d.words[0] == "stats" && d.words[1] == "auth" {
			all = append(all, d)
		}
	}
	return all
}

// separatePages gives each page a table of users, unless all pages have the same users. Then [stats] has them.
func (b *builder) separatePages() {
	users, sets := map[*proxy]string{}, map[string]bool{}
	for _, p := range b.proxies {
		b.called = b.called || p.isMonitored()
		if _, _, shows := p.statistics(); !shows {
			continue
		}
		var all []string
		for _, d := range p.pageUsers() {
			all = append(all, d.words[2])
		}
		slices.Sort(all)
		users[p] = strings.Join(slices.Compact(all), "\n")
		sets[users[p]] = true
	}
	tables := map[string]string{}
	for _, p := range b.proxies {
		if len(sets) < 2 || users[p] == "" {
			continue
		}
		if tables[users[p]] == "" {
			tables[users[p]] = b.pageTable(p)
		}
		p.pageAuth = tables[users[p]]
	}
}

// pageTable writes the users of one page, and returns the name of their table.
func (b *builder) pageTable(p *proxy) (name string) {
	name = draft.Label("stats-" + p.from.name)
	for n := 2; b.Has("[auth." + draft.TableKey(name) + "]"); n++ {
		name = fmt.Sprintf("stats-%d", n)
	}
	t := b.Add("[auth."+draft.TableKey(name)+"]", p.from.Position)
	realm, seen := "HAProxy Statistics", map[string]bool{}
	for _, d := range p.body {
		if len(d.words) > 2 && d.words[0] == "stats" && d.words[1] == "realm" {
			realm = d.words[2]
		}
	}
	t.Set("realm", draft.Quote(realm), p.from.Position)
	for _, d := range p.pageUsers() {
		user, password, _ := strings.Cut(d.words[2], ":")
		if h, err := b.hash(password); err != nil {
			b.recordWorst(d.Position, report.Left, "this user cannot log in: "+err.Error())
		} else if !seen[d.words[2]] {
			t.Append("users", draft.Quote(user+":"+h), d.Position)
		}
		seen[d.words[2]] = true
	}
	return name
}

// statsLine reports a line about the page.
func (b *builder) statsLine(p *proxy, d directive) (became report.Verdict, note string) {
	switch w := d.words; {
	case len(w) < 2 || p.tcp:
		return report.Needless, "a frontend of mode tcp shows no page"
	case w[1] == "auth" && p.pageAuth != "":
		return report.Taken, "auth." + p.pageAuth + ", with the password as a bcrypt hash"
	case w[1] == "auth" && len(w) > 2:
		return b.statsUser(d)
	case w[1] == "http-request" && refuses(w[1:]):
		return report.Left, report.LetsIn + "the page is open to stats.users, and to clients that the frontend admits"
	case w[1] == "admin":
		return report.Left, "the page is read-only: use 'tandem drain', the page on port 1936 with admin_token_file, or [stats] socket"
	case w[1] == "scope":
		return report.Changed, "the page shows everything"
	case w[1] == "enable" || w[1] == "uri":
		return report.Taken, `the pool "@stats" answers`
	}
	return report.Taken, "the page looks a little different"
}

// needsPassword reports whether the page needs a password.
func (p *proxy) needsPassword() bool { return len(p.pageUsers()) > 0 }

// statsUser takes over a user and password that all pages have.
func (b *builder) statsUser(d directive) (became report.Verdict, note string) {
	name, password, _ := strings.Cut(d.words[2], ":")
	if b.users[d.words[2]] {
		return report.Taken, "stats.users"
	}
	h, err := b.hash(password)
	if err != nil {
		return report.Left, report.LetsIn + err.Error()
	}
	b.users[d.words[2]] = true
	b.Table("[stats]", d.Position).Append("users", draft.Quote(name+":"+h), d.Position)
	return report.Taken, "stats.users, with the password as a bcrypt hash"
}

// toolSocket is where tools find the runtime socket.
const toolSocket = "/run/tandem/haproxy.sock"

// statsSocket takes over HAProxy's runtime socket.
func (b *builder) statsSocket(d directive) {
	path := strings.TrimPrefix(d.words[2], "unix@")
	if !strings.HasPrefix(path, "/") {
		b.Record(d.Position, report.Left, "commands are accepted only on a Unix socket")
		return
	}
	t := b.Table("[stats]", d.Position)
	if was := t.Value("socket"); was != "" {
		b.Record(d.Position, report.Left, fmt.Sprintf("there is one such socket, %s", was))
		return
	}
	// /run/haproxy is removed with HAProxy's package, and systemd lets Tandem write only to /run/tandem.
	t.SetRequired("socket", draft.Quote(toolSocket), d.Position)
	note := "stats.socket, for root"
	if i := slices.Index(d.words, "group"); i > 0 && i+1 < len(d.words) {
		t.Set("socket_group", draft.Quote(d.words[i+1]), d.Position)
		note = "stats.socket, for root and the group " + d.words[i+1]
	}
	b.called = true
	b.Record(d.Position, report.Changed, note+": tools must look for "+toolSocket+"; it supports the commands that monitoring and deploy scripts use; 'help' lists them")
}
