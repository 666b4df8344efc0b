package importer

import (
	"fmt"
	"math"
	"strings"
)

// A configuration has room for only so many frontends, pools, rules and server names. Without some of them, requests
// would go to other backends. So such a file is refused as a whole.

// tooMany returns an error if n is more than the key allows, such as "frontend.sni_pools".
func tooMany(n int, key, what string, at position) error {
	if limit := clampNumber(key, math.MaxInt); n > limit {
		return fmt.Errorf("%s:%d: this cannot be imported: it needs %d %s, and Tandem has at most %d; divide it among several addresses or clusters", at.file, at.line, n, what, limit)
	}
	return nil
}

// checkSections refuses a file whose sections show that it is too large, before the work of converting it.
func (b *builder) checkSections() error {
	pools := 0
	for _, p := range b.proxies {
		if p.from.kind != "frontend" {
			pools++
		}
		lines := map[string]int{}
		for _, d := range p.body {
			lines[d.words[0]]++
		}
		for _, err := range []error{
			tooMany(pools, "pool", "pools", p.from.position),
			tooMany(lines["use_backend"], "frontend.rule", "rules in one frontend", p.from.position),
			tooMany(lines["server"], "pool.backends", "backends in one pool", p.from.position),
		} {
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// checkTables refuses a result that is too large.
func (b *builder) checkTables() error {
	frontends, pools := 0, 0
	for _, x := range b.blocks {
		var err error
		switch {
		case x.head == "[[frontend]]":
			frontends++
			err = tooMany(frontends, "frontend", "frontends or more, one for each address and port", x.from)
		case isPoolHead(x.head):
			pools++
			err = tooMany(pools, "pool", "pools or more", x.from)
		}
		for _, l := range x.lines {
			if l.key == "sni_pools" && err == nil {
				err = tooMany(len(l.items), "frontend.sni_pools", "server names in one frontend", x.from)
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// isPoolHead reports whether a head is that of a pool, and not of a table within one.
func isPoolHead(head string) bool {
	name, is := strings.CutPrefix(head, "[pool.")
	return is && (strings.HasSuffix(name, `"]`) || !strings.Contains(name, "."))
}

// bodyIndex finds lines of a section without reading all of them, which each of thousands of conditions would do.
type bodyIndex struct {
	acls     map[string][]directive
	changers []directive // the lines that may change a request
}

// bodyKey identifies the lines of a section.
type bodyKey struct {
	first *directive
	n     int
}

// index returns the index of some lines. The reader's frontend keeps it.
func (r reader) index(body []directive) *bodyIndex {
	if len(body) == 0 {
		return new(bodyIndex)
	}
	key := bodyKey{&body[0], len(body)}
	if r.front != nil && r.front.indexes[key] != nil {
		return r.front.indexes[key]
	}
	x := &bodyIndex{acls: map[string][]directive{}}
	for _, d := range body {
		switch w := d.words; w[0] {
		case "acl":
			if len(w) > 2 {
				x.acls[w[1]] = append(x.acls[w[1]], d)
			}
		case "http-request", "tcp-request", "reqrep", "reqirep":
			x.changers = append(x.changers, d)
		}
	}
	if r.front != nil {
		if r.front.indexes == nil {
			r.front.indexes = map[bodyKey]*bodyIndex{}
		}
		r.front.indexes[key] = x
	}
	return x
}
