package route

import (
	"bytes"
	"slices"
)

// index finds the rules that may fit a request without trying all of them. Each rule is listed either under its hosts
// or under its paths; newIndex picks the kind of key that fewer other rules share. A rule that can be looked up by
// neither is listed in rest. All lists keep the order of the rules.
type index struct {
	hosts    map[string][]int32 // exact names
	domains  map[string][]int32 // wildcard hosts, by what follows the "*", such as ".example.com"
	paths    map[string][]int32
	prefixes map[string][]int32
	begins   map[string][]int32 // like prefixes, but they need not end at a slash; see rule.begins
	rest     []int32

	prefixLengths, beginLengths []int // the distinct key lengths of prefixes and begins, in ascending order
}

// fewRules is the number of rules up to which all are tried in turn, since that is faster than the index.
const fewRules = 16

// newIndex makes the index of a table's rules. It returns nil if there are no more than fewRules.
func newIndex(rules []rule) *index {
	if len(rules) <= fewRules {
		return nil
	}
	all := emptyIndex()
	for i := range rules {
		all.byHost(&rules[i], int32(i))
		all.byPath(&rules[i], int32(i))
	}
	x := emptyIndex()
	for i := range rules {
		r, n := &rules[i], int32(i)
		hosts, paths := all.sharedHost(r), all.sharedPath(r)
		switch {
		case hosts == 0 && paths == 0:
			x.rest = append(x.rest, n)
		case paths == 0 || hosts > 0 && hosts <= paths:
			x.byHost(r, n)
		default:
			x.byPath(r, n)
		}
	}
	x.prefixLengths, x.beginLengths = lengthsOf(x.prefixes), lengthsOf(x.begins)
	return x
}

func emptyIndex() *index {
	return &index{
		hosts: map[string][]int32{}, domains: map[string][]int32{}, paths: map[string][]int32{}, prefixes: map[string][]int32{}, begins: map[string][]int32{},
	}
}

func lengthsOf(m map[string][]int32) (all []int) {
	for key := range m {
		all = append(all, len(key))
	}
	slices.Sort(all)
	return slices.Compact(all)
}

func (x *index) byHost(r *rule, n int32) {
	if r.hostRegex != nil {
		return
	}
	for _, h := range r.hosts {
		if h.wildcard {
			put(x.domains, h.name, n)
		} else {
			put(x.hosts, h.name, n)
		}
	}
}

func (x *index) byPath(r *rule, n int32) {
	if r.regex != nil {
		return
	}
	for _, p := range r.paths {
		put(x.paths, p, n)
	}
	for _, p := range r.prefixes {
		put(x.prefixes, p, n)
	}
	for _, p := range r.begins {
		put(x.begins, p, n)
	}
}

// put appends the rule index n to m[key], unless it is already the last item there.
func put(m map[string][]int32, key []byte, n int32) {
	if l := m[string(key)]; len(l) == 0 || l[len(l)-1] != n {
		m[string(key)] = append(l, n)
	}
}

// sharedHost returns the largest number of rules that are listed under any one of r's hosts. It returns 0 if r cannot
// be looked up by host.
func (x *index) sharedHost(r *rule) (most int) {
	if r.hostRegex != nil {
		return 0
	}
	for _, h := range r.hosts {
		m := x.hosts
		if h.wildcard {
			m = x.domains
		}
		most = max(most, len(m[string(h.name)]))
	}
	return most
}

func (x *index) sharedPath(r *rule) (most int) {
	if r.regex != nil {
		return 0
	}
	for _, p := range r.paths {
		most = max(most, len(x.paths[string(p)]))
	}
	for _, p := range r.prefixes {
		most = max(most, len(x.prefixes[string(p)]))
	}
	for _, p := range r.begins {
		most = max(most, len(x.begins[string(p)]))
	}
	return most
}

// first is the first rule that fits, or -1.
func (x *index) first(t *Table, r *Request, host, path []byte) int {
	best := int32(len(t.rules))
	scan := func(list []int32) {
		for _, i := range list {
			if i >= best {
				return
			}
			if t.rules[i].mismatch(r, host, path) == matches {
				best = i
				return
			}
		}
	}
	x.candidates(host, path, scan)
	if int(best) == len(t.rules) {
		return -1
	}
	return int(best)
}

// candidates calls scan with each list of rules that may fit.
func (x *index) candidates(host, path []byte, scan func([]int32)) {
	scan(x.hosts[string(host)])
	if dot := bytes.IndexByte(host, '.'); dot > 0 && len(x.domains) > 0 {
		scan(x.domains[string(host[dot:])])
	}
	scan(x.paths[string(path)])
	for _, n := range x.beginLengths {
		if n > len(path) {
			break
		}
		scan(x.begins[string(path[:n])])
	}
	for _, n := range x.prefixLengths {
		if n > len(path) {
			break
		}
		if n == len(path) || path[n] == '/' || path[n] == ';' {
			scan(x.prefixes[string(path[:n])])
		}
	}
	scan(x.rest)
}
