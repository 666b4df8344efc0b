package traefik

import (
	"slices"

	"github.com/tandem-lb/tandem/internal/config/settings"
)

// Preview is what balancers would make of some containers, if their frontends allowed all that the labels ask for.
type Preview struct {
	Result
	Hosts       []string // that the routers of exposed containers name, sorted; "*" if one names none
	Entrypoints []string // that they name, sorted
	Static      *Static  // of the Traefik on the host; nil: none was found
}

// Try returns a [Preview]. Its frontends are called "http" and "https".
func Try(containers []Container) (p Preview) {
	secure := map[string]bool{"websecure": true, "https": true}
	cfg := settings.Labels{ExposedByDefault: true}
	for _, c := range containers {
		if !c.Exposed(cfg) {
			continue
		}
		for _, e := range c.Static.entrypoints() {
			secure[e.Name] = secure[e.Name] || e.TLS
		}
		for _, r := range c.routers {
			p.Entrypoints = append(p.Entrypoints, r.entrypoints...)
			if r.tls && len(r.entrypoints) == 1 {
				secure[r.entrypoints[0]] = true
			}
			if c.Static != nil && c.Static.Excludes != "" {
				continue
			}
			for _, m := range r.matches {
				if p.Hosts = append(p.Hosts, m.Hosts...); len(m.Hosts) == 0 {
					p.Hosts = append(p.Hosts, "*")
				}
			}
		}
	}
	p.Hosts, p.Entrypoints = slices.Compact(slices.Sorted(slices.Values(p.Hosts))), slices.Compact(slices.Sorted(slices.Values(p.Entrypoints)))
	frontend := func(name string, tls bool) settings.Routes {
		entrypoints := slices.DeleteFunc(append([]string{"web", "http", "websecure", "https"}, p.Entrypoints...), func(e string) bool { return secure[e] != tls })
		return settings.Routes{Frontend: name, TLS: tls, Labels: &settings.FrontendLabels{Hosts: []string{"*"}, Entrypoints: entrypoints, FreeHeaders: maxHeaders}}
	}
	p.Result = translateFor(cfg, []settings.Routes{frontend("http", false), frontend("https", true)}, containers, true)
	return p
}
