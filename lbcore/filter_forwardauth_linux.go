package lbcore

import (
	"cmp"
	"net/textproto"
	"slices"
)

// newForwardAuthFilter asks the sign-in service (route.ForwardAuth) of each matching filter entry, one after the other,
// whether the request may pass.
func newForwardAuthFilter(v *frontendView, _ *ruleAction) filter {
	if !v.table.has(hasSignIn) {
		return nil
	}
	return filterFunc((*exchange).askSignIn)
}

func (x *exchange) askSignIn() step {
	i := slices.IndexFunc(x.matches, func(m match) bool {
		return m.traits&hasSignIn != 0 && !m.signedIn && (!m.deferred || m.entry.MatchesUser(x.user))
	})
	if i < 0 {
		return proceed
	}
	a := x.matches[i].entry.signIn
	if a.pool == nil {
		return x.reject(503, "sign_in_failed")
	}
	pool := a.pool.view.Load()
	mayComeBack := pool.ownFrontends != nil
	if mayComeBack && x.endsLoop(pool) {
		return respond
	}
	if a.running.Add(1) > maxSignIns {
		a.running.Add(-1)
		x.reject(503, "many_sign_ins")
		return x.retryAfter(1)
	}
	x.matches[i].signedIn = true
	host := cmp.Or(a.Host, string(x.req.Host), "localhost")
	head := a.requestHead(host, x.signInHeader(a))
	if mayComeBack {
		head = a.pool.reentry.addPass(head)
	}
	s, t := x.newSubrequest(a.pool, host, head, a.Timeout), x.ticket()
	s.start(func() {
		a.running.Add(-1)
		t.resume(func(x *exchange) step { return x.applySignIn(a, s) })
	})
	return suspend
}

func (x *exchange) applySignIn(a *forwardAuth, s *subrequest) step {
	r, err := a.decision(s.response)
	x.signInFields = append(slices.DeleteFunc(x.signInFields, func(f signInField) bool { return a.sets(f.name) }), r.fields...)
	x.user = cmp.Or(x.user, r.user)
	x.signInPaused = x.signInPaused || s.delayed
	x.recaptureRequest()
	if err != nil || r.refusal != nil {
		// The request ends at the sign-in service, so the log and the error page use the service's pool.
		x.targetPool, x.pool = s.pool, s.pool.view.Load()
		x.rec.backend, x.rec.retries = s.backend, s.retries
		// Apply the rate limits of the filter entries that were waiting for the client's identity. Skip their allow and
		// deny lists, since a 403 would replace the redirect to the sign-in page.
		if x.admitByIdentity(); x.limitRates(true) == respond {
			return respond
		}
	}
	if err != nil {
		return x.reject(503, "sign_in_failed")
	}
	x.signInResponse = mergedFields(false, x.signInResponse, r.response)
	if r.refusal != nil {
		x.rec.setTermination(byProxy, inRequest, "sign_in_refused")
		return x.reply(*r.refusal)
	}
	x.signInRequest = mergedFields(true, x.signInRequest, r.request)
	return x.repeatFilter()
}

// signInHeader returns the headers that describe the client's request to the sign-in service.
func (x *exchange) signInHeader(a *forwardAuth) textproto.MIMEHeader {
	r, t, h := &x.req, x.view.table, textproto.MIMEHeader{}
	trusted := x.fromTrustedProxy()
	for i := range r.NumFields() {
		name, value := r.Field(i)
		forged := t.identityHeaders.Contains(name) || t.signInHeaders.Contains(name) || x.view.vouched.forgedAnywhere(name, trusted)
		if !forged && !a.withholds(string(name)) {
			h.Add(string(name), string(value))
		}
	}
	dropHopByHop(h)
	proto, target := string(x.scheme()), string(r.Target)
	if target[0] == '?' {
		target = "/" + target
	}
	h.Set("X-Forwarded-Method", string(r.Method))
	h.Set("X-Forwarded-Proto", proto)
	h.Set("X-Forwarded-Host", string(r.Host))
	h.Set("X-Forwarded-Uri", target)
	h.Set("X-Forwarded-For", x.source.String())
	h.Set("X-Real-Ip", x.source.String())
	h.Set("X-Original-Method", string(r.Method))
	h.Set("X-Original-Url", proto+"://"+string(r.Host)+target)
	return h
}
