package keepalived

import (
	"bytes"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"unicode"

	"github.com/tandem-lb/tandem/internal/sys/lazyregexp"
	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
	"github.com/tandem-lb/tandem/internal/tools/importer/report"
)

// statement is one statement of keepalived.conf with the contents of its braces.
type statement struct {
	report.Position
	words []string
	body  []*statement
	block bool

	children map[string]*statement // see child
	indexed  int                   // the length of body when children was made

	// What a virtual_server has found out about all its servers.
	weights    []int // the different ones, sorted
	byPrograms bool
}

// keepalivedWords begin a block that exists only in keepalived.conf.
var keepalivedWords = []string{"include", "vrrp_instance", "virtual_server", "global_defs", "vrrp_sync_group", "vrrp_script", "virtual_server_group", "static_ipaddress", "static_routes"}

// IsConfig reports whether a text is a keepalived.conf, which its words show.
func IsConfig(data []byte) bool {
	for text := range bytes.Lines(data) {
		words := Fields(string(text))
		if len(words) > 0 && slices.Contains(keepalivedWords, words[0]) {
			return true
		}
	}
	return false
}

// Fields splits a line into words. Braces are words, ! and # begin a comment, and text in quotes is one word.
func Fields(s string) (words []string) {
	var w strings.Builder
	end := func() {
		if w.Len() > 0 {
			words = append(words, w.String())
			w.Reset()
		}
	}
	var quote rune // the open quote; 0: none
	escaped := false
	for _, r := range s {
		switch {
		case escaped:
			if escaped = false; r != '"' && r != '\'' && r != '\\' {
				w.WriteRune('\\')
			}
			w.WriteRune(r)
		case quote != 0 && r == '\\':
			escaped = true
		case quote == 0 && (r == '"' || r == '\''):
			quote = r
		case r == quote:
			quote = 0
		case quote == 0 && (r == '!' || r == '#'):
			end()
			return words
		case quote == 0 && (r == '{' || r == '}'):
			end()
			words = append(words, string(r))
		case quote == 0 && (r == ' ' || r == '\u00a0' || r == '\t' || r == '\r' || r == '\n'):
			end()
		default:
			w.WriteRune(r)
		}
	}
	end()
	return words
}

// Texts that a file defines with $NAME=TEXT, and uses as $NAME or ${NAME}.
var (
	definition = lazyregexp.New(`^\$([A-Za-z0-9_]+)\s*=\s*(.*)$`)
	defined    = lazyregexp.New(`"\$\{?[A-Za-z0-9_]+\}?"|\$(?:[A-Za-z0-9_]+|\{[A-Za-z0-9_]+\})`)
)

// maxLine limits the length of a line with the values of definitions, in bytes.
const maxLine = 4096

// maxDepth limits nested braces. keepalived's own blocks need five levels.
const maxDepth = 32

// statements parses the file and its included files. Braces that do not match end blocks early or late, as in
// keepalived. Only the lines concerned are lost.
func (b *builder) statements(src draft.Source) []*statement {
	root := &statement{block: true}
	stack := []*statement{root}
	values := map[string]string{"_HASH": "#", "_BANG": "!"}
	if b.Node != "" {
		values["_INSTANCE"] = b.Node
	}
	unread := false // inside a definition with several lines
	for _, at := range b.expand(src, 0) {
		m := definition().FindStringSubmatch(at.Text)
		goesOn := strings.HasSuffix(at.Text, "\\")
		if unread || m != nil && goesOn {
			if m != nil && !unread {
				delete(values, m[1])
			}
			if unread = goesOn; at.Text != "" {
				b.Record(at, report.Left, "a definition of several lines is not read: write its lines where they are used")
			}
			continue
		}
		if m != nil {
			values[m[1]] = withoutComment(m[2])
			b.Record(at, report.Taken, "its value is used in the lines below")
			continue
		}
		if values["_PWD"] = filepath.Dir(at.File); !filepath.IsAbs(at.File) {
			values["_PWD"] = filepath.Join(b.Dir, filepath.Dir(at.File))
		}
		words := Fields(replaced(at.Text, values))
		if len(words) == 0 && len(Fields(at.Text)) > 0 {
			b.Record(at, report.Taken, "after substitution it is a comment, or empty")
		}
		var now *statement
		for _, w := range words {
			top := stack[len(stack)-1]
			switch w {
			case "{":
				if now == nil && len(top.body) > 0 {
					now = top.body[len(top.body)-1] // its brace is on a line of its own
				}
				if now != nil && len(stack) < maxDepth {
					now.block = true
					stack = append(stack, now)
				}
				now = nil
			case "}":
				if len(stack) > 1 {
					stack = stack[:len(stack)-1]
				}
				now = nil
			default:
				if now == nil {
					now = &statement{Position: at}
					top.body = append(top.body, now)
				}
				now.words = append(now.words, w)
			}
		}
	}
	return root.body
}

