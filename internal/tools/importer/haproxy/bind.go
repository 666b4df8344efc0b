package haproxy

import (
	"cmp"
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/tandem-lb/tandem/internal/sys/phrase"
	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
	"github.com/tandem-lb/tandem/internal/tools/importer/report"
)

// statusPort is the default port of Tandem's status page.
const statusPort = ":1936"

// frontends creates a frontend for each address that a section binds.
func (b *builder) frontends(p *proxy, name string) {
	pool, poolFrom := "", p.from.Position
	if p.pool != nil {
		pool = p.poolName
	}
	if d, is := p.find("default_backend"); is && len(d.words) > 1 {
		pool, poolFrom = b.poolName(d.words[1]), d.Position
	}
	if i := slices.IndexFunc(p.body, func(d directive) bool {
		return p.tcp && d.words[0] == "use_backend" && len(d.words) == 2 && !strings.Contains(d.words[1], "%[")
	}); i >= 0 {
		pool, poolFrom = b.poolName(p.body[i].words[1]), p.body[i].Position
		b.recordWorst(poolFrom, report.Taken, "frontend.pool")
	}
	count := 0
	for _, d := range p.binds() {
		b.restrict(p, d)
		made, lost := count, ""
		for _, addr := range eachPort(strings.Split(d.words[1], ",")) {
			at, ok := listenOf(addr)
			listen, less := b.listen(d, at)
			if !ok {
				lost = fmt.Sprintf("nothing listens at %s: an IP address and a port are needed, or a range of at most %d ports", addr, maxRange)
				b.ServesLess(d.Position)
				continue
			}
			if p.coveredByWildcard(d, at) {
				if count == made {
					b.Record(d.Position, report.Taken, "the section listens on all addresses with this port")
				}
				continue
			}
			f := b.Add("[[frontend]]", d.Position)
			if count++; count == 1 {
				f.Set("name", draft.Quote(name), p.from.Position)
			} else {
				f.Set("name", draft.Quote(fmt.Sprintf("%s-%d", name, count)), p.from.Position)
			}
			f.SetRequired("listen", draft.Quote(listen), d.Position)
			if pool != "" {
				f.SetRequired("pool", draft.Quote(pool), poolFrom)
			}
			if p.tcp {
				f.SetRequired("mode", draft.Quote("tcp"), p.from.Position)
			}
			b.tunnelTimeout(p, f)
			if !p.tcp {
				p.putTimeouts(f, "frontend")
			}
			f.Lines = append(f.Lines, p.limits.lines...)
			own, err := strconv.Atoi(optionOf(d.words[2:], "maxconn"))
			if all, none := strconv.Atoi(f.Value("maxconn")); err == nil && own > 0 && (none != nil || own < all) {
				f.Set("maxconn", strconv.Itoa(own), d.Position)
			}
			if !p.tcp && b.bufsize.Key != "" {
				f.Lines = append(f.Lines, b.bufsize)
			}
			tls := slices.Contains(d.words, "ssl")
			read := reader{front: p, body: p.body, tls: tls, certified: b.certified(d), port: strconv.Itoa(int(at.Port())), patterns: b.patterns}
			if p.tcp {
				if !b.byHello(p, f, read, pool) {
					continue
				}
			} else {
				h := headers{frontend: f, edits: b.edits(f, p, read), paths: b.pathEdits(p, read), read: read}
				b.errorPages(p, f)
				if id, from := p.requestID(); id != "" {
					f.Set("request_id_header", draft.Quote(id), from)
				}
				if b.compress(p, f, pool) {
					h.edits = append(h.edits, edit{how: "del", name: "Accept-Encoding", from: d.Position})
				}
				b.decide(p, f, pool, h)
				b.dropDuplicateEdits(f)
				b.restoreFrontend(p, f, b.Blocks[slices.Index(b.Blocks, f):])
			}
			b.bindTLS(p, f, d)
			b.amendFrontend(f, d, read)
			if pool == "" && p.tcp {
				b.AddDifference(d.Position, "connections that match no line are reset: they go to a pool without servers")
			}
			if less != "" {
				b.AddDifference(d.Position, less)
				b.ServesLess(d.Position)
			}
		}
		if lost != "" && count == made {
			b.Record(d.Position, report.Left, lost)
		} else if lost != "" {
			b.AddDifference(d.Position, lost)
		}
	}
}

