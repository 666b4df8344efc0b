package haproxy

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/tandem-lb/tandem/internal/sys/phrase"
	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
	"github.com/tandem-lb/tandem/internal/tools/importer/report"
)

// proxy is a frontend, backend or listen section during the import.
type proxy struct {
	from           *section
	body           []directive // the lines of its defaults come first
	removed        []directive // lines that were taken out of body
	own            int         // how many lines of body are inherited
	pool           *draft.Block
	poolName       string
	tcp            bool // connections are forwarded unchanged
	limits         limits
	protocolSet    *tlsKeys // TLS settings for the servers; nil: no server yet
	proto          string   // PROXY header for the servers: v1, v2, or "none"; "": no server yet
	check          string   // the option that selects the kind of check; "": only connect
	cookieValues   bool     // the sticky cookie has the values of the server lines
	checkMethod    bool     // a line has named the method of the HTTP check
	coversPaths    bool     // a rule or filter of it protects some paths, and so their other spellings too
	forwardsFor    bool     // option forwardfor adds X-Forwarded-For, here or in one of its backends
	plainClients   bool     // a bind without ssl leads to its servers
	servers        []*server
	steps          []checkStep // of tcp-check
	connectStep    []string    // see findConnectStep
	stepsFrom      report.Position
	patterns       *patternFiles
	indexes        map[bodyKey]*bodyIndex
	serverDefaults []string        // the options of the default-server lines so far
	addrs          map[string]bool // of the servers so far
	client         *clientHeader   // nil: the client's address is that of the connection
	pageAuth       string          // the table with the users of its statistics, if pages have different users

	log *report.Log // that of the builder
}

// haproxy imports HAProxy files. Like HAProxy, it treats several files as one: defaults apply across them.
func (b *builder) haproxy(files []draft.Source) error {
	for _, s := range files {
		b.all = append(b.all, b.sections(s)...)
	}
	var defaults []directive
	named := map[string][]directive{}
	for _, sec := range b.all {
		inherits := defaults
		if sec.from != "" {
			var known bool
			if inherits, known = named[sec.from]; !known {
				b.skipSection(sec, "there is no defaults "+sec.from+" before it")
				continue
			}
		}
		switch sec.kind {
		case "global":
			b.Record(sec.Position, report.Taken, "")
			for _, d := range sec.body {
				b.global(d)
			}
		case "defaults":
			b.Record(sec.Position, report.Taken, "applied to each section that uses it")
			for _, d := range sec.body {
				b.Record(d.Position, report.Needless, "no section uses it")
			}
			if sec.from == "" {
				inherits = nil // each section starts with HAProxy's own defaults
			}
			defaults = append(slices.Clone(inherits), sec.body...)
			named[sec.name] = defaults
		case "frontend", "backend", "listen":
			if p := b.newProxy(sec, inherits); p != nil {
				b.proxies = append(b.proxies, p)
			}
		case "userlist":
			b.userlist(sec)
		case "resolvers":
			b.skipSection(sec, "names are looked up by the system's resolver (/etc/hosts, /etc/resolv.conf)")
		default:
			b.skipSection(sec, "Tandem has no equivalent")
		}
	}
	if err := b.checkSections(); err != nil {
		return err
	}
	b.survey()
	for _, p := range b.proxies {
		b.upgrade(p)
	}
	b.separatePages()
	b.prepareAmendments()
	for _, p := range b.proxies {
		b.proxy(p)
	}
	b.closeConnections()
	for at, v := range b.ruled {
		b.Record(at, v.became, v.note)
	}
	b.finishAmendments()
	for _, p := range b.proxies {
		for _, d := range slices.Concat(p.body, p.removed) {
			b.noteFiles(d)
			b.noteCounts(d)
		}
	}
	b.noteDefaults()
	return nil
}

// skipSection reports a section with all of its lines as left out.
func (b *builder) skipSection(sec *section, why string) {
	b.Record(sec.Position, report.Left, why)
	for _, d := range sec.body {
		b.skipDirective(d, report.BlockLoss, why)
	}
}

// skipDirective reports a line as left out, and whether it used to refuse something.
func (b *builder) skipDirective(d directive, l report.Loss, why string) {
	b.LeaveOut(d.Position, l, phrase.Either(refuses(d.words), report.LetsIn, "")+why)
}

