package lbcore

import (
	"fmt"
	"iter"
	"regexp"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/sys/logformat"
	"github.com/tandem-lb/tandem/lbcore/internal/http1"
	"github.com/tandem-lb/tandem/lbcore/internal/limit"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// filterTable is the compiled form of FrontendConfig.Filters. It is immutable.
type filterTable struct {
	conditions *route.FilterList
	entries    []*filterEntry
	access     []entryAccess    // for each entry
	byName     map[string]int   // the positions in entries
	pools      map[string]*Pool // Proxy.pools; safe to read, since SetPools makes a new map each time
	poolIDs    map[string]int   // numbers for the pools in route.Filter.Pools, from 1 on
	traits     trait            // of all entries together

	identity        *http1.Fields         // an edit that removes the headers reserved for sign-in services
	identityHeaders route.IdentityHeaders // the headers that filters set from the client's certificate or user name
	signInHeaders   route.IdentityHeaders // the headers that only a sign-in service may set
}

// trait is a set of the things that an entry does or needs.
type trait uint16

const (
	hasPassword trait = 1 << iota
	hasSignIn
	hasCORS
	hasKeyRate
	hasPools
	hasClientTimeout
	hasServerTimeout
	requiresBackends
	refusesClients
	editsRequest
	noCompression
	usesCertificate
	readsResponse
	readsUser
	readsSignIn // it has a condition on a header of a sign-in service

	readsIdentity = readsUser | readsSignIn
)

func traitsOf(f *route.Filter, afterSignIn bool) (all trait) {
	add := func(t trait, applies bool) {
		if applies {
			all |= t
		}
	}
	add(hasPassword, f.Auth != "")
	add(hasSignIn, f.ForwardAuth != nil)
	add(hasCORS, f.HasCORS())
	add(hasKeyRate, f.KeyRate != nil)
	add(hasPools, len(f.Pools) > 0)
	add(hasClientTimeout, f.ClientTimeout != 0)
	add(hasServerTimeout, f.ServerTimeout != 0)
	add(requiresBackends, len(f.RequireBackends) > 0)
	add(refusesClients, f.RefusesClients())
	add(editsRequest, len(f.EditRequest) > 0)
	add(noCompression, f.NoCompression)
	add(usesCertificate, f.UsesCertificate())
	add(readsResponse, f.ReadsResponse())
	add(readsUser, f.ReadsUser())
	add(readsSignIn, afterSignIn)
	return all
}

// has reports whether some entry has one of these traits. t may be nil.
func (t *filterTable) has(some trait) bool { return t != nil && t.traits&some != 0 }

// filterEntry is a compiled route.Filter. An exchange keeps the entries that it matches until it ends, so their lists
// of networks and users are kept apart, in an entryAccess.
type filterEntry struct {
	*route.Filter     // without Allow and Deny
	traits            trait
	poolIDs           []int // of Pools, sorted
	rate              limit.Rate
	rateID            uint32
	keyLimit          *keyLimit    // nil: there is no KeyRate
	signIn            *forwardAuth // nil: no sign-in service
	cors              *corsPolicy  // nil: no CORS
	request, response headerChanges
	widenedResponse   headerChanges // the part of response that belongs to route.Filter.Protection
	responseCondition route.ResponseCondition
}

// entryAccess says whom a filter entry lets in.
type entryAccess struct {
	allow, deny route.Networks
	auth        *userList // nil: no password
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
	conditions, err := route.CompileFilterList(c.Filters)
	if err != nil {
		return nil, err
	}
	t := &filterTable{conditions: conditions, pools: pools, identity: new(http1.Fields), identityHeaders: route.IdentityHeadersOf(c.Filters)}
	t.signInHeaders = route.SignInHeadersOf(c.Filters)
	t.entries, t.byName, t.poolIDs = make([]*filterEntry, 0, len(c.Filters)), map[string]int{}, map[string]int{}
	users, reserved := map[string]*userList{}, map[string]bool{}
	for i, f := range c.Filters {
		e := &filterEntry{Filter: &f, rate: limit.NewRate(f.Rate)}
		access := entryAccess{allow: route.NewNetworks(f.Allow), deny: route.NewNetworks(f.Deny)}
		e.traits, e.poolIDs = traitsOf(&f, conditions.AfterSignIn(i)), t.numberPools(f.Pools)
		t.byName[f.Name], t.traits = i, t.traits|e.traits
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
			if users[f.Auth] == nil {
				k := slices.IndexFunc(c.Auth, func(a Auth) bool { return a.Name == f.Auth })
				if k < 0 {
					return nil, fmt.Errorf("filter %q: there is no user list %q", f.Name, f.Auth)
				}
				users[f.Auth], _ = newUserList(&c.Auth[k]) // checkAuth reports its errors
			}
			access.auth = users[f.Auth]
		}
		if a := f.ForwardAuth; a != nil {
			// The client's copies of the sign-in service's headers are removed, with two exceptions. Credentials stay,
			// since the client signs in with them. Headers that the frontend sets itself are replaced anyway.
			kept := func(name string) bool {
				is := func(own string) bool { return strings.EqualFold(name, own) }
				return reserved[name] || isCredential(name) ||
					is(c.ClientAddressHeader) || is(c.RequestIDHeader) || is(c.HostHeader)
			}
			remove, err := http1.NewEdit(http1.Edit{Remove: slices.DeleteFunc(slices.Clone(a.Headers), kept)}, true)
			if err != nil {
				return nil, fmt.Errorf("filter %q: %w", f.Name, err)
			}
			// t.identity affects all requests, but an attached filter only the rules that name it.
			if !f.Attached {
				t.identity.Merge(remove)
				for _, name := range a.Headers {
					reserved[name] = true
				}
			}
			e.signIn = &forwardAuth{ForwardAuth: a, pool: pools[a.Pool], userHeader: route.IdentityHeaders(a.Headers).UserHeader()}
		}
		if f.ReadsResponse() {
			e.responseCondition = f.ResponseCondition()
		}
		if f.HasCORS() {
			e.cors = newCORSPolicy(&f.CORS)
		}
		f.Allow, f.Deny = nil, nil
		t.entries, t.access = append(t.entries, e), append(t.access, access)
	}
	return t, nil
}

