package config

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// bypasses reports a frontend without TLS that lets the visitors of a site get round what protects it on a frontend
// with TLS. It compares kinds of protection, not their conditions.
func (c *checker) bypasses(raws []*rawFrontend, all []settings.Frontend) {
	for i := range all {
		for k := range all {
			plain, secure := &all[i], &all[k]
			if !sameVisitors(plain, secure) {
				continue
			}
			if pool, missing := bypassed(plain, secure); pool != "" {
				c.gap(PlainFrontend, raws[i].Key,
					fmt.Sprintf("frontend %s reaches pool %s without what protects it on frontend %s: %s", plain.Name, pool, secure.Name, strings.Join(missing, ", ")),
					fmt.Sprintf(`give this frontend only listen and redirect = "https", and let a CDN use frontend %s; `+
						"or repeat the protection here; if this frontend is meant to go without it, write %s", secure.Name, allowAll))
			}
		}
	}
}

// sameVisitors reports whether two frontends are plainly two entrances to one site. They share an address, and the first
// takes the other's HTTPS visitors from a proxy, or they are the ports 80 and 443. Any other port may be meant for
// insiders, and so is a port 80 with allow. A frontend that allows everybody is open on purpose.
func sameVisitors(plain, secure *settings.Frontend) bool {
	from, to := plain.Addr(), secure.Addr()
	shareAddress := settings.Covers(from.Addr(), to.Addr()) || settings.Covers(to.Addr(), from.Addr())
	if plain.TLS != nil || secure.TLS == nil || plain.Mode != "http" || secure.Mode != "http" || !shareAddress {
		return false
	}
	if plain.RedirectHTTPS != 0 {
		return plain.RedirectHTTPS == int(to.Port()) && plain.BehindProxy() && !isPublic(plain.Sources.Allow)
	}
	return from.Port() == 80 && to.Port() == 443 && len(plain.Sources.Allow) == 0
}

// bypassed returns the first pool that plain reaches with fewer kinds of protection than secure, and the missing kinds.
func bypassed(plain, secure *settings.Frontend) (pool string, missing []string) {
	here, there := protections(plain), protections(secure)
	for _, pool := range slices.Sorted(maps.Keys(here)) {
		if missing := slices.DeleteFunc(there[pool], func(kind string) bool { return slices.Contains(here[pool], kind) }); len(missing) > 0 {
			return pool, missing
		}
	}
	return "", nil
}

// protections returns, for each pool that f sends to, the kinds of protection that some of its requests meet.
func protections(f *settings.Frontend) map[string][]string {
	kinds := map[string][]string{}
	rules := f.Rules
	if len(rules) == 0 || !matchesAll(&rules[len(rules)-1]) {
		rules = append(slices.Clone(rules), route.Rule{}) // it stands for requests without a rule
	}
	for _, r := range rules {
		if r.Status != 0 || r.Redirect != "" {
			continue
		}
		shares := r.Split
		if len(shares) == 0 {
			shares = []route.Share{{Pool: cmp.Or(r.Pool, f.Pool)}}
		}
		for _, s := range shares {
			found := kinds[s.Pool]
			add := func(on bool, kind string) {
				if on && !slices.Contains(found, kind) {
					found = append(found, kind)
				}
			}
			add(f.TLS != nil && f.TLS.ClientCerts != "", "client certificates")
			add(len(f.Sources.ConnectFrom) > 0, "connect_from")
			add(refusesSome(f.Sources.Allow, f.Sources.Deny), "allow or deny")
			add(r.Auth != "", "a password")
			add(r.Rate != nil, "a rate limit")
			for i := range f.Filters {
				if filter := &f.Filters[i]; filter.AppliesTo(&r, f.Pool) {
					add(filter.Auth != "", "a password")
					add(filter.ForwardAuth != nil, "a sign-in service")
					add(refusesSome(filter.Allow, filter.Deny), "allow or deny")
					add(filter.Rate != nil || filter.KeyRate != nil, "a rate limit")
				}
			}
			kinds[s.Pool] = found
		}
	}
	delete(kinds, "")
	return kinds
}

func refusesSome(allow, deny []netip.Prefix) bool {
	return len(deny) > 0 || len(allow) > 0 && !isPublic(allow)
}
