package importer

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"net/netip"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/sys/phrase"
	"github.com/tandem-lb/tandem/internal/sys/textfile"
)

// line is one key of the output, with the line of a source that it comes from.
type line struct {
	key, value string
	from       position
	required   bool            // without this line, the block would mean something else
	items      []item          // for a list, whose value is empty; each item can be left out separately
	apart      bool            // each item is on its own line
	seen       map[string]bool // the values of items, for append
}

// text writes the line as one line.
func (l *line) text() string {
	if len(l.items) == 0 {
		return l.key + " = " + l.value
	}
	values := make([]string, len(l.items))
	for i, x := range l.items {
		values[i] = x.value
	}
	return l.key + " = [" + strings.Join(values, ", ") + "]"
}

// item is one value of a list.
type item struct {
	value string
	from  position
}

// block is one table of the output.
type block struct {
	head  string // [pool.web]
	from  position
	lines []line
	gone  bool // it was removed
}

func (b *block) set(key, value string, from position) {
	b.lines = append(slices.DeleteFunc(b.lines, func(l line) bool { return l.key == key }), line{key: key, value: value, from: from})
}

func (b *block) setRequired(key, value string, from position) {
	b.set(key, value, from)
	b.lines[len(b.lines)-1].required = true
}

// append adds a value to a list, unless the list contains it already.
func (b *block) append(key, value string, from position) {
	l := b.list(key, from)
	if len(l.seen) != len(l.items) {
		l.seen = nil
	}
	if l.seen == nil {
		l.seen = map[string]bool{}
		for _, x := range l.items {
			l.seen[x.value] = true
		}
	}
	if !l.seen[value] {
		l.items, l.seen[value] = append(l.items, item{value, from}), true
	}
}

// repeat adds a value to a list in which each copy counts.
func (b *block) repeat(key, value string, from position) {
	l := b.list(key, from)
	l.items = append(l.items, item{value, from})
}

// list returns the line of a list, and adds it if it is missing.
func (b *block) list(key string, from position) *line {
	i := slices.IndexFunc(b.lines, func(l line) bool { return l.key == key })
	if i < 0 {
		i = len(b.lines)
		b.lines = append(b.lines, line{key: key, from: from})
	}
	return &b.lines[i]
}

// value returns the value of a key; "" if the key is missing.
func (b *block) value(key string) string {
	for _, l := range b.lines {
		if l.key == key {
			return l.value
		}
	}
	return ""
}

func (b *block) has(key string) bool {
	return slices.ContainsFunc(b.lines, func(l line) bool { return l.key == key })
}

// refuses reports whether the block is a rule that refuses requests.
func (b *block) refuses() bool {
	if b.head == filterHead {
		return b.has("source_rate") || b.has("deny")
	}
	return b.head == ruleHead && b.value("status") >= "400" && b.value("redirect") == ""
}

// protects reports whether the block is a rule that refuses requests or asks for a password.
func (b *block) protects() bool { return b.refuses() || b.head == ruleHead && b.has("auth") }

// builder collects the blocks, and the result for each line.
type builder struct {
	Options
	blocks    []*block
	tables    map[string]*block // the first that was added with each head
	items     []Item
	latest    map[lineKey]int         // index of each line's last item
	lostParts map[lineKey]string      // see losePart
	bypassing map[lineKey]string      // see markBypasses
	guarded   map[*proxy]bool         // sections whose rules refuse ambiguous paths
	maxFields line                    // tune.http.maxhdr, like bufsize
	bound     []netip.AddrPort        // see listens
	all       []*section              // from all HAProxy files
	ruled     map[position]lineResult // results for lines that are read once for each address
	proxies   []*proxy                // all sections that carry traffic
	pools     map[string]*proxy       // by their pool names in the output
	names     map[string]string       // pool names, by their names in the files
	taken     map[string]bool         // pool names in use
	bases     map[string]string       // ca-base and crt-base

	lostOptions lostOptions

	late     amendments
	patterns *patternFiles

	bindOptions []string // options of each bind with ssl
	trusting    bool     // by default, servers' certificates are not verified

	defaultCiphers directive // ssl-default-server-ciphers
	serversUseTLS  bool      // some server or its check does

	users    map[string]bool // users of the statistics, with their passwords
	called   bool            // tools refer to servers by name
	userSets bool            // some statistics page needs a password

	lists  map[string]*userlist
	logins [][2]string // names and plain passwords in the files

	cookies  map[string]*proxy // the sections whose pools have these sticky cookies
	bufsize  line              // tune.bufsize, as a key of frontends; without a key if it is not set
	reached  map[string]bool   // backends that get requests from a frontend, by their names in the file
	anywhere bool              // a frontend takes the backend's name from the request

	files []string // names of the sources and their included files

	replaced bool // Tandem replaces HAProxy, since its configuration is imported as well
}

