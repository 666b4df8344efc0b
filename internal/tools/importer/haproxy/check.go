package haproxy

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
	"github.com/tandem-lb/tandem/internal/tools/importer/report"
	"github.com/tandem-lb/tandem/lbcore/check"
)

// checkOptions select how servers are checked. The last one counts.
var checkOptions = map[string]bool{
	"httpchk": true, "tcp-check": true, "ssl-hello-chk": true, "smtpchk": true, "ldap-check": true, "mysql-check": true, "pgsql-check": true, "redis-check": true,
	"external-check": true, "spop-check": true,
}

// checkOption takes over the option that counts.
func (p *proxy) checkOption(d directive, what string) (became report.Verdict, note string) {
	if p.pool == nil {
		return report.Needless, "no section with servers uses it"
	}
	if p.check != what {
		return report.Taken, "a later line says how servers are checked"
	}
	put := func(key, value string) { p.pool.Set(key, value, d.Position) }
	switch what {
	case "httpchk":
		if became, note = p.httpchk(d); !p.namesHost() {
			return report.Changed, note + "; the request has the server's address as Host, where HAProxy sends none"
		}
		return became, note
	case "tcp-check":
		return report.Taken, ""
	case "external-check":
		return report.Changed, "check.command, if external-check command names a program by its absolute path; otherwise the check only connects"
	case "ssl-hello-chk":
		put("check.tls", "true")
		put("check.verify", "false")
		return report.Taken, "a handshake that accepts any certificate"
	case "redis-check":
		put("check.send", `"*1\r\n$4\r\nPING\r\n"`)
		put("check.expect", draft.Quote("+PONG"))
		return report.Taken, "check.send and check.expect"
	case "smtpchk":
		hello := "HELO localhost"
		if len(d.words) > 3 {
			hello = d.words[2] + " " + d.words[3]
		}
		p.steps, p.stepsFrom = []checkStep{{"", "expect_regex", "^2[0-9][0-9][ -]"}, {hello + "\r\n", "expect_regex", "(?m)^2[0-9][0-9] "}, {send: "QUIT\r\n"}}, d.Position
		return report.Taken, "check.steps"
	case "ldap-check":
		put("check.ldap", "true")
		return report.Taken, "check.ldap"
	case "mysql-check", "pgsql-check":
		key := "check.mysql"
		if what == "pgsql-check" {
			key = "check.postgres"
		}
		put(key, "true")
		i := slices.Index(d.words, "user")
		if i < 0 || i+1 == len(d.words) {
			return report.Changed, key + `: the check tries to log in as "tandem-check"; the login need not succeed`
		}
		put("check.user", draft.Quote(d.words[i+1]))
		if slices.Contains(d.words[i+2:], "pre-41") {
			return report.Changed, key + ": the check speaks the protocol of MySQL 4.1 and later"
		}
		return report.Taken, key + " and check.user"
	}
	dropOption(p.log, d.Position, what)
	return report.Changed, "there is no such check: the check only connects"
}

// externalCheck parses external-check command. A shell gives the program HAProxy's arguments and main variables.
func (p *proxy) externalCheck(d directive) (report.Verdict, string) {
	switch w := d.words; {
	case p.pool == nil || p.check != "external-check":
		return report.Taken, "servers do not use this kind of check"
	case len(w) == 3 && w[1] == "path":
		return report.Left, "the program gets the PATH of hooks"
	case len(w) != 3 || w[1] != "command" || !strings.HasPrefix(w[2], "/"):
		return report.Left, "want a command with an absolute path"
	}
	const script = `export HAPROXY_PROXY_NAME=$TANDEM_POOL HAPROXY_SERVER_ADDR=$TANDEM_BACKEND_HOST HAPROXY_SERVER_PORT=$TANDEM_BACKEND_PORT; ` +
		`exec "$0" NOT_USED NOT_USED $TANDEM_BACKEND_HOST $TANDEM_BACKEND_PORT`
	p.pool.Set("check.command", `["/bin/sh", "-c", '`+script+`', `+draft.Quote(d.words[2])+"]", d.Position)
	return report.Changed, "check.command: it runs as tandem-hook, and is told the server's address and port and the pool's name, but nothing else"
}

