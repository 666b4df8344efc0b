package lbcore

import (
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/tandem-lb/tandem/lbcore/internal/http1"
	"github.com/tandem-lb/tandem/lbcore/internal/limit"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// ruleset has a frontend's rules in the form that requests need. Only its counters change.
type ruleset struct {
	table   *route.Table
	actions []ruleAction // one for each rule
}

// ruleAction says what to do with a request that has matched a rule. The route.Table only does the matching.
type ruleAction struct {
	*route.Rule
	*matchedRule
	filters       filterChain
	pool          *Pool         // nil: the rule names none, or there is no such pool
	splitPools    []*Pool       // the pool for each entry of Rule.Split; nil where that pool does not exist
	responseEdits *http1.Fields // changes to the headers of responses, including the frontend's changes
	rate          limit.Rate
	rateID        uint32    // tells the buckets of this rule's rate from those of other rules
	auth          *userList // the users who may send such requests; nil: there is no restriction
}

// matchedRule is the part of a ruleAction that an exchange keeps until it ends. It does not point to the ruleset.
type matchedRule struct {
	name         string
	index        int           // the rule's position in ruleset.table
	requestEdits *http1.Fields // changes to the headers of requests
	host         []byte        // the Host header for backends; empty: the client's Host is kept
	count        *ruleCount
}

// ruleCount counts the requests that matched a rule. The counts survive a reload as long as the rule keeps its name.
type ruleCount struct {
	slots atomic.Pointer[[]ruleSlot] // one for each loop; nil until the first request
}

// slot returns the counters of one of so many loops.
func (c *ruleCount) slot(loop, loops int) *ruleSlot {
	slots := c.slots.Load()
	if slots == nil {
		c.slots.CompareAndSwap(nil, new(make([]ruleSlot, loops)))
		slots = c.slots.Load()
	}
	return &(*slots)[loop]
}

// ruleSlot is one loop's part of a ruleCount. It fills one cache line, so the slots of two loops share none.
type ruleSlot struct {
	requests, limited, errors atomic.Uint64
	bytesIn, bytesOut         atomic.Uint64
	timed                     atomic.Uint64 // the requests that are not in latency
	time                      atomic.Int64  // their total duration
	latency                   lazyHistogram
}

// MaxRuleHistograms is how many rules of a frontend, from the first on, have a latency histogram. A histogram needs
// over ten times the memory of a rule's other counters.
const MaxRuleHistograms = 250

// RuleSnapshot has the counters of one rule.
type RuleSnapshot struct {
	Name     string
	Requests uint64 // requests that have matched the rule since it was added
	Limited  uint64 // the part of Requests that exceeded the rule's rate limit
	Errors   uint64 // the part of Requests that was not served, as Outcomes counts them
	// BytesIn and BytesOut are the bytes from and to the clients of the requests that have ended, as in the access log.
	BytesIn, BytesOut uint64
	// Timed and Time are the number and the total duration of the requests, as in FrontendCounters.Latency.
	Timed uint64
	Time  time.Duration
	// Latency has the same requests by their duration. It is nil if there were none, and beyond MaxRuleHistograms.
	Latency *Histogram
}

// effectiveRules returns the rules to match requests against. Matching happens before any sign-in service has answered,
// so rules that depend on the headers of such a service are made to fail closed.
func (c *FrontendConfig) effectiveRules() []route.Rule {
	return route.FailClosed(c.Rules, c.Filters)
}

// compileRules returns nil if there are no rules.
func (c *FrontendConfig) compileRules() *route.Table {
	if len(c.Rules) == 0 {
		return nil
	}
	table, err := route.CompileFrontend(c.effectiveRules(), c.Pool, c.RawPaths)
	if err != nil {
		panic(err) // checkRules has accepted the rules
	}
	return table
}

// newRules builds the ruleset for a new view of the frontend, or returns nil if table is nil. was is the ruleset in
// use, or nil. A rule that keeps its name takes over its counters and rate buckets from was.
func (f *frontend) newRules(c *FrontendConfig, table *route.Table, pools map[string]*Pool, was *ruleset) *ruleset {
	if table == nil {
		return nil
	}
	var before map[string]*ruleAction
	if was != nil {
		before = make(map[string]*ruleAction, len(was.actions))
		for i := range was.actions {
			before[was.actions[i].Name] = &was.actions[i]
		}
	}
	keys := map[string]*userList{}
	for i := range c.Auth {
		keys[c.Auth[i].Name], _ = newUserList(&c.Auth[i]) // the configuration was validated before
	}
	rs := &ruleset{table: table, actions: make([]ruleAction, 0, table.Rules())}
	for i := range table.Rules() {
		r := table.Rule(i)
		a := ruleAction{Rule: r, matchedRule: &matchedRule{name: r.Name, index: i}, pool: pools[r.Pool]}
		a.requestEdits, a.responseEdits, a.host, _ = c.edits(a.Rule) // checkRules has ruled out an error
		a.rate, a.auth = limit.NewRate(a.Rate), keys[a.Auth]
		for _, s := range a.Split {
			a.splitPools = append(a.splitPools, pools[s.Pool])
		}
		if b := before[a.Name]; b != nil {
			a.count, a.rateID = b.count, b.rateID
		} else {
			f.lastRateID++
			a.count, a.rateID = new(ruleCount), f.lastRateID
		}
		rs.actions = append(rs.actions, a)
	}
	return rs
}

// edits returns a rule's changes to the headers of requests and responses, and the Host that the rule sets, if any.
func (c *FrontendConfig) edits(r *route.Rule) (request, response *http1.Fields, host []byte, err error) {
	e := http1.Edit{Add: r.AddRequest, Remove: r.RemoveRequest}
	for _, nv := range r.SetRequest {
		if strings.EqualFold(nv[0], "host") {
			host = []byte(nv[1])
			continue
		}
		e.Set = append(e.Set, nv)
	}
	if request, err = http1.NewEdit(e, true); err != nil {
		return nil, nil, nil, err
	}
	e = http1.Edit{Set: r.SetResponse, Add: r.AddResponse, Remove: r.RemoveResponse}
	for _, nv := range c.ResponseHeaders {
		own := func(o [2]string) bool { return strings.EqualFold(o[0], nv[0]) }
		removed := func(name string) bool { return strings.EqualFold(name, nv[0]) }
		if !slices.ContainsFunc(r.SetResponse, own) && !slices.ContainsFunc(r.RemoveResponse, removed) {
			e.Set = append([][2]string{nv}, e.Set...)
		}
	}
	response, err = http1.NewEdit(e, false)
	return request, response, host, err
}

func (c *FrontendConfig) checkRules(bad func(string, ...any)) {
	if len(c.Rules) == 0 {
		return
	}
	if c.Mode == ModeTCP || c.redirectsAll() {
		bad("rules cannot be used with mode \"tcp\" or with a redirect to HTTPS")
	}
	if err := route.Validate(c.Rules); err != nil {
		bad("%v", err)
		return
	}
	for i := range c.Rules {
		if _, _, _, err := c.edits(&c.Rules[i]); err != nil {
			bad("rule %q: %v", c.Rules[i].Name, err)
		}
	}
}

// snapshot returns the counts of all rules.
func (rs *ruleset) snapshot() []RuleSnapshot {
	if rs == nil {
		return nil
	}
	out := make([]RuleSnapshot, 0, len(rs.actions))
	for i := range rs.actions {
		out = append(out, rs.actions[i].snapshot())
	}
	return out
}

func (a *ruleAction) snapshot() RuleSnapshot {
	s := RuleSnapshot{Name: a.Name}
	slots := a.count.slots.Load()
	if slots == nil {
		return s
	}
	var latency Histogram
	for k := range *slots {
		n := &(*slots)[k]
		s.Requests += n.requests.Load()
		s.Limited += n.limited.Load()
		s.Errors += n.errors.Load()
		s.BytesIn += n.bytesIn.Load()
		s.BytesOut += n.bytesOut.Load()
		s.Timed += n.timed.Load()
		s.Time += time.Duration(n.time.Load())
		n.latency.addTo(&latency)
	}
	s.Timed += latency.Count()
	s.Time += latency.Sum
	if a.index < MaxRuleHistograms && latency.Count() > 0 {
		s.Latency = new(latency)
	}
	return s
}
