package config

import (
	"fmt"
	"reflect"
	"slices"
	"sort"
	"strconv"
	"strings"
	"sync"
	"time"
)

// leaf is one value of a raw type.
type leaf[T any] struct {
	V   T
	Set bool     // the value was given; otherwise V is the default
	Bad bool     // the value was given, is not valid, and has been reported
	At  position // of the value; if it was not given, of its table
	key string   // key of the value; empty in a list
}

// value is any leaf.
type value interface {
	isSet() (key string, at position, ok bool)
}

func (l leaf[T]) isSet() (key string, at position, ok bool) { return l.key, l.At, l.Set }

// defaulted is a pointer to any leaf. The argument of its methods points to a leaf of the same type.
type defaulted interface {
	setDefault(from any, at position)
	hasValueOf(other any) bool
}

func (l *leaf[T]) setDefault(from any, at position) {
	*l = *from.(*leaf[T])
	l.At = at
}

// hasValueOf takes lists as equal only if both are empty.
func (l *leaf[T]) hasValueOf(other any) bool {
	if own, ok := any(l).(*list); ok {
		return len(own.V)+len(other.(*list).V) == 0
	}
	return any(l.V) == any(other.(*leaf[T]).V)
}

type (
	text     = leaf[string]
	number   = leaf[int]
	boolean  = leaf[bool]
	duration = leaf[time.Duration]
	list     = leaf[[]text]
)

// table is embedded in the raw type of each table.
type table struct {
	Key    position      // the header or key of the table
	leaves map[any]value // of the plain keys that were given, by the addresses of their fields
}

// problem says what is wrong with a value whose place is known.
type problem struct{ msg, remedy string }

// binder fills a raw type from a tree.
type binder struct {
	*report
	root reflect.Type // the raw type of the whole file
}

// fill fills raw, which points to a raw type, from a tree. path names the table in messages; it is empty for a whole
// file.
func (r *report) fill(raw any, n *node, path string) {
	v := reflect.ValueOf(raw).Elem()
	b := binder{r, v.Type()}
	b.table(n, v, path)
}

// tableKeys are the keys of a table, taken from its struct type. They include the keys of embedded types.
type tableKeys struct {
	fields []keyField
	known  map[string]bool
	header []int // the index of the field table.Key; nil: there is none
}

type keyField struct {
	key                 string
	reflect.StructField     // for a plain key, Type is that of its leaf
	missing             any // points to the leaf that stands for a missing key; nil: it is a table, or must be given
	isSwitch            bool

	plain       *plainType // nil: the field is a leaf, or has tables
	zeroDefault bool       // a plain key's field needs no value if the key is missing
}

// keysOfTypes caches the results of keysOf, since listing the fields of a type takes longer than reading a rule.
var keysOfTypes sync.Map // reflect.Type → *tableKeys

func keysOf(t reflect.Type) *tableKeys {
	if keys, ok := keysOfTypes.Load(t); ok {
		return keys.(*tableKeys)
	}
	keys := &tableKeys{known: make(map[string]bool)}
	for _, f := range reflect.VisibleFields(t) {
		if key := f.Tag.Get("toml"); key != "" {
			plain := plainTypes[f.Type]
			if plain != nil {
				f.Type = plain.leaf
			}
			keys.fields = append(keys.fields, keyField{key, f, missingLeaf(f), f.Tag.Get("switch") != "", plain, f.Tag.Get("default") == ""})
			keys.known[key] = true
		}
	}
	if f, ok := t.FieldByName("Key"); ok {
		keys.header = f.Index
	}
	keysOfTypes.Store(t, keys)
	return keys
}

// missingLeaf returns keyField.missing. Most keys of a large file are missing, so each default is parsed only once.
func missingLeaf(f reflect.StructField) any {
	v := reflect.New(f.Type)
	if _, ok := v.Interface().(defaulted); !ok || f.Tag.Get("need") != "" {
		return nil
	}
	binder{}.field(nil, v.Elem(), f.Tag, position{}, "")
	return v.Interface()
}