func (b *builder) add(head string, from position) *block {
	n := &block{head: head, from: from}
	b.blocks = append(b.blocks, n)
	if was := b.tables[head]; was == nil || was.gone {
		b.tables[head] = n
	}
	return n
}

// table returns the block with that head, and creates it if necessary.
func (b *builder) table(head string, from position) *block {
	if strings.HasPrefix(head, "[pool.") { // there may be thousands
		if x := b.tables[head]; x != nil && !x.gone {
			return x
		}
	} else if i := slices.IndexFunc(b.blocks, func(x *block) bool { return x.head == head }); i >= 0 {
		return b.blocks[i]
	}
	return b.add(head, from)
}

// lineKey identifies a line of a source.
type lineKey struct {
	file string
	line int
}

func (b *builder) record(p position, became, note string) {
	b.latest[lineKey{p.file, p.line}] = len(b.items)
	b.items = append(b.items, p.item(became, note))
}

// Source is a file to import.
type Source struct {
	Name string
	Data []byte
}

// Options say which files and data an import may use.
type Options struct {
	Node     string                                 // the balancer that the files come from, for its own settings; "": such settings are left out and reported
	ReadFile func(name string) ([]byte, error)      // reads the files that the sources name
	Glob     func(pattern string) ([]string, error) // finds the files for a pattern; nil: patterns match nothing
	Dir      string                                 // start of relative names in the files; "": they stay as they are
	Getenv   func(name string) (string, bool)       // returns the variables in the files; nil: none has a value
	Hash     func(password string) (string, error)  // nil: bcrypt

	Replaceable func(program string) bool // reports whether another user than root could change it; nil: none could
}

func newBuilder(o Options) *builder {
	return &builder{
		Options: o, ruled: map[position]lineResult{}, pools: map[string]*proxy{}, names: map[string]string{}, taken: map[string]bool{}, bases: map[string]string{}, users: map[string]bool{}, reached: map[string]bool{},
		tables: map[string]*block{}, latest: map[lineKey]int{}, guarded: map[*proxy]bool{},
		lists: map[string]*userlist{}, cookies: map[string]*proxy{}, lostParts: map[lineKey]string{}, bypassing: map[lineKey]string{}, lostOptions: lostOptions{},
		patterns: &patternFiles{read: o.ReadFile, dir: o.Dir, networks: map[string]*networkFile{}},
	}
}

// Import reads the sources. Each is a haproxy.cfg or a keepalived.conf, which its words show.
func Import(sources []Source, o Options) (Result, error) {
	b := newBuilder(o)
	var proxies []Source
	sources = slices.Clone(sources)
	for i, s := range sources {
		text, err := plainText(s.Name, s.Data)
		if err != nil {
			return Result{}, err
		}
		if len(bytes.TrimSpace(text)) == 0 {
			return Result{}, fmt.Errorf("%s is empty", s.Name)
		}
		sources[i].Data = text
		b.files = append(b.files, s.Name)
		b.replaced = b.replaced || !isKeepalived(text)
	}
	var finish []func()
	for _, s := range sources {
		if isKeepalived(s.Data) {
			finish = append(finish, b.keepalived(s, o.Node))
		} else {
			proxies = append(proxies, s)
		}
	}
	if err := b.haproxy(proxies); err != nil {
		return Result{}, err
	}
	b.clientPorts()
	if err := b.checkTables(); err != nil && len(proxies) > 0 {
		return Result{}, err
	}
	b.keepStatusPrivate()
	b.nameKeys()
	text, err := b.repair(withTrialKeys(o.ReadFile))
	if err != nil {
		return Result{}, err
	}
	b.noteGeneral()
	for _, f := range finish {
		f()
	}
	report := b.markLost(b.markUnserved(sorted(b.items, b.files)), sources)
	return Result{TOML: text, Report: sanitize(b.markBypasses(report))}, nil
}

// repair removes parts that package config does not accept, until it accepts the rest.
func (b *builder) repair(readFile func(string) ([]byte, error)) (string, error) {
	b.trim()
	for range maxRounds {
		b.blocks = slices.DeleteFunc(b.blocks, func(x *block) bool { return len(x.lines) == 0 && x.head == "[proxy]" })
		text, at := b.text()
		_, err := config.Parse("imported.toml", []byte(text), readFile)
		if err == nil {
			return text, nil
		}
		var errs config.Errors
		if !errors.As(err, &errs) || len(errs) == 0 {
			return "", err
		}
		done := map[*block]bool{}
		for _, e := range errs { // each round is a whole check, so handle as many errors as possible
			o := at[e.Line]
			if o.block != nil && done[o.block] {
				continue // its lines have moved
			}
			if !b.removeCause(e, at) {
				return "", fmt.Errorf("this cannot be imported: %w", err)
			}
			if done[o.block] = true; o.block == nil {
				break
			}
		}
	}
	return "", errors.New("this cannot be imported: too much of it is wrong")
}

