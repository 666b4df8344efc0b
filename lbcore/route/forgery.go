package route

import (
	"net/netip"
	"regexp"
	"slices"
	"strings"
)

// A condition on a header of a sign-in service is about the service's value, with one exception. A rule or filter that
// refuses every request with the user's name, whatever the name is, cannot mean that: nobody could sign in. It is a guard
// against forgery, and sees what the client sent.
//
// A header such as X-Banned is different. The service may set it for only some users, and those must stay locked out.

// identityWords are those from which services make the names of the headers that they set for each user.
var identityWords = strings.Fields(`x auth request remote forwarded preferred access
	user username name id uid email group groups role roles tenant token jwt`)

// describesEveryUser reports whether a header's name has only such words, and those of the header that names the user.
// Any other word, as in X-Blocked-User, may single some users out.
func (names IdentityHeaders) describesEveryUser(header string) bool {
	known := slices.Concat(identityWords, wordsOf(names.UserHeader()))
	return !slices.ContainsFunc(wordsOf(header), func(word string) bool { return !slices.Contains(known, word) })
}

func wordsOf(header string) []string {
	return strings.FieldsFunc(strings.ToLower(header), func(r rune) bool { return !isAlphanumeric(byte(r)) })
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

// fitEveryUser reports whether r has conditions on these headers, and each user who has signed in would fit them.
func (names IdentityHeaders) fitEveryUser(r *Rule) bool {
	tested := names.TestedForPresence(r)
	for _, header := range tested {
		if !names.describesEveryUser(header) {
			return false
		}
	}
	return len(tested) > 0
}

// IsGuardRule reports whether r refuses clients for sending one of these headers themselves.
func (names IdentityHeaders) IsGuardRule(r *Rule) bool { return r.refuses() && names.fitEveryUser(r) }

// IsGuardFilter reports the same of a filter.
func (names IdentityHeaders) IsGuardFilter(f *Filter) bool {
	if f.ActsBeforeSignIn() || f.ReadsUser() {
		return false
	}
	deniesAll := slices.ContainsFunc(f.Deny, func(p netip.Prefix) bool { return p.Bits() == 0 })
	return deniesAll && names.fitEveryUser(&f.Rule)
}

func (r *Rule) refuses() bool { return r.Status >= 400 }

// fields returns the header lines that the rule's conditions see. A client gains nothing by forging its way into a refusal.
func (c *rule) fields(r *Request) Fields {
	if c.refusal && r.SentFields != nil {
		return r.SentFields
	}
	return r.Fields
}
