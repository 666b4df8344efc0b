package haproxy

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
	"github.com/tandem-lb/tandem/internal/tools/importer/report"
)

// A configuration has room for only so many frontends, pools, rules and server names. Without some of them, requests
// would go to other backends. So such a file is refused as a whole.

// tooMany returns an error if n is more than the key allows, such as "frontend.sni_pools".
func tooMany(n int, key, what string, at report.Position) error {
	if limit := draft.ClampNumber(key, math.MaxInt); n > limit {
		return fmt.Errorf("%s:%d: this cannot be imported: it needs %d %s, and Tandem has at most %d; divide it among several addresses or clusters", at.File, at.Line, n, what, limit)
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
			tooMany(pools, "pool", "pools", p.from.Position),
			tooMany(lines["use_backend"], "frontend.rule", "rules in one frontend", p.from.Position),
			tooMany(lines["server"], "pool.backends", "backends in one pool", p.from.Position),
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
	for _, x := range b.Blocks {
		var err error
		switch {
		case x.Head == "[[frontend]]":
			frontends++
			err = tooMany(frontends, "frontend", "frontends or more, one for each address and port", x.From)
		case draft.IsPoolHead(x.Head):
			pools++
			err = tooMany(pools, "pool", "pools or more", x.From)
		}
		for _, l := range x.Lines {
			if l.Key == "sni_pools" && err == nil {
				err = tooMany(len(l.Items), "frontend.sni_pools", "server names in one frontend", x.From)
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// bodyIndex finds lines of a section without reading all of them, which each of thousands of conditions would do.
type bodyIndex struct {
	acls     map[string][]directive
	changers []directive // the lines that may change a request

	rewriters      []directive             // the changers without finalActions
	rewritersAbove map[report.Position]int // how many of those come before each changer
}

// finalActions are those of http-request that decide on a request, and leave it as it is.
var finalActions = []string{"allow", "auth", "deny", "redirect", "reject", "return", "silent-drop", "tarpit"}

// bodyKey identifies the lines of a section.
type bodyKey struct {
	first *directive
	n     int
}

// index returns the index of a section's lines. It is built once, and cached in the reader's frontend.
func (r reader) index(body []directive) *bodyIndex {
	if len(body) == 0 {
		return new(bodyIndex)
	}
	key := bodyKey{&body[0], len(body)}
	owner := cmp.Or(r.front, r.section, new(proxy))
	if x := owner.indexes[key]; x != nil {
		return x
	}
	x := &bodyIndex{acls: map[string][]directive{}, rewritersAbove: map[report.Position]int{}}
	for _, d := range body {
		switch w := d.words; w[0] {
		case "acl":
			if len(w) > 2 {
				x.acls[w[1]] = append(x.acls[w[1]], d)
			}
		case "http-request", "tcp-request", "reqrep", "reqirep":
			x.changers = append(x.changers, d)
			if _, repeated := x.rewritersAbove[d.Position]; !repeated {
				x.rewritersAbove[d.Position] = len(x.rewriters)
			}
			if w[0] != "http-request" || len(w) < 2 || !slices.Contains(finalActions, w[1]) {
				x.rewriters = append(x.rewriters, d)
			}
		}
	}
	if owner.indexes == nil {
		owner.indexes = map[bodyKey]*bodyIndex{}
	}
	owner.indexes[key] = x
	return x
}
