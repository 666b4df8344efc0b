package proxy

import (
	"cmp"
	"slices"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/lbcore"
)

// ruleStates turns the counters of a frontend's rules into what control shows. Rules without a histogram report their
// traffic only once they have any, so that thousands of idle rules add nothing to each report and scrape.
func ruleStates(rules []lbcore.RuleSnapshot) (out []status.Rule) {
	var noRequests lbcore.Histogram
	out = slices.Grow(out, len(rules))
	for i, r := range rules {
		s := status.Rule{Name: r.Name, Requests: r.Requests, Limited: r.Limited}
		switch {
		case i < lbcore.MaxRuleHistograms:
			s.Traffic = &status.RuleTraffic{Latency: new(histogram(cmp.Or(r.Latency, &noRequests)))}
		case r.Requests > 0:
			s.Traffic = &status.RuleTraffic{Timed: r.Timed, Time: r.Time}
		}
		if t := s.Traffic; t != nil {
			t.Unserved, t.BytesIn, t.BytesOut = r.Errors, r.BytesIn, r.BytesOut
		}
		out = append(out, s)
	}
	return out
}
