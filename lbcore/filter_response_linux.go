package lbcore

import (
	"math/bits"

	"github.com/tandem-lb/tandem/lbcore/internal/http1"
)

// responseMatcher takes the entries out whose conditions the response does not meet. It is the first responseFilter, so
// it sees the head as the backend sent it.
type responseMatcher struct{}

func newResponseMatcher(v *frontendView, _ *ruleAction) filter {
	if v.table == nil || v.table.conditional == 0 {
		return nil
	}
	return responseMatcher{}
}

func (responseMatcher) onRequest(*exchange) step { return proceed }

func (responseMatcher) onResponse(x *exchange, lines []byte) []byte {
	x.matchResponse(x.resp.Status)
	return lines
}

func (x *exchange) matchResponse(status int) {
	t := x.view.table
	for rest := x.fitting & t.conditional; rest != 0; rest &= rest - 1 {
		if i := bits.TrailingZeros64(rest); !t.entries[i].responseCondition.Match(status) {
			x.fitting &^= 1 << i
		}
	}
}

// matchLocalReply does for a local reply what responseMatcher does for a backend's response.
func (x *exchange) matchLocalReply(a *http1.LocalReply) {
	if x.fitting != 0 && x.fitting&x.view.table.conditional != 0 {
		x.matchResponse(a.Status)
	}
}