// checkStep is one exchange of a TCP check.
type checkStep struct{ send, key, expect string }

// finishCheck writes the steps of tcp-check, and HAProxy's defaults for missing settings.
func (p *proxy) finishCheck(checked bool) {
	if !checked {
		p.pool.Lines = slices.DeleteFunc(p.pool.Lines, func(l draft.Line) bool { return strings.HasPrefix(l.Key, "check.") })
		return
	}
	interval := 2 * time.Second
	if is := p.pool.Value("check.interval"); is != "" {
		interval, _ = time.ParseDuration(strings.Trim(is, `"`))
	} else {
		p.pool.Set("check.interval", quoteDuration(interval), p.from.Position)
	}
	timeout, from, set := p.timeoutOf("check")
	if connect, _, _ := p.timeoutOf("connect"); set {
		timeout += min(connect, interval)
	} else {
		timeout = interval
	}
	if p.pool.Has("check.command") { // the program makes the connection
		timeout = min(timeout, 30*time.Second)
		p.pool.Lines = slices.DeleteFunc(p.pool.Lines, func(l draft.Line) bool {
			return slices.Contains([]string{"check.port", "check.tls", "check.verify", "check.verify_name", "check.server_name", "check.ca_file"}, l.Key)
		})
	}
	putTimeout(p.pool, "pool.check.timeout", timeout, from)
	switch n := len(p.steps); {
	case n == 1:
		if s := p.steps[0]; s.send != "" {
			p.pool.Set("check.send", draft.Quote(s.send), p.stepsFrom)
		}
		if s := p.steps[0]; s.key != "" {
			p.pool.Set("check."+s.key, draft.Quote(s.expect), p.stepsFrom)
		}
	case n > 1:
		var all []string
		for _, s := range p.steps {
			var keys []string
			if s.send != "" {
				keys = append(keys, "send = "+draft.Quote(s.send))
			}
			if s.key != "" {
				keys = append(keys, s.key+" = "+draft.Quote(s.expect))
			}
			all = append(all, "{ "+strings.Join(keys, ", ")+" }")
		}
		p.pool.Set("check.steps", "["+strings.Join(all, ", ")+"]", p.stepsFrom)
	}
}

// httpchk parses option httpchk [METHOD] URI [VERSION]. The version may include headers (configuration.txt, 4.2). This
// line and http-check send describe one request, in either order: each part comes from the last line that names it.
func (p *proxy) httpchk(d directive) (report.Verdict, string) {
	method, uri, version := "", "", ""
	switch w := d.words[2:]; {
	case len(w) == 0 || p.requestReplaced(d):
	case len(w) == 1:
		uri = w[0]
	default:
		method, uri, version = w[0], w[1], strings.Join(w[2:], " ")
	}
	if uri != "" || !p.pool.Has("check.http") {
		p.pool.Set("check.http", draft.Quote(cmp.Or(uri, "/")), d.Position)
	}
	note := ""
	if method != "" {
		note = p.method(method, d)
	} else if !p.checkMethod {
		p.pool.Set("check.method", draft.Quote("OPTIONS"), d.Position)
	}
	for i, line := range strings.Split(version, "\n")[1:] {
		if name, value, is := strings.Cut(strings.TrimSpace(line), ":"); is {
			if i == 0 {
				p.dropCheckHeaders()
			}
			p.header(name, strings.TrimSpace(value), d)
		}
	}
	if note != "" {
		return report.Changed, note
	}
	return report.Taken, "check.http"
}

func isHTTPCheckOption(d directive) bool { return optionOf(d.words, "option") == "httpchk" }

func isHTTPCheckSend(d directive) bool { return optionOf(d.words, "http-check") == "send" }

// requestReplaced reports whether HAProxy ignores the request in a line of option httpchk. A section that describes a
// request inherits no part of one, and a second option replaces the first unless http-check send has been merged into it.
func (p *proxy) requestReplaced(d directive) bool {
	i := slices.IndexFunc(p.body, func(x directive) bool { return x.Position == d.Position })
	section := p.body[p.own:]
	if i < p.own {
		if slices.ContainsFunc(section, isHTTPCheckOption) || slices.ContainsFunc(section, isHTTPCheckSend) {
			return true
		}
		section = p.body[:p.own]
	}
	return slices.ContainsFunc(p.body[i+1:], isHTTPCheckOption) && !slices.ContainsFunc(section, isHTTPCheckSend)
}

