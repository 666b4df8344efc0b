package config

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/sys/logformat"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// identity checks that the frontend can learn what its rules and filters want to know about the client.
func (c *frontendChecker) identity(f *settings.Frontend) {
	c.certificateHosts(f)
	asks := c.raw.TLS.ClientCAFile.Set
	headers, signIn := route.IdentityHeadersOf(f.Filters), route.SignInHeadersOf(f.Filters)
	entry := func(at position, r *route.Rule, usesCertificate bool, formats ...[2]string) {
		if !asks && usesCertificate {
			c.add(at, "this needs the client's certificate, but the frontend asks for none", "set client_ca_file in [frontend.tls]")
		}
		if name := headers.ReadBy(r, formats...); name != "" {
			c.add(at, fmt.Sprintf("this reads %s as the client sent it, not as a filter sets it, so a client could forge it", name),
				"use the condition or placeholder itself, such as client_subject or user")
		}
		for _, h := range slices.Concat(r.SetRequest, r.AddRequest) {
			if format, _ := logformat.Parse(h[1], logformat.InRequest); format.HasIdentity() {
				c.slip(at, fmt.Sprintf("the placeholder in %s is not replaced here, so the app gets the same text for every client", h[0]),
					"put the header into format_request_headers of a filter")
			}
		}
	}
	passwords := slices.ContainsFunc(f.Rules, func(r route.Rule) bool { return r.Auth != "" }) ||
		slices.ContainsFunc(f.Filters, func(f route.Filter) bool { return f.Auth != "" })
	inEffect, siteWide := route.FailClosed(f.Rules, f.Filters), route.SiteWideHeadersOf(f.Filters)
	for i, raw := range c.raw.Rule[:min(len(c.raw.Rule), len(f.Rules))] {
		entry(raw.Key, &f.Rules[i], f.Rules[i].ReadsCertificate())
		if !signIn.IsGuardRule(&inEffect[i]) {
			c.signInRule(raw.Key, &f.Rules[i], signIn)
		}
	}
	for i, raw := range c.raw.Filter[:min(len(c.raw.Filter), len(f.Filters))] {
		filter := &f.Filters[i]
		entry(raw.Key, &filter.Rule, filter.UsesCertificate(), slices.Concat(filter.FormatRequest, filter.FormatResponse)...)
		if kind, name := filter.RateKey(); kind == route.KeyHeader && headers.Contains([]byte(name)) {
			c.add(raw.Key, fmt.Sprintf("key_rate_by reads %s as the client sent it, not as a filter sets it, so a client could forge it", name), `write "user" for the user of a password`)
		} else if kind == route.KeyHeader && len(f.Trusted) == 0 && (strings.EqualFold(name, f.ClientHeader) || strings.EqualFold(name, "X-Forwarded-For")) {
			c.slip(raw.Key, fmt.Sprintf("key_rate_by reads %s as the client sent it, so each address that a client makes up has a new allowance", name),
				"use source_rate to limit each address, or list the proxies that set this header in trusted")
		}
		c.signInFilter(raw.Key, filter, signIn)
		if !siteWide.IsGuardFilter(filter) {
			c.signInRefusal(raw.Key, filter, signIn)
		}
		switch {
		case passwords:
		case filter.UsesUser() && signIn.UserHeader() == "":
			c.warn(raw.Key, "this needs the user of a password, but no rule or filter of the frontend demands one",
				"add a filter with auth, or one with a header such as Remote-User in forward_auth_headers")
		case filter.ReadsUser() && filter.ForwardAuth != nil:
			c.slip(raw.Key, "the condition on the user decides whether this sign-in service is asked, so it does not see the user that the service names", twoFilters)
		}
	}
}

const twoFilters = "put the condition into a filter of its own, which is decided after the sign-in"

const noGuardNeeded = "if this is meant against forgery, delete it, since Tandem removes a client's own copy anyway"

// signInRule says what becomes of a rule with a condition on a header of a sign-in service.
func (c *frontendChecker) signInRule(at position, r *route.Rule, signIn route.IdentityHeaders) {
	name, outcome := signIn.ReadBy(r), "fits no request"
	if name == "" {
		return
	}
	if signIn.Restricts(r) {
		outcome = "turns away every request that fits its other conditions"
	}
	c.warn(at, fmt.Sprintf("rules are chosen before the sign-in service has set %s, so this one %s", name, outcome),
		"route by host or path, and keep users out by a filter with not_header and deny; "+noGuardNeeded)
}

// signInFilter does the same for those parts of a filter that cannot wait for the service.
func (c *frontendChecker) signInFilter(at position, f *route.Filter, signIn route.IdentityHeaders) {
	name := signIn.ReadBy(&f.Rule)
	if name != "" && f.HasCORS() {
		c.warn(at, fmt.Sprintf("CORS is decided before the sign-in service has set %s, so this filter allows no origin", name), twoFilters)
	}
	if name != "" && (f.Auth != "" || f.ForwardAuth != nil) {
		c.warn(at, fmt.Sprintf("auth and forward_auth come before the sign-in service has set %s, so here they apply whatever its value is", name), twoFilters)
	}
}

// signInRefusal says whose header counts for a filter that refuses by its mere presence, where the author may have meant
// either.
func (c *frontendChecker) signInRefusal(at position, f *route.Filter, signIn route.IdentityHeaders) {
	tested := signIn.TestedForPresence(&f.Rule)
	if len(tested) == 0 || len(f.Deny)+len(f.Allow) == 0 {
		return
	}
	what := "this applies to each user for whom the sign-in service sets %s, and not to clients that send it"
	if signIn.DeniesForPresence(f) {
		what = "this refuses each user for whom the sign-in service sets %s, and each client that sends it"
	}
	c.warn(at, fmt.Sprintf(what, strings.Join(tested, " and ")),
		fmt.Sprintf(`if you mean those users, write header = ["%s: VALUE"], or header_regex = ["%[1]s: ^.|^$"] for any value; %s`,
			tested[0], noGuardNeeded))
}

// certificateHosts checks client_certificate_hosts.
func (c *frontendChecker) certificateHosts(f *settings.Frontend) {
	raw := &c.raw.TLS
	hosts := raw.listOf(&raw.ClientCertHosts)
	switch {
	case !hosts.Set || hosts.Bad:
	case len(hosts.V) == 0:
		c.add(hosts.At, "the list of hosts is empty", "leave it out to ask the clients of all hosts")
	case !raw.ClientCAFile.Set:
		c.add(hosts.At, "client_certificate_hosts needs client_ca_file", `add client_ca_file = "clients-ca.pem"`)
	case f.Mode != "http":
		c.add(hosts.At, fmt.Sprintf("with mode %q a client could avoid the certificate by asking for another name", f.Mode), "give these hosts a frontend of their own")
	}
	for _, t := range hosts.V {
		if _, err := route.NewHosts([]string{t.V}); err != nil || strings.Trim(t.V, "0123456789.") == "" || t.V[0] == '[' {
			c.add(t.At, fmt.Sprintf("%q is not a host name", t.V), `for example "admin.example.com" or "*.example.com"; TLS does not tell the server an address`)
		}
	}
}
