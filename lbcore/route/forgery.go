package route

import (
	"net/netip"
	"regexp"
	"slices"
)

// A rule or filter may refuse every request that has a header which a sign-in service sets. It may be meant for the
// users for whom the service sets the header, or for clients that forge the header. Normally both are refused.
//
// But if that would certainly lock every user out of the whole site, only the forgers can be meant. Such a rule or
// filter is called a "guard against forgery", and sees only the headers that the client sent.

// userHeaders are the headers that sign-in services are known to set for every user. They are listed one by one because
// a pattern would be wrong: X-Blocked-User also ends in "User", but is not set for every user.
var userHeaders = IdentityHeaders{
	"Remote-User", "X-Remote-User", "X-User", "X-Auth-User", "X-Auth-Request-User", "X-Forwarded-User",
	"X-Authentik-Username", "X-Vouch-User", "X-WebAuth-User",
}

// wildcardRegex matches the usual ways to write "any value" as a regular expression.
var wildcardRegex = regexp.MustCompile(`^\^?(\.|\.[*+]\$?)?$`)

// TestedForPresence returns the headers in names that r requires to be present, with any value. It returns nil if r has
// another kind of condition on a header in names: a comparison of its value, or a negated condition.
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

// fitsAll reports whether r would fit every request if its conditions on the headers in names were removed.
func (names IdentityHeaders) fitsAll(r Rule) bool {
	r, _ = names.split(r)
	anyPath := slices.Contains(r.Prefixes, "/") || len(r.Paths)+len(r.Prefixes)+len(r.Regex) == 0
	others := len(r.Hosts) + len(r.HostRegex) + len(r.Methods) + len(r.Sources) +
		len(r.Headers) + len(r.HeaderRegex) + len(r.QueryRegex)
	return anyPath && others == 0 && !r.Negates() && !r.needsCertificate()
}

// fitEveryUser reports whether r has conditions on the headers in names, and would fit every request of every signed-in
// user.
func (names IdentityHeaders) fitEveryUser(r *Rule) bool {
	tested := names.TestedForPresence(r)
	known := every(tested, func(name string) bool { return userHeaders.Contains([]byte(name)) })
	return len(tested) > 0 && known && names.fitsAll(*r)
}

// SiteWideHeadersOf returns the headers set by the sign-in services that protect the whole frontend. A service still
// counts if its filter exempts some paths, since the service's own pages have to be exempt.
func SiteWideHeadersOf(filters []Filter) IdentityHeaders {
	all := SignInHeadersOf(filters)
	return SignInHeadersOf(slices.DeleteFunc(slices.Clone(filters), func(f Filter) bool {
		f.NotPaths, f.NotPrefixes = nil, nil
		return len(f.Pools) > 0 || f.ReadsUser() || !all.fitsAll(f.Rule)
	}))
}

// IsGuardRule reports whether r is a guard against forgery, which refuses only the clients that send one of the headers
// in names themselves. It assumes that r is the first rule.
func (names IdentityHeaders) IsGuardRule(r *Rule) bool { return r.refuses() && names.fitEveryUser(r) }

// IsGuardFilter reports whether f is a guard against forgery: it refuses only the clients that send one of the headers
// in names themselves. names must come from [SiteWideHeadersOf].
//
// A guard has no condition but one of those headers, and denies 0.0.0.0/0. The sign-in's own filter may have no
// condition but not_path and not_path_prefix. Only then is it certain that the filter would otherwise lock every user
// out.
func (names IdentityHeaders) IsGuardFilter(f *Filter) bool {
	everywhere := len(f.Pools) == 0 && slices.Contains(f.Deny, netip.PrefixFrom(netip.IPv4Unspecified(), 0))
	return everywhere && names.DeniesForPresence(f) && names.fitEveryUser(&f.Rule)
}

// DeniesForPresence reports whether f denies all IPv4 or all IPv6 clients whose requests have headers in names,
// whatever the values of those headers.
func (names IdentityHeaders) DeniesForPresence(f *Filter) bool {
	if f.actsBeforeSignIn() || f.ReadsUser() {
		return false
	}
	deniesAll := slices.ContainsFunc(f.Deny, func(p netip.Prefix) bool { return p.Bits() == 0 })
	return deniesAll && len(names.TestedForPresence(&f.Rule)) > 0
}

func (r *Rule) refuses() bool { return r.Status >= 400 }

// fields returns the header lines that the rule's conditions see. A rule that refuses requests also sees forged
// headers. That is safe, because a client gains nothing by getting itself refused.
func (c *rule) fields(r *Request) Fields {
	if c.refusal && r.SentFields != nil {
		return r.SentFields
	}
	return r.Fields
}

// refuseHeaders notes that a request is refused if it has the headers that c demands.
func (c *rule) refuseHeaders() {
	for i := range c.headers {
		c.headers[i].refuses = true
	}
}
