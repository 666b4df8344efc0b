package trace

import (
	"slices"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// certificateWarnings says where a client's certificate matters, since the request that is explained has none.
func (q *request) certificateWarnings(f settings.Routes) (all []string) {
	if hosts, err := route.NewHosts(f.CertificateHosts); err == nil && len(f.CertificateHosts) > 0 {
		if !hosts.Contains(q.r.Host, new(route.Scratch)) {
			return nil // its requests never have one
		}
		all = append(all, "clients of this host are asked for a certificate")
	}
	if slices.ContainsFunc(f.Rules, func(r route.Rule) bool { return r.ReadsCertificate() }) ||
		slices.ContainsFunc(f.Filters, func(f route.Filter) bool { return f.ReadsCertificate() }) {
		all = append(all, "some conditions are about the client's certificate; this is the way of a request without one")
	}
	return all
}
