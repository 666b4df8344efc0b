package config

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"sort"
	"strings"
	"unicode/utf8"

	"github.com/pelletier/go-toml/v2/unstable"
	"github.com/tandem-lb/tandem/internal/sys/lazyregexp"
	"github.com/tandem-lb/tandem/internal/sys/textfile"
)

// kind is the type of a node.
type kind string

const (
	kindText   kind = "a string in quotes"
	kindNumber kind = "a whole number"
	kindBool   kind = "true or false"
	kindFloat  kind = "a decimal number"
	kindDate   kind = "a date or time"
	kindList   kind = "a list"
	kindTable  kind = "a table"
)

// node is one value of the file, with the places of the value and of the key or header that names it.
type node struct {
	kind   kind
	text   string // of a scalar
	items  []*node
	order  []string // a table's keys in the order of the file
	fields map[string]*node
	key    position
	at     position

	header  bool // a table with its own [header]
	headers bool // a list made of [[headers]]
	inline  bool // a table in braces
	dotted  bool // a table that a dotted key has made
	broken  bool // its line had a syntax error, which was reported
}

func newTable(at position) *node {
	return &node{kind: kindTable, fields: map[string]*node{}, key: at, at: at}
}

func (n *node) put(name string, child *node) {
	n.fields[name] = child
	n.order = append(n.order, name)
}

// builder turns the parser's flat expressions into a tree of nodes.
type builder struct {
	src    *source
	broken map[int]bool // lines whose value was removed
	parser unstable.Parser
	size   int // keys and values so far
	found  []finding
}

// finding becomes an error when all sections of the file are known, which bound the search for its secrets.
type finding struct {
	at position
	problem
}

func (b *builder) add(at position, msg, remedy string) {
	if len(b.found) < maxErrors {
		b.found = append(b.found, finding{at, problem{msg, remedy}})
	}
}

// build reads the source. A syntax error ends it.
func (b *builder) build() (*node, error) {
	b.parser.Reset(b.src.data)
	root := newTable(whole(b.src.file))
	table := root
	for b.size <= maxValues && b.parser.NextExpression() {
		e := b.parser.Expression()
		switch e.Kind {
		case unstable.Table:
			table = b.openTable(root, e)
		case unstable.ArrayTable:
			table = b.openElement(root, e)
		case unstable.KeyValue:
			b.keyValue(table, e)
		}
	}
	return root, b.parser.Error()
}

func (b *builder) place(r unstable.Range) position {
	return b.src.at(int(r.Offset), int(r.Length))
}

// walk follows all parts of a key except the last one, and creates missing tables. It returns the last table, the last
// part and its place; nil after a conflict.
func (b *builder) walk(from *node, e *unstable.Node) (*node, string, position) {
	table, keys, dotted := from, e.Key(), e.Kind == unstable.KeyValue
	keys.Next()
	for parts := 1; ; parts++ {
		b.size++
		part := keys.Node()
		name, at := string(part.Data), b.place(part.Raw)
		if parts == 1 && !dotted {
			b.src.sections = append(b.src.sections, int(at.line))
		}
		if !keys.Next() {
			return table, name, at
		}
		if parts == maxKeyParts {
			b.add(at, fmt.Sprintf("this key has more than %d parts", maxKeyParts), "")
			return nil, name, at
		}
		child, ok := table.fields[name]
		if !ok {
			child = newTable(at)
			child.dotted = dotted
			table.put(name, child)
		}
		if isOpen := child.kind == kindTable || child.headers; child.inline || dotted && isOpen && !child.dotted {
			b.reopened(name, at, child)
		}
		if child.kind == kindList && child.headers && len(child.items) > 0 {
			child = child.items[len(child.items)-1]
		}
		if child.kind != kindTable {
			b.conflict(name, at, child)
			return nil, name, at
		}
		table = child
	}
}

func (b *builder) conflict(name string, at position, earlier *node) {
	if earlier.broken {
		return
	}
	remedy := fmt.Sprintf("it is already on line %d, as %s", earlier.key.line, earlier.kind)
	if earlier.kind == kindTable {
		remedy += ": put all of its keys there"
	}
	b.add(at, fmt.Sprintf("%q is given twice", name), remedy)
}

