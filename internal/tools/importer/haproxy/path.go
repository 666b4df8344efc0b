package haproxy

import (
	"errors"
	"fmt"
	"regexp"
	"regexp/syntax"
	"slices"
	"strconv"
	"strings"

	"github.com/tandem-lb/tandem/internal/sys/lazyregexp"
	"github.com/tandem-lb/tandem/internal/sys/phrase"
	"github.com/tandem-lb/tandem/internal/tools/importer/report"
)

// pathEdit is a line that rewrites the path of requests.
type pathEdit struct {
	regex, to string // rewrite_regex and rewrite of a rule
	cond      []conjunction
	from      report.Position
	note      string // how it differs from HAProxy's line; "" if it does not
}

// pathLine parses http-request set-path, replace-path and replace-uri, and the old reqrep. known is false for other
// lines. why names a part without a counterpart.
func pathLine(w []string) (e pathEdit, cond []string, known bool, why string) {
	const uri = "only the path is compared, without scheme, host and query"
	switch {
	case len(w) > 2 && w[0] == "http-request" && (w[1] == "set-path" || w[1] == "set-pathq"):
		format := w[2]
		if w[1] == "set-pathq" { // the query stays, if the format ends with it
			if format = pathAndQuery().ReplaceAllString(w[2], "%[path$1]"); format == w[2] {
				return e, w[3:], true, "it rewrites more than the path"
			}
		}
		e.regex, e.to, why = newPath(format)
		if strings.Contains(format, ",regsub(") && strings.HasPrefix(e.to, "/${") {
			e.note = slashFirst
		}
		return e, w[3:], true, why
	case len(w) > 3 && w[0] == "http-request" && (w[1] == "replace-path" || w[1] == "replace-pathq" || w[1] == "replace-uri"):
		e.regex, e.to, cond = w[2], w[3], w[4:]
		if w[1] == "replace-path" {
			break
		}
		if e.note = uri; !keepsRest(e.regex, e.to) {
			return e, cond, true, "it rewrites more than the path"
		}
	case len(w) > 2 && (w[0] == "reqrep" || w[0] == "reqirep") && !oldHeader().MatchString(w[1]):
		method, to, same := requestLine().FindString(w[1]), "", false
		e.regex, cond, e.note = "^"+w[1][len(method):], w[3:], uri
		if to, same = strings.CutPrefix(w[2], `\1 `); same { // the method was the first group
			e.to = oldGroup().ReplaceAllStringFunc(to, func(s string) string { return `\` + string(s[1]-1) })
		}
		if method == "" || !same || strings.Contains(to, `\0`) || strings.Contains(to, `\1`) || !keepsRest(e.regex, e.to) {
			return e, cond, true, "it rewrites more than the path"
		}
		if w[0] == "reqirep" {
			e.regex = "(?i)" + e.regex
		}
	default:
		return e, nil, false, ""
	}
	if strings.Contains(e.regex+e.to, "%") {
		return e, cond, true, noVariable
	}
	if !strings.HasPrefix(e.to, "/") && !(strings.HasPrefix(e.to, `\1`) && groupOfSlash().MatchString(e.regex)) {
		e.note = strings.TrimPrefix(e.note+"; "+slashFirst, "; ")
	}
	e.to = template(e.to)
	return e, cond, true, ""
}

const noVariable = "a path is rewritten with groups of an expression, without variables or escapes"

// slashFirst is a note for lines with which HAProxy may send a path without a leading slash. Servers refuse such a
// path.
const slashFirst = "the new path always begins with a slash"

var (
	pathAndQuery = lazyregexp.New(`%\[pathq(,regsub\(["']?\^[^?.*+\[]*\))?\]$`)
	groupOfSlash = lazyregexp.New(`^[^(]*\(/[^?*]`) // the first group begins with a slash
	oldGroup     = lazyregexp.New(`\\[1-9]`)
	requestLine  = lazyregexp.New(`^\^\((?:\[\^ :?\][*+]|\\[Sw][*+]|\.\*|[A-Z]+)\) `) // the method in an expression for the whole line
	pathFetch    = lazyregexp.New(`^%\[path(?:,regsub\((.*)\))?\]$`)
)

// keepsRest reports whether an expression changes nothing after the path. It must end with a group for the rest, which
// stays, and the part before that must match neither a question mark nor a space.
func keepsRest(expr, to string) bool {
	head, ok := strings.CutSuffix(strings.TrimSuffix(expr, "$"), "(.*)")
	re, err := regexp.Compile(head)
	if !ok || err != nil || strings.Contains(head, "|") || !strings.HasPrefix(strings.TrimPrefix(head, "^"), "/") {
		return false
	}
	parsed, _ := syntax.Parse(head, syntax.Perl) // cannot fail: it was compiled above
	return inPath(parsed) && strings.HasSuffix(to, `\`+strconv.Itoa(re.NumSubexp()+1))
}

func inPath(re *syntax.Regexp) bool {
	switch re.Op {
	case syntax.OpAnyChar, syntax.OpAnyCharNotNL:
		return false
	case syntax.OpLiteral:
		return !slices.Contains(re.Rune, '?') && !slices.Contains(re.Rune, ' ')
	case syntax.OpCharClass:
		for i := 0; i < len(re.Rune); i += 2 {
			if re.Rune[i] <= '?' && re.Rune[i+1] >= ' ' {
				return re.Rune[i] > ' ' && re.Rune[i+1] < '?'
			}
		}
	}
	return !slices.ContainsFunc(re.Sub, func(s *syntax.Regexp) bool { return !inPath(s) })
}

// newPath parses the format of set-path: a text, with or without %[path] in it, or %[path,regsub(…)].
func newPath(format string) (regex, to, why string) {
	if m := pathFetch().FindStringSubmatch(format); m != nil && m[1] != "" {
		args := arguments(m[1])
		if len(args) < 2 || len(args) > 3 || len(args) == 3 && args[2] != "i" && args[2] != "" || strings.Contains(m[1], "%") {
			return "", "", noVariable
		}
		fold := phrase.Either(len(args) == 3 && args[2] == "i", "(?i)", "")
		if strings.HasPrefix(args[0], "^") && !strings.Contains(args[0], "|") {
			return fold + args[0] + "(?P<rest>.*)", template(args[1]) + "${rest}", ""
		}
		return fold + "^(?P<before>.*?)(?:" + args[0] + ")(?P<rest>.*)$", "/${before}" + strings.TrimPrefix(shiftGroups(template("/"+args[1])), "/") + "${rest}", ""
	}
	before, after, has := strings.Cut(format, "%[path]")
	if strings.Contains(before+after, "%") {
		return "", "", noVariable
	}
	if !has {
		return "^", template(before), ""
	}
	return "(.*)", template(before + `\1` + after), ""
}

// shiftGroups adds one to the numbers of groups, because there is a new group before them.
func shiftGroups(to string) string {
	return regexp.MustCompile(`\$\{[0-9]\}`).ReplaceAllStringFunc(to, func(s string) string { return "${" + strconv.Itoa(int(s[2]-'0')+1) + "}" })
}

// arguments splits the arguments of a converter at commas, except for commas in single or double quotes.
func arguments(s string) (out []string) {
	var w strings.Builder
	var quote byte // the open one; 0: none
	for i := 0; i < len(s); i++ {
		switch {
		case s[i] == quote:
			quote = 0
		case quote == 0 && (s[i] == '\'' || s[i] == '"'):
			quote = s[i]
		case quote != '\'' && s[i] == '\\' && i+1 < len(s) && strings.IndexByte(`\'" `, s[i+1]) >= 0:
			i++
			w.WriteByte(s[i])
		case s[i] == ',' && quote == 0:
			out = append(out, w.String())
			w.Reset()
		default:
			w.WriteByte(s[i])
		}
	}
	return append(out, w.String())
}

// template converts a replacement of HAProxy, with \1, into the form for a rule.
func template(s string) string {
	var w strings.Builder
	for i := 0; i < len(s); i++ {
		switch {
		case s[i] == '\\' && i+1 < len(s):
			if i++; s[i] >= '0' && s[i] <= '9' {
				w.WriteString("${" + s[i:i+1] + "}")
			} else {
				w.WriteByte(s[i])
			}
		case s[i] == '$':
			w.WriteString("$$")
		default:
			w.WriteByte(s[i])
		}
	}
	if to := w.String(); strings.HasPrefix(to, "/") {
		return to
	}
	return "/" + w.String() // two slashes at the beginning become one
}

// pathEdits parses the lines of a section that rewrite the path, and reports them.
func (b *builder) pathEdits(p *proxy, read reader) (all []pathEdit) {
	// A path is rewritten only once. So the condition of each line applies to the path that the client sent.
	isEdit := func(d directive) bool { _, _, known, why := pathLine(d.words); return known && why == "" }
	read.before = slices.DeleteFunc(slices.Clone(read.index(read.before).changers), isEdit)
	read.body = slices.DeleteFunc(slices.Clone(read.body), isEdit)
	var allowed []conjunction // an allow ends all of http-request
	unreadAllow := false      // one is not understood
	for _, d := range p.body {
		if does, cond, _ := parseAction(d.words); does.allow {
			s, _, err := read.step(d.Position, does, cond)
			allowed, unreadAllow = append(allowed, s.cond...), unreadAllow || err != nil
		}
		e, cond, known, why := pathLine(d.words)
		if !known {
			continue
		}
		s, _, err := read.step(d.Position, ruleAction{}, cond)
		if err == nil {
			s.cond, err = except(s.cond, allowed)
		}
		if _, bad := regexp.Compile(e.regex); err == nil {
			err = bad
		}
		if unreadAllow && err == nil {
			err = errors.New("an allow before it is not understood, and may exempt some requests")
		}
		if why == "" && err != nil {
			why = err.Error()
		}
		if why != "" {
			b.recordWorst(d.Position, report.Left, pathStays+why)
			continue
		}
		if _, seen := b.ruled[d.Position]; !seen {
			b.recordWorst(d.Position, report.Taken, "no request that reaches it matches its condition")
		}
		e.from, e.cond = d.Position, s.cond
		all = append(all, e)
	}
	if len(all) > 1 { // then it helps to know the paths of each
		for i := range all {
			all[i].narrow()
		}
	}
	return all
}

const pathStays = "the path stays: "

// narrow adds the beginning of the paths that the expression matches to the edit's condition.
func (e *pathEdit) narrow() {
	rest, anchored := strings.CutPrefix(e.regex, "^")
	if re, err := regexp.Compile(rest); err == nil && anchored && !strings.Contains(rest, "|") {
		begin, _ := re.LiteralPrefix()
		if cond, err := both(e.cond, []conjunction{{is: []match{{paths: []textTest{{textBegins, begin}}}}}}); err == nil && begin != "" {
			e.cond = cond
		}
	}
}

// rewritten splits the requests of a rule by the line that rewrites their path.
func (b *builder) rewritten(d decision, edits []pathEdit) (out []decision) {
	var steps []step
	for _, e := range edits {
		parts := decider{seen: map[string]bool{}}
		next := append(slices.Clone(steps), step{from: e.from, action: ruleAction{pool: "rewritten"}, cond: e.cond})
		if err := parts.run(next, d.match); err != nil {
			b.recordWorst(e.from, report.Left, pathStays+err.Error())
			continue
		}
		meets := slices.ContainsFunc(parts.out, func(r decision) bool { return !r.allow && r.from == e.from })
		switch {
		case !meets && len(steps) > 0 && len(e.cond) > 0:
			b.recordWorst(e.from, report.Changed, fmt.Sprintf("a path is rewritten once, and line %d is the first", steps[len(steps)-1].from.Line))
			continue
		case !meets:
			continue
		case len(steps) > 0:
			b.recordWorst(e.from, report.Changed, "rewrite of rules; a path that an earlier line rewrites is not rewritten again")
		default:
			b.recordWorst(e.from, phrase.Either(e.note != "", report.Changed, report.Taken), "rewrite of rules"+phrase.Either(e.note != "", "; ", "")+e.note)
		}
		steps, out = next, parts.out
	}
	for i := range out {
		r := &out[i]
		if k := slices.IndexFunc(edits, func(e pathEdit) bool { return !r.allow && e.from == r.from }); k >= 0 {
			r.path = &edits[k]
		}
		r.ruleAction, r.from = d.ruleAction, d.from
	}
	if !slices.ContainsFunc(out, func(r decision) bool { return r.match.equals(d.match) }) {
		out = append(out, d)
	}
	return out
}

// pathsOf returns the lines that rewrite the path of requests for a pool: the frontend's, then those of the backend.
func (h headers) pathsOf(b *builder, pool string) []pathEdit {
	if strings.HasPrefix(pool, "@") { // Tandem's own pages
		return nil
	}
	p := b.pools[pool]
	if !h.read.appliesToBackend(p) {
		return h.paths
	}
	read := h.read
	read.before, read.body = h.read.body, p.body
	return append(slices.Clone(h.paths), b.pathEdits(p, read)...)
}
