package haproxy

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/sys/lazyregexp"
	"github.com/tandem-lb/tandem/internal/tools/importer/report"
)

// mapFetch matches %[req.hdr(host),lower,map_dom(FILE,DEFAULT)]. With it, one line maps thousands of names to their
// backends.
var mapFetch = lazyregexp.New(`^%\[(?:req\.)?(hdr\((?i:host)\)|path)((?:,lower|,field\(1,:\)|,word\(1,:\))*),map(?:_(str|beg|end|dom|reg|sub|dir))?\(([^,()]+)(?:,([^,()]*))?\)\]$`)

// hostFetch matches %[req.hdr(host),lower], for backends with the names of hosts.
var hostFetch = lazyregexp.New(`^%\[(?:req\.)?hdr\((?i:host)\)(?:,lower|,field\(1,:\)|,word\(1,:\))*\]$`)

var hostName = lazyregexp.New(`^[a-z0-9](?:[a-z0-9.-]*[a-z0-9])?$`)

// hostNames returns the lines of a map from each host to the backend of that name.
func (b *builder) hostNames() (lines []string) {
	for _, p := range b.proxies {
		if name := p.from.name; p.from.kind == "backend" && hostName().MatchString(name) {
			lines = append(lines, name+" "+name)
		}
	}
	return lines
}

// mapped converts the lines of a map file into steps.
func (b *builder) mapped(r *rules, d directive, read reader) {
	s := step{from: d.Position, routes: true}
	m := mapFetch().FindStringSubmatch(d.words[1])
	sameName := m == nil && hostFetch().MatchString(d.words[1])
	if sameName {
		m = []string{"", "hdr(host)", "", "", "", ""}
	}
	if m == nil {
		r.skip(s, errors.New("the backend is found by the host or the path in a map file, or named as the host; this is neither"))
		return
	}
	lookup := sample{fetch: m[1], how: m[3], fold: strings.Contains(m[2], "lower")}
	if lookup.how == "str" {
		lookup.how = ""
	}
	lines, err := b.hostNames(), error(nil)
	if !sameName {
		lines, err = read.patternFile(m[4])
	}
	if err != nil {
		r.skip(s, err)
		return
	}
	outer, acls, err := read.step(d.Position, ruleAction{}, d.words[2:])
	if err != nil {
		r.skip(s, err)
		return
	}
	r.acls = append(r.acls, acls...)
	count, missing := 0, ""
	if lookup.fold && lookup.how != "reg" {
		lines = slices.DeleteFunc(lines, func(l string) bool { return neverMatchesLower(strings.Fields(l)[0]) })
	}
	for _, g := range grouped(lines, lookup.how) {
		p := b.backend(g.value)
		if p == nil {
			missing = cmp.Or(missing, g.value, g.keys[0])
			continue
		}
		var tests []textTest
		for _, key := range g.keys {
			if t, ok := lookup.test(key); ok {
				tests = append(tests, t)
			} else {
				missing = cmp.Or(missing, key)
			}
		}
		one := match{paths: tests}
		if m[1] != "path" {
			one = match{hosts: tests}
		}
		if len(tests) == 0 {
			continue
		}
		s.action = ruleAction{pool: p.poolName}
		if s.cond, err = both(outer.cond, []conjunction{{is: []match{one}}}); err != nil {
			r.skip(s, err)
			return
		}
		b.within(r, s, p, read)
		if !r.add(s) {
			return
		}
		count += len(tests)
	}
	other := b.backend(m[5])
	last, _ := read.front.find("use_backend")
	if s.action = (ruleAction{status: 503}); other == nil && last.Position != d.Position { // HAProxy reads no further line, even if this one finds nothing
		other = b.unrouted(read.front)
	}
	if other != nil {
		s.action = ruleAction{pool: other.poolName}
		b.within(r, step{from: d.Position, cond: outer.cond}, other, read)
	}
	if s.cond = outer.cond; other != nil || last.Position != d.Position {
		r.add(s)
	}
	if sameName {
		r.results[d.Position] = lineResult{report.Taken, fmt.Sprintf("rules for the backends that are named as a host (%d)", count)}
		return
	}
	note := fmt.Sprintf("rules for the current lines of %s (%d): import again when it changes", m[4], count)
	if m[1] != "path" && !lookup.fold {
		note += "; hosts are compared without port and in lower case"
	}
	if missing != "" {
		note += fmt.Sprintf("; %q in it leads nowhere", missing)
	}
	r.results[d.Position] = lineResult{report.Changed, note}
}

// unrouted returns the section that gets the requests which no use_backend sends elsewhere; nil if there is none.
func (b *builder) unrouted(p *proxy) *proxy {
	if d, is := p.find("default_backend"); is && len(d.words) > 1 {
		return b.backend(d.words[1])
	}
	if p.pool == nil {
		return nil
	}
	return p
}

// group is a backend with the keys that lead to it.
type group struct {
	value string
	keys  []string
}

// grouped parses the lines of a map. Among prefixes the longest match decides, among expressions the first one. For
// whole texts the order does not matter.
func grouped(lines []string, how string) (out []group) {
	if how == "beg" {
		lines = slices.Clone(lines)
		slices.SortStableFunc(lines, func(a, b string) int { return cmp.Compare(len(strings.Fields(b)[0]), len(strings.Fields(a)[0])) })
	}
	at := map[string]int{}
	for _, l := range lines {
		key, value, _ := strings.Cut(l, " ")
		if i := strings.IndexByte(key, '\t'); i >= 0 {
			key, value = l[:i], l[i:]
		}
		value = strings.TrimSpace(value)
		i, known := at[value]
		if !known || how != "" && i != len(out)-1 {
			i = len(out)
			at[value] = i
			out = append(out, group{value: value})
		}
		out[i].keys = append(out[i].keys, key)
	}
	return out
}
