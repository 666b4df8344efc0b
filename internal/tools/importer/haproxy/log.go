package haproxy

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/sys/lazyregexp"
	"github.com/tandem-lb/tandem/internal/sys/logformat"
	"github.com/tandem-lb/tandem/internal/sys/phrase"
	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
	"github.com/tandem-lb/tandem/internal/tools/importer/report"
)

// accessLog is where the frontends log their requests. Tandem has one log for all of them.
type accessLog struct {
	targets []logTarget
	of      map[*proxy][]logTarget // the sections that log
	quiet   bool                   // all of them log only what fails
}

// logTarget is a line that names a destination.
type logTarget struct {
	to   string // "stdout", or an item of access_log.syslog
	from report.Position
}

const ownMessages = "Tandem's own messages go to standard error, for journald"

// findLogs reads where each frontend logs.
func (b *builder) findLogs() {
	l := &b.late.logs
	l.of, l.quiet = map[*proxy][]logTarget{}, true
	global := b.linesOf("global", "log")
	for _, p := range b.proxies {
		if len(p.binds()) == 0 {
			continue
		}
		var lines, uses []directive
		for _, d := range p.body {
			switch text := strings.Join(d.words, " "); {
			case text == "no log":
				lines, uses = nil, nil
			case text == "log global":
				lines, uses = append(lines, global...), append(uses, d)
			case d.words[0] == "log":
				lines = append(lines, d)
			}
		}
		for _, d := range lines {
			t, ok := b.logTarget(p, d)
			if !ok {
				continue
			}
			l.of[p] = append(l.of[p], t)
			if !slices.ContainsFunc(l.targets, func(o logTarget) bool { return o.to == t.to }) {
				l.targets = append(l.targets, t)
			}
		}
		if len(l.of[p]) == 0 {
			continue
		}
		l.quiet = l.quiet && p.enabled("dontlog-normal")
		for _, d := range uses {
			b.amend(d.Position, report.Taken, "[access_log]")
		}
	}
	b.called = b.called || len(l.targets) > 0 // the lines name the servers
}

// logTarget parses log ADDRESS [len N] [format F] [sample S] FACILITY [LEVEL [LEVEL]], and reports the line.
func (b *builder) logTarget(p *proxy, d directive) (t logTarget, ok bool) {
	left := func(why string) (logTarget, bool) {
		b.amend(d.Position, report.Left, why)
		return t, false
	}
	if len(d.words) < 3 {
		return left("it needs an address and a facility")
	}
	w, options := d.words[2:], map[string]string{}
	for len(w) > 2 && slices.Contains([]string{"len", "format", "sample", "profile"}, w[0]) {
		options[w[0]], w = w[1], w[2:]
	}
	if len(w) > 1 && w[1] != "info" && w[1] != "debug" {
		return left("requests are below its level; " + ownMessages)
	}
	to, format := b.logAddress(d.words[1]), options["format"]
	var differs []string
	switch {
	case to == "" || options["profile"] != "":
		return left("the access log goes to a file, to standard output or to syslog, without rings and profiles")
	case !slices.Contains(config.SyslogFacilities, w[0]):
		return left("there is no facility " + w[0])
	case to == "stdout":
		if d.words[1] != "stdout" && d.words[1] != "fd@1" {
			differs = append(differs, "on standard output")
		}
		if format != "raw" {
			differs = append(differs, "without a syslog header")
		}
	default:
		to += " facility=" + w[0] + " tag=" + b.logTag(p)
		if format == "rfc5424" {
			to += " rfc5424"
		} else if format != "" && format != "local" {
			differs = append(differs, "with a header of RFC 3164 that has no host name")
		}
	}
	if options["sample"] != "" {
		differs = append(differs, "all of them (see access_log.sample)")
	}
	note := phrase.Either(to == "stdout", "access_log.file", "access_log.syslog") + " gets the lines of requests"
	b.amend(d.Position, report.Changed, strings.Join(append([]string{note}, differs...), ", ")+"; "+ownMessages)
	return logTarget{to, d.Position}, true
}

