package http1

import (
	"bytes"
	"regexp"
	"slices"
	"strings"
)

// This file combines several Fields into one, for a single message.

// Reset empties f, and keeps its memory. requests says that f will edit a request, where all punctuation in a name
// counts as "-".
func (f *Fields) Reset(requests bool) {
	f.names, f.lines, f.fold = f.names[:0], f.lines[:0], requests
}

// Merge adds the changes of o, which may be nil, to f. If o sets or removes a field, f's own lines for that field are
// dropped.
func (f *Fields) Merge(o *Fields) {
	if o == nil {
		return
	}
	kept := f.lines[:0]
	for line := range bytes.Lines(f.lines) {
		name, _, _ := bytes.Cut(line, []byte(":"))
		if !f.listed(o.names, name) {
			kept = append(kept, line...)
		}
	}
	f.names, f.lines = append(f.names, o.names...), append(kept, o.lines...)
}

// Set makes f replace a field. lower is its name in lower case, and value must be valid.
func (f *Fields) Set(name, lower string, value []byte) {
	f.Remove(lower)
	f.lines = appendField(append(f.lines, name...), ": ", value)
}

// Replaces reports whether f, which may be nil, sets or removes the field of that name.
func (f *Fields) Replaces(name string) bool {
	return f != nil && slices.ContainsFunc(f.names, func(own string) bool {
		return len(own) == len(name) && (strings.EqualFold(own, name) || f.fold && sameFold([]byte(own), name))
	})
}

// appendWithout is Append without the lines of one field.
func (f *Fields) appendWithout(dst []byte, lower string) []byte {
	if f == nil {
		return dst
	}
	for line := range bytes.Lines(f.lines) {
		if name, _, _ := bytes.Cut(line, []byte(":")); !f.isName(name, lower) {
			dst = append(dst, line...)
		}
	}
	return dst
}

func (f *Fields) listed(names []string, name []byte) bool {
	return slices.ContainsFunc(names, func(lower string) bool { return f.isName(name, lower) })
}

func (f *Fields) isName(name []byte, lower string) bool {
	return len(name) == len(lower) && (equalFold(name, lower) || f.fold && sameFold(name, lower))
}

// A Substitution replaces the first match of Pattern in each line of a field.
type Substitution struct {
	Name        string // in lower case
	Pattern     *regexp.Regexp
	Replacement []byte // a valid field value, with $1 for groups
}

// Substitute applies s to a field of h, and records the result in f. It works on the field's values as they are after
// the changes that f already holds.
func (h *head) Substitute(f *Fields, s *Substitution) {
	if !slices.Contains(f.names, s.Name) {
		before := len(f.lines)
		for i := range h.fields {
			if name, value := h.Field(i); !h.fields[i].named && f.isName(name, s.Name) && !f.listed(f.names, name) {
				f.lines = appendField(append(f.lines, name...), ": ", value)
			}
		}
		if len(f.lines) > before {
			f.names = append(f.names, s.Name)
		}
	}
	old := len(f.lines)
	for line := range bytes.Lines(f.lines[:old]) {
		name, value, _ := bytes.Cut(bytes.TrimSuffix(line, []byte("\r\n")), []byte(":"))
		value = bytes.TrimLeft(value, " ")
		var at []int
		if f.isName(name, s.Name) {
			at = s.Pattern.FindSubmatchIndex(value)
		}
		if at == nil {
			f.lines = append(f.lines, line...)
			continue
		}
		f.lines = append(append(append(f.lines, name...), ": "...), value[:at[0]]...)
		f.lines = appendField(s.Pattern.Expand(f.lines, s.Replacement, value, at), "", value[at[1]:])
	}
	f.lines = f.lines[:copy(f.lines, f.lines[old:])]
}

// Drop keeps the client's fields of that name from being sent on.
func (r *Request) Drop(name string) { r.remove(name) }

// DropField keeps the i-th field from being sent on.
func (r *Request) DropField(i int) { r.fields[i].named = true }

// Remove makes f remove a field. lower is its name in lower case.
func (f *Fields) Remove(lower string) { f.Merge(&Fields{names: []string{lower}}) }

// DropMatching drops the fields whose names match one of the patterns. It spares those that this package handles
// itself, such as Host and Date. In a request, a name is also matched with its punctuation replaced by "-", since apps
// that see fields as CGI variables cannot tell the two spellings apart.
func (h *head) DropMatching(patterns []*regexp.Regexp) {
	const needed = hopByHop | rewritten | 1<<fieldDate
	for _, p := range patterns {
		for i := range h.fields {
			name, _ := h.Field(i)
			if f := &h.fields[i]; !needed.has(f.id) && (p.Match(name) || !h.response && matchesWithDashes(p, name)) {
				f.named = true
			}
		}
	}
}

// MatchesRequestName reports whether DropMatching would drop a request's field of that name.
func MatchesRequestName(patterns []*regexp.Regexp, name []byte) bool {
	return slices.ContainsFunc(patterns, func(p *regexp.Regexp) bool { return p.Match(name) || matchesWithDashes(p, name) })
}

func matchesWithDashes(p *regexp.Regexp, name []byte) bool {
	dash := func(r rune) rune {
		if strings.ContainsRune(otherPunctuation, r) {
			return '-'
		}
		return r
	}
	return hasOtherPunctuation(name) && p.Match(bytes.Map(dash, name))
}

// FoldName returns the form that all spellings of a field's name share: in lower case, with "-" for all punctuation.
func FoldName(name string) string {
	folded := []byte(name)
	for i, c := range folded {
		folded[i] = fold[c]
	}
	return string(folded)
}