// coveredByWildcard reports whether a section also binds all addresses with the port and the options of one address.
func (p *proxy) coveredByWildcard(d directive, at netip.AddrPort) bool {
	covers := func(addr string) bool {
		all, ok := listenOf(addr)
		return ok && all.Addr().IsUnspecified() && all.Port() == at.Port() && all.Addr().Is4() == at.Addr().Is4()
	}
	return !at.Addr().IsUnspecified() && slices.ContainsFunc(p.binds(), func(o directive) bool {
		return slices.Equal(o.words[2:], d.words[2:]) && slices.ContainsFunc(eachPort(strings.Split(o.words[1], ",")), covers)
	})
}

// binds returns the lines that say where a section listens.
func (p *proxy) binds() (all []directive) {
	for _, d := range p.body[p.own:] {
		if d.words[0] == "bind" && len(d.words) > 1 {
			all = append(all, d)
		}
	}
	if len(p.from.words) > 2 { // the old form: listen NAME ADDRESS
		all = append(all, directive{Position: p.from.Position, words: append([]string{"bind"}, p.from.words[2:]...)})
	}
	return all
}

// addresses returns the addresses of all bind lines.
func (p *proxy) addresses() (all []string) {
	for _, d := range p.binds() {
		all = append(all, eachPort(strings.Split(d.words[1], ","))...)
	}
	return all
}

// optionOf returns the word after the name of an option; "" if the option is missing.
func optionOf(words []string, name string) string {
	if i := slices.Index(words, name); i >= 0 && i+1 < len(words) {
		return words[i+1]
	}
	return ""
}

// hasRoutingLines reports whether a frontend without a default_backend has lines that decide about requests.
func (p *proxy) hasRoutingLines() bool {
	if _, _, shows := p.statistics(); shows {
		return true
	}
	return slices.ContainsFunc(p.body, func(d directive) bool {
		if d.words[0] == "use_backend" {
			return true
		}
		does, _, ok := parseAction(d.words)
		return !p.tcp && ok && (does.pool != "" || does.status != 0)
	})
}

// decide adds the rules of a section below a frontend.
func (b *builder) decide(p *proxy, f *draft.Block, pool string, h headers) {
	r := b.rules(p, h.read)
	for at, v := range r.results {
		was, seen := b.ruled[at]
		if was.became == report.Left || seen && v.note == unreachableNote { // keep the result for another bind
			continue
		}
		b.ruled[at] = v
	}
	for _, at := range r.acls {
		b.ruled[at] = lineResult{report.Taken, ""}
	}
	b.emit(p, f, r, pool, h)
}

