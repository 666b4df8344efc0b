package lbcore

import (
	"slices"

	"github.com/tandem-lb/tandem/lbcore/internal/http1"
)

// responseMatcher removes from x.matches the filter entries whose conditions the response does not meet. It is the
// first responseFilter, so it sees the head as the backend sent it.
type responseMatcher struct{}

func newResponseMatcher(v *frontendView, _ *ruleAction) filter {
	if !v.table.has(readsResponse) {
		return nil
	}
	return responseMatcher{}
}

func (responseMatcher) onRequest(*exchange) step { return proceed }

func (responseMatcher) onResponse(x *exchange, lines []byte) []byte {
	x.matchResponse(x.resp.Status)
	return lines
}

// matchResponse removes from x.matches the entries whose conditions the status and the headers in x.resp do not meet.
func (x *exchange) matchResponse(status int) {
	x.matches = slices.DeleteFunc(x.matches, func(m match) bool {
		return m.traits&readsResponse != 0 && !m.entry.responseCondition.Match(status, &x.resp)
	})
}

// matchLocalReply removes from x.matches the entries whose conditions a reply of the proxy itself does not meet.
// Conditions need a parsed head, so it serializes the reply's head, without the configured header changes, and parses
// that into x.resp.
func (x *exchange) matchLocalReply(a *http1.LocalReply) {
	if !slices.ContainsFunc(x.matches, func(m match) bool { return m.traits&readsResponse != 0 }) {
		return
	}
	head := *a
	head.HeadOnly, head.CloseConn, head.Set = true, false, x.signInResponse
	x.w.lines = appendLocalReply(x.w.lines[:0], &head)
	x.resp.Reset()
	// If the head exceeds a limit, the conditions see the headers that were parsed until then.
	_, _ = x.resp.Parse(x.w.lines, &x.view.limits, http1.RequestInfo{Head: true})
	x.matchResponse(a.Status)
	x.resp.Reset()
}