// oldRefusals are the lines before HAProxy 2.1 that refuse requests, or answers, by an expression for a header line.
var oldRefusals = []string{"reqdeny", "reqideny", "reqtarpit", "reqitarpit", "rspdeny", "rspideny"}

// refuses reports whether a line is known to refuse requests. Other lines may do so, too: see markLost.
func refuses(w []string) bool {
	if slices.Contains(oldRefusals, w[0]) {
		return true
	}
	for i, word := range w {
		switch word {
		case "deny", "reject", "tarpit", "silent-drop", "auth":
			return i > 0 && (strings.HasPrefix(w[0], "http-re") || strings.HasPrefix(w[0], "tcp-re") || w[0] == "stats")
		case "return":
			return i == 1 && w[0] == "http-request" && optionOf(w, "status") >= "400"
		case "if", "unless":
			return false
		}
	}
	return false
}

// newProxy starts a section, with the data about the whole section that its lines need.
func (b *builder) newProxy(sec *section, inherits []directive) *proxy {
	if _, off := lastOf(sec.body, "disabled", "enabled"); off == "disabled" {
		b.skipSection(sec, "it is disabled")
		return nil
	}
	p := &proxy{log: b.Log, from: sec, patterns: b.patterns}
	_, ownPage := lastOf(sec.body, "stats")
	for i, d := range append(slices.Clone(inherits), sec.body...) {
		if i < len(inherits) && d.words[0] == ownPage {
			continue // a section's first line about the page discards all those of defaults
		}
		if d.wrong != "" {
			b.skipDirective(d, report.OwnLoss, d.wrong)
			continue
		}
		if i < len(inherits) {
			p.own++
		}
		p.body = append(p.body, d)
	}
	p.tcp = true // HAProxy's default
	if d, is := p.find("mode"); is && len(d.words) > 1 {
		if p.tcp = d.words[1] == "tcp"; !p.tcp && d.words[1] != "http" {
			b.skipSection(sec, "mode "+d.words[1]+": the modes are HTTP and TCP")
			return nil
		}
	}
	for _, d := range p.body {
		switch w := d.words; {
		case len(w) > 1 && w[0] == "option" && checkOptions[w[1]]:
			p.check = w[1]
		case len(w) > 2 && w[0] == "no" && w[1] == "option" && p.check == w[2]:
			p.check = ""
		}
	}
	p.connectStep = p.findConnectStep()
	if sec.kind != "frontend" {
		p.poolName = b.poolName(sec.name)
		b.pools[p.poolName] = p
	}
	return p
}

// lastOf finds the last line that begins with one of these words, and returns that word.
func lastOf(body []directive, words ...string) (d directive, word string) {
	for _, x := range body {
		if slices.Contains(words, x.words[0]) {
			d, word = x, x.words[0]
		}
	}
	return d, word
}

// poolName returns the pool name for a backend. Each HAProxy name gets its own pool name.
func (b *builder) poolName(name string) string {
	if is, known := b.names[name]; known {
		return is
	}
	is := cmp.Or(draft.Label(name), "unnamed")
	for n := 2; b.taken[is]; n++ {
		is = fmt.Sprintf("%.59s-%d", cmp.Or(draft.Label(name), "unnamed"), n)
	}
	b.names[name], b.taken[is] = is, true
	return is
}

// backend finds a section by its name in the file; nil if there is none.
func (b *builder) backend(name string) *proxy { return b.pools[b.poolName(name)] }

// unneededGlobals are directives of global that Tandem does not need.
var unneededGlobals = map[string]string{
	"daemon": "systemd keeps it in the background", "user": "the proxy has a user of its own", "group": "the proxy has a user of its own",
	"chroot": "the proxy is unprivileged and needs no chroot", "stats": "not needed",
	"log": "it logs to standard error, for journald", "pidfile": "systemd knows", "master-worker": "this is always the case",
	"nbproc": "Tandem runs one event loop per CPU",
	"setenv": "its value is used in the lines below", "presetenv": "its value is used in the lines below", "unsetenv": "applied to the lines below",
	"ca-base": "applied to the paths below", "crt-base": "applied to the paths below",
	"ssl-default-bind-ciphers":        "only secure ciphers are offered; [frontend.tls] ciphers chooses among them",
	"ssl-default-bind-ciphersuites":   "the TLS 1.3 ciphers are all secure and cannot be chosen",
	"ssl-default-server-ciphers":      "no pool with TLS uses this list",
	"ssl-default-server-ciphersuites": "the TLS 1.3 ciphers are all secure and cannot be chosen",
	"ssl-default-server-options":      "connections to servers use TLS 1.2 or 1.3",
	"tune.ssl.default-dh-param":       "keys are exchanged by elliptic curves, which need no DH parameters",
	"uid":                             "the proxy has a user of its own", "gid": "the proxy has a user of its own", "spread-checks": "checks are always spread out",
	"ulimit-n": "the limit of open files is set by the systemd unit (LimitNOFILE=)",
	"cpu-map":  "Tandem runs one event loop per CPU",
}