// dropCheckHeaders removes the headers of earlier lines, which a line with headers replaces as a whole.
func (p *proxy) dropCheckHeaders() {
	p.pool.Lines = slices.DeleteFunc(p.pool.Lines, func(l draft.Line) bool { return l.Key == "check.host" || l.Key == "check.headers" })
}

// namesHost reports whether an HTTP check has a Host header: from option httpchk, or from an http-check send before or
// behind it.
func (p *proxy) namesHost() bool {
	return p.pool.Has("check.host") || slices.ContainsFunc(p.body, func(d directive) bool {
		return d.words[0] == "http-check" && strings.Contains(strings.ToLower(strings.Join(d.words, " ")), " hdr host ")
	})
}

// method sets the method of a check. The note says if the method had to change.
func (p *proxy) method(method string, d directive) (note string) {
	p.checkMethod = true
	p.pool.Lines = slices.DeleteFunc(p.pool.Lines, func(l draft.Line) bool { return l.Key == "check.method" })
	switch method {
	case "GET": // the default
	case "HEAD", "OPTIONS", "POST", "PUT":
		p.pool.Set("check.method", draft.Quote(method), d.Position)
	default:
		return "the check uses GET: there is no check with " + method
	}
	return ""
}

// header sets a header of a check.
func (p *proxy) header(name, value string, d directive) {
	if strings.EqualFold(name, "host") {
		p.pool.Set("check.host", draft.Quote(value), d.Position)
		return
	}
	p.pool.Append("check.headers", draft.Quote(name+": "+value), d.Position)
}

// httpCheck parses http-check send and expect (configuration.txt, 4.2).
func (p *proxy) httpCheck(d directive) (report.Verdict, string) {
	w := d.words
	if len(w) < 2 {
		return report.Left, "not understood"
	}
	if p.pool == nil {
		return report.Needless, "no section with servers uses it"
	}
	if p.check != "httpchk" {
		return report.Taken, "servers are not checked by HTTP"
	}
	if became, note := p.otherCheck(d); became != "" {
		return became, note
	}
	earlier := p.earlierSteps(d)
	if w[1] == "send" && slices.Contains(earlier, "send") {
		return report.Changed, "Tandem sends only the first request; with a second one on the same connection, the check fails in HAProxy 2.6"
	}
	var became report.Verdict
	var note string
	switch w[1] {
	case "expect":
		became, note = p.expect(d, w[2:])
	case "send":
		became, note = p.checkSend(d, w[2:])
	case "connect":
		became, note = p.checkConnect(d, w[2:])
	default:
		return report.Left, "there is no such step in a check"
	}
	if became != report.Left && w[1] == "send" && slices.Contains(earlier, "expect") {
		return report.Changed, note + "; an http-check expect comes before this request, so the check fails in HAProxy 2.6 and the servers are down; Tandem sends the request first, and uses the servers that pass"
	}
	if became != report.Left && p.dropsRequest(d) {
		return report.Changed, strings.TrimPrefix(note+"; HAProxy 2.6 sends no request here, since this step replaces the check of defaults; Tandem sends the one in check.http", "; ")
	}
	return became, note
}

// earlierSteps returns the kinds of the http-check lines that come before a step in its section.
func (p *proxy) earlierSteps(step directive) (kinds []string) {
	for i, d := range p.body {
		if i == p.own {
			kinds = nil
		}
		if d.Position == step.Position {
			break
		}
		if kind := optionOf(d.words, "http-check"); kind != "" {
			kinds = append(kinds, kind)
		}
	}
	return kinds
}

// dropsRequest reports whether a step stands in a section that describes no request of its own.
func (p *proxy) dropsRequest(step directive) bool {
	own := p.body[p.own:]
	return slices.ContainsFunc(own, func(d directive) bool { return d.Position == step.Position }) &&
		!slices.ContainsFunc(own, isHTTPCheckOption) && !slices.ContainsFunc(own, isHTTPCheckSend)
}