// reopened reports a table that gets more keys in another way than it was begun: by braces, dotted keys or a header.
func (b *builder) reopened(name string, at position, earlier *node) {
	b.add(at, fmt.Sprintf("not TOML: the table %q cannot be continued in this way", name),
		fmt.Sprintf("it is already on line %d: put all of its keys there", earlier.key.line))
}

// openTable handles [header]. After a conflict, the keys that follow go into a table that is ignored.
func (b *builder) openTable(root *node, e *unstable.Node) *node {
	parent, name, at := b.walk(root, e)
	if parent == nil {
		return newTable(at)
	}
	table, ok := parent.fields[name]
	switch {
	case !ok:
		table = newTable(at)
		parent.put(name, table)
	case table.kind != kindTable || table.header:
		b.conflict(name, at, table)
		return newTable(at)
	case table.dotted:
		b.reopened(name, at, table)
	}
	table.header, table.key, table.at = true, at, at
	return table
}

// openElement handles [[header]].
func (b *builder) openElement(root *node, e *unstable.Node) *node {
	element := newTable(position{})
	parent, name, at := b.walk(root, e)
	element.key, element.at = at, at
	if parent == nil {
		return element
	}
	list, ok := parent.fields[name]
	switch {
	case !ok:
		list = &node{kind: kindList, headers: true, key: at, at: at}
		parent.put(name, list)
	case !list.headers:
		b.conflict(name, at, list)
		return element
	}
	list.items = append(list.items, element)
	return element
}

// keyValue handles key = value in a table, inline ones included.
func (b *builder) keyValue(table *node, e *unstable.Node) {
	parent, name, at := b.walk(table, e)
	if parent == nil {
		return
	}
	if earlier, ok := parent.fields[name]; ok {
		b.conflict(name, at, earlier)
		return
	}
	value := b.value(e.Value(), at)
	value.broken = b.broken[int(at.line)]
	parent.put(name, value)
}

// value copies a parser's node, which is valid for only one expression.
func (b *builder) value(v *unstable.Node, key position) *node {
	n := &node{key: key, at: key, text: string(v.Data)}
	if v.Raw.Length > 0 {
		n.at = b.place(v.Raw)
	}
	switch v.Kind {
	case unstable.String:
		n.kind = kindText
	case unstable.Integer:
		n.kind = kindNumber
	case unstable.Bool:
		n.kind = kindBool
	case unstable.Float:
		n.kind = kindFloat
	case unstable.Array:
		n.kind = kindList
		for items := v.Children(); b.size <= maxValues && items.Next(); {
			b.size++
			n.items = append(n.items, b.value(items.Node(), key))
		}
	case unstable.InlineTable:
		n.kind, n.fields = kindTable, map[string]*node{}
		n.header, n.inline = true, true
		for items := v.Children(); b.size <= maxValues && items.Next(); {
			b.keyValue(n, items.Node())
		}
	default:
		n.kind = kindDate
	}
	return n
}

const (
	// MaxFile limits a file, in bytes. It has room for 10,000 pools, each with a rule and a filter.
	MaxFile         = 8 << 20
	maxValues       = 500_000 // keys and items of lists in a file
	maxKeyParts     = 16      // no key of the schema has half as many
	maxSyntaxErrors = 20      // after that many, the file is probably not TOML
)

