package trace

import (
	"fmt"
	"net/netip"
	"strings"

	"github.com/tandem-lb/tandem/lbcore/route"
)

// Filter is a filter that applies to the request.
type Filter struct {
	Name    string   `json:"name"`
	Effects []string `json:"effects"` // without the values of headers, which may be secrets
}

// applyFilters lists the filters that fit in a. It reports whether one of them refuses the request. rule is the one that
// routes the request, or nil, and pool is the frontend's.
func (q *request) applyFilters(a *Result, filters []route.Filter, rule *route.Rule, pool string) (refused bool, err error) {
	table, err := route.CompileFilters(filters)
	if err != nil {
		return false, err
	}
	set, ok := table.Match(&q.r, new(route.Scratch))
	if !ok {
		a.Outcome, a.Status, a.Why = "refused", 400, "the path has a dot segment, or can be read in ways that meet different filters"
		return true, nil
	}
	for i, f := range filters {
		if set&(1<<i) == 0 || !f.AppliesTo(rule, pool) {
			continue
		}
		a.Filters = append(a.Filters, Filter{f.Name, effects(&f)})
		if why := q.deniedBy(&f); why != "" && !refused {
			a.Outcome, a.Status, a.Why, refused = "refused", 403, why, true
		}
	}
	return refused, nil
}

// deniedBy says why a filter does not let the client in. It returns "" if it does, or if the address is not known.
func (q *request) deniedBy(f *route.Filter) string {
	a := q.r.Source
	if p, found := route.Holder(f.Deny, a); found {
		return fmt.Sprintf("%s is in %s, which filter %s denies", a, p, f.Name)
	}
	if _, found := route.Holder(f.Allow, a); !found && len(f.Allow) > 0 && a.IsValid() {
		return fmt.Sprintf("%s is in no network that filter %s allows", a, f.Name)
	}
	return ""
}

func effects(f *route.Filter) []string {
	all := []string{}
	add := func(on bool, format string, args ...any) {
		if on {
			all = append(all, fmt.Sprintf(format, args...))
		}
	}
	add(len(f.Deny) > 0, "denies %s", networks(f.Deny))
	add(len(f.Allow) > 0, "allows only %s", networks(f.Allow))
	if r := f.Rate; r != nil {
		add(true, "limits each source to %d in %v", r.Count, r.Per)
	}
	add(f.Auth != "", "demands a password of %s", f.Auth)
	if s := f.ForwardAuth; s != nil {
		add(true, "asks the sign-in service in pool %s", s.Pool)
	}
	headers := func(of string, set, added [][2]string, removed []string, edits []route.HeaderEdit) {
		for _, h := range set {
			add(true, "sets %s header %s", of, h[0])
		}
		for _, h := range added {
			add(true, "adds %s header %s", of, h[0])
		}
		for _, name := range removed {
			add(true, "removes %s header %s", of, name)
		}
		for _, e := range edits {
			add(true, "edits %s header %s", of, e.Name)
		}
	}
	headers("request", f.SetRequest, f.AddRequest, f.RemoveRequest, f.EditRequest)
	headers("response", f.SetResponse, f.AddResponse, f.RemoveResponse, f.EditResponse)
	headers("request", f.FormatRequest, nil, nil, nil)
	headers("response", f.FormatResponse, nil, nil, nil)
	for _, r := range f.RequireBackends {
		add(true, "responds with 503 while pool %s has fewer than %d up", r.Pool, r.Count)
	}
	add(f.NoCompression, "turns compression off")
	add(f.ServerTimeout != 0, "sets server_timeout to %v", f.ServerTimeout)
	return all
}

func networks(list []netip.Prefix) string {
	words := make([]string, len(list))
	for i, p := range list {
		words[i] = p.String()
	}
	return strings.Join(words, " and ")
}