func (b *builder) global(d directive) {
	switch {
	case d.wrong != "":
		b.Record(d.Position, report.Left, d.wrong)
	case d.words[0] == "maxconn" && len(d.words) == 2:
		b.number("[proxy]", "total_maxconn", d, 1)
	case d.words[0] == "nbthread" && len(d.words) == 2:
		b.number("[proxy]", "loops", d, 1)
	case (d.words[0] == "ca-base" || d.words[0] == "crt-base") && len(d.words) == 2:
		b.bases[d.words[0]] = d.words[1]
		b.Record(d.Position, report.Taken, unneededGlobals[d.words[0]])
	case d.words[0] == "ssl-server-verify" && len(d.words) == 2:
		b.trusting = d.words[1] == "none"
		b.Record(d.Position, report.Taken, "applied to the servers below")
	case d.words[0] == "ssl-default-server-ciphers" && len(d.words) == 2:
		b.defaultCiphers = d
		b.Record(d.Position, report.Left, unneededGlobals[d.words[0]]) // see serverCiphers
	case d.words[0] == "ssl-default-bind-options":
		b.bindOptions = append(b.bindOptions, d.words[1:]...)
		b.Record(d.Position, report.Taken, "applied to each bind with ssl")
	case d.words[0] == "stats" && len(d.words) > 2 && d.words[1] == "socket":
		b.statsSocket(d)
	case d.words[0] == "chroot" && len(d.words) == 2:
		b.bases["chroot"] = d.words[1]
		b.Record(d.Position, report.Left, unneededGlobals["chroot"])
	case d.words[0] == "tune.http.maxhdr" && len(d.words) == 2 && allDigits(d.words[1]):
		n, _ := strconv.Atoi(d.words[1]) // too many digits give the largest number
		fields := draft.ClampNumber("frontend.max_header_fields", n)
		b.maxFields = draft.Line{Key: "max_header_fields", Value: strconv.Itoa(fields), From: d.Position}
		b.Record(d.Position, phrase.Either(n == fields, report.Taken, report.Changed), "frontend.max_header_fields = "+b.maxFields.Value)
	case d.words[0] == "tune.bufsize" && len(d.words) == 2:
		n, err := strconv.Atoi(d.words[1])
		if err != nil {
			b.Record(d.Position, report.Left, "it is not a number")
			return
		}
		size := draft.ClampNumber("frontend.max_header_bytes", n)
		b.bufsize = draft.Line{Key: "max_header_bytes", Value: strconv.Itoa(size), From: d.Position}
		b.Record(d.Position, phrase.Either(n > size, report.Changed, report.Taken), "frontend.max_header_bytes"+phrase.Either(n > size, ", which is at most "+b.bufsize.Value, ""))
	case strings.HasPrefix(d.words[0], "tune.") && unneededGlobals[d.words[0]] == "":
		b.Record(d.Position, report.Left, "it tunes HAProxy's memory and buffers")
	case strings.HasPrefix(d.words[0], "lua-"):
		b.Record(d.Position, report.Left, "there is no Lua: what its scripts do is missing")
	case unneededGlobals[d.words[0]] != "":
		b.Record(d.Position, phrase.Either(strings.HasSuffix(d.words[0], "env"), report.Taken, report.Left), unneededGlobals[d.words[0]])
	default:
		b.Record(d.Position, report.Left, "not understood, or not needed")
	}
}

// file returns the path of a certificate or an authority in a line. A relative name starts at the base set in global,
// otherwise at the directory of the file with the line.
func (b *builder) file(base, name string, from report.Position) string {
	if name == "" || strings.HasPrefix(name, "/") || strings.HasPrefix(name, "@") {
		return name
	}
	if dir := b.bases[base]; dir != "" {
		name = filepath.Join(dir, name)
	} else {
		name = filepath.Join(filepath.Dir(from.File), name)
	}
	if b.Dir != "" && !filepath.IsAbs(name) {
		name = filepath.Join(b.Dir, name)
	}
	return name
}