// table fills the struct v from n. n is nil for a missing table; then all values get their defaults. path names the
// table in messages.
func (b binder) table(n *node, v reflect.Value, path string) {
	if n == nil {
		n = &node{kind: kindTable}
	}
	keys := keysOf(v.Type())
	if keys.header != nil {
		*v.FieldByIndex(keys.header).Addr().Interface().(*position) = n.key
	}
	for i := range keys.fields {
		f := &keys.fields[i]
		switch given := n.fields[f.key]; {
		case f.plain != nil:
			b.plain(given, v, f, n.key, path)
		case given == nil && f.missing != nil:
			f.in(v).Addr().Interface().(defaulted).setDefault(f.missing, n.key)
		default:
			b.field(given, f.in(v), f.Tag, n.key, join(path, f.key))
		}
	}
	for _, name := range n.order {
		if name == UnacceptedKey {
			b.add(n.fields[name].key, "'tandem import' could not keep the meaning of these lines, and nobody has accepted that",
				"read the import's report, add what you need to this file, and then delete the key "+UnacceptedKey)
		} else if !keys.known[name] && !b.isFull() {
			b.add(n.fields[name].key, fmt.Sprintf("unknown key %q", name), b.unknownRemedy(name, keys.known))
		}
	}
}

// UnacceptedKey lists what an import has lost. It is no key of any table, so a file that has it does not load.
const UnacceptedKey = "unaccepted_losses"

// field fills one field: a leaf, a table, a list of tables or a map of them.
func (b binder) field(n *node, v reflect.Value, tag reflect.StructTag, owner position, path string) {
	if n != nil && n.broken && v.Kind() != reflect.Struct {
		b.partial = true
		return
	}
	switch l := v.Addr().Interface().(type) {
	case *text:
		bindLeaf(b, l, n, tag, owner, path, parseText)
	case *number:
		bindLeaf(b, l, n, tag, owner, path, parseNumber)
	case *boolean:
		bindLeaf(b, l, n, tag, owner, path, parseBool)
	case *duration:
		bindLeaf(b, l, n, tag, owner, path, parseDuration)
	case *list:
		bindLeaf(b, l, n, tag, owner, path, b.parseList)
	default:
		switch v.Kind() {
		case reflect.Map:
			b.tablesByName(n, v, tag, path)
		case reflect.Slice:
			b.tables(n, v, tag, path)
		default:
			b.subTable(n, v, path)
		}
	}
}

func (b binder) subTable(n *node, v reflect.Value, path string) {
	switch {
	case n != nil && n.broken:
		b.partial, n = true, nil
	case n != nil && n.kind != kindTable:
		remedy := fmt.Sprintf("write [%s]", path)
		if n.kind == kindText && strings.HasSuffix(path, ".check") {
			remedy = fmt.Sprintf("write check = { http = %q }", n.text)
		}
		b.add(n.at, fmt.Sprintf("%s is %s, but must be a table", path, n.kind), remedy)
		n = nil
	}
	b.table(n, v, path)
}

// tables fills a slice from [[path]] or path = [{…}].
func (b binder) tables(n *node, v reflect.Value, tag reflect.StructTag, path string) {
	if n == nil {
		return
	}
	remedy := fmt.Sprintf("write [[%s]] with two brackets, once for each", path)
	if n.kind != kindList {
		b.partial = true
		b.add(n.key, fmt.Sprintf("%s is %s, but must be a list of tables", path, n.kind), remedy)
		return
	}
	for _, item := range n.items[:b.atMost(n, len(n.items), tag, path)] {
		if item.kind != kindTable {
			b.partial = true
			b.add(item.at, fmt.Sprintf("this is %s, but must be a table", item.kind), remedy)
			continue
		}
		element := reflect.New(v.Type().Elem().Elem())
		b.table(item, element.Elem(), path)
		v.Set(reflect.Append(v, element))
	}
}

// tablesByName fills a map from [path.NAME].
func (b binder) tablesByName(n *node, v reflect.Value, tag reflect.StructTag, path string) {
	v.Set(reflect.MakeMap(v.Type()))
	if n == nil {
		return
	}
	remedy := fmt.Sprintf("write [%s.NAME]", path)
	if n.kind != kindTable {
		b.partial = true
		b.add(n.key, fmt.Sprintf("%s is %s, but must contain named tables", path, n.kind), remedy)
		return
	}
	for _, name := range n.order[:b.atMost(n, len(n.order), tag, path)] {
		item := n.fields[name]
		switch {
		case item.broken:
			b.partial = true
		case item.kind != kindTable:
			b.partial = true
			b.add(item.key, fmt.Sprintf("%q is in [%s], which may contain only named tables", name, path), remedy)
		default:
			element := reflect.New(v.Type().Elem().Elem())
			b.table(item, element.Elem(), join(path, name))
			v.SetMapIndex(reflect.ValueOf(name), element)
		}
	}
}

