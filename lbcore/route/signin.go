package route

import (
	"math/bits"
	"slices"
	"strings"
)

// This file decides what conditions make of the headers that only a sign-in service may set.

// SignInHeadersOf returns the headers that no request of a frontend may bring, since its sign-in services set them. It leaves
// out Authorization and Cookie, which are the client's too, and the headers of attached filters, which concern only some rules.
func SignInHeadersOf(filters []Filter) IdentityHeaders { return signInHeaders(filters, false) }

func signInHeaders(filters []Filter, withAttached bool) (names IdentityHeaders) {
	for i := range filters {
		if f := &filters[i]; f.ForwardAuth != nil && (withAttached || !f.Attached) {
			names = append(names, f.ForwardAuth.Headers...)
		}
	}
	return slices.DeleteFunc(names, isCredential)
}

func isCredential(name string) bool {
	return strings.EqualFold(name, "authorization") || strings.EqualFold(name, "cookie")
}

func endsIn(name string, endings ...string) bool {
	return slices.ContainsFunc(endings, func(end string) bool { return SameVariable([]byte(name[max(0, len(name)-len(end)):]), end) })
}

// UserHeader returns the header that names the user: the first that ends in User, Username or User-Id, or else in Email. It
// returns "" if there is none.
func (names IdentityHeaders) UserHeader() string {
	for _, endings := range [][]string{{"user", "username", "user-id"}, {"email"}} {
		if i := slices.IndexFunc(names, func(name string) bool { return endsIn(name, endings...) }); i >= 0 {
			return names[i]
		}
	}
	return ""
}

// IsSignInList reports whether commas separate items in a header from a sign-in service. They do not in a person's name, or
// the user "eve,ann" would pass for ann.
func IsSignInList(header string) bool { return !endsIn(header, "user", "name", "user-id", "email") }

// split returns r without its conditions on these headers, and a rule that has only those.
func (names IdentityHeaders) split(r Rule) (rest, on Rule) {
	part := func(all [][2]string) (rest, on [][2]string) {
		for _, h := range all {
			if names.Contains([]byte(h[0])) {
				on = append(on, h)
			} else {
				rest = append(rest, h)
			}
		}
		return rest, on
	}
	r.Headers, on.Headers = part(r.Headers)
	r.HeaderRegex, on.HeaderRegex = part(r.HeaderRegex)
	r.NotHeaders, on.NotHeaders = part(r.NotHeaders)
	return r, on
}

// Restricts reports whether r keeps some clients out by one of these headers: it excludes them, refuses them, limits them or
// demands their password.
func (names IdentityHeaders) Restricts(r *Rule) bool {
	if len(names) == 0 || names.ReadBy(r) == "" {
		return false
	}
	_, on := names.split(*r)
	return len(on.NotHeaders) > 0 || r.refuses() || r.Auth != "" || r.Rate != nil
}

// FailClosed returns the rules for requests that lack these headers, since no service has been asked yet. A rule that
// [IdentityHeaders.Restricts] ends each request that fits its other conditions: with its own refusal or redirect, or else
// with a 403. Any other rule that reads them fits no such request. A guard stays as it is, unless an earlier rule
// serves a part of the site: see [IdentityHeaders.IsGuardRule].
func (names IdentityHeaders) FailClosed(rules []Rule) []Rule { return names.failClosed(rules, nil) }

// FailClosed is [IdentityHeaders.FailClosed] for a frontend. The pages of its sign-in services are no part of the site.
func FailClosed(rules []Rule, filters []Filter) []Rule {
	return SignInHeadersOf(filters).failClosed(rules, filters)
}

func (names IdentityHeaders) failClosed(rules []Rule, filters []Filter) []Rule {
	if len(names) == 0 {
		return rules
	}
	servesSite := func(r Rule) bool {
		asksPool := func(f Filter) bool { return f.ForwardAuth != nil && f.ForwardAuth.Pool == r.Pool }
		return r.forwards() && !slices.ContainsFunc(filters, asksPool)
	}
	rules = slices.Clone(rules)
	for i := range rules {
		r := &rules[i]
		if !names.Restricts(r) || names.IsGuardRule(r) && !slices.ContainsFunc(rules[:i], servesSite) {
			continue
		}
		if *r, _ = names.split(*r); !r.refuses() && r.Redirect == "" {
			r.Status, r.Body, r.ContentType, r.Pool, r.Split, r.BodyLimit = 403, "", "", "", nil, 0
			r.ReplacePrefix, r.Rewrite, r.RewriteRegex = "", "", ""
			r.SetRequest, r.AddRequest, r.RemoveRequest = nil, nil, nil
		}
	}
	return rules
}

// ActsBeforeSignIn reports whether a part of the filter cannot wait until the sign-in services have answered.
func (f *Filter) ActsBeforeSignIn() bool { return f.Auth != "" || f.ForwardAuth != nil || f.HasCORS() }

// AfterSignIn returns the filters with conditions on the headers of a sign-in service. [Filters.Match] leaves these conditions
// to [Filters.MatchSignIn].
func (t *Filters) AfterSignIn() uint64 { return t.afterSignIn }

// MatchSignIn returns the filters of a set that fit what the sign-in services have said, or that refuse a forger.
func (t *Filters) MatchSignIn(set uint64, r *Request) uint64 {
	for rest := set & t.afterSignIn; rest != 0; rest &= rest - 1 {
		i := bits.TrailingZeros64(rest)
		c := &t.signInRules[i]
		forged := t.byPresence&(1<<i) != 0 && r.SentFields != nil &&
			every(c.headers, func(h header) bool { return h.matches(r.SentFields) })
		if !forged && c.mismatch(r, nil, nil) != matches {
			set &^= 1 << i
		}
	}
	return set
}
