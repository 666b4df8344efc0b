package lbcore

import (
	"net/netip"
	"slices"

	"github.com/tandem-lb/tandem/lbcore/internal/http1"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// newForgeryFilter removes the client's own lines of the headers that some frontend vouches for to the rule's pools. It
// must follow all filters that suspend a request, since those parse the head anew.
func newForgeryFilter(v *frontendView, rule *ruleAction) filter {
	var r *route.Rule
	if rule != nil {
		r = rule.Rule
	}
	var h poolHeaders
	for _, pool := range r.Targets(v.cfg.Pool) {
		h.add(v.vouched[pool])
	}
	// Leave out what is removed anyway, so that a single frontend has nothing to do here.
	if t := v.table; t != nil {
		h.identity = slices.DeleteFunc(h.identity, func(name string) bool {
			return t.identityHeaders.Contains([]byte(name)) || t.signInHeaders.Contains([]byte(name))
		})
	}
	h.address = slices.DeleteFunc(h.address, func(name string) bool {
		return http1.NamesClientAddress([]byte(name)) || name == v.cfg.ClientAddressHeader
	})
	// An edit would send the client's X-Real-IP on as a line of our own.
	edits := v.table.where(func(f *route.Filter) bool { return len(f.EditRequest) > 0 }) != 0
	if len(h.identity)+len(h.address) == 0 && !edits {
		return nil
	}
	return filterFunc(func(x *exchange) step {
		trusted := x.fromTrustedProxy()
		for i := range x.req.NumFields() {
			name, _ := x.req.Field(i)
			if h.identity.Contains(name) || !trusted && (h.address.Contains(name) || edits && http1.NamesClientAddress(name)) {
				x.req.DropField(i)
			}
		}
		return proceed
	})
}

// fromTrustedProxy reports whether the sender of the request may name its own clients.
func (x *exchange) fromTrustedProxy() bool {
	return x.view.forwarded.trusts(netip.AddrFrom16(x.c.peer).Unmap())
}
