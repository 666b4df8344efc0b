package importer

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/lbcore/check"
)

// checkOptions select how servers are checked. The last one counts.
var checkOptions = map[string]bool{
	"httpchk": true, "tcp-check": true, "ssl-hello-chk": true, "smtpchk": true, "ldap-check": true, "mysql-check": true, "pgsql-check": true, "redis-check": true,
	"external-check": true, "spop-check": true,
}

// checkOption takes over the option that counts.
func (p *proxy) checkOption(d directive, what string) (became, note string) {
	if p.pool == nil {
		return needless, "no section with servers uses it"
	}
	if p.check != what {
		return Taken, "a later line says how servers are checked"
	}
	put := func(key, value string) { p.pool.set(key, value, d.position) }
	switch what {
	case "httpchk":
		if became, note = p.httpchk(d); !p.namesHost() {
			return Changed, note + "; the request has the server's address as Host, where HAProxy sends none"
		}
		return became, note
	case "tcp-check":
		return Taken, ""
	case "external-check":
		return Changed, "check.command, if external-check command names a program by its absolute path; otherwise the check only connects"
	case "ssl-hello-chk":
		put("check.tls", "true")
		put("check.verify", "false")
		return Taken, "a handshake that accepts any certificate"
	case "redis-check":
		put("check.send", `"*1\r\n$4\r\nPING\r\n"`)
		put("check.expect", quote("+PONG"))
		return Taken, "check.send and check.expect"
	case "smtpchk":
		hello := "HELO localhost"
		if len(d.words) > 3 {
			hello = d.words[2] + " " + d.words[3]
		}
		p.steps, p.stepsFrom = []checkStep{{"", "expect_regex", "^2[0-9][0-9][ -]"}, {hello + "\r\n", "expect_regex", "(?m)^2[0-9][0-9] "}, {send: "QUIT\r\n"}}, d.position
		return Taken, "check.steps"
	case "ldap-check":
		put("check.ldap", "true")
		return Taken, "check.ldap"
	case "mysql-check", "pgsql-check":
		key := "check.mysql"
		if what == "pgsql-check" {
			key = "check.postgres"
		}
		put(key, "true")
		i := slices.Index(d.words, "user")
		if i < 0 || i+1 == len(d.words) {
			return Changed, key + `: the check tries to log in as "tandem-check"; the login need not succeed`
		}
		put("check.user", quote(d.words[i+1]))
		if slices.Contains(d.words[i+2:], "pre-41") {
			return Changed, key + ": the check speaks the protocol of MySQL 4.1 and later"
		}
		return Taken, key + " and check.user"
	}
	p.lostOptions.add(d.position, what)
	return Changed, "there is no such check: the check only connects"
}

// externalCheck parses external-check command. A shell gives the program HAProxy's arguments and main variables.
func (p *proxy) externalCheck(d directive) (string, string) {
	switch w := d.words; {
	case p.pool == nil || p.check != "external-check":
		return Taken, "servers do not use this kind of check"
	case len(w) == 3 && w[1] == "path":
		return Left, "the program gets the PATH of hooks"
	case len(w) != 3 || w[1] != "command" || !strings.HasPrefix(w[2], "/"):
		return Left, "want a command with an absolute path"
	}
	const script = `export HAPROXY_PROXY_NAME=$TANDEM_POOL HAPROXY_SERVER_ADDR=$TANDEM_BACKEND_HOST HAPROXY_SERVER_PORT=$TANDEM_BACKEND_PORT; ` +
		`exec "$0" NOT_USED NOT_USED $TANDEM_BACKEND_HOST $TANDEM_BACKEND_PORT`
	p.pool.set("check.command", `["/bin/sh", "-c", '`+script+`', `+quote(d.words[2])+"]", d.position)
	return Changed, "check.command: it runs as tandem-hook, and is told the server's address and port and the pool's name, but nothing else"
}

// checkStep is one exchange of a TCP check.
type checkStep struct{ send, key, expect string }

