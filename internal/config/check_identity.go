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
	headers, signIn := route.IdentityHeadersOf(f.Filters), signInHeaders(f.Filters)
	entry := func(at position, r *route.Rule, usesCertificate bool, formats ...[2]string) {
		if !asks && usesCertificate {
			c.add(at, "this needs the client's certificate, but the frontend asks for none", "set client_ca_file in [frontend.tls]")
		}
		if name := headers.ReadBy(r, formats...); name != "" {
			c.add(at, fmt.Sprintf("this reads %s as the client sent it, not as a filter sets it, so a client could forge it", name),
				"use the condition or placeholder itself, such as client_subject or user")
		}
		if name := signIn.ReadBy(r, formats...); name != "" {
			c.warn(at, fmt.Sprintf("this reads %s as the client sent it, not as the sign-in service sets it, so a client could forge it", name),
				"let the sign-in service decide who may pass, or let the app read that header")
		}
		for _, h := range slices.Concat(r.SetRequest, r.AddRequest) {
			if format, _ := logformat.Parse(h[1], logformat.InRequest); format.HasIdentity() {
				c.warn(at, fmt.Sprintf("the placeholder in %s is not replaced here, so the app gets the same text for every client", h[0]),
					"put the header into format_request_headers of a filter")
			}
		}
	}
	passwords := slices.ContainsFunc(f.Rules, func(r route.Rule) bool { return r.Auth != "" }) ||
		slices.ContainsFunc(f.Filters, func(f route.Filter) bool { return f.Auth != "" })
	for i, raw := range c.raw.Rule[:min(len(c.raw.Rule), len(f.Rules))] {
		entry(raw.Key, &f.Rules[i], f.Rules[i].ReadsCertificate())
	}
	for i, raw := range c.raw.Filter[:min(len(c.raw.Filter), len(f.Filters))] {
		filter := &f.Filters[i]
		entry(raw.Key, &filter.Rule, filter.UsesCertificate(), slices.Concat(filter.FormatRequest, filter.FormatResponse)...)
		if kind, name := filter.RateKey(); kind == route.KeyHeader && headers.Contains([]byte(name)) {
			c.add(raw.Key, fmt.Sprintf("key_rate_by reads %s as the client sent it, not as a filter sets it, so a client could forge it", name), `write "user" for the user of a password`)
		} else if kind == route.KeyHeader && len(f.Trusted) == 0 && (strings.EqualFold(name, f.ClientHeader) || strings.EqualFold(name, "X-Forwarded-For")) {
			c.warn(raw.Key, fmt.Sprintf("key_rate_by reads %s as the client sent it, so each address that a client makes up has a new allowance", name), "use source_rate to limit each address")
		}
		if !passwords && filter.UsesUser() {
			c.warn(raw.Key, "this needs the user of a password, but no rule or filter of the frontend demands one", "add a filter with auth")
		}
	}
}

// signInHeaders returns the headers that only a sign-in service may set. Authorization and Cookie are the client's, too.
func signInHeaders(filters []route.Filter) (names route.IdentityHeaders) {
	for i := range filters {
		if service := filters[i].ForwardAuth; service != nil {
			names = append(names, service.Headers...)
		}
	}
	return slices.DeleteFunc(names, func(name string) bool {
		return strings.EqualFold(name, "Authorization") || strings.EqualFold(name, "Cookie")
	})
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
