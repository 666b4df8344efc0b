package apply

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/sys/lazyregexp"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// example is a request that is never sent. It shows what two sets of rules do with the same client.
type example struct {
	host, method, path, query string
	headers                   headerLines
	source                    netip.Addr
	certificate               route.Certificate // zero: there is none
}

// anyRequest has values that rules are unlikely to name.
var anyRequest = example{
	host: "unnamed.invalid", method: "GET", path: "/unnamed", source: netip.MustParseAddr("192.0.2.255"),
}

// maxVariants limits the examples for one condition, since a file may list a million networks.
const maxVariants = 200

// examplesOf returns a request that meets a rule's conditions, and variants of it with each value that the rule names.
func examplesOf(r *route.Rule) []example {
	matchOf := func(expr string) []string {
		if expr == "" {
			return nil
		}
		// The shortest match may be no proper host or path, as "api." and "//edit" are not.
		full := lazyregexp.FullExample(expr)
		if !strings.HasSuffix(expr, "$") {
			return []string{full + "unnamed", full, lazyregexp.Example(expr)}
		}
		return []string{full, lazyregexp.Example(expr)}
	}
	below := func(prefixes []string) (paths []string) {
		for _, prefix := range prefixes {
			paths = append(paths, strings.TrimSuffix(prefix, "/")+anyRequest.path)
		}
		return paths
	}
	all := []example{anyRequest}
	first := &all[0]
	for _, h := range r.Headers {
		first.headers = first.headers.with(h[0], cmp.Or(h[1], "x"))
	}
	for _, h := range r.HeaderRegex {
		first.headers = first.headers.with(h[0], lazyregexp.Example(h[1]))
	}
	var query string
	for _, expr := range r.QueryRegex {
		query += "&" + strings.TrimLeft(lazyregexp.Example(expr), "?&")
	}
	if query != "" { // an expression may want its parameter at the beginning, or after another one
		all = vary(all, []string{query[1:], "unnamed" + query}, nil, func(e *example, query string) { e.query = "?" + query })
	}
	all = vary(all, slices.Concat(r.Hosts, matchOf(r.HostRegex)), r.NotHosts, func(e *example, host string) { e.host = hostFor(host) })
	all = vary(all, methodsOf(r), r.NotMethods, func(e *example, method string) { e.method = method })
	all = vary(all, slices.Concat(r.Paths, below(r.Prefixes), matchOf(r.Regex)), slices.Concat(r.NotPaths, below(r.NotPrefixes), matchOf(r.NotRegex)),
		func(e *example, path string) { e.path = "/" + strings.TrimPrefix(path, "/") })
	all = vary(all, sourcesOf(r), firstAddrs(r.NotSources), func(e *example, a netip.Addr) { e.source = a })
	all = vary(all, r.Subjects, r.NotSubjects, func(e *example, s string) { e.certificate.Subject = s })
	all = vary(all, r.Issuers, r.NotIssuers, func(e *example, s string) { e.certificate.Issuer = s })
	all = vary(all, r.SANs, r.NotSANs, func(e *example, s string) { e.certificate.SANs = s })
	return vary(all, r.Fingerprints, r.NotFingerprints, func(e *example, s string) { e.certificate.Fingerprint = strings.ReplaceAll(s, ":", "") })
}

// methodsOf returns methods that fit a rule.
func methodsOf(r *route.Rule) []string {
	if len(r.Methods) == 0 && slices.Contains(r.NotMethods, anyRequest.method) {
		return []string{"UNNAMED"}
	}
	return r.Methods
}

// sourcesOf returns an address of each network that fits a rule. If the first address is excluded, it tries the last
// one.
func sourcesOf(r *route.Rule) []netip.Addr {
	excluded := func(a netip.Addr) bool {
		return slices.ContainsFunc(r.NotSources, func(p netip.Prefix) bool { return p.Contains(a) })
	}
	if len(r.Sources) == 0 && excluded(anyRequest.source) {
		return []netip.Addr{netip.MustParseAddr("2001:db8::1")}
	}
	all := firstAddrs(r.Sources)
	for i, a := range all {
		if excluded(a) {
			last := a.AsSlice()
			for bit := r.Sources[i].Bits(); bit < a.BitLen(); bit++ {
				last[bit/8] |= 0x80 >> (bit % 8)
			}
			all[i], _ = netip.AddrFromSlice(last)
		}
	}
	return all
}

func firstAddrs(networks []netip.Prefix) (all []netip.Addr) {
	for _, p := range networks[:min(len(networks), maxVariants)] {
		all = append(all, p.Addr())
	}
	return all
}

// vary gives all examples the first value that fits a condition. For each other value it adds a copy of the first
// example.
func vary[T any](all []example, fitting, excluded []T, set func(*example, T)) []example {
	if len(fitting) > 0 {
		for i := range all {
			set(&all[i], fitting[0])
		}
		fitting = fitting[1:]
	}
	for _, values := range [][]T{fitting, excluded} {
		for _, v := range values[:min(len(values), maxVariants)] {
			all = append(all, all[0])
			set(&all[len(all)-1], v)
		}
	}
	return all
}

// hostFor returns a host that fits a pattern.
func hostFor(pattern string) string {
	return strings.ReplaceAll(strings.Replace(pattern, "**", "*.*", 1), "*", "unnamed")
}

func (e example) request() *route.Request {
	r := &route.Request{
		Method: []byte(e.method), Host: []byte(e.host), Path: []byte(e.path), Query: []byte(e.query), Fields: e.headers,
		Source: e.source,
	}
	if e.certificate != (route.Certificate{}) {
		r.Certificate = &e.certificate
	}
	return r
}

// headerLines is a [route.Fields] that can be compared.
type headerLines string

func (h headerLines) with(name, value string) headerLines {
	return h + headerLines(name+":"+value+"\n")
}

func (h headerLines) NumFields() int { return strings.Count(string(h), "\n") }

func (h headerLines) Field(i int) (name, value []byte) {
	n, v, _ := strings.Cut(strings.Split(string(h), "\n")[i], ":")
	return []byte(n), []byte(v)
}
