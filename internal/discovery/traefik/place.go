package traefik

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/config/settings"
)

// covers reports whether a host, or one with a wildcard, includes another.
func covers(pattern, host string) bool { return settings.CoversHost([]string{pattern}, host) }

// place returns the frontends on which a router listens.
//
// In Traefik a router is either for TLS or for plain HTTP. One without a label about TLS is for TLS if the static
// configuration says so for its entrypoint, which labels do not show. So it goes to a frontend with TLS if it has no
// other entrypoint, or if no router for TLS has its host. Beside such a router it gets no requests over TLS, since it
// may be an open twin that only redirects; but if it protects some, they are kept from the other router.
func (t *translator) place(r *defined[router], all []*defined[router]) (places []*placement) {
	var listens, plain bool
	allowed := map[string]bool{}
	for _, secure := range []bool{false, true} {
		for _, f := range t.frontends {
			if f.TLS != secure || !r.is.listensOn(f) || r.is.tls && !f.TLS {
				continue
			}
			listens = true
			static, from := t.staticOn(r, f)
			if static.Redirects && !f.TLS && !t.redirected(r.is) {
				t.note(r.by[0], false, `the router %s gets no plain HTTP, which the container %s redirects`+toReplace+`replace label_hosts of the frontend %s by redirect = "https"`, r.is.name, from, f.Frontend)
				continue
			}
			p := &placement{defined: r, frontend: f, matches: confine(r.is.matches, f.Labels.Hosts)}
			if len(p.matches) == 0 {
				continue
			}
			for _, m := range p.matches {
				for _, host := range m.Hosts {
					allowed[host] = true
				}
			}
			if f.TLS && !r.is.tls && !t.onlyTLS(r.is) {
				switch rival := tlsRival(p, all); {
				case rival == nil && (len(r.is.entrypoints) > 0 || !plain):
				case rival == nil && static.TLS:
					t.note(r.by[0], false, "only the command of the container %s gives the router %s TLS"+toReplace+"name its entrypoints in a label", from, r.is.name)
				case rival == nil && !t.redirected(r.is):
					t.note(r.by[0], false, "the router %s %s, since it has no label for TLS and names no entrypoint; for HTTPS, add tls=true or entrypoints=web,websecure", r.is.name, t.withoutTLS())
					continue
				case rival == nil || rival.rule == r.is.rule:
					continue
				case !t.protects(r.is):
					if !t.redirected(r.is) && (len(r.is.entrypoints) > 0 || !plain) {
						t.refuse(r, fmt.Sprintf(overTLS, rival.name), false)
					}
					continue
				default:
					p.problem = fmt.Sprintf(overTLS, rival.name)
				}
			}
			t.keepPrivate(p)
			places, plain = append(places, p), plain || !f.TLS
		}
	}
	t.explain(r, listens, allowed)
	return places
}

const overTLS = "it has no label for TLS, and the router %s has one for that host; to serve HTTPS, too, say tls=true or name only that entrypoint"

// explain says where a router wants more than the frontends allow.
func (t *translator) explain(r *defined[router], listens bool, allowed map[string]bool) {
	var outside []string
	for _, m := range r.is.matches {
		for _, host := range m.Hosts {
			if !allowed[host] && !slices.Contains(outside, host) {
				outside = append(outside, host)
			}
		}
	}
	for _, c := range r.by {
		switch {
		case !listens:
			t.note(c, !t.redirected(r.is), "the router %s gets no requests: no frontend with label_hosts%s has the entrypoint %s",
				r.is.name, map[bool]string{true: " and TLS"}[r.is.tls], strings.Join(r.is.entrypointsOr("that it needs"), " or "))
		case len(outside) > 0:
			t.note(c, true, "the router %s gets no requests for %s: label_hosts does not allow that", r.is.name, strings.Join(outside, ", "))
		}
	}
}

func (r *router) entrypointsOr(none string) []string {
	if len(r.entrypoints) == 0 {
		return []string{none}
	}
	return r.entrypoints
}

// redirected reports whether a router only leads to HTTPS. A frontend with redirect = "https" does that without it.
func (t *translator) redirected(r *router) bool {
	return !r.tls && t.hasMiddleware(r, func(m *middleware) bool { return m != nil && m.toHTTPS })
}

func (t *translator) protects(r *router) bool {
	return r.unsafe || t.hasMiddleware(r, func(m *middleware) bool { return m == nil || m.protects() })
}

// hasMiddleware reports whether is holds for a middleware of the router. It gets nil for one that is not known.
func (t *translator) hasMiddleware(r *router, is func(*middleware) bool) bool {
	names, err := t.expand(r.middlewares, nil)
	return err != nil && is(nil) || slices.ContainsFunc(names, func(name string) bool {
		if variants := t.middlewares[name]; len(variants) == 1 {
			return is(variants[0].is)
		}
		return is(nil)
	})
}

func (r *router) listensOn(f *settings.Routes) bool {
	return len(r.entrypoints) == 0 || slices.ContainsFunc(r.entrypoints, func(name string) bool { return slices.Contains(f.Labels.Entrypoints, name) })
}

// onlyTLS reports whether the router names entrypoints, and all of them belong to frontends with TLS.
func (t *translator) onlyTLS(r *router) bool {
	for _, name := range r.entrypoints {
		if !slices.ContainsFunc(t.frontends, func(f *settings.Routes) bool { return f.TLS && slices.Contains(f.Labels.Entrypoints, name) }) {
			return false
		}
	}
	return len(r.entrypoints) > 0
}

// tlsRival returns a router for TLS that may have a host of the placement on its frontend, or nil. One with the same
// rule goes first.
func tlsRival(p *placement, all []*defined[router]) (rival *router) {
	for _, other := range all {
		if !other.is.tls || !other.is.listensOn(p.frontend) {
			continue
		}
		if other.is.rule == p.is.rule {
			return other.is
		}
		for _, a := range p.matches {
			if rival == nil && slices.ContainsFunc(other.is.matches, func(b match) bool { _, some := common(a.Hosts, b.Hosts, covers); return some }) {
				rival = other.is
			}
		}
	}
	return rival
}

// confine returns the alternatives with only the allowed hosts.
func confine(matches []match, allowed []string) (all []match) {
	for _, m := range matches {
		named := len(m.Hosts) > 0
		m.Hosts = slices.DeleteFunc(slices.Clone(m.Hosts), func(host string) bool { return !settings.CoversHost(allowed, host) })
		if !named || len(m.Hosts) > 0 {
			all = append(all, m)
		}
	}
	return all
}

// withoutTLS says what becomes of a router that does not ask for TLS.
func (t *translator) withoutTLS() string {
	if t.preview {
		return "gets HTTPS only if no frontend without TLS has its host in label_hosts"
	}
	return "gets only plain HTTP"
}
