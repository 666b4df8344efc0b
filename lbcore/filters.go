package lbcore

import (
	"fmt"
	"iter"
	"math/bits"
	"regexp"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/sys/logformat"
	"github.com/tandem-lb/tandem/lbcore/internal/http1"
	"github.com/tandem-lb/tandem/lbcore/internal/limit"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// filterTable is the compiled form of FrontendConfig.Filters. It is immutable. A set of its entries is a uint64, in
// which bit i stands for entry i.
type filterTable struct {
	conditions *route.Filters
	entries    []filterEntry
	pools      map[string]*Pool // Proxy.pools; safe to read, since SetPools makes a new map each time

	passwords, signIns, uncompressed uint64        // the entries with Auth, ForwardAuth and NoCompression
	cors                             uint64        // the entries with CORS
	conditional                      uint64        // the entries with conditions on the response
	identity                         *http1.Fields // an edit that removes the headers reserved for sign-in services

	identityHeaders route.IdentityHeaders // the headers that filters set from the client's certificate or user name
	signInHeaders   route.IdentityHeaders // the headers that only a sign-in service may set
}

type filterEntry struct {
	*route.Filter
	bit               uint64 // the set that has only this entry
	allow, deny       route.Networks
	rate              limit.Rate
	rateID            uint32
	keyLimit          *keyLimit    // nil: there is no KeyRate
	auth              *userList    // nil: no password
	signIn            *forwardAuth // nil: no sign-in service
	cors              *corsPolicy  // nil: no CORS
	request, response headerChanges
	widenedResponse   headerChanges // the part of response that belongs to route.Filter.Protection
	responseCondition route.ResponseCondition
}

// headerChanges is what a filter entry does to the headers of a request, or to those of a response.
type headerChanges struct {
	dropped       []*regexp.Regexp // received headers whose names match are removed
	fields        *http1.Fields
	formatted     []formattedHeader
	substitutions []http1.Substitution
}

func newHeaderChanges(e http1.Edit, edits []route.HeaderEdit, requests bool) (c headerChanges, err error) {
	for _, s := range edits {
		c.substitutions = append(c.substitutions, http1.Substitution{Name: strings.ToLower(s.Name), Pattern: s.Regexp(), Replacement: []byte(s.Replacement)})
	}
	c.fields, err = http1.NewEdit(e, requests)
	return c, err
}

func newResponseChanges(f route.Filter) (headerChanges, error) {
	c, err := newHeaderChanges(http1.Edit{Set: f.SetResponse, Add: f.AddResponse, Remove: f.RemoveResponse}, f.EditResponse, false)
	c.dropped, c.formatted = namePatterns(f.RemoveResponseRegex), newFormattedHeaders(f.FormatResponse, logformat.InResponse)
	return c, err
}

// namePatterns compiles regular expressions for header names, ignoring case. The expressions must be valid.
func namePatterns(expressions []string) (all []*regexp.Regexp) {
	for _, e := range expressions {
		all = append(all, regexp.MustCompile("(?i)"+e))
	}
	return all
}

// newFilterTable compiles c.Filters, or returns nil if there are none. It leaves rateID and keyLimit to newFilters.
func newFilterTable(c *FrontendConfig, pools map[string]*Pool) (*filterTable, error) {
	if len(c.Filters) == 0 {
		return nil, nil
	}
	conditions, err := route.CompileFilters(c.Filters)
	if err != nil {
		return nil, err
	}
	t := &filterTable{conditions: conditions, pools: pools, identity: new(http1.Fields), identityHeaders: route.IdentityHeadersOf(c.Filters)}
	t.signInHeaders = route.SignInHeadersOf(c.Filters)
	users := map[string]*userList{}
	for i, f := range c.Filters {
		e := filterEntry{Filter: &f, bit: 1 << i, allow: route.NewNetworks(f.Allow), deny: route.NewNetworks(f.Deny), rate: limit.NewRate(f.Rate)}
		if e.request, err = newHeaderChanges(http1.Edit{Set: f.SetRequest, Add: f.AddRequest, Remove: f.RemoveRequest}, f.EditRequest, true); err != nil {
			return nil, fmt.Errorf("filter %q: %w", f.Name, err)
		}
		if e.response, err = newResponseChanges(f); err != nil {
			return nil, fmt.Errorf("filter %q: %w", f.Name, err)
		}
		e.widenedResponse, _ = newResponseChanges(f.Protection()) // a part of what has just been accepted
		e.request.dropped = namePatterns(f.RemoveRequestRegex)
		e.request.formatted = newFormattedHeaders(f.FormatRequest, logformat.InRequest)
		if f.Auth != "" {
			k := slices.IndexFunc(c.Auth, func(a Auth) bool { return a.Name == f.Auth })
			if k < 0 {
				return nil, fmt.Errorf("filter %q: there is no user list %q", f.Name, f.Auth)
			}
			if users[f.Auth] == nil {
				users[f.Auth], _ = newUserList(&c.Auth[k]) // checkAuth reports its errors
			}
			e.auth = users[f.Auth]
			t.passwords |= 1 << i
		}
		if a := f.ForwardAuth; a != nil {
			// The client's copies of the sign-in service's headers are removed, with two exceptions. Credentials stay,
			// since the client signs in with them. Headers that the frontend sets itself are replaced anyway.
			kept := func(name string) bool {
				is := func(own string) bool { return strings.EqualFold(name, own) }
				return isCredential(name) || is(c.ClientAddressHeader) || is(c.RequestIDHeader) || is(c.HostHeader)
			}
			remove, err := http1.NewEdit(http1.Edit{Remove: slices.DeleteFunc(slices.Clone(a.Headers), kept)}, true)
			if err != nil {
				return nil, fmt.Errorf("filter %q: %w", f.Name, err)
			}
			// t.identity affects all requests, but an attached filter only the rules that name it.
			if !f.Attached {
				t.identity.Merge(remove)
			}
			e.signIn = &forwardAuth{ForwardAuth: a, pool: pools[a.Pool], userHeader: route.IdentityHeaders(a.Headers).UserHeader()}
			t.signIns |= 1 << i
		}
		if f.ReadsResponse() {
			e.responseCondition = f.ResponseCondition()
			t.conditional |= 1 << i
		}
		if f.HasCORS() {
			e.cors = newCORSPolicy(&f.CORS)
			t.cors |= 1 << i
		}
		if f.NoCompression {
			t.uncompressed |= 1 << i
		}
		t.entries = append(t.entries, e)
	}
	return t, nil
}

// newFilters makes the filter table of a view. was is the previous table, or nil. An entry that has the same name as an
// entry in was keeps the counts of its rate limits.
func (f *frontend) newFilters(c *FrontendConfig, pools map[string]*Pool, was *filterTable) *filterTable {
	t, err := newFilterTable(c, pools)
	if err != nil {
		panic(err) // checkFilters has already accepted this configuration
	}
	for e := range t.each(allFilters) {
		for old := range was.each(allFilters) {
			if old.Name == e.Name {
				e.rateID = old.rateID
			}
		}
		if e.rateID == 0 {
			f.lastRateID++
			e.rateID = f.lastRateID
		}
	}
	t.newKeyLimits(c, was)
	return t
}

const allFilters = ^uint64(0)

// where returns the bit set of the entries that satisfy the predicate is. t may be nil. Each filter's constructor calls
// where to find its own entries, so that this file need not know every kind of filter.
func (t *filterTable) where(is func(*route.Filter) bool) (set uint64) {
	for i := 0; t != nil && i < len(t.entries); i++ {
		if is(t.entries[i].Filter) {
			set |= 1 << i
		}
	}
	return set
}

// each yields the entries of a set, in order. t may be nil.
func (t *filterTable) each(set uint64) iter.Seq[*filterEntry] {
	return func(yield func(*filterEntry) bool) {
		for rest := set; t != nil && rest != 0; rest &= rest - 1 {
			if i := bits.TrailingZeros64(rest); i >= len(t.entries) || !yield(&t.entries[i]) {
				return
			}
		}
	}
}

func (c *FrontendConfig) checkFilters(bad func(string, ...any)) {
	if len(c.Filters) > 0 && (c.Mode == ModeTCP || c.redirectsAll()) {
		bad("filters cannot be used with mode \"tcp\" or with a redirect to HTTPS")
	}
	if _, err := newFilterTable(c, nil); err != nil {
		bad("%v", err)
	}
}