// logAddress returns the address of a log in Tandem's form; "" if it has none.
func (b *builder) logAddress(addr string) string {
	family, rest, named := strings.Cut(addr, "@")
	if !named {
		family, rest = "", addr
	}
	switch {
	case slices.Contains([]string{"stdout", "stderr", "fd@1", "fd@2"}, addr):
		return "stdout"
	case rest == "/dev/log": // the one in HAProxy's chroot goes away with its package
		return rest
	case strings.HasPrefix(rest, "/") && (family == "" || family == "unix" || family == "uxdg"):
		return b.socketOf(rest)
	case !slices.Contains([]string{"", "ipv4", "ipv6", "udp", "udp4", "udp6", "tcp", "tcp4", "tcp6"}, family):
		return ""
	}
	host, port, has := cutPort(rest)
	if !has {
		host = rest
	}
	return phrase.Either(strings.HasPrefix(family, "tcp"), "tcp://", "udp://") + net.JoinHostPort(cmp.Or(host, "127.0.0.1"), cmp.Or(port, "514"))
}

// logTag returns the program's name in a section's messages. Rules of rsyslog and fail2ban look for it.
func (b *builder) logTag(p *proxy) string {
	d, has := lastOf(append(b.linesOf("global", "log-tag"), p.body...), "log-tag")
	if has == "" || len(d.words) != 2 || draft.Label(d.words[1]) == "" {
		return "haproxy"
	}
	tag := fmt.Sprintf("%.32s", draft.Label(d.words[1]))
	b.amend(d.Position, phrase.Either(tag == d.words[1], report.Taken, report.Changed), "tag="+tag+" in access_log.syslog")
	return tag
}

// logRequests gives a frontend its line in the log.
func (b *builder) logRequests(f *draft.Block, p *proxy) {
	l := &b.late.logs
	if len(l.targets) == 0 {
		return
	}
	if len(l.of[p]) == 0 {
		f.Set("access_log", "false", p.from.Position)
		return
	}
	format, from, given := phrase.Either(p.tcp, "tcplog", "httplog"), l.of[p][0].from, false
	var differs []string
	for _, d := range p.body {
		switch w := d.words; {
		case w[0] == "log-format" && len(w) > 1:
			format, from, given, differs = w[1], d.Position, true, nil
		case w[0] == "option" && len(w) > 1 && (w[1] == "httplog" || w[1] == "httpslog" || w[1] == "tcplog"):
			format, from, given, differs = phrase.Either(p.tcp || w[1] == "tcplog", "tcplog", "httplog"), d.Position, true, nil
			if len(w) > 2 || w[1] == "httpslog" {
				differs = []string{"the line is that of option " + format}
			}
		case len(w) == 2 && w[0] == "option" && logOptions[w[1]] != "":
			b.amend(d.Position, report.Changed, logOptions[w[1]])
		case len(w) == 2 && w[0] == "option" && w[1] == "dontlog-normal":
			b.amend(d.Position, report.Changed, phrase.Either(l.quiet, "access_log.sample: one in a million successful requests is logged, and each with a status from 400", "all requests are logged, since other frontends share the log"))
		}
	}
	captures := p.captures()
	if format == "httplog" && len(captures) > 0 {
		format = strings.Replace(logformat.HTTPLog, "%{+Q}r", "%hr %{+Q}r", 1)
	}
	format, missing := b.logLine(format, captures)
	if len(missing) > 0 {
		differs = append(differs, "there is no value for "+strings.Join(missing, ", "))
	}
	if name := f.Value("name"); name != draft.Quote(p.from.name) && (format == "httplog" || format == "tcplog" || strings.Contains(format, "%f")) {
		differs = append(differs, "each address has a name of its own, such as "+name)
	}
	f.Set("log_format", draft.Quote(format), from)
	if given {
		b.amend(from, phrase.Either(len(differs) > 0, report.Changed, report.Taken), strings.Join(append([]string{"frontend.log_format"}, differs...), "; "))
	} else {
		b.noteLog(from, "a request gets the line of option "+format+" when it ends, where HAProxy only notes the connection")
	}
	for _, t := range l.targets {
		if !slices.ContainsFunc(l.of[p], func(o logTarget) bool { return o.to == t.to }) {
			b.noteLog(t.from, "it gets those of all frontends that log")
		}
	}
}

// noteLog adds a difference to the result for a line that names a destination.
func (b *builder) noteLog(at report.Position, how string) {
	if v := b.late.results[at]; !strings.Contains(v.note, how) {
		b.late.results[at] = lineResult{v.became, v.note + "; " + how}
	}
}

// logOptions are options about the log that Tandem lacks.
var logOptions = map[string]string{
	"logasap":             "a line is written when its request has ended",
	"log-separate-errors": "all lines have the level info",
}

