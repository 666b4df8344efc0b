package haproxy

import (
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/tandem-lb/tandem/internal/sys/lazyregexp"
	"github.com/tandem-lb/tandem/internal/sys/phrase"
	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
	"github.com/tandem-lb/tandem/internal/tools/importer/report"
)

// directive is one line of haproxy.cfg, split into words.
type directive struct {
	report.Position
	words []string
	wrong string // why the words are not reliable; "" if they are
}

// section is a section of haproxy.cfg with its lines.
type section struct {
	directive
	kind, name string
	from       string // the defaults section that it names
	body       []directive
}

// sectionKinds are the words that begin a section (configuration.txt, 2).
var sectionKinds = []string{
	"global", "defaults", "frontend", "backend", "listen", "peers", "resolvers", "userlist", "mailers", "cache", "program",
	"http-errors", "ring", "log-forward", "log-profile", "fcgi-app", "crt-store", "traces", "acme",
}

// lexer splits lines into words (configuration.txt, 2.2 and 2.3).
type lexer struct {
	getenv func(string) (string, bool)
	set    map[string]string // by setenv and presetenv in global
	unset  map[string]bool   // by unsetenv
	absent string            // a variable of the present line that the environment lacks
}

func (x *lexer) lookup(name string) (string, bool) {
	if v, ok := x.set[name]; ok {
		return v, true
	}
	if x.unset[name] {
		return "", false
	}
	if x.getenv != nil {
		if v, ok := x.getenv(name); ok {
			return v, true
		}
	}
	x.absent = name
	return "", false
}

// line splits a line into words. missing is the first variable without a value.
func (x *lexer) line(s string) (words []string, missing string) {
	x.absent = ""
	var w strings.Builder
	open := false // a word has begun, even if it is still empty
	end := func() {
		if open {
			words = append(words, w.String())
			w.Reset()
			open = false
		}
	}
	for i := 0; i < len(s); i++ {
		if strings.HasPrefix(s[i:], noBreakSpace) { // copied from a web page; no file that HAProxy reads has one here
			end()
			i += len(noBreakSpace) - 1
			continue
		}
		switch c := s[i]; c {
		case ' ', '\t', '\r', '\n':
			end()
		case '#':
			end()
			return words, missing
		case '\\':
			open = true
			i++
			if i < len(s) {
				i += writeEscape(&w, s[i:]) - 1
			}
		case '\'':
			open = true
			n := strings.IndexByte(s[i+1:], '\'')
			if n < 0 {
				n = len(s) - i - 1
			}
			w.WriteString(s[i+1 : i+1+n])
			i += n + 1
		case '"':
			open = true
			for i++; i < len(s) && s[i] != '"'; i++ {
				switch {
				case s[i] == '\\' && i+1 < len(s):
					i += writeEscape(&w, s[i+1:])
				case s[i] == '$':
					v, n, ok := x.variable(s[i:])
					if !ok && missing == "" {
						missing = strings.Trim(s[i:i+n], "${}")
					}
					for k, word := range wordsOf(s[i:i+n], v) {
						if k > 0 {
							end()
						}
						open = true
						w.WriteString(word)
					}
					i += max(n, 1) - 1
				default:
					w.WriteByte(s[i])
				}
			}
		default:
			open = true
			w.WriteByte(c)
		}
	}
	end()
	return words, missing
}

// variable parses $NAME, ${NAME} or ${NAME-DEFAULT} at the beginning of s. n is its length.
func (x *lexer) variable(s string) (value string, n int, ok bool) {
	isName := func(c byte) bool {
		return c == '_' || c >= '0' && c <= '9' || c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z'
	}
	from := 1
	if strings.HasPrefix(s, "${") {
		from = 2
	}
	to := from
	for to < len(s) && isName(s[to]) {
		to++
	}
	if to == from {
		return "$", 1, true
	}
	value, ok = x.lookup(s[from:to])
	if from == 1 {
		return value, to, ok
	}
	end := strings.IndexByte(s[to:], '}')
	if end < 0 {
		return "", len(s), false
	}
	if other, has := strings.CutPrefix(s[to:to+end], "-"); has && !ok {
		value, ok = other, true
	}
	return value, to + end + 1, ok
}

// wordsOf returns the value of a variable, which ${NAME[*]} splits into words.
func wordsOf(variable, value string) []string {
	if strings.Contains(variable, "[*]") {
		return strings.Fields(value)
	}
	return []string{value}
}

// writeEscape writes the meaning of a backslash before s, and returns how many bytes of s belong to it.
func writeEscape(w *strings.Builder, s string) int {
	if len(s) > 2 && s[0] == 'x' {
		if c, err := hex.DecodeString(s[1:3]); err == nil {
			w.Write(c)
			return 3
		}
	}
	w.WriteString(unescaped(s[0]))
	return 1
}