// atMost reports more entries than the tag allows. It returns how many of them are to be read.
func (b binder) atMost(n *node, count int, tag reflect.StructTag, path string) int {
	limit, err := strconv.Atoi(tag.Get("max"))
	if err != nil || count <= limit {
		return count
	}
	b.partial = true
	b.add(n.key, fmt.Sprintf("%s has %d entries, more than the %d that are allowed", path, count, limit), "")
	return limit
}

// bindLeaf sets one value. It parses the value and checks it against the limits in its tag, or sets the default.
func bindLeaf[T any](b binder, l *leaf[T], n *node, tag reflect.StructTag, owner position, path string,
	parse func(*node, reflect.StructTag) (T, *problem),
) {
	l.At, l.key = owner, tag.Get("toml")
	if n == nil {
		if example := tag.Get("need"); example != "" {
			l.Bad = true
			b.add(owner, path+" is missing", fmt.Sprintf("for example: %s = %s", tag.Get("toml"), exampleOf(l, example)))
		}
		if d, ok := tag.Lookup("default"); ok {
			l.V, _ = parse(&node{kind: defaultKind(l), text: d}, tag)
		}
		return
	}
	l.Set, l.At, l.Bad = true, n.at, n.broken
	if n.broken {
		return
	}
	v, p := parse(n, tag)
	if p != nil {
		l.Bad = true
		b.add(n.at, path+" "+p.msg, p.remedy)
		return
	}
	l.V = v
	for _, text := range append(n.items, n) {
		if strings.Contains(text.text, "\b") { // \b in a regular expression, which would then match nothing
			b.warn(text.at, path+` has a backspace character, since that is what \b means in double quotes`, `write the text in single quotes: '\b'`)
		}
	}
}

// exampleOf writes an example value as it would be in a file.
func exampleOf(l any, example string) string {
	switch l.(type) {
	case *number:
		return example
	case *list:
		return fmt.Sprintf("[%q]", example)
	default:
		return strconv.Quote(example)
	}
}

// defaultKind returns the kind of the default in a tag.
func defaultKind(l any) kind {
	switch l.(type) {
	case *number:
		return kindNumber
	case *boolean:
		return kindBool
	default:
		return kindText
	}
}

func wrongKind(n *node, want kind) *problem {
	p := &problem{msg: fmt.Sprintf("must be %s, but is %s", want, n.kind)}
	switch {
	case want == kindText && (n.kind == kindNumber || n.kind == kindFloat || n.kind == kindBool):
		p.remedy = fmt.Sprintf("write %q", n.text)
	case want == kindText && n.kind == kindList && len(n.items) == 1:
		p.remedy = fmt.Sprintf("write %q", n.items[0].text)
	case want == kindText && n.kind == kindList && len(n.items) > 1:
		p.remedy = fmt.Sprintf("write %q here, and another table like this one for %q", n.items[0].text, n.items[1].text)
	case want == kindNumber && suggestNumber(n.text) != "":
		p.remedy = "write " + suggestNumber(n.text)
	case want == kindBool && foreignBools[n.text] != "":
		p.remedy = "write " + foreignBools[n.text]
	}
	return p
}

func parseText(n *node, tag reflect.StructTag) (string, *problem) {
	if tag.Get("toml") == "listen" && n.kind == kindNumber {
		return "", &problem{msg: "must be an address and a port, in quotes", remedy: fmt.Sprintf("write %q for all addresses", ":"+n.text)}
	}
	if n.kind != kindText {
		return "", wrongKind(n, kindText)
	}
	if n.text == "" {
		return "", &problem{msg: "is empty", remedy: "leave it out"}
	}
	if choice := tag.Get("oneof"); choice != "" {
		known := strings.Split(choice, ",")
		if slices.Contains(known, n.text) {
			return n.text, nil
		}
		return "", &problem{msg: fmt.Sprintf("knows no %q", n.text), remedy: didYouMean(n.text, known)}
	}
	return n.text, nil
}