// replaced puts the values of definitions in the place of their names. Values can contain names themselves, which are
// looked up only now, as in keepalived.
func replaced(text string, values map[string]string) string {
	for range maxNested {
		now := defined().ReplaceAllStringFunc(text, func(s string) string {
			value, known := values[strings.Trim(s, `"${}`)]
			switch {
			case !known:
				return s
			case strings.HasPrefix(s, `"`) && !strings.HasPrefix(value, `"`):
				return `"` + value + `"`
			}
			return value
		})
		if now == text || len(now) > maxLine {
			break
		}
		text = now
	}
	return text
}

// withoutComment removes the comment at the end of a line. Quotes stay.
func withoutComment(s string) string {
	quoted := false
	for i, r := range s {
		if r == '"' {
			quoted = !quoted
		} else if !quoted && (r == '!' || r == '#') {
			s = s[:i]
			break
		}
	}
	return strings.TrimSpace(s)
}

// child returns the last statement with this word, which counts in keepalived; nil if there is none.
func (s *statement) child(word string) *statement {
	if s.indexed != len(s.body) { // each of thousands of servers asks its virtual server
		s.children, s.indexed = map[string]*statement{}, len(s.body)
		for _, c := range s.body {
			s.children[c.words[0]] = c
		}
	}
	return s.children[word]
}

// arg returns a word of a statement; "" if there is none.
func (s *statement) arg(i int) string {
	if s != nil && i < len(s.words) {
		return s.words[i]
	}
	return ""
}

// after returns the word that follows another in a statement; "" if there is none.
func (s *statement) after(word string) string {
	if i := slices.Index(s.words, word); i > 0 {
		return s.arg(i + 1)
	}
	return ""
}

// sharedLines returns the lines that have more than one statement.
func sharedLines(all []*statement) (shared []report.Position) {
	var last report.Position
	var visit func([]*statement)
	visit = func(all []*statement) {
		for _, s := range all {
			if s.Position == last && (len(shared) == 0 || shared[len(shared)-1] != last) {
				shared = append(shared, last)
			}
			last = s.Position
			visit(s.body)
		}
	}
	visit(all)
	return shared
}

// lines returns the statements in a statement's braces; none if s is nil.
func (s *statement) lines() []*statement {
	if s == nil {
		return nil
	}
	return s.body
}

// Limits for files that a keepalived.conf includes, at any depth.
const (
	maxIncludes = 64 // number of files
	maxNested   = 8
)

// includes are the words for including files. They differ in what counts as an error.
var includes = []string{"include", "includer", "includem", "includew", "includeb", "includea"}

// expand returns the lines of a file, with the lines of included files in their place. It leaves out lines for other
// nodes.
func (b *builder) expand(src draft.Source, depth int) (all []report.Position) {
	n, named := 0, bytes.Contains(src.Data, []byte("@"+b.Node)) || bytes.Contains(src.Data, []byte("@^"+b.Node))
	for text := range strings.Lines(string(src.Data)) {
		n++
		at := report.Position{File: src.Name, Line: n, Text: strings.TrimSpace(text)}
		if line, is := strings.CutPrefix(at.Text, "@"); is {
			end := strings.IndexFunc(line+" ", unicode.IsSpace)
			node, others := strings.CutPrefix(line[:end], "^")
			switch {
			case b.Node == "":
				b.Record(at, report.Left, "it is for one node, or all but one: say whose file this is (tandem import --node NAME)")
				continue
			case node != b.Node && !others && !named:
				b.Record(at, report.Left, "no line of the file is for "+b.Node+": if keepalived runs with -i NAME, import with --node NAME, and rename [node.NAME]")
				continue
			case (node == b.Node) == others:
				b.Record(at, report.Taken, "it is for other nodes")
				continue
			}
			at.Text = strings.TrimSpace(line[end:])
		}
		if words := Fields(at.Text); len(words) > 1 && slices.Contains(includes, words[0]) {
			all = append(all, b.include(at, words[1], depth)...)
			continue
		}
		all = append(all, at)
	}
	return all
}

// include returns the lines of the files that a line includes. A relative name starts at the directory of the file with
// the line.
func (b *builder) include(at report.Position, name string, depth int) (all []report.Position) {
	if !filepath.IsAbs(name) {
		name = filepath.Join(filepath.Dir(at.File), name)
	}
	files := []string{name}
	if strings.ContainsAny(name, "*?[") && b.Glob != nil {
		files, _ = b.Glob(name) // an invalid pattern matches nothing, as in keepalived
	}
	if len(files) == 0 {
		b.Record(at, report.Left, "no file matches here: if some do where keepalived runs, import on that host")
		return nil
	}
	b.Record(at, report.Taken, fmt.Sprintf("%d files", len(files)))
	for _, file := range files {
		data, err := draft.ReadText(b.ReadFile, file)
		switch {
		case depth == maxNested || len(b.Files) > maxIncludes:
			b.Record(at, report.Left, "too many files are included: put their lines into this one")
			return all
		case err != nil:
			b.Record(at, report.Left, err.Error())
			continue
		}
		b.Files = append(b.Files, file)
		all = append(all, b.expand(draft.Source{Name: file, Data: data}, depth+1)...)
	}
	return all
}