// otherCheck reports a step that does not belong to the check of the servers; became is "" for all others. A check makes
// one connection. HAProxy ignores the steps of defaults if the section has steps or an option httpchk of its own.
func (p *proxy) otherCheck(d directive) (became report.Verdict, note string) {
	isStep := func(x directive) bool {
		return x.words[0] == d.words[0] && len(x.words) > 1 && (x.words[1] == "connect" || x.words[1] == "expect" || strings.HasPrefix(x.words[1], "send") && x.words[1] != "send-state")
	}
	if !isStep(d) {
		return "", ""
	}
	isThis := func(x directive) bool { return x.Position == d.Position }
	steps := p.body
	if own := p.body[p.own:]; slices.ContainsFunc(own, isStep) || d.words[0] == "http-check" && slices.ContainsFunc(own, isHTTPCheckOption) {
		steps = own
	}
	if !slices.ContainsFunc(steps, isThis) {
		return report.Taken, "the section has steps of its own"
	}
	first := true
	for _, x := range steps {
		switch {
		case !isStep(x):
			continue
		case !first && x.words[1] == "connect":
			return report.Left, fmt.Sprintf("a check makes one connection, and line %d begins another", x.Line)
		case isThis(x):
			return "", ""
		}
		first = false
	}
	return "", ""
}

func (p *proxy) checkSend(d directive, w []string) (report.Verdict, string) {
	note := ""
	if slices.Contains(w, "hdr") {
		p.dropCheckHeaders()
	}
	for i := 0; i < len(w); i += 2 {
		next := ""
		if i+1 < len(w) {
			next = w[i+1]
		}
		switch w[i] {
		case "uri":
			p.pool.Set("check.http", draft.Quote(next), d.Position)
		case "meth":
			note = report.JoinNotes(note, p.method(next, d))
		case "hdr":
			if i+2 >= len(w) {
				return report.Left, "a header has a name and a value"
			}
			if p.header(next, w[i+2], d); strings.Contains(w[i+2], "%") {
				note = report.JoinNotes(note, "the value of "+next+" is sent literally")
			}
			i++
		case "body":
			p.pool.Set("check.send", draft.Quote(next), d.Position)
		case "ver", "comment":
		default:
			dropOption(p.log, d.Position, w[i])
			note = report.JoinNotes(note, w[i]+" is not supported")
		}
	}
	if note != "" {
		return report.Changed, note
	}
	return report.Taken, "check"
}

// checkConnect parses the target of http-check and tcp-check connect.
func (p *proxy) checkConnect(d directive, w []string) (report.Verdict, string) {
	note := ""
	for i := 0; i < len(w); i++ {
		next := ""
		if i+1 < len(w) {
			next = w[i+1]
		}
		switch w[i] {
		case "ssl":
			p.pool.Set("check.tls", "true", d.Position)
		case "port", "sni":
			p.pool.Set(map[string]string{"port": "check.port", "sni": "check.server_name"}[w[i]], draft.Number(next), d.Position)
			i++
		case "default", "send-proxy": // see checkLink
		case "alpn", "proto", "addr", "comment":
			dropOption(p.log, d.Position, w[i])
			note = report.JoinNotes(note, w[i]+" is not supported")
			i++
		default:
			dropOption(p.log, d.Position, w[i])
			note = report.JoinNotes(note, w[i]+" is not supported")
		}
	}
	if note != "" {
		return report.Changed, note
	}
	return report.Taken, ""
}

// expect parses the expected answer of a check.
func (p *proxy) expect(d directive, w []string) (report.Verdict, string) {
	for len(w) > 2 && slices.Contains([]string{"min-recv", "comment"}, w[0]) {
		w = w[2:]
	}
	if len(w) == 3 && w[0] == "!" && strings.HasSuffix(w[1], "status") {
		return p.expectStatus(d, w[1], w[2], true)
	}
	if len(w) != 2 {
		return report.Left, "a check can only require a match, not forbid one"
	}
	key := ""
	switch w[0] {
	case "status", "rstatus":
		return p.expectStatus(d, w[0], w[1], false)
	case "string":
		key = "check.expect"
	case "rstring":
		key = "check.expect_regex"
	default:
		return report.Left, "a check can test only the status and a text"
	}
	if p.has("check.expect") || p.has("check.expect_regex") {
		return report.Left, "a check tests one response for one text"
	}
	p.pool.Set(key, draft.Quote(w[1]), d.Position)
	if d.words[0] == "http-check" && !p.has("check.status") {
		return report.Changed, key + "; check.status must be good, too"
	}
	return report.Taken, key
}