// readTree parses a file into a tree. After a syntax error on a line with a key and a value, the tree contains a broken
// node there. After any other syntax error the tree is nil. The source is the text that the tree was made from.
func readTree(file string, data []byte) (root *node, src *source, errs Errors) {
	src = newSource(file, nil)
	if len(data) > MaxFile {
		return nil, src, Errors{src.at(0, 0).error(fmt.Sprintf("larger than %d bytes", MaxFile), "")}
	}
	data = textfile.Decode(data)
	if err := textfile.Check(data); err != nil {
		return nil, src, Errors{src.at(0, 0).error(err.Error(), "")}
	}
	src = newSource(file, data)
	if _, _, err := parseKeys(data); err == nil {
		return nil, src, Errors{{File: file, Msg: "this is a key file, not a configuration"}} // without the line, since it is a key
	}
	switch {
	case !utf8.Valid(data):
		bad := bytes.IndexRune(data, utf8.RuneError)
		return nil, src, Errors{src.at(bad, 1).error("is not UTF-8 text", "save the file as UTF-8")}
	}
	broken := map[int]bool{}
	for shown := src; ; {
		b := &builder{src: src, broken: broken}
		root, err := b.build()
		if b.size > maxValues {
			return nil, src, Errors{{File: file, Msg: fmt.Sprintf("it has more than %d keys and items", maxValues)}}
		}
		if err == nil {
			for _, f := range b.found {
				errs.add(f.at, f.msg, f.remedy)
			}
			return root, src, errs
		}
		offset := src.offset(err)
		line := src.line(offset)
		if broken[line] {
			return nil, src, errs // the replacement for the value does not help: the line is inside a list
		}
		errs = append(errs, syntaxError(src, offset, err))
		doc, ok := blankValue(src, line)
		if !ok || len(errs) == maxSyntaxErrors || len(errs)*len(data) > MaxFile { // each error costs another reading
			return nil, src, errs
		}
		broken[line] = true
		src = newSource(file, doc)
		src.shown = shown
	}
}

// offset returns the place of a parser's error in the text.
func (s *source) offset(err error) int {
	var perr *unstable.ParserError
	if !errors.As(err, &perr) {
		return 0
	}
	return min(cap(s.data)-cap(perr.Highlight), max(0, len(s.data)-1))
}

// assignment is a line that gives a key a value.
var assignment = lazyregexp.New(`^(\s*[A-Za-z0-9_.-]+\s*=[ \t]*)(.*)$`)

// unquoted is a value that was meant as text but has no quotes.
var unquoted = lazyregexp.New(`^[^\s"'\[\]{}#,]+$`)

// typographic are quotation marks that editors and web pages use instead of ".
const typographic = "“”„‟‘’‚«»"

var (
	unescaped = lazyregexp.New(`^"[^"']*"$`)
	bareList  = lazyregexp.New(`^\[[^"'{}\[\]=]+\]$`)
)

// otherFormat recognizes files of other formats that users often pass by mistake.
func otherFormat(line []byte) (msg, remedy string) {
	switch word, _, _ := strings.Cut(strings.TrimSpace(string(line)), " "); word {
	case "global", "defaults", "frontend", "backend", "listen":
		return "this is the format of HAProxy", "convert the file: tandem import FILE > tandem.toml"
	case "global_defs", "vrrp_instance", "vrrp_script", "virtual_server":
		return "this is the format of keepalived", "convert the file: tandem import FILE > tandem.toml"
	}
	if yamlLine().Match(line) {
		return "this is YAML or JSON, and a configuration is TOML", "write a table as [cluster], and a key as: join = [\"lb1\", \"lb2\"]"
	}
	return "", ""
}

var yamlLine = lazyregexp.New(`^(\{.*|[a-z_]+:)\s*$`)

// openList returns the line of the list that is still open at offset; 0 if there is none above it.
func openList(src *source, offset int) int {
	for line := src.line(offset) - 1; line > 0; line-- {
		from, to := src.span(line)
		if m := assignment().FindSubmatch(src.data[from:to]); m != nil {
			if value := string(m[2]); strings.HasPrefix(value, "[") && strings.Count(value, "[") > strings.Count(value, "]") {
				return line
			}
			return 0
		}
	}
	return 0
}

// blankValue returns the text with one line's value replaced by an empty one. Then the rest of the file can be read and
// all of its errors reported at once. It refuses lines that are not key = value.
func blankValue(src *source, line int) ([]byte, bool) {
	from, to := src.span(line)
	m := assignment().FindSubmatchIndex(src.data[from:to])
	if m == nil {
		return nil, false
	}
	return slices.Concat(src.data[:from+m[4]], []byte(`""`), src.data[to:]), true
}

// foreignBools contains words for true and false from other formats.
var foreignBools = map[string]string{
	"yes": "true", "on": "true", "no": "false", "off": "false",
	"True": "true", "TRUE": "true", "False": "false", "FALSE": "false", "1": "true", "0": "false",
}

