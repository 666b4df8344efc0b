package loops

import (
	"cmp"
	"maps"
	"regexp/syntax"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/lbcore/route"
)

// Parts of a request that no rule is likely to name.
const (
	anyLabel = "any"
	anyHost  = anyLabel + ".invalid"
	anyPath  = "/" + anyLabel
)

// samples returns requests that the frontend may send to a pool. One that takes another way does no harm.
func (f *frontend) samples(pool string) (all []request) {
	for _, name := range slices.Sorted(maps.Keys(f.relays)) {
		if f.relays[name] == pool {
			r := sampleOf(&route.Rule{})
			r.serverName = cmp.Or(strings.Replace(name, "*", anyLabel, 1), anyHost)
			all = append(all, r)
		}
	}
	if f.routes == nil {
		return all[:min(len(all), maxSamples)]
	}
	var asking []string // the filters whose sign-in service is the pool
	for i := range f.routes.Filters {
		if filter := &f.routes.Filters[i]; filter.ForwardAuth != nil && filter.ForwardAuth.Pool == pool {
			all, asking = append(all, sampleOf(&filter.Rule)), append(asking, filter.Name)
		}
	}
	if f.routes.Pool == pool {
		all = append(all, sampleOf(&route.Rule{}))
	}
	for i := 0; i < len(f.routes.Rules) && len(all) < maxSamples; i++ {
		r := &f.routes.Rules[i]
		keepsDefault := r.Pool == "" && len(r.Split) == 0 && f.routes.Pool == pool
		if keepsDefault || len(asking) > 0 || slices.Contains(poolsOf(r), pool) {
			all = append(all, sampleOf(r))
		}
	}
	return all
}

// sampleOf returns a request that is likely to fit a rule.
func sampleOf(r *route.Rule) request {
	s := request{method: first(r.Methods)}
	s.host = cmp.Or(strings.Replace(first(r.Hosts), "*", anyLabel, 1), matchOf(r.HostRegex), anyHost)
	switch {
	case len(r.Paths) > 0:
		s.target = r.Paths[0]
	case r.Regex != "":
		s.target = "/" + strings.TrimPrefix(matchOf(r.Regex), "/")
	default:
		s.target = strings.TrimSuffix(first(r.Prefixes), "/") + anyPath
	}
	separator := "?"
	for _, pattern := range r.QueryRegex {
		s.target, separator = s.target+separator+strings.TrimLeft(matchOf(pattern), "?&"), "&"
	}
	for _, h := range r.Headers {
		s.headers = append(s.headers, [2]string{h[0], cmp.Or(h[1], anyLabel)})
	}
	for _, h := range r.HeaderRegex {
		s.headers = append(s.headers, [2]string{h[0], matchOf(h[1])})
	}
	return s
}

func first(list []string) string {
	if len(list) == 0 {
		return ""
	}
	return list[0]
}

// matchOf returns a short text that a regular expression is likely to match.
func matchOf(pattern string) string {
	re, err := syntax.Parse(pattern, syntax.Perl)
	if err != nil {
		return ""
	}
	return shortest(re)
}

func shortest(re *syntax.Regexp) (text string) {
	switch re.Op {
	case syntax.OpLiteral:
		if re.Flags&syntax.FoldCase != 0 {
			return strings.ToLower(string(re.Rune))
		}
		return string(re.Rune)
	case syntax.OpAnyChar, syntax.OpAnyCharNotNL:
		return "a"
	case syntax.OpCharClass:
		return plainRune(re.Rune)
	case syntax.OpCapture, syntax.OpPlus, syntax.OpAlternate:
		return shortest(re.Sub[0])
	case syntax.OpRepeat:
		return strings.Repeat(shortest(re.Sub[0]), re.Min)
	case syntax.OpConcat:
		for _, sub := range re.Sub {
			text += shortest(sub)
		}
	default: // it matches the empty text
	}
	return text
}

// plainRune returns a character from these ranges that a URL can have, or "".
func plainRune(ranges []rune) string {
	for _, c := range "abcdefghijklmnopqrstuvwxyz0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZ/-_.&?=" {
		for r := range slices.Chunk(ranges, 2) {
			if r[0] <= c && c <= r[1] {
				return string(c)
			}
		}
	}
	return ""
}
