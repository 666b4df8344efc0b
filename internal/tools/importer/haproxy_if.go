package importer

import (
	"strconv"
	"strings"
)

// conditions are the open blocks of .if, .elif, .else and .endif (configuration.txt, 2.4).
type conditions []branch

// branch is the open block of one .if: its present branch, and whether an earlier branch was taken.
type branch struct {
	now  tristate
	done tristate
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
		if b.now == no {
			return false
		}
	}
	return true
}

func (c conditions) became() string { return choose(c.unclear(), Left, Taken) }

func (c conditions) note() string {
	return choose(c.unclear(), "the enclosing condition depends on that HAProxy's build: write what you need without .if", "the enclosing condition is false")
}

// line reads a line that begins with a dot.
func (c *conditions) line(x *lexer, d directive) (became, note string) {
	text := strings.Join(d.words[1:], " ")
	n := len(*c)
	switch word := d.words[0]; {
	case word == ".if":
		t := (&expression{x: x, rest: text}).whole()
		*c = append(*c, branch{now: t, done: t})
	case n == 0 && (word == ".elif" || word == ".else" || word == ".endif"):
		return Left, "there is no .if before it"
	case word == ".elif", word == ".else":
		b := &(*c)[n-1]
		t := yes
		if word == ".elif" {
			t = (&expression{x: x, rest: text}).whole()
		}
		b.now = min(b.done.not(), t)
		b.done = max(b.done, t)
	case word == ".endif":
		*c = (*c)[:n-1]
	default:
		return Taken, "it only prints a message"
	}
	if n = len(*c); n > 0 && (*c)[n-1].now == unknown {
		return Left, c.note()
	}
	return Taken, ""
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
