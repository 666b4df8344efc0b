package lbcore

import "bytes"

// stickyFilter prefers the backend that the request's cookie names, and sets the cookie: see StickyConfig. Pools are
// reloaded separately from frontends, so the filter is in every chain and reads the pool's current settings.
type stickyFilter struct{}

func newStickyFilter(*frontendView, *ruleAction) filter { return stickyFilter{} }

func (stickyFilter) onRequest(x *exchange) step {
	if x.targetPool != nil {
		x.preferred = x.stickyBackend(x.targetPool.view.Load())
	}
	return proceed
}

// stickyBackend returns the backend that the request's cookie names, or nil, and counts the outcome.
func (x *exchange) stickyBackend(pool *poolView) *Backend {
	if pool.sticky == nil {
		return nil
	}
	n := &pool.slots.at(x.w.slot).sticky
	counter := &n.absent
	for i := range x.req.NumFields() {
		name, value := x.req.Field(i)
		if !bytes.EqualFold(name, []byte("cookie")) {
			continue
		}
		b, present := pool.sticky.find(value)
		if b != nil {
			n.kept.Add(1)
			return b
		}
		if present {
			counter = &n.lost
		}
	}
	counter.Add(1)
	return nil
}

// onResponse adds Set-Cookie, unless the client has the right cookie already.
func (stickyFilter) onResponse(x *exchange, lines []byte) []byte {
	v, b := x.pool.sticky, x.up.b
	if v == nil || b == x.preferred {
		return lines
	}
	if x.preferred != nil && len(x.tried) == 0 && v.has(x.preferred) {
		return lines // the client's own backend was merely at its MaxConn, so the cookie stays
	}
	t := b.sticky.Load()
	if t == nil || t.cfg != x.pool.cfg.Sticky {
		return lines // the backend is leaving, or a reload is under way
	}
	line := t.plain
	if x.secure() {
		line = t.secure
	}
	if x.resp.Private() && !x.responseChanges(&x.resp).Replaces("cache-control") {
		line = line[:len(line)-len(privateLine)]
	}
	return append(lines, line...)
}