// capture is a header of requests that HAProxy keeps for the log.
type capture struct {
	placeholder string // "": it is no header
	from        report.Position
}

func (p *proxy) captures() (all []capture) {
	for _, d := range p.body {
		switch w := d.words; {
		case len(w) > 3 && w[0] == "capture" && w[1] == "request":
			all = append(all, capture{"%[req.fhdr(" + w[3] + ")]", d.Position})
		case len(w) > 2 && w[0] == "declare" && w[1] == "capture" && w[2] == "request":
			all = append(all, capture{from: d.Position})
		case len(w) > 4 && w[0] == "http-request" && w[1] == "capture" && w[3] == "len":
			c := capture{"%[" + strings.Replace("req."+strings.TrimPrefix(w[2], "req."), "req.ssl", "ssl", 1) + "]", d.Position}
			if _, err := logformat.Parse(c.placeholder, logformat.InLog); err != nil || len(w) > 5 {
				c.placeholder = ""
			}
			all = append(all, c)
		}
	}
	return all
}

// placeholder matches a placeholder of a format, with its options and its name.
var placeholder = lazyregexp.New(`%%|%(\{[^}]*\})?(\[[^\]]*\]|[A-Za-z]*)`)

var (
	capturedHeader = lazyregexp.New(`^\[capture\.req\.hdr\(([0-9]{1,3})\)\]$`)
	jsonConverter  = lazyregexp.New(`,json(\([a-z0-9]*\))?\]$`) // Tandem's values are valid in a string of JSON anyway
)

// logLine translates a format. Placeholders without a value become a dash, or what keeps a line of JSON valid.
func (b *builder) logLine(format string, captures []capture) (out string, missing []string) {
	captured := func(c capture) string {
		if c.placeholder == "" {
			missing = joined(missing, []string{"the capture of line " + strconv.Itoa(c.from.Line)})
			return "-"
		}
		b.amend(c.from, report.Changed, "frontend.log_format shows up to 2048 bytes of it, or - if it is missing")
		return c.placeholder
	}
	out = placeholder().ReplaceAllStringFunc(format, func(written string) string {
		m := placeholder().FindStringSubmatch(written)
		options, name := m[1], jsonConverter().ReplaceAllString(m[2], "]")
		switch slot := capturedHeader().FindStringSubmatch(name); {
		case written == "%%":
			return written
		case name == "hr" || name == "hrl":
			var all []string
			for _, c := range captures {
				all = append(all, captured(c))
			}
			if name == "hrl" || len(all) == 0 {
				return strings.Join(all, " ")
			}
			return "{" + strings.Join(all, "|") + "}"
		case slot != nil:
			if n, _ := strconv.Atoi(slot[1]); n < len(captures) && captures[n].placeholder != "" {
				return "%" + options + captured(captures[n])[1:]
			}
		default:
			if _, err := logformat.Parse("%"+options+name, logformat.InLog); err == nil {
				return "%" + options + name
			}
		}
		missing = joined(missing, []string{written})
		switch {
		case name == "hs" || name == "hsl":
			return ""
		case strings.Contains(options, "+Q"):
			return `""`
		case strings.HasPrefix(name, "T") || name == "rt" || name == "lc":
			return "-1"
		}
		return "-"
	})
	return strings.Join(strings.FieldsFunc(out, func(r rune) bool { return r == ' ' }), " "), missing // as HAProxy joins spaces
}

// writeLogs writes [access_log].
func (b *builder) writeLogs() {
	l := &b.late.logs
	for _, t := range l.targets {
		table := b.Table("[access_log]", t.from)
		if t.to == "stdout" {
			table.Set("file", draft.Quote(t.to), t.from)
		} else {
			table.Append("syslog", draft.Quote(t.to), t.from)
		}
		if l.quiet {
			table.Set("sample", config.LimitsOf("access_log.sample").Max, t.from)
		}
	}
	for _, sec := range b.all {
		if sec.kind == "log-forward" { // its messages are those of other programs
			continue
		}
		for _, d := range sec.body {
			if _, has := b.late.results[d.Position]; !has && d.wrong == "" && (d.words[0] == "log" || d.words[0] == "log-format" || d.words[0] == "log-tag") {
				b.amend(d.Position, report.Left, "no request is logged by it; "+ownMessages)
			}
		}
	}
}
