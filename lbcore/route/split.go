package route

import "slices"

// UnnamedShares returns the pools of r's split that Pools leaves out, if it names others of them. r may be nil.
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

// SkippedShares returns the pools of r's split whose requests the filter leaves alone, although [Filter.AppliesTo]
// admits r. A filter that refuses clients skips none: they could try again until they draw another pool, and keep its
// cookie.
func (f *Filter) SkippedShares(r *Rule) []string {
	if f.RefusesClients() {
		return nil
	}
	return f.UnnamedShares(r)
}

// RefusesClients reports whether the filter protects by more than changes of headers.
func (f *Filter) RefusesClients() bool {
	rest := *f
	rest.SetRequest, rest.AddRequest, rest.RemoveRequest, rest.EditRequest, rest.FormatRequest = nil, nil, nil, nil, nil
	rest.RemoveRequestRegex = nil
	return rest.protects()
}
