package haproxy

import (
	"strconv"
	"strings"

	"github.com/tandem-lb/tandem/internal/sys/phrase"
	"github.com/tandem-lb/tandem/internal/tools/importer/report"
)

// conditions are the open blocks of .if, .elif, .else and .endif (configuration.txt, 2.4).
type conditions []branch

// branch is the open block of one .if: its present branch, and whether an earlier branch was taken.
type branch struct {
	now  tristate
	done tristate

	guessed bool // one of its conditions has a variable that the service may have, and the import has not
}

// tristate is what is known about a condition. Some conditions depend on how HAProxy was built.
type tristate int

const (
	no tristate = iota
	unknown
	yes
)

func (a tristate) not() tristate { return yes - a }

// skips reports whether the following lines are skipped.
func (c conditions) skips() bool {
	for _, b := range c {
		if b.now != yes {
			return true
		}
	}
	return false
}

func (c conditions) unclear() bool {
	for _, b := range c {
		if b.now == no && !b.guessed {
			return false
		}
	}
	return true
}

// doubtfulLine is the reason for leaving out the lines of such a block. The line with the condition reports the loss.
const doubtfulLine = "the enclosing condition may hold where HAProxy runs"

func (c conditions) became() report.Verdict {
	return phrase.Either(c.unclear(), report.Needless, report.Taken)
}

func (c conditions) note() string {
	return phrase.Either(c.unclear(), doubtfulLine, "the enclosing condition is false")
}

// line reads a line that begins with a dot.
func (c *conditions) line(x *lexer, d directive) (became report.Verdict, note string) {
	text := strings.Join(d.words[1:], " ")
	n, t := len(*c), yes
	if d.words[0] == ".if" || d.words[0] == ".elif" {
		t = (&expression{x: x, rest: text}).whole()
	}
	switch word := d.words[0]; {
	case word == ".if":
		*c = append(*c, branch{now: t, done: t, guessed: x.absent != ""})
	case n == 0 && (word == ".elif" || word == ".else" || word == ".endif"):
		return report.Left, "there is no .if before it"
	case word == ".elif", word == ".else":
		b := &(*c)[n-1]
		if b.done == yes { // this condition does not matter
			b.now = no
			return report.Taken, ""
		}
		b.guessed = b.guessed || x.absent != ""
		b.now = min(b.done.not(), t)
		b.done = max(b.done, t)
	case word == ".endif":
		*c = (*c)[:n-1]
	default:
		return report.Taken, "it only prints a message"
	}
	switch enclosing := (*c)[:max(0, len(*c)-1)]; {
	case enclosing.skips():
	case t == unknown:
		return report.Left, "it depends on that HAProxy's build: write what you need without .if"
	case x.absent != "":
		return report.Left, "the variable " + x.absent + " has no value here: if the service's environment has one, set it and import again"
	}
	return report.Taken, ""
}

// expression evaluates a condition: predicates with !, &&, || and parentheses.
type expression struct {
	x     *lexer
	rest  string
	depth int
}

func (e *expression) whole() tristate {
	t := e.or()
	if strings.TrimSpace(e.rest) != "" {
		return unknown
	}
	return t
}

func (e *expression) eat(s string) bool {
	rest, ok := strings.CutPrefix(strings.TrimLeft(e.rest, " \t"), s)
	if ok {
		e.rest = rest
	}
	return ok
}

func (e *expression) or() tristate {
	t := e.and()
	for e.eat("||") {
		t = max(t, e.and())
	}
	return t
}

func (e *expression) and() tristate {
	t := e.term()
	for e.eat("&&") {
		t = min(t, e.term())
	}
	return t
}

func (e *expression) term() tristate {
	if e.depth++; e.depth > 100 {
		e.rest = ""
		return unknown
	}
	defer func() { e.depth-- }()
	if e.eat("!") {
		return e.term().not()
	}
	if e.eat("(") {
		t := e.or()
		if !e.eat(")") {
			return unknown
		}
		return t
	}
	e.rest = strings.TrimLeft(e.rest, " \t")
	end := strings.IndexAny(e.rest, " \t()&|")
	if end < 0 {
		end = len(e.rest)
	}
	word := e.rest[:end]
	e.rest = e.rest[end:]
	if !strings.HasPrefix(e.rest, "(") {
		n, err := strconv.Atoi(word)
		switch {
		case word == "":
			return no
		case err != nil:
			return unknown
		}
		return tristateOf(n != 0)
	}
	end = strings.IndexByte(e.rest, ')')
	if end < 0 {
		return unknown
	}
	args := strings.Split(e.rest[1:end], ",")
	e.rest = e.rest[end+1:]
	for i := range args {
		args[i] = strings.TrimSpace(args[i])
	}
	return e.predicate(word, args)
}

func tristateOf(is bool) tristate {
	if is {
		return yes
	}
	return no
}

func (e *expression) predicate(name string, args []string) tristate {
	switch {
	case name == "defined" && len(args) == 1:
		_, ok := e.x.lookup(args[0])
		return tristateOf(ok)
	case name == "streq" && len(args) == 2:
		return tristateOf(args[0] == args[1])
	case name == "strneq" && len(args) == 2:
		return tristateOf(args[0] != args[1])
	case name == "strstr" && len(args) == 2:
		return tristateOf(strings.Contains(args[0], args[1]))
	case name == "version_atleast" && len(args) == 1 && supportedSince(args[0]):
		return yes
	case name == "version_before" && len(args) == 1 && supportedSince(args[0]):
		return no
	case name == "feature" && len(args) == 1 && args[0] == "OPENSSL":
		return yes
	}
	return unknown // enabled(), unusual builds, versions newer than all in use
}

// supportedSince reports whether every HAProxy that is still maintained has at least that version. Conditions exist since 2.4.
func supportedSince(version string) bool {
	major, rest, _ := strings.Cut(version, ".")
	minor, _, _ := strings.Cut(rest, ".")
	a, err := strconv.Atoi(major)
	b, _ := strconv.Atoi(minor)
	return err == nil && (a < 2 || a == 2 && b <= 4)
}
