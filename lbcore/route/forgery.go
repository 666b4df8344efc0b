package route

import (
	"net/netip"
	"regexp"
	"slices"
)

// A refusal for the mere presence of a sign-in service's header may mean the users for whom the service sets it, or the
// clients that forge it. Both are refused. The exception is a guard against forgery, which sees only what the client sent:
// it is one if the first reading would certainly lock every user out of the whole site.

// userHeaders are those that sign-in services are known to set for every user. The form of a name proves nothing, as
// X-Blocked-User shows.
var userHeaders = IdentityHeaders{
	"Remote-User", "X-Remote-User", "X-User", "X-Auth-User", "X-Auth-Request-User", "X-Forwarded-User",
	"X-Authentik-Username", "X-Vouch-User", "X-WebAuth-User",
}

// wildcardRegex matches the usual ways to write "any value" as a regular expression.
var wildcardRegex = regexp.MustCompile(`^\^?(\.|\.[*+]\$?)?$`)

// TestedForPresence returns those of the headers that r reads, if it asks only whether they are there. If it compares a
// value or negates one of them, the result is empty.
func (names IdentityHeaders) TestedForPresence(r *Rule) (tested []string) {
	_, on := names.split(*r)
	if len(on.NotHeaders) > 0 {
		return nil
	}
	for _, h := range on.Headers {
		if h[1] != "" {
			return nil
		}
		tested = append(tested, h[0])
	}
	for _, h := range on.HeaderRegex {
		if !wildcardRegex.MatchString(h[1]) {
			return nil
		}
		tested = append(tested, h[0])
	}
	return tested
}

// fitsAll reports whether r would fit every request, but for its conditions on these headers.
func (names IdentityHeaders) fitsAll(r Rule) bool {
	r, _ = names.split(r)
	anyPath := slices.Contains(r.Prefixes, "/") || len(r.Paths)+len(r.Prefixes)+len(r.Regex) == 0
	others := len(r.Hosts) + len(r.HostRegex) + len(r.Methods) + len(r.Sources) +
		len(r.Headers) + len(r.HeaderRegex) + len(r.QueryRegex)
	return anyPath && others == 0 && !r.Negates() && !r.needsCertificate()
}

// fitEveryUser reports whether r has conditions on these headers, and each request of each user would fit it.
func (names IdentityHeaders) fitEveryUser(r *Rule) bool {
	tested := names.TestedForPresence(r)
	known := every(tested, func(name string) bool { return userHeaders.Contains([]byte(name)) })
	return len(tested) > 0 && known && names.fitsAll(*r)
}

// SiteWideHeadersOf returns the headers of those sign-in services that protect the whole frontend. Some paths may be
// exempt, as the service's own pages must be.
func SiteWideHeadersOf(filters []Filter) IdentityHeaders {
	all := SignInHeadersOf(filters)
	return SignInHeadersOf(slices.DeleteFunc(slices.Clone(filters), func(f Filter) bool {
		f.NotPaths, f.NotPrefixes = nil, nil
		return len(f.Pools) > 0 || f.ReadsUser() || !all.fitsAll(f.Rule)
	}))
}

// IsGuardRule reports whether r refuses only the clients that send one of these headers, if it is the first rule.
func (names IdentityHeaders) IsGuardRule(r *Rule) bool { return r.refuses() && names.fitEveryUser(r) }

// IsGuardFilter reports whether f refuses only those clients. The names are those of [SiteWideHeadersOf].
func (names IdentityHeaders) IsGuardFilter(f *Filter) bool {
	everywhere := len(f.Pools) == 0 && slices.Contains(f.Deny, netip.PrefixFrom(netip.IPv4Unspecified(), 0))
	return everywhere && names.DeniesForPresence(f) && names.fitEveryUser(&f.Rule)
}

// DeniesForPresence reports whether f denies all addresses of a family for the mere presence of these headers.
func (names IdentityHeaders) DeniesForPresence(f *Filter) bool {
	if f.ActsBeforeSignIn() || f.ReadsUser() {
		return false
	}
	deniesAll := slices.ContainsFunc(f.Deny, func(p netip.Prefix) bool { return p.Bits() == 0 })
	return deniesAll && len(names.TestedForPresence(&f.Rule)) > 0
}

func (r *Rule) refuses() bool { return r.Status >= 400 }

// fields returns the header lines that the rule's conditions see. A client gains nothing by forging its way into a refusal.
func (c *rule) fields(r *Request) Fields {
	if c.refusal && r.SentFields != nil {
		return r.SentFields
	}
	return r.Fields
}
