package config

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// filters checks [[frontend.filter]].
func (c *frontendChecker) filters() (all []route.Filter) {
	names := map[string]position{}
	keyRates := 0
	for i, raw := range c.raw.Filter {
		f := raw.Filter
		f.Rule = c.entry(&raw.rawEntry, &raw.Rule)
		f.ForwardAuth, f.RequireBackends, f.NoCompression = c.forwardAuth(raw), c.required(raw.RequireBackends), !raw.Compression.V
		if f.KeyRate = c.parseRate(raw.KeyRate); f.KeyRate != nil {
			if keyRates++; keyRates == route.MaxKeyRates+1 {
				c.add(raw.KeyRate.At,
					fmt.Sprintf("more than %d filters of a frontend have key_rate", route.MaxKeyRates),
					"each has tables of its own; let several hosts share one filter, or use source_rate")
			}
		}
		for _, t := range raw.listOf(&raw.Pools).V {
			c.ownPool(t)
		}
		f.Name = raw.name(i)
		c.sourceFiles("filter."+f.Name, &raw.rawEntry, &f.Rule)
		c.accessFiles("filter."+f.Name, &raw.rawAccessFiles, &f.Allow, &f.Deny)
		at := raw.Key
		if raw.OwnName.Set {
			at = raw.OwnName.At
			c.name(raw.OwnName, "the filter's name")
		}
		reportDuplicate(&c.report, names, f.Name, at, fmt.Sprintf("the filter %q", f.Name))
		for _, p := range f.Problems() {
			c.add(positionOf(raw, raw.Key, p), p.Key+": "+p.Msg, p.Remedy)
		}
		if max(len(f.SetRequest)+len(f.AddRequest)+len(f.RemoveRequest), len(f.SetResponse)+len(f.AddResponse)+len(f.RemoveResponse)) > maxHeaders {
			c.add(raw.Key, fmt.Sprintf("filter %s changes more than %d headers of a message", f.Name, maxHeaders), "make two filters of it")
		}
		all = append(all, f)
	}
	switch {
	case len(all) == 0:
	case c.raw.Mode.V != "http":
		c.add(c.raw.Filter[0].Key, fmt.Sprintf("filters apply only to HTTP, but the mode is %q", c.raw.Mode.V), "leave them out; the frontend has allow and deny")
	case c.redirectsAll():
		c.add(c.raw.Redirect.At, "every request is redirected, so no filter ever applies", "move the filters to the frontend with TLS")
	}
	return all
}

// forwardAuth checks a filter's sign-in service; nil if it has none.
func (c *frontendChecker) forwardAuth(raw *rawFilter) *route.ForwardAuth {
	t := raw.ForwardAuth
	if !t.Set {
		c.noEffect("needs forward_auth", "name the pool of the sign-in service in forward_auth", raw.ForwardAuthPath, raw.ForwardAuthHeaders, raw.ForwardAuthTimeout)
		return nil
	}
	c.ownPool(t)
	return &route.ForwardAuth{Pool: t.V, Path: raw.ForwardAuthPath.V, Headers: words(raw.ForwardAuthHeaders), Timeout: raw.ForwardAuthTimeout.V}
}

// ownPool requires the name of a [pool] table.
func (c *frontendChecker) ownPool(t text) {
	switch {
	case t.Bad:
	case t.V == settings.StatsPool || t.V == settings.MetricsPool:
		c.add(t.At, fmt.Sprintf("the built-in pool %q cannot be used here", t.V), "name a [pool] of this file")
	case !c.pools[t.V] && !c.partial:
		c.unknownPool(t)
	}
}

// split checks "POOL=WEIGHT" items.
func (c *frontendChecker) split(l list) (all []route.Share) {
	for _, t := range l.V {
		pool, digits, _ := strings.Cut(t.V, "=")
		weight, err := strconv.Atoi(digits)
		if err != nil {
			c.add(t.At, fmt.Sprintf("%q is not a pool and a weight", t.V), `for example ["web=95", "canary=5"]`)
			continue
		}
		t.V = pool
		c.ownPool(t)
		all = append(all, route.Share{Pool: pool, Weight: weight})
	}
	return all
}

// required checks "POOL=COUNT" items.
func (c *frontendChecker) required(l list) (all []route.Required) {
	for _, t := range l.V {
		pool, digits, _ := strings.Cut(t.V, "=")
		count, err := strconv.Atoi(digits)
		if err != nil {
			c.add(t.At, fmt.Sprintf("%q is not a pool and a count", t.V), `for example ["web=2"]`)
			continue
		}
		t.V = pool
		c.ownPool(t)
		all = append(all, route.Required{Pool: pool, Count: count})
	}
	return all
}

// headerEdits splits "Name: PATTERN REPLACEMENT" lines. Invalid lines fail their check later.
func headerEdits(l list) (all []route.HeaderEdit) {
	for _, line := range headerLines(l) {
		pattern, replacement, _ := strings.Cut(line[1], " ")
		all = append(all, route.HeaderEdit{Name: line[0], Pattern: pattern, Replacement: strings.TrimLeft(replacement, " ")})
	}
	return all
}

// ExemptPrefix begins the name of a rule whose requests are meant to skip the protections of the rules below it.
const ExemptPrefix = "exempt-"

// hidingRules reports the rules that take requests from a later one that would have protected them.
func (c *frontendChecker) hidingRules(rules []route.Rule) {
	if !slices.ContainsFunc(rules, func(r route.Rule) bool { return r.Auth != "" || r.Rate != nil || r.Status >= 400 }) {
		return
	}
	table, err := route.Compile(rules)
	if err != nil {
		return // it has been reported
	}
	for _, h := range table.Hidden() {
		first, later := rules[h.By].Name, rules[h.Rule].Name
		if strings.HasPrefix(first, ExemptPrefix) {
			continue
		}
		if at := c.raw.Rule[h.Rule].Key; at.file() != c.raw.Rule[h.By].Key.file() {
			later += " in " + at.String()
		}
		remedy := "move the " + h.What + " to a [[frontend.filter]], which applies whichever rule routes the request"
		if h.What == "password" && rules[h.By].Auth != "" { // with a filter, a request would need both passwords
			remedy = fmt.Sprintf("above this rule, add one with the conditions of both and auth = %q", rules[h.Rule].Auth)
		}
		c.gap(HidingRule, c.raw.Rule[h.By].Key,
			fmt.Sprintf("rule %s hides the %s of rule %s: a request that fits both follows only the first", first, h.What, later),
			fmt.Sprintf("%s; if this rule is meant to skip the protections below it, give it name = %q",
				remedy, ExemptPrefix+first))
	}
}

// keySecret returns the secret for the digests of limits by key. It is nil without such limits, since it would become part of
// the frontend's digest, which balancers compare. It is also nil without a balancer key, when balancers share no counts.
func (c *frontendChecker) keySecret(filters []route.Filter) []byte {
	keys := c.cfg.Cluster.BalancerKeys
	if len(keys) == 0 || !slices.ContainsFunc(filters, func(f route.Filter) bool { return f.KeyRate != nil }) {
		return nil
	}
	return secretsFor("tandem limits by key", keys[:1])[0]
}
