package lbcore

import (
	"slices"

	"github.com/tandem-lb/tandem/lbcore/route"
)

// vouchedHeaders lists, by pool, the request headers that an app trusts because some frontend sets them. The app cannot
// tell through which frontend or rule a request has come, so a client's own copies of these headers are removed on
// every route to the pool. The map is immutable.
type vouchedHeaders map[string]poolHeaders

type poolHeaders struct {
	identity route.IdentityHeaders // headers that name the user or the certificate; no sender may supply them
	address  route.IdentityHeaders // headers that name the client's address; only a trusted proxy may supply them
}

// add adds the names that h lacks.
func (h *poolHeaders) add(other poolHeaders) {
	join := func(to *route.IdentityHeaders, names []string) {
		for _, name := range names {
			if name != "" && !to.Contains([]byte(name)) {
				*to = append(*to, name)
			}
		}
	}
	join(&h.identity, other.identity)
	join(&h.address, other.address)
}

func vouchedHeadersOf(frontends []FrontendConfig) vouchedHeaders {
	all := vouchedHeaders{}
	for i := range frontends {
		all.addFrontend(&frontends[i])
	}
	return all
}

func (all vouchedHeaders) addFrontend(c *FrontendConfig) {
	byFilter := make([]route.IdentityHeaders, len(c.Filters))
	for i, f := range c.Filters {
		f.Attached = false // addRule decides below which rules an attached filter applies to
		byFilter[i] = slices.Concat(route.IdentityHeadersOf([]route.Filter{f}), route.SignInHeadersOf([]route.Filter{f}))
	}
	addRule := func(r *route.Rule) {
		for _, pool := range r.Targets(c.Pool) {
			h := all[pool]
			h.add(poolHeaders{address: []string{c.ClientAddressHeader, c.TrustedHeader}})
			for i, names := range byFilter {
				f := &c.Filters[i]
				namedByRule := r != nil && slices.Contains(r.Filters, f.Name)
				if len(names) > 0 && f.AppliesTo(r, c.Pool) && (!f.Attached || namedByRule) {
					h.add(poolHeaders{identity: names})
				}
			}
			all[pool] = h
		}
	}
	addRule(nil)
	for i := range c.Rules {
		addRule(&c.Rules[i])
	}
}
