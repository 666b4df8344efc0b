package lazyregexp

import (
	"regexp/syntax"
	"strings"
)

// Example returns a short text that a regular expression matches, or at least resembles.
func Example(expr string) string { return example(expr, false) }

// FullExample is like [Example], but has one repetition where the expression allows any number.
func FullExample(expr string) string { return example(expr, true) }

func example(expr string, full bool) string {
	re, err := syntax.Parse(expr, syntax.Perl)
	if err != nil {
		return ""
	}
	return exampleOf(re.Simplify(), full)
}

func exampleOf(re *syntax.Regexp, full bool) string {
	switch re.Op {
	case syntax.OpLiteral:
		return string(re.Rune)
	case syntax.OpCharClass:
		for i := 0; i+1 < len(re.Rune); i += 2 {
			if r := max(re.Rune[i], 'a'); r <= re.Rune[i+1] && r <= 'z' {
				return string(r)
			}
		}
		if len(re.Rune) > 0 {
			return string(max(re.Rune[0], '!'))
		}
	case syntax.OpAnyChar, syntax.OpAnyCharNotNL:
		return "x"
	case syntax.OpCapture, syntax.OpPlus:
		return exampleOf(re.Sub[0], full)
	case syntax.OpAlternate:
		return exampleOf(re.Sub[0], full)
	case syntax.OpStar:
		if full {
			return exampleOf(re.Sub[0], full)
		}
	case syntax.OpConcat:
		var all strings.Builder
		for _, s := range re.Sub {
			all.WriteString(exampleOf(s, full))
		}
		return all.String()
	}
	return ""
}