// unescaped returns the meaning of a backslash before c. HAProxy keeps the backslash if the combination has no meaning,
// as in regular expressions.
func unescaped(c byte) string {
	switch c {
	case 'r':
		return "\r"
	case 'n':
		return "\n"
	case 't':
		return "\t"
	case ' ', '\\', '#', '\'', '"', '$':
		return string(c)
	}
	return `\` + string([]byte{c})
}

// sections parses a file. It skips lines in a conditional block whose condition is false.
func (b *builder) sections(s draft.Source) (all []*section) {
	x := &lexer{getenv: b.Getenv, set: map[string]string{}, unset: map[string]bool{}}
	var blocks conditions
	n := 0
	for text := range strings.Lines(string(s.Data)) {
		n++
		text = strings.TrimSpace(text)
		words, missing := x.line(text)
		d := directive{Position: report.Position{File: s.Name, Line: n, Text: text}, words: modernize(words)}
		switch {
		case !allUTF8(words):
			d.wrong = notUTF8
		case missing != "":
			d.wrong = fmt.Sprintf("the variable %s has no value here: set it as the service's environment does, and import again", missing)
		}
		switch {
		case len(words) == 0:
		case strings.HasPrefix(words[0], "."):
			became, note := blocks.line(x, d)
			b.Record(d.Position, became, note)
		case blocks.skips():
			b.Record(d.Position, blocks.became(), blocks.note())
		case slices.Contains(sectionKinds, words[0]):
			all = append(all, newSection(d))
		case len(all) == 0:
			b.Record(d.Position, report.Left, "it is outside any section")
		default:
			sec := all[len(all)-1]
			sec.body = append(sec.body, d)
			if sec.kind == "global" {
				x.global(words)
			}
		}
	}
	return all
}

// newSection parses KIND NAME [from DEFAULTS].
func newSection(d directive) *section {
	sec := &section{directive: d, kind: d.words[0]}
	rest := d.words[1:]
	if i := slices.Index(rest, "from"); i >= 0 && i+1 < len(rest) && (i > 0 || sec.kind == "defaults") {
		sec.from = rest[i+1]
		rest = slices.Delete(slices.Clone(rest), i, i+2)
	}
	if len(rest) > 0 {
		sec.name = rest[0]
	}
	sec.words = append([]string{sec.kind}, rest...)
	return sec
}

// global handles the variables that the section global sets.
func (x *lexer) global(w []string) {
	switch {
	case w[0] == "setenv" && len(w) > 2:
		x.set[w[1]] = w[2]
	case w[0] == "presetenv" && len(w) > 2:
		if _, ok := x.lookup(w[1]); !ok {
			x.set[w[1]] = w[2]
		}
	case w[0] == "unsetenv":
		for _, name := range w[1:] {
			delete(x.set, name)
			x.unset[name] = true
		}
	}
}

// oldTimeouts are the names of timeouts before HAProxy 2.1.
var oldTimeouts = map[string]string{"contimeout": "connect", "clitimeout": "client", "srvtimeout": "server"}

// headerNamed matches an expression for all lines of one header, as in reqidel.
var headerNamed = lazyregexp.New(`^\^?([A-Za-z0-9-]+)(?:\\)?:?(?:\.\*)?\$?$`)

// modernize converts a line from before HAProxy 2.1 into its present form. Other lines stay unchanged.
func modernize(w []string) []string {
	if len(w) < 2 {
		return w
	}
	list := "http-request"
	if strings.HasPrefix(w[0], "rsp") {
		list = "http-response"
	}
	switch w[0] {
	case "contimeout", "clitimeout", "srvtimeout":
		return append([]string{"timeout", oldTimeouts[w[0]]}, w[1:]...)
	case "block":
		return append([]string{"http-request", "deny"}, w[1:]...)
	case "reqadd", "rspadd":
		if name, value, is := strings.Cut(w[1], ":"); is {
			return append([]string{list, "add-header", name, strings.TrimSpace(value)}, w[2:]...)
		}
	case "reqdel", "reqidel", "rspdel", "rspidel":
		if m := headerNamed().FindStringSubmatch(w[1]); m != nil {
			line := []string{list, "del-header", m[1]}
			if !strings.Contains(w[1], ":") { // the name may go on
				line = append(line, "-m", phrase.Either(w[1][0] == '^', "beg", "sub"))
			}
			return append(line, w[2:]...)
		}
	}
	return w
}

const noBreakSpace = "\u00a0"

// notUTF8 is the reason for leaving out a line whose words cannot be written into a TOML file.
const notUTF8 = "it has characters that are not UTF-8: save the file as UTF-8 (iconv -f ISO-8859-1 -t UTF-8)"

func allUTF8(words []string) bool {
	for _, w := range words {
		if !utf8.ValidString(w) {
			return false
		}
	}
	return true
}
