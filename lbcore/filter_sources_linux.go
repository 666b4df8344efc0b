package lbcore

import (
	"net/netip"
	"time"

	"github.com/tandem-lb/tandem/lbcore/internal/limit"
)

// checkSource applies blocks and the limits by source to a new connection, before the client's data is read. It returns
// false if it has refused and ended the connection. A refused plain HTTP connection stays open instead, with c.refused
// set, so that it can get an error response.
func (c *client) checkSource(v *frontendView) bool {
	r := notRefused
	switch {
	case c.blocked(v):
		r = sourceBlocked
	case v.limiter != nil:
		r = c.admit(v)
	}
	if r == notRefused {
		return true
	}
	if v.cfg.Mode == ModeHTTP && v.tls == nil {
		c.refused = r
		return true
	}
	x := c.w.newExchange(c)
	c.x = x
	x.setView(v)
	x.raw, x.rec.captured = true, true
	x.refuseSource(r)
	x.refuseRaw()
	return false
}

// mayConnect reports whether SourceLimits.ConnectFrom allows the host that has opened the connection. g may be nil.
func (c *client) mayConnect(g *sourceLimiter) bool {
	if g == nil || g.connectFrom.Empty() {
		return true
	}
	if proxy := c.conn().via.proxy; proxy.IsValid() {
		return g.connectFrom.Contains(proxy)
	}
	return g.connectFrom.Contains(netip.AddrFrom16(c.peer))
}

// countedKey returns the key under which admit has counted the connection towards SourceLimits.MaxConn.
func (c *client) countedKey() limit.Key {
	return limit.KeyOf(c.peer, int(c.countedBits), uint32(c.countedBits))
}

// admit returns why the connection must be refused, or notRefused. It also counts the connection towards the limits of
// its source.
func (c *client) admit(v *frontendView) refusal {
	g, a := v.limiter, netip.AddrFrom16(c.peer).Unmap()
	switch tcp := v.cfg.Mode == ModeTCP; {
	case !c.mayConnect(g):
		return sourceDenied
	case !tcp && v.forwarded.trusts(a):
		return notRefused // a trusted proxy: the client that it names is checked with each request
	case !g.allows(a):
		return sourceDenied
	case g.maxConn > 0 && !c.f.conns.Enter(limit.KeyOf(c.peer, g.prefix6, uint32(g.prefix6)), g.maxConn):
		return sourceConns
	case g.maxConn > 0:
		c.countedBits = uint8(g.prefix6)
		fallthrough
	default:
		if tcp && g.rate.On() && g.take(a, g.rate, 0, c.w.Now()) > 0 {
			return sourceRate
		}
	}
	return notRefused
}

// take counts one request or connection from the address a. wait is 0 if the rate allows it, and otherwise the time
// until the next one is allowed.
func (g *sourceLimiter) take(a netip.Addr, r limit.Rate, of uint32, now time.Duration) (wait time.Duration) {
	return g.buckets.Take(limit.KeyOf(a.As16(), g.prefix6, of), r, now)
}

// newRefusedFilter answers the request on a connection that checkSource has refused. Every frontend has it, since a
// client can be blocked without a reload.
func newRefusedFilter(*frontendView) filter {
	return filterFunc(func(x *exchange) step {
		if x.c.refused == notRefused {
			return proceed
		}
		x.wantsKeepAlive = false
		return x.refuseSource(x.c.refused)
	})
}

// newSourceFilter finds the source of each request, and applies the frontend's SourceLimits to it.
func newSourceFilter(v *frontendView) filter {
	g := v.limiter
	if g == nil {
		return nil
	}
	return filterFunc(func(x *exchange) step {
		c := x.c
		x.source = v.forwarded.source(netip.AddrFrom16(c.peer).Unmap(), &x.req)
		switch {
		case c.w.engine.blocks(x.source):
			return x.refuseSource(sourceBlocked)
		case !g.allows(x.source), !c.mayConnect(g): // a reload may have changed the lists since the client connected
			return x.refuseSource(sourceDenied)
		case g.rate.On():
			return x.limitRate(g.rate, 0)
		}
		return proceed
	})
}

// newRuleRateFilter limits how often each source may send requests that match the rule.
func newRuleRateFilter(_ *frontendView, rule *ruleAction) filter {
	if rule == nil || !rule.rate.On() {
		return nil
	}
	return filterFunc(func(x *exchange) step { return x.limitRuleRate(rule) })
}

func (x *exchange) limitRuleRate(rule *ruleAction) step {
	s := x.limitRate(rule.rate, rule.rateID)
	if s == respond {
		x.w.slotOf(rule.matchedRule).limited.Add(1)
	}
	return s
}

// limitRate counts the request of x.source, and refuses it if it exceeds the rate.
func (x *exchange) limitRate(r limit.Rate, of uint32) step {
	wait := x.view.limiter.take(x.source, r, of, x.w.Now())
	if wait == 0 {
		return proceed
	}
	x.refuseSource(sourceRate)
	return x.retryAfter(int((wait + time.Second - 1) / time.Second))
}

func (x *exchange) refuseSource(r refusal) step {
	x.c.count().refused[r].Add(1)
	return x.reject(r.status(), r.reason())
}

// refuseWithoutRequest refuses a client without waiting for its request.
func (c *client) refuseWithoutRequest() {
	if c.x == nil {
		c.x = c.w.newExchange(c)
	}
	c.x.setView(c.f.view.Load())
	c.phase = phaseBusy
	c.x.refuseSource(c.refused)
	c.x.sendLocalReply()
}