// finishCheck writes the steps of tcp-check, and HAProxy's defaults for missing settings.
func (p *proxy) finishCheck(checked bool) {
	if !checked {
		p.pool.lines = slices.DeleteFunc(p.pool.lines, func(l line) bool { return strings.HasPrefix(l.key, "check.") })
		return
	}
	interval := 2 * time.Second
	if is := p.pool.value("check.interval"); is != "" {
		interval, _ = time.ParseDuration(strings.Trim(is, `"`))
	} else {
		p.pool.set("check.interval", quoteDuration(interval), p.from.position)
	}
	timeout, from, set := p.timeoutOf("check")
	if connect, _, _ := p.timeoutOf("connect"); set {
		timeout += min(connect, interval)
	} else {
		timeout = interval
	}
	if p.pool.has("check.command") { // the program makes the connection
		timeout = min(timeout, 30*time.Second)
		p.pool.lines = slices.DeleteFunc(p.pool.lines, func(l line) bool {
			return slices.Contains([]string{"check.port", "check.tls", "check.verify", "check.verify_name", "check.server_name", "check.ca_file"}, l.key)
		})
	}
	putTimeout(p.pool, "pool.check.timeout", timeout, from)
	switch n := len(p.steps); {
	case n == 1:
		if s := p.steps[0]; s.send != "" {
			p.pool.set("check.send", quote(s.send), p.stepsFrom)
		}
		if s := p.steps[0]; s.key != "" {
			p.pool.set("check."+s.key, quote(s.expect), p.stepsFrom)
		}
	case n > 1:
		var all []string
		for _, s := range p.steps {
			var keys []string
			if s.send != "" {
				keys = append(keys, "send = "+quote(s.send))
			}
			if s.key != "" {
				keys = append(keys, s.key+" = "+quote(s.expect))
			}
			all = append(all, "{ "+strings.Join(keys, ", ")+" }")
		}
		p.pool.set("check.steps", "["+strings.Join(all, ", ")+"]", p.stepsFrom)
	}
}

// httpchk parses option httpchk [METHOD] URI [VERSION]. The version may include headers (configuration.txt, 4.2). This
// line and http-check send describe one request, in either order: each part comes from the last line that names it.
func (p *proxy) httpchk(d directive) (string, string) {
	method, uri, version := "", "", ""
	switch w := d.words[2:]; {
	case len(w) == 0 || p.requestReplaced(d):
	case len(w) == 1:
		uri = w[0]
	default:
		method, uri, version = w[0], w[1], strings.Join(w[2:], " ")
	}
	if uri != "" || !p.pool.has("check.http") {
		p.pool.set("check.http", quote(cmp.Or(uri, "/")), d.position)
	}
	note := ""
	if method != "" {
		note = p.method(method, d)
	} else if !p.checkMethod {
		p.pool.set("check.method", quote("OPTIONS"), d.position)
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
		return Changed, note
	}
	return Taken, "check.http"
}

func isHTTPCheckOption(d directive) bool { return optionOf(d.words, "option") == "httpchk" }

func isHTTPCheckSend(d directive) bool { return optionOf(d.words, "http-check") == "send" }

// requestReplaced reports whether HAProxy ignores the request in a line of option httpchk. A section that describes a
// request inherits no part of one, and a second option replaces the first unless http-check send has been merged into it.
func (p *proxy) requestReplaced(d directive) bool {
	i := slices.IndexFunc(p.body, func(x directive) bool { return x.position == d.position })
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
	p.pool.lines = slices.DeleteFunc(p.pool.lines, func(l line) bool { return l.key == "check.host" || l.key == "check.headers" })
}

// namesHost reports whether an HTTP check has a Host header: from option httpchk, or from an http-check send before or
// behind it.
func (p *proxy) namesHost() bool {
	return p.pool.has("check.host") || slices.ContainsFunc(p.body, func(d directive) bool {
		return d.words[0] == "http-check" && strings.Contains(strings.ToLower(strings.Join(d.words, " ")), " hdr host ")
	})
}

// method sets the method of a check. The note says if the method had to change.
func (p *proxy) method(method string, d directive) (note string) {
	p.checkMethod = true
	p.pool.lines = slices.DeleteFunc(p.pool.lines, func(l line) bool { return l.key == "check.method" })
	switch method {
	case "GET": // the default
	case "HEAD", "OPTIONS", "POST", "PUT":
		p.pool.set("check.method", quote(method), d.position)
	default:
		return "the check uses GET: there is no check with " + method
	}
	return ""
}

// header sets a header of a check.
func (p *proxy) header(name, value string, d directive) {
	if strings.EqualFold(name, "host") {
		p.pool.set("check.host", quote(value), d.position)
		return
	}
	p.pool.append("check.headers", quote(name+": "+value), d.position)
}

