package route

import (
	"bytes"
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// This file widens conditions on the path to the other spellings that many apps take for the same page: those in other
// letter case, and those with or without a final slash.

// spellings matches the paths of a rule in all their spellings.
type spellings struct {
	// place holds the widened conditions. Its lists of paths and prefixes are compared with the path after foldCase,
	// and its regex with the path as it is.
	place rule
	// needle is text that every match of the regex contains after foldCase. A path without it skips the regex.
	needle []byte
	// plain says that place fits a lower-case path without a final slash only if the original rule fits it too.
	plain bool
}

func newSpellings(c *rule) spellings {
	s := spellings{place: rule{hosts: c.hosts, hostRegex: c.hostRegex}} // Table.guardIndex needs the hosts
	text := strings.Join(slices.Concat(c.Paths, c.Prefixes, []string{c.Regex}), " ")
	if c.Auth == "" && sparesLowerCase(text) {
		s.setExpression(c.asExpression(), true)
		return s
	}
	for _, p := range c.paths {
		p = bytes.TrimSuffix(foldCase(nil, p), []byte("/"))
		s.place.paths = append(s.place.paths, p, append(slices.Clone(p), '/'))
	}
	for _, p := range c.prefixes {
		s.place.prefixes = append(s.place.prefixes, foldCase(nil, p))
	}
	for _, p := range c.begins {
		s.place.begins = append(s.place.begins, foldCase(nil, p))
	}
	if c.regex != nil {
		s.plain = len(c.paths)+len(c.prefixes) == 0
		s.setExpression(c.regex.String(), false)
	}
	return s
}

// coversPath reports whether a literal path is one of the spellings. folded is that path after foldCase.
func (s *spellings) coversPath(path, folded []byte) bool {
	p := &s.place
	if p.listsPath(folded) {
		return true
	}
	if p.regex == nil || !bytes.Contains(folded, s.needle) {
		return false
	}
	// Package regexp folds fewer letters than foldCase does. Folding those extra letters changes the length of the
	// path, so the second match is needed only if the lengths differ.
	return p.regex.Match(path) || len(folded) != len(path) && p.regex.Match(folded)
}

// foldCase appends a path in lower case. Letters pass through upper case first, since Java and .NET take "ı" for "i".
func foldCase(dst, path []byte) []byte {
	for i := 0; i < len(path); {
		c, n := path[i], 1
		switch {
		case 'A' <= c && c <= 'Z':
			dst = append(dst, c+'a'-'A')
		case c < utf8.RuneSelf:
			dst = append(dst, c)
		default:
			var r rune
			r, n = utf8.DecodeRune(path[i:])
			dst = utf8.AppendRune(dst, unicode.ToLower(unicode.ToUpper(r)))
		}
		i += n
	}
	return dst
}

var escapeOrWord = regexp.MustCompile(`\\.|\pL+`)

// sparesLowerCase reports whether a text has two spellings of a word, but not the one in lower case, as
// "^/(Admin|ADMIN)" does. The author of such a text distinguishes the spellings on purpose, and does not want the
// lower-case one to match.
func sparesLowerCase(text string) bool {
	words := escapeOrWord.FindAllString(text, -1)
	first := map[string]string{}
	for _, word := range words {
		lower := strings.ToLower(word)
		if other, seen := first[lower]; !seen {
			first[lower] = word
		} else if other != word && !slices.Contains(words, lower) {
			return true
		}
	}
	return false
}

// asExpression writes all conditions on the path that are not negated as one expression.
func (c *rule) asExpression() string {
	var all []string
	add := func(texts [][]byte, end string) {
		for _, text := range texts {
			all = append(all, "^"+regexp.QuoteMeta(string([]rune(string(text))))+end)
		}
	}
	add(c.paths, "$")
	add(c.prefixes, "(?:[/;]|$)")
	add(c.begins, "")
	if c.regex != nil {
		all = append(all, c.regex.String())
	}
	return strings.Join(all, "|")
}

// setExpression widens a valid expression to all spellings, and stores it in s. If keepCapitals is true, the capital
// letters of the expression match only themselves.
func (s *spellings) setExpression(expr string, keepCapitals bool) {
	tree, err := syntax.Parse(expr, syntax.Perl)
	if err != nil {
		panic(err) // cannot happen: the expression has been compiled before
	}
	for _, part := range partsOf(tree) {
		if part.Op != syntax.OpLiteral {
			continue
		}
		if text := bytes.TrimSuffix(foldCase(nil, []byte(string(part.Rune))), []byte("/")); len(text) > len(s.needle) {
			s.needle = text
		}
	}
	walk(tree, func(node *syntax.Regexp) {
		switch node.Op {
		case syntax.OpLiteral:
			s.plain = s.plain && (node.Flags&syntax.FoldCase != 0 || !slices.ContainsFunc(node.Rune, unicode.IsUpper))
		case syntax.OpConcat:
			s.plain = !loosenFinalSlash(node) && s.plain
		case syntax.OpAlternate: // a "$" may be an alternative by itself, as in (\.json|$)
			for i, sub := range node.Sub {
				if sub.Op == syntax.OpEndText {
					node.Sub[i] = &syntax.Regexp{Op: syntax.OpConcat, Sub: []*syntax.Regexp{sub}}
					loosenFinalSlash(node.Sub[i])
				}
			}
		}
	})
	walk(tree, func(node *syntax.Regexp) { ignoreCase(node, keepCapitals) })
	s.place.regex = regexp.MustCompile(tree.String())
}

// walk visits the nodes of an expression, each after its children.
func walk(node *syntax.Regexp, visit func(*syntax.Regexp)) {
	for _, sub := range node.Sub {
		walk(sub, visit)
	}
	visit(node)
}

// partsOf returns the parts of a concatenation, or the node itself if it is not a concatenation.
func partsOf(node *syntax.Regexp) []*syntax.Regexp {
	if node.Op == syntax.OpConcat {
		return node.Sub
	}
	return []*syntax.Regexp{node}
}

// ignoreCase makes one node of an expression case-insensitive: a literal matches in any case, and a class such as [a-z]
// matches capitals too. With keepCapitals, the capitals in a literal still match only themselves. Classes such as [A-Z]
// and [^A-Z] stay as they are, because they are there to tell the cases apart.
func ignoreCase(node *syntax.Regexp, keepCapitals bool) {
	switch {
	case node.Op == syntax.OpLiteral && !keepCapitals:
		node.Flags |= syntax.FoldCase
	case node.Op == syntax.OpLiteral:
		var letters []*syntax.Regexp
		for _, r := range node.Rune {
			letter := &syntax.Regexp{Op: syntax.OpLiteral, Flags: node.Flags, Rune: []rune{r}}
			if letters = append(letters, letter); !unicode.IsUpper(r) {
				letter.Flags |= syntax.FoldCase
			}
		}
		*node = syntax.Regexp{Op: syntax.OpConcat, Sub: letters}
	case node.Op == syntax.OpCharClass && !isNegatedClass(node):
		for pair := range slices.Chunk(slices.Clone(node.Rune), 2) {
			for r := pair[0]; r <= min(pair[1], lastCasedLetter); r++ {
				if upper := unicode.ToUpper(r); upper != r && unicode.ToLower(upper) == r {
					node.Rune = append(node.Rune, upper, upper)
				}
			}
		}
	}
}

// lastCasedLetter is the end of the Latin, Greek, Cyrillic and Armenian blocks. ignoreCase stops there, to limit its
// work for a large character class.
const lastCasedLetter = 0x58f

func isNegatedClass(node *syntax.Regexp) bool {
	return node.Op == syntax.OpCharClass && slices.Contains(node.Rune, unicode.MaxRune)
}

// loosenFinalSlash lets a sequence that ends in "$" match with and without a final slash. It does not change a sequence
// whose purpose is to test for that slash in any path, such as "/$" or "[^/]$". It reports whether a slash that was
// required has become optional.
func loosenFinalSlash(sequence *syntax.Regexp) (dropped bool) {
	n := len(sequence.Sub) - 1
	if n < 0 || sequence.Sub[n].Op != syntax.OpEndText || n > 0 && isNegatedClass(sequence.Sub[n-1]) {
		return false
	}
	if last := sequence.Sub[max(n-1, 0)]; last.Op == syntax.OpLiteral && last.Rune[len(last.Rune)-1] == '/' {
		rest := &syntax.Regexp{Op: syntax.OpLiteral, Flags: last.Flags, Rune: last.Rune[:len(last.Rune)-1]}
		switch {
		case endsInName(rest):
			sequence.Sub[n-1] = rest
		case len(rest.Rune) == 0 && n > 1 && endsInName(sequence.Sub[n-2]):
			sequence.Sub, n = slices.Delete(sequence.Sub, n-1, n), n-1
		default:
			return false
		}
		dropped = true
	}
	slash := &syntax.Regexp{Op: syntax.OpQuest, Sub: []*syntax.Regexp{{Op: syntax.OpLiteral, Rune: []rune{'/'}}}}
	sequence.Sub = slices.Insert(sequence.Sub, n, slash)
	return dropped
}

// endsInName reports whether each match of an expression ends in fixed text other than a slash.
func endsInName(node *syntax.Regexp) bool {
	switch node.Op {
	case syntax.OpLiteral:
		return len(node.Rune) > 0 && node.Rune[len(node.Rune)-1] != '/'
	case syntax.OpCapture, syntax.OpConcat:
		return endsInName(node.Sub[len(node.Sub)-1])
	case syntax.OpAlternate:
		return every(node.Sub, endsInName)
	}
	return false
}
