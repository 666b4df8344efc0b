package trace

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/lbcore/route"
)

// preflight reports whether the request is a preflight to which one of these filters responds, and puts the response
// into a. The last filter with CORS decides, before any other can refuse the request.
func (q *request) preflight(a *Result, filters []route.Filter) bool {
	origin := q.header("origin")
	if string(q.r.Method) != "OPTIONS" || origin == "" || q.header("access-control-request-method") == "" {
		return false
	}
	for _, f := range slices.Backward(filters) {
		if !f.HasCORS() {
			continue
		}
		a.Filters = []Filter{{f.Name, []string{"responds to the preflight, before any password or limit of a filter"}}}
		if a.Outcome, a.Status = "answer", 204; !f.AllowsOrigin([]byte(origin)) {
			a.Outcome, a.Status, a.Why = "refused", 403, fmt.Sprintf("filter %s does not allow the origin %q", f.Name, origin)
		}
		return true
	}
	return false
}

// header returns the first value of a header, or "".
func (q *request) header(name string) string {
	for _, h := range q.fields {
		if strings.EqualFold(h[0], name) {
			return h[1]
		}
	}
	return ""
}