// httpCheck parses http-check send and expect (configuration.txt, 4.2).
func (p *proxy) httpCheck(d directive) (string, string) {
	w := d.words
	if len(w) < 2 {
		return Left, "not understood"
	}
	if p.pool == nil {
		return needless, "no section with servers uses it"
	}
	if p.check != "httpchk" {
		return Taken, "servers are not checked by HTTP"
	}
	if became, note := p.otherCheck(d); became != "" {
		return became, note
	}
	earlier := p.earlierSteps(d)
	if w[1] == "send" && slices.Contains(earlier, "send") {
		return Changed, "Tandem sends only the first request; with a second one on the same connection, the check fails in HAProxy 2.6"
	}
	var became, note string
	switch w[1] {
	case "expect":
		became, note = p.expect(d, w[2:])
	case "send":
		became, note = p.checkSend(d, w[2:])
	case "connect":
		became, note = p.checkConnect(d, w[2:])
	default:
		return Left, "there is no such step in a check"
	}
	if became != Left && w[1] == "send" && slices.Contains(earlier, "expect") {
		return Changed, note + "; an http-check expect comes before this request, so the check fails in HAProxy 2.6 and the servers are down; Tandem sends the request first, and uses the servers that pass"
	}
	if became != Left && p.dropsRequest(d) {
		return Changed, strings.TrimPrefix(note+"; HAProxy 2.6 sends no request here, since this step replaces the check of defaults; Tandem sends the one in check.http", "; ")
	}
	return became, note
}

// earlierSteps returns the kinds of the http-check lines that come before a step in its section.
func (p *proxy) earlierSteps(step directive) (kinds []string) {
	for i, d := range p.body {
		if i == p.own {
			kinds = nil
		}
		if d.position == step.position {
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
	return slices.ContainsFunc(own, func(d directive) bool { return d.position == step.position }) &&
		!slices.ContainsFunc(own, isHTTPCheckOption) && !slices.ContainsFunc(own, isHTTPCheckSend)
}

// otherCheck reports a step that does not belong to the check of the servers; became is "" for all others. A check makes
// one connection. HAProxy ignores the steps of defaults if the section has steps or an option httpchk of its own.
func (p *proxy) otherCheck(d directive) (became, note string) {
	isStep := func(x directive) bool {
		return x.words[0] == d.words[0] && len(x.words) > 1 && (x.words[1] == "connect" || x.words[1] == "expect" || strings.HasPrefix(x.words[1], "send") && x.words[1] != "send-state")
	}
	if !isStep(d) {
		return "", ""
	}
	isThis := func(x directive) bool { return x.position == d.position }
	steps := p.body
	if own := p.body[p.own:]; slices.ContainsFunc(own, isStep) || d.words[0] == "http-check" && slices.ContainsFunc(own, isHTTPCheckOption) {
		steps = own
	}
	if !slices.ContainsFunc(steps, isThis) {
		return Taken, "the section has steps of its own"
	}
	first := true
	for _, x := range steps {
		switch {
		case !isStep(x):
			continue
		case !first && x.words[1] == "connect":
			return Left, fmt.Sprintf("a check makes one connection, and line %d begins another", x.line)
		case isThis(x):
			return "", ""
		}
		first = false
	}
	return "", ""
}

func (p *proxy) checkSend(d directive, w []string) (string, string) {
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
			p.pool.set("check.http", quote(next), d.position)
		case "meth":
			note = joinNotes(note, p.method(next, d))
		case "hdr":
			if i+2 >= len(w) {
				return Left, "a header has a name and a value"
			}
			if p.header(next, w[i+2], d); strings.Contains(w[i+2], "%") {
				note = joinNotes(note, "the value of "+next+" is sent literally")
			}
			i++
		case "body":
			p.pool.set("check.send", quote(next), d.position)
		case "ver", "comment":
		default:
			p.lostOptions.add(d.position, w[i])
			note = joinNotes(note, w[i]+" is not supported")
		}
	}
	if note != "" {
		return Changed, note
	}
	return Taken, "check"
}