// maxRounds is far more than any file needs, since each round removes errors.
const maxRounds = 1000

// trim removes the tables of each kind that a configuration has no room for.
func (b *builder) trim() {
	for _, kind := range []string{"[[frontend]]", "[[vip]]", "[pool.", "[[hook]]", "[track.", "[[vrrp]]"} {
		limit := clampNumber(strings.Trim(kind, "[]."), math.MaxInt)
		n := 0
		for _, x := range slices.Clone(b.blocks) {
			if !strings.HasPrefix(x.head, kind) || kind == "[pool." && !isPoolHead(x.head) {
				continue
			}
			if n++; n > limit {
				b.drop(x, fmt.Sprintf("at most %d of these are allowed", limit))
			}
		}
	}
	groups := map[string]bool{}
	for _, x := range slices.Clone(b.blocks) {
		if x.head != "[[vip]]" {
			continue
		}
		if group := x.value("group"); len(groups) < election.MaxGroups || groups[group] {
			groups[group] = true
		} else {
			b.drop(x, fmt.Sprintf("at most %d VIP groups are allowed: put VIPs that may move together into one group", election.MaxGroups))
		}
	}
}

// origin says where a line of the output comes from.
type origin struct {
	block *block
	line  int // -1: the head of the block
	item  int // in a list; -1: the list itself
}

// text writes the blocks. It also returns the origin of each line.
func (b *builder) text() (string, map[int]origin) {
	var w strings.Builder
	at, n := map[int]origin{}, 0
	put := func(s string, o origin) {
		n++
		at[n] = o
		w.WriteString(s + "\n")
	}
	for i, blk := range b.blocks {
		if i > 0 {
			put("", origin{})
		}
		put(blk.head, origin{blk, -1, -1})
		for j := range blk.lines {
			l := &blk.lines[j]
			text := l.text()
			if len(l.items) < 2 || !l.apart && len(text) < 100 {
				put(text, origin{blk, j, 0})
				continue
			}
			l.apart = true
			put(l.key+" = [", origin{blk, j, -1})
			for k, x := range l.items {
				put("  "+x.value+",", origin{blk, j, k})
			}
			put("]", origin{blk, j, -1})
		}
	}
	return w.String(), at
}

// removeCause removes the cause of an error, or adds a missing part.
func (b *builder) removeCause(e *config.Error, at map[int]origin) bool {
	o, known := at[e.Line]
	if !known || o.block == nil {
		return b.complete(e)
	}
	blk := o.block
	if o.line < 0 || blk.lines[o.line].required && len(blk.lines[o.line].items) < 2 {
		if o.line >= 0 {
			b.record(blk.lines[o.line].from, Left, e.Msg)
		}
		b.drop(blk, e.Msg)
		return true
	}
	if l := &blk.lines[o.line]; len(l.items) > 1 && o.item >= 0 { // keep the other items
		if !l.apart {
			l.apart = true // the next error will then name the item
			return true
		}
		b.record(l.items[o.item].from, Left, phrase.Either(l.key == "deny" || strings.HasSuffix(l.key, "_files"), letsIn, "")+e.Msg)
		l.items = slices.Delete(l.items, o.item, o.item+1)
		return true
	}
	b.skipLine(blk.lines[o.line], e.Msg)
	blk.lines = slices.Delete(blk.lines, o.line, o.line+1)
	return true
}

// skipLine reports all sources of an output line as left out.
func (b *builder) skipLine(l line, why string) {
	if slices.Contains([]string{"allow", "deny", "allow_files", "deny_files", "connect_from", "users", "source_rate", "source_maxconn"}, l.key) {
		why = letsIn + why
	}
	b.record(l.from, Left, why)
	for _, x := range l.items {
		b.record(x.from, Left, why)
	}
}

