package draft

import (
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/tools/importer/report"
)

// Line is one key of the output, with the line of a source that it comes from.
type Line struct {
	Key, Value string
	From       report.Position
	Required   bool            // without this line, the block would mean something else
	Items      []ListItem      // for a list, whose value is empty; each item can be left out separately
	Apart      bool            // each item is on its own line
	seen       map[string]bool // the values of items, for append
}

// Text writes the line as one line.
func (l *Line) Text() string {
	if len(l.Items) == 0 {
		return l.Key + " = " + l.Value
	}
	values := make([]string, len(l.Items))
	for i, x := range l.Items {
		values[i] = x.Value
	}
	return l.Key + " = [" + strings.Join(values, ", ") + "]"
}

// ListItem is one value of a list.
type ListItem struct {
	Value string
	From  report.Position
}

// Block is one table of the output.
type Block struct {
	Head  string // [pool.web]
	From  report.Position
	Lines []Line
	Gone  bool // it was removed
}

// Set gives a key its value, in place of an earlier one.
func (b *Block) Set(key, value string, from report.Position) {
	b.Lines = append(slices.DeleteFunc(b.Lines, func(l Line) bool { return l.Key == key }), Line{Key: key, Value: value, From: from})
}

// SetRequired is Set for a key without which the block would mean something else. If it is refused, the whole block goes.
func (b *Block) SetRequired(key, value string, from report.Position) {
	b.Set(key, value, from)
	b.Lines[len(b.Lines)-1].Required = true
}

// AllowAll writes that a frontend is open to every client on purpose.
func (b *Block) AllowAll(from report.Position) {
	b.SetRequired("allow", QuoteList([]string{"0.0.0.0/0", "::/0"}), from)
}

// Append adds a value to a list, unless the list contains it already.
func (b *Block) Append(key, value string, from report.Position) {
	l := b.List(key, from)
	if len(l.seen) != len(l.Items) {
		l.seen = nil
	}
	if l.seen == nil {
		l.seen = map[string]bool{}
		for _, x := range l.Items {
			l.seen[x.Value] = true
		}
	}
	if !l.seen[value] {
		l.Items, l.seen[value] = append(l.Items, ListItem{value, from}), true
	}
}

// Repeat adds a value to a list in which each copy counts.
func (b *Block) Repeat(key, value string, from report.Position) {
	l := b.List(key, from)
	l.Items = append(l.Items, ListItem{value, from})
}

// List returns the line of a list, and adds it if it is missing.
func (b *Block) List(key string, from report.Position) *Line {
	i := slices.IndexFunc(b.Lines, func(l Line) bool { return l.Key == key })
	if i < 0 {
		i = len(b.Lines)
		b.Lines = append(b.Lines, Line{Key: key, From: from})
	}
	return &b.Lines[i]
}

// Value returns the value of a key; "" if the key is missing.
func (b *Block) Value(key string) string {
	for _, l := range b.Lines {
		if l.Key == key {
			return l.Value
		}
	}
	return ""
}

// Has reports whether the block sets a key.
func (b *Block) Has(key string) bool {
	return slices.ContainsFunc(b.Lines, func(l Line) bool { return l.Key == key })
}

// Refuses reports whether the block is a rule that refuses requests.
func (b *Block) Refuses() bool {
	if b.Head == FilterHead {
		return b.Has("source_rate") || b.Has("deny")
	}
	return b.Head == RuleHead && b.Value("status") >= "400" && b.Value("redirect") == ""
}

// Protects reports whether the block is a rule that refuses requests or asks for a password.
func (b *Block) Protects() bool { return b.Refuses() || b.Head == RuleHead && b.Has("auth") }

// The heads of the tables within a frontend.
const (
	RuleHead   = "[[frontend.rule]]"
	FilterHead = "[[frontend.filter]]"
	TlsHead    = "[frontend.tls]"
)