// number copies a whole number.
func (b *builder) number(head, key string, d directive, word int) {
	n, err := strconv.Atoi(d.words[word])
	if err != nil {
		b.Record(d.Position, report.Left, "it is not a number")
		return
	}
	b.Table(head, d.Position).Set(key, strconv.Itoa(n), d.Position)
	b.Record(d.Position, report.Taken, strings.Trim(head, "[]")+"."+key)
}

// proxy imports one section.
func (b *builder) proxy(p *proxy) {
	if p.poolName != "" && (p.from.kind == "backend" || p.serves()) {
		p.pool = b.Table(draft.PoolHead(p.poolName), p.from.Position)
	}
	name := cmp.Or(draft.Label(p.from.name), "unnamed")
	note := map[string]string{"frontend": "frontend " + name, "backend": "pool " + p.poolName}[p.from.kind]
	if endless := p.missingTimeouts(); endless != "" {
		b.Record(p.from.Position, report.Changed, endless)
	} else {
		b.Record(p.from.Position, report.Taken, note)
	}
	if p.from.kind != "backend" {
		b.frontends(p, name)
	}
	for i, d := range p.body {
		became, note := b.proxyLine(p, d)
		if i < p.own && b.keepsResult(d, lineResult{became, note}) {
			continue
		}
		b.Record(d.Position, became, note)
	}
	if p.pool != nil {
		p.finish()
	}
}

// keepsResult reports whether a line of defaults has a result for another section that matters more than this one.
func (b *builder) keepsResult(d directive, now lineResult) bool {
	became, _ := b.LastResult(d.Position)
	wasLost := became == report.Left && b.LossOf(d.Position) != report.NoLoss
	if (wasLost || now.became == report.Left) && !isHarmlessDirective(d.words) {
		return wasLost
	}
	return now.became != report.Changed && became != report.Left
}

// serves reports whether a listen section has servers, or lines that send requests to it.
func (p *proxy) serves() bool {
	if _, stats := p.find("stats"); !stats {
		return true
	}
	_, is := p.find("server")
	return is
}

func (p *proxy) find(word string) (last directive, found bool) {
	for _, d := range p.body {
		if d.words[0] == word {
			last, found = d, true
		}
	}
	return last, found
}

// upgrade turns a frontend of mode tcp into an HTTP one if all of its backends have mode http, as HAProxy does. Its lines for
// HTTP then apply, although HAProxy warns that it ignores them.
func (b *builder) upgrade(p *proxy) {
	if p.from.kind == "frontend" && !slices.ContainsFunc(b.backendsOf(p), func(to *proxy) bool { return to.tcp }) {
		p.tcp = false
	}
}

// upgradesSome reports whether a section of mode tcp has a backend of mode http.
func (b *builder) upgradesSome(p *proxy) bool {
	return p.tcp && slices.ContainsFunc(b.backendsOf(p), func(to *proxy) bool { return !to.tcp })
}

// noteBypassedLines reports the lines of backends for HTTP that do not apply to the connections of a section of mode tcp.
func (b *builder) noteBypassedLines(p *proxy) {
	if !p.tcp {
		return
	}
	for _, to := range b.backendsOf(p) {
		for _, d := range to.body {
			if !to.tcp && (httpOnly(d.words[0]) || d.words[0] == "redirect" || optionOf(d.words, "option") == "forwardfor") {
				b.LosePart(d.Position, "it does not apply to the clients of "+p.from.name+", whose mode is tcp")
			}
		}
	}
}

// survey collects what the lines of one section need to know about all others.
func (b *builder) survey() {
	for _, p := range b.proxies {
		b.userSets = b.userSets || p.needsPassword()
		p.forwardsFor = slices.ContainsFunc(append(b.backendsOf(p), p), (*proxy).addsForwardedFor)
		if slices.ContainsFunc(p.binds(), func(d directive) bool { return !slices.Contains(d.words, "ssl") }) {
			for _, to := range append(b.backendsOf(p), p) {
				to.plainClients = true
			}
		}
		for _, d := range p.body {
			if len(d.words) > 1 && (d.words[0] == "default_backend" || d.words[0] == "use_backend") {
				b.reached[d.words[1]] = true
				b.anywhere = b.anywhere || strings.Contains(d.words[1], "%[")
			}
		}
	}
}