// drop removes a block, together with the block that it is a part of, or with its own parts. For example, a frontend
// without its certificates would serve unencrypted.
func (b *builder) drop(blk *block, why string) {
	i := slices.Index(b.blocks, blk)
	if i < 0 {
		return // already removed, together with the block that it belongs to
	}
	for _, x := range slices.Clone(b.blocks) {
		if poolTLSHead(x.head) == blk.head {
			b.removeBackends(x, why)
		}
		if poolTLSHead(blk.head) == x.head {
			b.drop(x, why)
		}
	}
	i = slices.Index(b.blocks, blk)
	from, to := i, i+1
	for blk.head == tlsHead && from > 0 && b.blocks[from].head != "[[frontend]]" {
		from--
	}
	for b.blocks[from].head == "[[frontend]]" && to < len(b.blocks) && strings.HasPrefix(strings.TrimLeft(b.blocks[to].head, "["), "frontend.") {
		to++
	}
	for _, x := range b.blocks[from:to] {
		x.gone = true
		if blk.head == filterHead { // several lines may share it
			for _, l := range x.lines {
				b.skipLine(l, why)
			}
		}
		b.record(x.from, Left, phrase.Either(x.protects(), letsIn, "")+why)
	}
	b.blocks = slices.Delete(b.blocks, from, to)
}

// removeBackends removes the backends of a pool. Without the pool's TLS settings, the connections to them would not be
// encrypted.
func (b *builder) removeBackends(pool *block, why string) {
	pool.lines = slices.DeleteFunc(pool.lines, func(l line) bool {
		if l.key == "backends" {
			b.skipLine(l, why)
		}
		return l.key == "backends"
	})
}

const tlsHead = "[frontend.tls]"

func (b *builder) has(head string) bool {
	return slices.ContainsFunc(b.blocks, func(x *block) bool { return x.head == head })
}

// complete adds a frontend and its pool if the sources have none, as keepalived.conf may.
func (b *builder) complete(*config.Error) bool {
	if b.has("[[frontend]]") {
		return false
	}
	f := b.add("[[frontend]]", position{})
	f.setRequired("listen", quote(":80"), position{})
	f.setRequired("pool", quote("web"), position{})
	b.table("[pool.web]", position{})
	note := `a frontend on :80 and the pool "web" were added, since a balancer needs one`
	if len(b.all) == 0 {
		note += "; import haproxy.cfg together with this file to get your own"
	}
	b.items = append(b.items, Item{Became: Changed, Note: note})
	return true
}

// quote writes a text as a TOML string. It leaves out control characters without an escape sequence of their own.
func quote(s string) string {
	var w strings.Builder
	w.WriteByte('"')
	for _, r := range s {
		switch {
		case r == '"' || r == '\\':
			w.WriteByte('\\')
			w.WriteRune(r)
		case r == '\r':
			w.WriteString(`\r`)
		case r == '\n':
			w.WriteString(`\n`)
		case r == '\t':
			w.WriteString(`\t`)
		case r < ' ' || r == 0x7f || r == utf8.RuneError:
		case unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r): // a terminal would act on it
			fmt.Fprintf(&w, `\u%04X`, r)
		default:
			w.WriteRune(r)
		}
	}
	w.WriteByte('"')
	return w.String()
}

func quoteList(words []string) string {
	all := make([]string, len(words))
	for i, w := range words {
		all[i] = quote(w)
	}
	return "[" + strings.Join(all, ", ") + "]"
}

// label converts a name of a pool or frontend into a valid one; "" if nothing is left.
func label(s string) string {
	s = strings.Map(func(r rune) rune {
		switch {
		case r >= 'a' && r <= 'z', r >= 'A' && r <= 'Z', r >= '0' && r <= '9', r == '-', r == '_', r == '.':
			return r
		}
		return '-'
	}, s)
	if len(s) > 63 {
		s = s[:63]
	}
	return strings.Trim(s, "-_.")
}

// poolHead returns the table name of a pool. The pool's name may need quotes, since a dot would begin another table.
func poolHead(name string) string { return "[pool." + key(name) + "]" }

// key writes a name as a part of a table's name.
func key(name string) string {
	if strings.Contains(name, ".") {
		return quote(name)
	}
	return name
}

// plainText decodes a text file, whatever its encoding and line ends. Bytes that are not UTF-8 stay unchanged, since
// HAProxy and keepalived accept them in comments.
func plainText(name string, data []byte) ([]byte, error) {
	text := textfile.Decode(data)
	if err := textfile.Check(text); err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return text, nil
}

// readText reads a text file that a source names.
func readText(readFile func(string) ([]byte, error), name string) ([]byte, error) {
	data, err := readFile(name)
	if known, ok := errors.AsType[*fs.PathError](err); ok { // otherwise the error would repeat the name
		err = known.Err
	}
	if err != nil {
		return nil, fmt.Errorf("%s cannot be read: %w", name, err)
	}
	return plainText(name, data)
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