// syntaxError explains a parser's error. Most of them are missing quotes.
func syntaxError(src *source, offset int, err error) *Error {
	switch rest := src.data[offset:]; { // invisible characters
	case bytes.HasPrefix(rest, []byte("\u00a0")):
		return src.at(offset, 1).error("here is a no-break space, which looks like a space", "type a space in its place")
	case bytes.HasPrefix(rest, []byte("\r")):
		return src.at(offset, 1).error("the line ends with a carriage return alone", "save the file with the line ends of Unix")
	}
	from, to := src.span(src.line(offset))
	m := assignment().FindSubmatchIndex(src.data[from:to])
	if m == nil || offset < from+m[4]-1 {
		if msg, remedy := otherFormat(src.data[from:to]); msg != "" {
			return src.at(from, to-from).error(msg, remedy)
		}
		if begin := openList(src, offset); begin > 0 {
			return src.at(offset, 1).error(fmt.Sprintf("the list that begins on line %d is not closed before this", begin), "write ] after its last value")
		}
		return src.at(offset, 1).error(reword(err.Error()))
	}
	key := strings.TrimRight(strings.TrimSpace(string(src.data[from:from+m[3]])), " \t=")
	value, _, _ := strings.Cut(string(src.data[from+m[4]:from+m[5]]), "#")
	value = strings.TrimSpace(value)
	sign, _ := utf8.DecodeRune(src.data[offset:])
	at := src.at(from+m[4], len(value))
	switch {
	case value == "":
		return at.error(key+" has no value", "give it one, or delete the line")
	case foreignBools[value] != "":
		return at.error(value+" is no value", fmt.Sprintf("write %s = %s", key, foreignBools[value]))
	case strings.ContainsRune(typographic, sign):
		straight := strings.Map(func(r rune) rune {
			if strings.ContainsRune(typographic, r) {
				return '"'
			}
			return r
		}, value)
		return src.at(offset, 1).error("this is a typographic quotation mark", fmt.Sprintf("write %s = %s", key, straight))
	case strings.Contains(err.Error(), "escape") && unescaped().MatchString(value):
		return at.error("a backslash begins an escape in double quotes", fmt.Sprintf("write %s = '%s'", key, value[1:len(value)-1]))
	case suggestNumber(value) != "" && (suggestDuration(value) == "" || value[len(value)-1] <= '9'):
		return at.error(value+" is no value", fmt.Sprintf("write %s = %s", key, suggestNumber(value)))
	case bareList().MatchString(value):
		return at.error("strings in a list must be in quotes", fmt.Sprintf("write %s = %s", key, suggestList(value[1:len(value)-1], false)))
	case unquoted().MatchString(value):
		return at.error("this value must be in quotes", fmt.Sprintf("write %s = %q", key, value))
	default:
		return src.at(offset, 1).error(reword(err.Error()))
	}
}

// reword returns message and remedy for the parser's message.
func reword(parserMsg string) (msg, remedy string) {
	for _, r := range []struct{ part, msg, remedy string }{
		{"cannot have new lines", "this string has no closing quote", ""},
		{"after array value", "syntax error in the list before this", `for example: ["a", "b"], with strings in quotes, commas between them, ] at the end`},
		{"inline table key-value", "syntax error in the inline table before this", `for example: { a = 1, b = "c" }, commas between, } at the end`},
		{"start of value", "a value cannot begin with this character", `a value is a "text", a number, true, false, a [list] or a { table }`},
		{"'=' after key", "an equals sign is missing", "a line is: key = value, [table], [[table]], or # and a comment"},
		{"start of key", "a key cannot begin with this character", "a line is: key = value, [table], [[table]], or # and a comment"},
		{"close table name", "a closing ] is missing", "dots separate the parts of a name, as in [pool.web]"},
		{"close array table name", "the closing ]] is missing", ""},
		{"expected newline", "the line should end before this", "each key has a line of its own, and a comment begins with #"},
	} {
		if strings.Contains(parserMsg, r.part) {
			return r.msg, r.remedy
		}
	}
	return "not TOML: " + parserMsg, ""
}

// position is a position in a file or on the command line. Columns are counted and lines copied only for errors, since a
// line may contain ten thousand values. It is small, since each key of each table has one.
type position struct {
	src    *source
	line   int32 // counted from 1; 0 for flags and whole files
	offset int32 // in src
	length int32 // in bytes
	secret bool  // errors must not show the text
}

