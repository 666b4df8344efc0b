package traefik

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// chain is the effect of all middlewares of a router, on one frontend.
type chain struct {
	guard       route.Rule // passwords, filters, limits and redirects
	preflight   route.Rule // those of them that come before cors
	cors        *cors
	filters     []route.Filter
	auth        *settings.Auth
	userHeaders []string // tell the app who has given the password

	request, response [][2]string
	strip             []string
	add               string
	regex, rewrite    string
}

// append adds a middleware that comes after all earlier ones. signInPool is the pool of its sign-in service.
func (c *chain) append(name string, m *middleware, f *settings.Routes, signInPool string) error {
	g := &c.guard
	if m.auth != nil {
		if c.auth != nil && !slices.Equal(c.auth.Users, m.auth.Users) {
			return errors.New("a router can have only one list of users")
		}
		c.auth, g.Auth = m.auth, m.auth.Name
	}
	if m.userHeader != "" {
		c.userHeaders = append(c.userHeaders, m.userHeader)
	}
	if m.allow != nil || m.signIn != nil {
		filter := route.Filter{Name: name + provider, Attached: true, Allow: m.allow}
		if m.signIn != nil {
			filter.ForwardAuth = &route.ForwardAuth{Pool: signInPool, Host: m.signIn.authority, Path: m.signIn.path, Headers: m.signIn.headers, Timeout: signInTimeout}
		}
		if problems := append(filter.Problems(), filter.Slips(nil)...); len(problems) > 0 {
			return errors.New(problems[0].Msg)
		}
		if m.signIn != nil && len(m.signIn.headers) > maxHeaders {
			return fmt.Errorf("it has more than %d authResponseHeaders", maxHeaders)
		}
		c.filters, g.Filters = append(c.filters, filter), append(slices.Clone(g.Filters), filter.Name)
	}
	if m.rate != nil && g.Rate != nil && *m.rate != *g.Rate {
		return errors.New("a router can have only one rate limit")
	}
	g.Rate = cmp.Or(m.rate, g.Rate)
	if m.maxBody > 0 { // it must not raise the frontend's limit
		g.BodyLimit = min(m.maxBody, cmp.Or(g.BodyLimit, f.Labels.MaxBody, m.maxBody))
	}
	changed := len(c.strip) > 0 || c.add != "" || c.regex != ""
	switch {
	case m.redirect != nil && changed && !m.toHTTPS:
		return errors.New("a redirect cannot follow a change of the path; put it first")
	case m.redirect != nil:
		g.URLRedirects = append(slices.Clone(g.URLRedirects), *m.redirect)
	case m.add != "" && c.regex == "":
		c.add = m.add + c.add
	case changed && (len(m.strip) > 0 || m.add != "" || m.regex != ""):
		return errors.New("only addPrefix can follow another change of the path, and only stripPrefix or addPrefix")
	case !changed:
		c.strip, c.regex, c.rewrite = m.strip, m.regex, m.rewrite
	}
	// A response passes the middlewares backwards, so the first one has the last word.
	c.request, c.response = append(c.request, m.request...), slices.Concat(m.response, c.response)
	if m.sts != "" && f.TLS {
		c.response = slices.Insert(c.response, len(m.response), [2]string{"Strict-Transport-Security", m.sts})
	}
	if m.cors != nil && c.cors == nil {
		c.cors, c.preflight = m.cors, *g
	}
	return nil
}

// protects reports whether the chain can refuse a client.
func (c *chain) protects() bool { return c.auth != nil || len(c.filters) > 0 || c.guard.Rate != nil }

// rules returns the rules for one alternative of a router, in order.
func (c *chain) rules(m match, pool string) (all []route.Rule) {
	guarded := func(r, by route.Rule) route.Rule {
		r.Auth, r.Filters, r.Rate, r.BodyLimit, r.URLRedirects = by.Auth, by.Filters, by.Rate, by.BodyLimit, by.URLRedirects
		return r
	}
	if c.cors != nil {
		all = c.cors.preflights(guarded(m.conditions(), c.preflight))
	}
	for _, r := range c.paths(m) {
		r = withHeaders(guarded(r, c.guard), slices.Concat(r.SetRequest, c.request), c.response)
		if r.Pool = pool; c.cors != nil {
			all = append(all, c.cors.byOrigin(r)...)
		} else {
			all = append(all, r)
		}
	}
	return all
}

// paths returns the conditions of m with the change of the path. Each prefix that is taken off needs rules of its own,
// since the app is told which one it was.
func (c *chain) paths(m match) (all []route.Rule) {
	if c.regex != "" {
		r := m.conditions()
		r.RewriteRegex, r.Rewrite = c.regex, c.rewrite
		return []route.Rule{r}
	}
	for _, prefix := range c.strip {
		part, rest := m, m.pathRegex != "" || !strings.HasPrefix(m.path, prefix) && prefix != "/"
		switch {
		case m.pathRegex != "":
			return []route.Rule{c.anyPrefix(m)}
		case rest && (m.whole || !strings.HasPrefix(prefix, m.path)):
			continue
		case rest:
			part.path = prefix
		}
		for _, r := range c.replace(part, prefix) {
			r.SetRequest = [][2]string{{"X-Forwarded-Prefix", prefix}}
			all = append(all, r)
		}
		if !rest {
			return all
		}
	}
	if c.add == "" {
		return append(all, m.conditions())
	}
	return append(all, c.replace(m, "")...)
}

// replace returns the rules that put c.add in the place of a prefix that all paths of m have.
func (c *chain) replace(m match, prefix string) (all []route.Rule) {
	prefix = strings.TrimSuffix(prefix, "/")
	if !m.whole && m.pathRegex == "" { // a rule with path_prefix leaves the rest of the path as the client has escaped it
		r, begin := m.Rule, strings.TrimSuffix(m.path, "/")
		r.Prefixes, r.ReplacePrefix = []string{begin + "/"}, c.add+rooted(strings.TrimPrefix(begin, prefix))
		if begin != "" {
			r.NotPaths = append(slices.Clone(r.NotPaths), begin)
		}
		if all = append(all, r); begin != m.path || begin == "" {
			return all
		}
	}
	r := m.conditions()
	r.RewriteRegex, r.Rewrite = "^"+regexp.QuoteMeta(prefix)+"/?(.*)", strings.ReplaceAll(c.add, "$", "$$")+"/${1}"
	return append(all, r)
}

// anyPrefix takes off whichever prefix fits, where the condition is an expression that cannot be narrowed.
func (c *chain) anyPrefix(m match) route.Rule {
	var quoted []string
	for _, prefix := range c.strip {
		quoted = append(quoted, regexp.QuoteMeta(prefix))
	}
	r := m.conditions()
	r.RewriteRegex, r.Rewrite = "^(?:"+strings.Join(quoted, "|")+")?/?(.*)", strings.ReplaceAll(c.add, "$", "$$")+"/${1}"
	if len(c.strip) == 1 && strings.HasPrefix(m.pathRegex, "^"+quoted[0]) {
		r.SetRequest = [][2]string{{"X-Forwarded-Prefix", c.strip[0]}}
	}
	return r
}
