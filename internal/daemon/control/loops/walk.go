package loops

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/admin/api/trace"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/lbcore/route"
)

const (
	// rounds is how often a request must pass a link to count as looping. It may come back once or twice on purpose, each
	// time with another host or a shorter path.
	rounds = 4

	maxSamples = 32  // for one pool at one frontend
	maxSteps   = 100 // for one sample
)

// request is a made-up request, or a connection or datagram that may carry one.
type request struct {
	serverName string // as in settings.Relay; empty: it is not known
	method     string
	host       string
	target     string // path and query
	headers    [][2]string
}

// sent is a request on its way to the backends of a pool.
type sent struct {
	pool string
	request
}

// circleThrough returns l and the other links that some request would pass without end, or nil.
func (g graph) circleThrough(l link) []link {
	var entrances []*frontend // each frontend of a circle is the end of a link
	for _, other := range g.links {
		if other.to.udp == l.to.udp && !slices.Contains(entrances, other.to) {
			entrances = append(entrances, other.to)
		}
	}
	for _, f := range entrances {
		for _, r := range f.samples(l.pool) {
			var w walk
			ends := func(from netip.Addr) bool {
				w = walk{links: g.links, suspect: l, from: from, passed: map[link]int{}}
				return !w.circlesFrom(f, r)
			}
			if !slices.ContainsFunc(g.sources(l.addr), ends) {
				others := slices.DeleteFunc(slices.Clone(g.links), func(o link) bool { return o == l || w.passed[o] < rounds-1 })
				return append([]link{l}, others...)
			}
		}
	}
	return nil
}

// sources returns the addresses from which this host may connect to addr. Rules may tell a second pass by them.
func (g graph) sources(addr netip.Addr) []netip.Addr {
	all := []netip.Addr{addr}
	for _, p := range g.own {
		if p.Contains(addr) && p.Addr() != addr {
			return append(all, p.Addr())
		}
	}
	return all
}

// walk follows one request along all links that it may take.
type walk struct {
	links   []link
	suspect link
	from    netip.Addr
	passed  map[link]int // on the present way
	steps   int
}

// circlesFrom reports whether a request that arrives at f passes the suspect again and again.
func (w *walk) circlesFrom(f *frontend, r request) bool {
	if w.steps++; w.steps > maxSteps {
		return false
	}
	for _, s := range f.pass(r, w.from) {
		for _, l := range w.linksOf(s.pool, f.udp) {
			next := s.request
			if f.routes != nil { // it makes a connection of its own
				next.serverName = l.host
			}
			w.passed[l]++
			if w.passed[w.suspect] == rounds || w.passed[l] <= rounds && w.circlesFrom(l.to, next) {
				return true
			}
			w.passed[l]--
		}
	}
	return false
}

// linksOf returns one link of the pool for each frontend. For the suspect's pool it returns only the suspect.
func (w *walk) linksOf(pool string, udp bool) (all []link) {
	if pool == w.suspect.pool {
		return []link{w.suspect}
	}
	for _, l := range w.links {
		if l.pool == pool && l.to.udp == udp && !slices.ContainsFunc(all, func(o link) bool { return o.to == l.to }) {
			all = append(all, l)
		}
	}
	return all
}

// pass returns what the frontend sends to pools for a request.
func (f *frontend) pass(r request, from netip.Addr) []sent {
	if f.routes != nil {
		return passHTTP(f.routes, r, from)
	}
	if _, hasDefault := f.relays[""]; r.serverName == "" && (len(f.relays) > 1 || !hasDefault) {
		return nil // in doubt, a backend stays
	}
	_, domain, _ := strings.Cut(r.serverName, ".")
	return []sent{{cmp.Or(f.relays[r.serverName], f.relays["*."+domain], f.relays[""]), r}}
}

func passHTTP(f *settings.Routes, r request, from netip.Addr) (all []sent) {
	scheme := map[bool]string{false: "http", true: "https"}[f.TLS]
	q := trace.Query{URL: scheme + "://" + r.host + r.target, Method: r.method, From: from.String(), Frontend: f.Frontend}
	for _, h := range r.headers {
		q.Headers = append(q.Headers, h[0]+": "+h[1])
	}
	result, err := trace.Explain([]settings.Routes{*f}, q)
	if err != nil {
		return nil
	}
	next := r
	next.target = result.Sends
	next.change(nil, [][2]string{{"X-Forwarded-For", from.String()}, {"X-Forwarded-Proto", scheme}}, nil)
	for i := range f.Filters {
		filter := &f.Filters[i]
		if !slices.ContainsFunc(result.Filters, func(applied trace.Filter) bool { return applied.Name == filter.Name }) {
			continue
		}
		next.change(filter.RemoveRequest, slices.Concat(filter.SetRequest, filter.FormatRequest), filter.AddRequest)
		if a := filter.ForwardAuth; a != nil && result.Outcome != "refused" {
			all = append(all, sent{a.Pool, request{host: cmp.Or(a.Host, r.host), target: a.Path, headers: r.headers}})
		}
	}
	if result.Outcome != "pool" {
		return all
	}
	if c := result.Changes; c != nil {
		next.change(c.RemoveRequest, c.SetRequest, c.AddRequest)
	}
	for _, pool := range poolsOf(&route.Rule{Pool: result.Pool, Split: result.Split}) {
		all = append(all, sent{pool, next})
	}
	return all
}

// change changes the headers, but not those of copies of r.
func (r *request) change(remove []string, set, add [][2]string) {
	r.headers = slices.Clone(r.headers)
	drop := func(name string) {
		r.headers = slices.DeleteFunc(r.headers, func(h [2]string) bool { return strings.EqualFold(h[0], name) })
	}
	for _, name := range remove {
		drop(name)
	}
	for _, h := range set {
		if drop(h[0]); strings.EqualFold(h[0], "host") {
			r.host = h[1]
		} else {
			r.headers = append(r.headers, h)
		}
	}
	r.headers = append(r.headers, add...)
}

// poolsOf returns the pools that get requests by a rule.
func poolsOf(r *route.Rule) (pools []string) {
	if len(r.Split) == 0 {
		return []string{r.Pool}
	}
	for _, share := range r.Split {
		if share.Weight > 0 {
			pools = append(pools, share.Pool)
		}
	}
	return pools
}