// bindTLS adds the certificates of a bind line. If that fails, it removes the frontend, which would otherwise serve
// unencrypted.
func (b *builder) bindTLS(p *proxy, f *draft.Block, d directive) {
	became, note := report.Taken, ""
	record := func(what string) {
		became = report.Changed
		if strings.HasPrefix(what, report.LetsIn) {
			note = strings.TrimSuffix(what+"; "+note, "; ")
		} else {
			note = strings.TrimPrefix(note+"; "+what, "; ")
		}
	}
	if proxies := p.limits.proxies; len(proxies) > 0 {
		f.SetRequired("accept_proxy", draft.QuoteList(networksOf(proxies)), d.Position)
		if slices.Equal(proxies, everywhere) {
			record("accept_proxy trusts every source, as HAProxy does: it is safer to list the networks of the proxies in front")
		}
	}
	if name := optionOf(d.words[2:], "interface"); name != "" {
		record(report.LetsIn + "clients at all interfaces: give the address of " + name + " to listen")
	}
	for _, word := range optionNames(d.words[2:]) {
		if word == "transparent" || !readBindOptions.Has(word) && !harmlessOptions.Has(word) {
			dropOption(b.Log, d.Position, word)
			record(word + " is not supported")
		}
	}
	tcp := f.Value("mode") == draft.Quote("tcp")
	if !slices.Contains(d.words, "ssl") {
		if optionOf(d.words[2:], "proto") == "h2" && !tcp {
			f.Set("http2.h2c", "true", d.Position)
		}
		b.Record(d.Position, became, note)
		return
	}
	protocols := cmp.Or(optionOf(d.words[2:], "alpn"), optionOf(d.words[2:], "proto"))
	if protocols != "" && !strings.Contains(protocols, "h2") && !tcp {
		f.Set("http2.enabled", "false", d.Position)
	}
	t := &draft.Block{Head: draft.TlsHead, From: d.Position}
	i := slices.Index(b.Blocks, f) + 1
	b.Blocks = slices.Insert(b.Blocks, i, t)
	f.Lines[slices.IndexFunc(f.Lines, func(l draft.Line) bool { return l.Key == "listen" })].Required = true
	var ca, verify string
	newest := false // only TLS 1.3 is allowed
	words := slices.Concat(b.bindOptions, d.words[2:])
	for i := 0; i < len(words); i++ {
		next := ""
		if i+1 < len(words) {
			next = words[i+1]
		}
		switch word := words[i]; word {
		case "crt":
			name := b.file("crt-base", next, d.Position)
			files := b.certificatesIn(name)
			if len(files) > 0 {
				record("the certificates in " + name + " as they are: import again when one is added")
			} else {
				files = []string{name}
			}
			for _, file := range files {
				t.Append("certificates", draft.Quote(file), d.Position)
			}
		case "crt-list":
			what, protected := b.certificateList(t, b.file("", next, d.Position), d)
			record(what)
			switch {
			case len(protected) == 0 || optionOf(d.words[2:], "verify") == "required":
			case !tcp && b.certificateHosts(t, protected, d):
				record("client_certificate_hosts has the names with verify required")
			default:
				record(report.LetsIn + "clients without a certificate, for the names in " + next + " with verify required: client_certificate_hosts is for HTTP, with one authority, and for listed names that do not have the default certificate")
			}
		case "ca-file":
			ca = b.file("ca-base", next, d.Position)
		case "verify":
			verify = next
		case "ca-ignore-err", "crt-ignore-err":
			dropOption(b.Log, d.Position, word)
			record("clients with an invalid certificate are refused (" + word + ")")
		case "crl-file":
			record(report.LetsIn + "revoked certificates are not checked (crl-file): append the list to client_ca_file")
		case "strict-sni":
			t.Set("strict_sni", "true", d.Position)
			continue
		case "no-tls-tickets":
			t.Set("session_tickets", "false", d.Position)
			continue
		case "no-tlsv12", "force-tlsv13":
			newest = true
			continue
		case "ssl-min-ver":
			newest = next == "TLSv1.3"
		default:
			continue
		}
		i++
	}
	if newest {
		t.Set("min_version", draft.Quote("1.3"), d.Position)
	}
	if t.Has("certificates") {
		t.List("certificates", d.Position).Required = true
	}
	if verify == "required" || verify == "optional" {
		t.SetRequired("client_ca_file", draft.Quote(ca), d.Position)
		if verify == "optional" {
			t.Set("client_certificate", draft.Quote("optional"), d.Position)
		}
	}
	if protocols != "" && tcp {
		for name := range strings.SplitSeq(protocols, ",") {
			t.Append("alpn", draft.Quote(name), d.Position)
		}
		record("a client that offers only other protocols than " + protocols + " is refused")
	}
	if slices.ContainsFunc(words, func(w string) bool { return w == "no-tlsv13" || w == "force-tlsv12" }) || strings.HasPrefix(optionOf(words, "ssl-max-ver"), "TLSv1.2") {
		record("clients may use TLS 1.3, too")
	}
	if wait, from, set := p.timeoutOf("client"); set {
		if wait, isDefault := clampTimeout("frontend.tls.handshake_timeout", wait); !isDefault {
			t.Set("handshake_timeout", quoteDuration(wait), from)
		}
	}
	if protocols == "" && !tcp {
		record("clients may use HTTP/2, too")
	}
	record(phrase.Either(newest, "only TLS 1.3 is accepted", "TLS 1.2 and 1.3 are supported") + "; other options of TLS are in [frontend.tls]")
	b.Record(d.Position, became, note)
}