// whole returns the place of a file or a flag as a whole.
func whole(file string) position { return position{src: &source{file: file}} }

// file returns the name of the file, or the flag.
func (p position) file() string {
	if p.src == nil {
		return ""
	}
	return p.src.file
}

// String returns the file and the line.
func (p position) String() string { return fmt.Sprintf("%s:%d", p.file(), p.line) }

// site returns the name of the site whose file has the place, or "".
func (p position) site() string {
	if p.src == nil {
		return ""
	}
	return p.src.site
}

// flagText is a flag with its value, as errors show it.
type flagText struct {
	col, width int
	text       string
}

// error returns an Error that points at the place.
func (p position) error(msg, remedy string) *Error {
	e := &Error{File: p.file(), Line: int(p.line), Msg: msg, Remedy: remedy}
	switch {
	case p.src == nil || p.secret:
	case p.line > 0:
		from, _ := p.src.span(e.Line)
		data, start := p.src.data, int(p.offset)
		e.Col = columns(data[from:start]) + 1
		e.Width = max(1, min(columns(data[start:start+int(p.length)]), maxShown))
		e.Source = p.src.shown.text(e.Line)
		e.Msg, e.Remedy = p.src.shown.hideSecrets(p, msg), p.src.shown.hideSecrets(p, remedy)
	case p.src.flag != nil:
		e.Col, e.Width, e.Source = p.src.flag.col, p.src.flag.width, p.src.flag.text
	}
	return e
}

// columns counts the characters of a part of a line. Far beyond what errors show, it takes each byte for one.
func columns(part []byte) int {
	counted := min(len(part), utf8.UTFMax*maxShown)
	return utf8.RuneCount(part[:counted]) + len(part) - counted
}

// source is a file's text, split into lines once.
type source struct {
	file   string
	data   []byte
	starts []int     // offset of each line's first byte
	shown  *source   // the user's text, if this one was repaired
	site   string    // the name of the site, if it is a site file
	flag   *flagText // the typed text; nil for files

	sections []int            // the lines of the headers, up to a syntax error
	secrets  map[int][]secret // by line; those of a section are found when an error needs them
	searched map[int]bool     // by section
}

func newSource(file string, data []byte) *source {
	s := &source{file: file, data: data, starts: []int{0}}
	s.shown = s
	for i, c := range data {
		if c == '\n' {
			s.starts = append(s.starts, i+1)
		}
	}
	return s
}

// line returns the number of the line that contains the offset, counted from 1.
func (s *source) line(offset int) int {
	return sort.Search(len(s.starts), func(i int) bool { return s.starts[i] > offset })
}

// span returns the offsets of a line's first byte and of the byte after its last one, without the newline.
func (s *source) span(line int) (from, to int) {
	from, to = s.starts[line-1], len(s.data)
	if line < len(s.starts) {
		to = s.starts[line] - 1
	}
	return from, from + len(bytes.TrimSuffix(s.data[from:to], []byte("\r")))
}

// at returns the place of length bytes starting at offset. It ends at the end of the line.
func (s *source) at(offset, length int) position {
	offset = min(offset, len(s.data))
	line := s.line(offset)
	_, to := s.span(line)
	start := min(offset, to)
	end := max(start, min(offset+length, to))
	return position{line: int32(line), offset: int32(start), length: int32(end - start), src: s}
}

// text returns a line that is safe for a terminal, without its secrets.
func (s *source) text(line int) string {
	from, to := s.span(line)
	return printable(s.masked(line, from, min(to, from+utf8.UTFMax*(maxShown+1))))
}

// maxShown is how much of a line errors show. Hand-written lines are shorter.
const maxShown = 200 // characters

// printable replaces control characters, which could disturb the terminal, and cuts very long lines. One character
// stays one character, so that columns stay correct.
func printable(line string) string {
	n := 0
	return strings.Map(func(r rune) rune {
		n++
		switch {
		case n > maxShown:
			return -1
		case n == maxShown:
			return '…'
		case r == utf8.RuneError || r != '\t' && r < ' ' || r >= 0x7f && r < 0xa0:
			return '?'
		default:
			return r
		}
	}, line)
}