// numberPools returns the sorted numbers of some pools, and gives one to each pool that has none yet.
func (t *filterTable) numberPools(names []string) (ids []int) {
	for _, name := range names {
		if t.poolIDs[name] == 0 {
			t.poolIDs[name] = len(t.poolIDs) + 1
		}
		ids = append(ids, t.poolIDs[name])
	}
	slices.Sort(ids)
	return ids
}

// newFilters makes the filter table of a view. was is the previous table, or nil. An entry that has the same name as an
// entry in was keeps the counts of its rate limits.
func (f *frontend) newFilters(c *FrontendConfig, pools map[string]*Pool, was *filterTable) *filterTable {
	t, err := newFilterTable(c, pools)
	if err != nil {
		panic(err) // checkFilters has already accepted this configuration
	}
	for e := range t.all() {
		if old := was.named(e.Name); old != nil {
			e.rateID = old.rateID
		} else {
			f.lastRateID++
			e.rateID = f.lastRateID
		}
	}
	t.newKeyLimits(c, was)
	return t
}

// named returns the entry with a name, or nil. t may be nil.
func (t *filterTable) named(name string) *filterEntry {
	if t != nil {
		if i, found := t.byName[name]; found {
			return t.entries[i]
		}
	}
	return nil
}

// all yields the entries in order. t may be nil.
func (t *filterTable) all() iter.Seq[*filterEntry] {
	return func(yield func(*filterEntry) bool) {
		for i := 0; t != nil && i < len(t.entries); i++ {
			if !yield(t.entries[i]) {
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