// checkConnect parses the target of http-check and tcp-check connect.
func (p *proxy) checkConnect(d directive, w []string) (string, string) {
	note := ""
	for i := 0; i < len(w); i++ {
		next := ""
		if i+1 < len(w) {
			next = w[i+1]
		}
		switch w[i] {
		case "ssl":
			p.pool.set("check.tls", "true", d.position)
		case "port", "sni":
			p.pool.set(map[string]string{"port": "check.port", "sni": "check.server_name"}[w[i]], number(next), d.position)
			i++
		case "default", "send-proxy": // see checkLink
		case "alpn", "proto", "addr", "comment":
			p.lostOptions.add(d.position, w[i])
			note = joinNotes(note, w[i]+" is not supported")
			i++
		default:
			p.lostOptions.add(d.position, w[i])
			note = joinNotes(note, w[i]+" is not supported")
		}
	}
	if note != "" {
		return Changed, note
	}
	return Taken, ""
}

// number writes a number as in TOML, and everything else as a text.
func number(s string) string {
	if _, err := strconv.ParseUint(s, 10, 31); err == nil {
		return s
	}
	return quote(s)
}

// expect parses the expected answer of a check.
func (p *proxy) expect(d directive, w []string) (string, string) {
	for len(w) > 2 && slices.Contains([]string{"min-recv", "comment"}, w[0]) {
		w = w[2:]
	}
	if len(w) == 3 && w[0] == "!" && strings.HasSuffix(w[1], "status") {
		return p.expectStatus(d, w[1], w[2], true)
	}
	if len(w) != 2 {
		return Left, "a check can only require a match, not forbid one"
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
		return Left, "a check can test only the status and a text"
	}
	if p.has("check.expect") || p.has("check.expect_regex") {
		return Left, "a check tests one response for one text"
	}
	p.pool.set(key, quote(w[1]), d.position)
	if d.words[0] == "http-check" && !p.has("check.status") {
		return Changed, key + "; check.status must be good, too"
	}
	return Taken, key
}

func (p *proxy) has(key string) bool {
	return slices.ContainsFunc(p.pool.lines, func(l line) bool { return l.key == key })
}

// expectStatus parses expect [!] status and rstatus. A response must pass all such lines.
func (p *proxy) expectStatus(d directive, kind, pattern string, negated bool) (string, string) {
	fits := func(status int) bool { return inRanges(pattern, status) }
	if kind == "rstatus" {
		re, err := regexp.Compile(pattern)
		if err != nil {
			return Left, "its pattern is not one of RE2"
		}
		fits = func(status int) bool { return re.MatchString(strconv.Itoa(status)) }
	}
	earlier := strings.Trim(p.pool.value("check.status"), `"`)
	if kind == "status" && !negated && earlier == "" {
		p.pool.set("check.status", quote(pattern), d.position)
		return Taken, "check.status"
	}
	ranges := statusesWhere(func(status int) bool { return fits(status) != negated && (earlier == "" || inRanges(earlier, status)) })
	if len(ranges) == 0 || len(ranges) > check.MaxStatus {
		return Left, "these statuses cannot be written as ranges"
	}
	p.pool.set("check.status", quote(ranges.String()), d.position)
	return Taken, "check.status"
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
func (p *proxy) tcpCheck(d directive) (string, string) {
	w := d.words
	if len(w) < 2 {
		return Left, "not understood"
	}
	if p.pool == nil || p.check != "tcp-check" {
		return Taken, "servers do not use this kind of check"
	}
	if became, note := p.otherCheck(d); became != "" {
		return became, note
	}
	p.stepsFrom = d.position
	switch w[1] {
	case "connect":
		return p.checkConnect(d, w[2:])
	case "send":
		if len(w) < 3 {
			return Left, "not understood"
		}
		if n := len(p.steps); n > 0 && p.steps[n-1].key == "" {
			p.steps[n-1].send += w[2]
		} else {
			p.steps = append(p.steps, checkStep{send: w[2]})
		}
		return Taken, "check.send"
	case "expect":
		w = w[2:]
		for len(w) > 2 && slices.Contains([]string{"min-recv", "comment"}, w[0]) {
			w = w[2:]
		}
		key := map[string]string{"string": "expect", "rstring": "expect_regex"}
		if len(w) != 2 || key[w[0]] == "" {
			return Left, "a check can only require a text, not forbid it"
		}
		if n := len(p.steps); n == 0 || p.steps[n-1].key != "" {
			p.steps = append(p.steps, checkStep{})
		}
		s := &p.steps[len(p.steps)-1]
		s.key, s.expect = key[w[0]], w[1]
		return Taken, "check." + s.key
	case "comment":
		return Taken, "it is only a comment"
	}
	return Left, "there is no such step in a check"
}