func parseNumber(n *node, tag reflect.StructTag) (int, *problem) {
	if n.kind != kindNumber {
		p := wrongKind(n, kindNumber)
		if _, err := strconv.Atoi(n.text); err == nil {
			p.remedy = "write " + n.text + " without quotes"
		}
		return 0, p
	}
	low, high := tag.Get("min"), tag.Get("max")
	v, err := strconv.ParseInt(n.text, 0, 64)
	if err != nil {
		return 0, &problem{msg: fmt.Sprintf("must be a whole number from %s to %s, but is %q", low, high, n.text)}
	}
	lowest, _ := strconv.ParseInt(low, 10, 64)
	highest, _ := strconv.ParseInt(high, 10, 64)
	if v < lowest || v > highest {
		return 0, &problem{msg: fmt.Sprintf("is %d, but must be from %s to %s", v, low, high)}
	}
	return int(v), nil
}

func parseBool(n *node, _ reflect.StructTag) (bool, *problem) {
	if n.kind != kindBool {
		p := wrongKind(n, kindBool)
		if n.text == "true" || n.text == "false" {
			p.remedy = "write " + n.text + " without quotes"
		}
		return false, p
	}
	return n.text == "true", nil
}

func parseDuration(n *node, tag reflect.StructTag) (time.Duration, *problem) {
	remedy := func() string {
		const form = `a duration is a number with ms, s, m or h, in quotes: "20ms", "1.5s", "10m"`
		if meant := suggestDuration(n.text); meant != "" {
			return fmt.Sprintf("write %q; %s", meant, form)
		}
		return form
	}
	if n.kind != kindText {
		return 0, &problem{msg: fmt.Sprintf("must be a duration, but is %s", n.kind), remedy: remedy()}
	}
	v, err := time.ParseDuration(n.text)
	if err != nil {
		return 0, &problem{msg: fmt.Sprintf("is not a duration: %q", n.text), remedy: remedy()}
	}
	lowest, _ := time.ParseDuration(tag.Get("min"))
	highest, _ := time.ParseDuration(tag.Get("max"))
	if v < lowest || v > highest {
		return 0, &problem{msg: fmt.Sprintf("is %s, but must be from %s to %s", n.text, tag.Get("min"), tag.Get("max"))}
	}
	return v, nil
}

// commandKeys are the keys whose lists contain a program and its arguments.
var commandKeys = []string{"command", "hook", "dns", "check", "reload"}

// parseList reports invalid items itself and returns the valid ones.
func (b binder) parseList(n *node, tag reflect.StructTag) ([]text, *problem) {
	if n.kind != kindList {
		p := wrongKind(n, kindList)
		if n.kind == kindText {
			p.remedy = "write " + suggestList(n.text, slices.Contains(commandKeys, tag.Get("toml")))
		}
		return nil, p
	}
	items := n.items[:b.atMost(n, len(n.items), tag, "the list")]
	texts := slices.Grow([]text(nil), len(items))
	for _, item := range items {
		v, p := parseText(item, "")
		if p != nil {
			b.add(item.at, "this item "+p.msg, p.remedy)
			continue
		}
		texts = append(texts, text{V: v, Set: true, At: item.at})
	}
	return texts, nil
}

func join(path, name string) string {
	if path == "" {
		return name
	}
	return path + "." + name
}

// unknownRemedy suggests a similar key of the same table, or the table where this key belongs, or all keys of this
// table.
func (b binder) unknownRemedy(name string, known map[string]bool) string {
	names := make([]string, 0, len(known))
	for k := range known {
		names = append(names, k)
	}
	sort.Strings(names)
	home := tablesWithKey(b.root, name)
	balancer, agent := reflect.TypeFor[rawConfig](), reflect.TypeFor[rawAgent]()
	switch {
	case home == "" && b.root == agent && tablesWithKey(balancer, name) != "":
		return fmt.Sprintf("this key belongs to a balancer's configuration, in %s", tablesWithKey(balancer, name))
	case home == "" && b.root == balancer && known["vip"] && keysOf(agent).known[name]:
		return "this key belongs to an agent's configuration; to check one, use tandem check --agent"
	}
	near := didYouMean(name, names)
	if strings.HasPrefix(near, "did you mean") {
		return near
	}
	if strings.HasSuffix(strings.TrimRight(home, "]"), "."+name) { // it is a table
		return "write " + home
	}
	if home != "" {
		return fmt.Sprintf("%q belongs in %s", name, home)
	}
	return near
}