// certificatesIn returns the certificates that HAProxy would find in a directory. It returns none if name is a file.
func (b *builder) certificatesIn(name string) []string {
	if b.Glob == nil || strings.ContainsAny(name, `*?[\`) {
		return nil
	}
	all, _ := b.Glob(filepath.Join(name, "*")) // cannot fail: the pattern is valid
	return slices.DeleteFunc(all, func(file string) bool {
		return strings.HasPrefix(filepath.Base(file), ".") || slices.Contains([]string{".key", ".issuer", ".ocsp", ".sctl"}, filepath.Ext(file))
	})
}

// certificateList adds the certificates of a list file. Each line names one, perhaps with options and the names that it
// is for. protected are the entries whose names need a client certificate.
func (b *builder) certificateList(t *draft.Block, file string, bind directive) (note string, protected []protectedNames) {
	from := bind.Position
	lines, err := reader{patterns: b.patterns}.patternFile(file)
	if err != nil {
		return err.Error(), nil
	}
	options := ""
	for _, l := range lines {
		name, _, _ := strings.Cut(strings.Fields(l)[0], "[")
		isDefault := !t.Has("certificates")
		t.Append("certificates", draft.Quote(b.file("crt-base", name, from)), from)
		_, words, _ := strings.Cut(l, "[")
		words, names, _ := strings.Cut(words, "]")
		if words != "" {
			options = "; its options in brackets are left out, apart from verify required"
		}
		if option := lostEntryOption(strings.Fields(words), bind); option != "" {
			b.LosePart(from, option+" in "+file+" has no effect")
		}
		if w := strings.Fields(words); optionOf(w, "verify") == "required" {
			protected = append(protected, protectedNames{strings.Fields(names), optionOf(w, "ca-file"), isDefault})
		}
	}
	return "the certificates in " + file + " as it is: import again when it changes; a client gets the certificate for its server name, and the file's filters are ignored" + options, protected
}

// lostEntryOption returns an important option in the brackets of such an entry that is not taken over, or "".
func lostEntryOption(words []string, bind directive) string {
	asksAlone := optionOf(words, "verify") == "required" && optionOf(bind.words, "verify") != "required"
	for _, name := range optionNames(words) {
		value := optionOf(words, name)
		switch {
		case value != "" && value == optionOf(bind.words, name):
		case asksAlone && (name == "verify" || name == "ca-file"):
		case !harmlessOptions.Has(name), name == "ssl-min-ver" && value == "TLSv1.3":
			return name
		}
	}
	return ""
}

// bindFlags are the options of bind without a value.
var bindFlags = report.KeywordsOf(`accept-proxy allow-0rtt defer-accept force-* generate-certificates no-* prefer-client-ciphers ssl strict-sni
	tfo transparent v4v6 v6only`)

// readBindOptions are the options that are taken over, or have a note of their own.
var readBindOptions = report.KeywordsOf(`accept-proxy ca-file ca-ignore-err crl-file crt crt-ignore-err crt-list force-tlsv13 interface maxconn
	no-tlsv12 no-tlsv13 proto ssl strict-sni v4v6 v6only verify`)

// optionNames returns the options of a bind without their values.
func optionNames(words []string) (names []string) {
	for i := 0; i < len(words); i++ {
		if names = append(names, words[i]); !bindFlags.Has(words[i]) {
			i++
		}
	}
	return names
}

// protectedNames is an entry of a list of certificates with verify required.
type protectedNames struct {
	names     []string
	authority string // "": that of the bind
	isDefault bool   // clients with an unknown name get this entry, too
}

// certificateHosts asks the clients of these names for a certificate, if client_certificate_hosts can express that.
func (b *builder) certificateHosts(t *draft.Block, all []protectedNames, bind directive) bool {
	authorityOf := func(e protectedNames) string { return cmp.Or(e.authority, optionOf(bind.words[2:], "ca-file")) }
	authority := authorityOf(all[0])
	var hosts []string
	for _, e := range all {
		if e.isDefault || len(e.names) == 0 || authorityOf(e) != authority || slices.ContainsFunc(e.names, func(n string) bool { return n == "*" || n[0] == '!' }) {
			return false
		}
		hosts = joined(hosts, e.names)
	}
	if authority == "" || optionOf(bind.words[2:], "verify") == "optional" || t.Has("client_ca_file") {
		return false
	}
	t.SetRequired("client_ca_file", draft.Quote(b.file("ca-base", authority, bind.Position)), bind.Position)
	t.SetRequired("client_certificate_hosts", draft.QuoteList(hosts), bind.Position)
	return true
}

// maxRange limits the ports of a range, since each becomes a separate frontend.
const maxRange = 200

// eachPort expands a range of ports such as :8080-8083 into one address for each. A range that is too long stays
// unchanged.
func eachPort(addrs []string) (all []string) {
	for _, addr := range addrs {
		i := strings.LastIndexByte(addr, ':') + 1
		from, to, _ := strings.Cut(addr[i:], "-")
		first, err := strconv.ParseUint(from, 10, 16)
		last, wrong := strconv.ParseUint(to, 10, 16)
		if err != nil || wrong != nil || last < first || last-first >= maxRange {
			all = append(all, addr)
			continue
		}
		for port := first; port <= last; port++ {
			all = append(all, fmt.Sprint(addr[:i], port))
		}
	}
	return all
}

// listenOf parses the address of a bind line.
func listenOf(addr string) (at netip.AddrPort, ok bool) {
	everything := netip.IPv4Unspecified() // for an address with only a port
	for _, family := range []string{"ipv4@", "ipv6@", "tcp@", "tcp4@", "tcp6@"} {
		if rest, is := strings.CutPrefix(addr, family); is {
			addr = rest
			if strings.HasSuffix(family, "6@") {
				everything = netip.IPv6Unspecified()
			}
		}
	}
	i := strings.LastIndexByte(addr, ':')
	if i < 0 {
		return at, false
	}
	port, err := strconv.ParseUint(addr[i+1:], 10, 16)
	if err != nil || port == 0 {
		return at, false
	}
	host := strings.Trim(addr[:i], "[]")
	if host == "" || host == "*" {
		return netip.AddrPortFrom(everything, uint16(port)), true
	}
	if strings.EqualFold(host, "localhost") {
		host = phrase.Either(everything.Is4(), "127.0.0.1", "::1")
	}
	ip, err := netip.ParseAddr(host)
	return netip.AddrPortFrom(ip, uint16(port)), err == nil
}

// listens returns the addresses of all bind lines.
func (b *builder) listens() (all []netip.AddrPort) {
	if b.bound != nil {
		return b.bound
	}
	defer func() { b.bound = all }()
	for _, p := range b.proxies {
		for _, addr := range p.addresses() {
			if at, ok := listenOf(addr); ok {
				all = append(all, at)
			}
		}
	}
	return all
}

// listen returns the value of the key listen for an address of a bind line. On Linux, :: is for IPv4, too, except where
// another line has the same port. less says which clients are lost; "" if none are.
func (b *builder) listen(d directive, at netip.AddrPort) (value, less string) {
	if at.Addr() != netip.IPv6Unspecified() || slices.Contains(d.words, "v6only") {
		return at.String(), ""
	}
	value = fmt.Sprintf(":%d", at.Port())
	for _, other := range b.listens() {
		switch {
		case other.Port() != at.Port() || other.Addr().Is6():
		case other.Addr().IsUnspecified():
			return at.String(), ""
		default:
			value, less = at.String(), "it is for IPv6 alone, since another line has this port at an IPv4 address: give each further IPv4 address a [[frontend]]"
		}
	}
	return value, less
}