func (p *proxy) has(key string) bool {
	return slices.ContainsFunc(p.pool.Lines, func(l draft.Line) bool { return l.Key == key })
}

// expectStatus parses expect [!] status and rstatus. A response must pass all such lines.
func (p *proxy) expectStatus(d directive, kind, pattern string, negated bool) (report.Verdict, string) {
	fits := func(status int) bool { return inRanges(pattern, status) }
	if kind == "rstatus" {
		re, err := regexp.Compile(pattern)
		if err != nil {
			return report.Left, "its pattern is not one of RE2"
		}
		fits = func(status int) bool { return re.MatchString(strconv.Itoa(status)) }
	}
	earlier := strings.Trim(p.pool.Value("check.status"), `"`)
	if kind == "status" && !negated && earlier == "" {
		p.pool.Set("check.status", draft.Quote(pattern), d.Position)
		return report.Taken, "check.status"
	}
	ranges := statusesWhere(func(status int) bool { return fits(status) != negated && (earlier == "" || inRanges(earlier, status)) })
	if len(ranges) == 0 || len(ranges) > check.MaxStatus {
		return report.Left, "these statuses cannot be written as ranges"
	}
	p.pool.Set("check.status", draft.Quote(ranges.String()), d.Position)
	return report.Taken, "check.status"
}

// inRanges reports whether a list such as "200-299,404" has a status.
func inRanges(list string, status int) bool {
	return slices.ContainsFunc(strings.Split(list, ","), func(item string) bool {
		first, last, _ := strings.Cut(strings.TrimSpace(item), "-")
		from, _ := strconv.Atoi(first) // what is no number has no status
		to, _ := strconv.Atoi(cmp.Or(last, first))
		return from <= status && status <= to
	})
}

// statusesOf finds the final statuses that an expression matches.
func statusesOf(pattern string) check.Statuses {
	re, err := regexp.Compile(pattern)
	if err != nil {
		return nil
	}
	return statusesWhere(func(status int) bool { return re.MatchString(strconv.Itoa(status)) })
}

// statusesWhere returns the final statuses that fit.
func statusesWhere(fits func(int) bool) (out check.Statuses) {
	for status := 200; status < 600; status++ {
		switch n := len(out); {
		case !fits(status):
		case n > 0 && out[n-1][1] == status-1:
			out[n-1][1] = status
		default:
			out = append(out, [2]int{status, status})
		}
	}
	return out
}

// tcpCheck parses the steps of tcp-check, which all use one connection.
func (p *proxy) tcpCheck(d directive) (report.Verdict, string) {
	w := d.words
	if len(w) < 2 {
		return report.Left, "not understood"
	}
	if p.pool == nil || p.check != "tcp-check" {
		return report.Taken, "servers do not use this kind of check"
	}
	if became, note := p.otherCheck(d); became != "" {
		return became, note
	}
	p.stepsFrom = d.Position
	switch w[1] {
	case "connect":
		return p.checkConnect(d, w[2:])
	case "send":
		if len(w) < 3 {
			return report.Left, "not understood"
		}
		if n := len(p.steps); n > 0 && p.steps[n-1].key == "" {
			p.steps[n-1].send += w[2]
		} else {
			p.steps = append(p.steps, checkStep{send: w[2]})
		}
		return report.Taken, "check.send"
	case "expect":
		w = w[2:]
		for len(w) > 2 && slices.Contains([]string{"min-recv", "comment"}, w[0]) {
			w = w[2:]
		}
		key := map[string]string{"string": "expect", "rstring": "expect_regex"}
		if len(w) != 2 || key[w[0]] == "" {
			return report.Left, "a check can only require a text, not forbid it"
		}
		if n := len(p.steps); n == 0 || p.steps[n-1].key != "" {
			p.steps = append(p.steps, checkStep{})
		}
		s := &p.steps[len(p.steps)-1]
		s.key, s.expect = key[w[0]], w[1]
		return report.Taken, "check." + s.key
	case "comment":
		return report.Taken, "it is only a comment"
	}
	return report.Left, "there is no such step in a check"
}
