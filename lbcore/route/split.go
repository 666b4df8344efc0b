package route

import "slices"

// UnnamedShares returns the pools of r's split that f.Pools does not list. It returns nil if f.Pools lists no pool of
// the split at all. r may be nil.
func (f *Filter) UnnamedShares(r *Rule) (pools []string) {
	if r == nil {
		return nil
	}
	for _, s := range r.Split {
		if !slices.Contains(f.Pools, s.Pool) {
			pools = append(pools, s.Pool)
		}
	}
	if len(pools) == len(r.Split) {
		return nil
	}
	return pools
}

// SkippedShares returns the pools of r's split to whose requests the filter does not apply, although [Filter.AppliesTo]
// is true for r. A filter that refuses clients skips no pool. Otherwise a refused client could retry until the split
// sends it to a skipped pool, and then stay there by keeping the cookie.
func (f *Filter) SkippedShares(r *Rule) []string {
	if f.RefusesClients() {
		return nil
	}
	return f.UnnamedShares(r)
}

// RefusesClients reports whether the filter controls access: it has a password, a sign-in service, a rate limit, a list
// of allowed or denied networks, or CORS. Changes to headers do not count.
func (f *Filter) RefusesClients() bool {
	rest := *f
	rest.SetRequest, rest.AddRequest, rest.RemoveRequest, rest.EditRequest, rest.FormatRequest = nil, nil, nil, nil, nil
	rest.RemoveRequestRegex = nil
	return rest.protects()
}
