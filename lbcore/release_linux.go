package lbcore

// A tunnel, a download or a long poll can outlast any number of reloads. So an exchange lets go of the large parts of
// its configuration as soon as it has passed them, or each such exchange could keep another copy of them alive.

// releaseRouting is called when the request is ready for a backend. Afterwards x.view has no rules, filters or TLS.
func (x *exchange) releaseRouting() {
	x.view, x.filters.request = x.view.routed, nil
}

// releaseBackends is called when a response has begun that does not end at once. No other backend can get the request
// any more, so x.pool needs no lists of backends and no hash table.
func (x *exchange) releaseBackends() {
	if p := &x.poolSettings; x.pool != p {
		*p = *x.pool
		p.tiers, p.policies, p.sticky, p.ownFrontends = tiers{}, nil, nil, nil
		x.pool = p
	}
}
