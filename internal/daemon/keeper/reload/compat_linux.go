package reload

import (
	"slices"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/sys/certchain"
	"github.com/tandem-lb/tandem/internal/sys/logformat"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// features lists the keys that an adopted proxy of an older release would ignore.
var features = []struct {
	name ipc.Feature
	keys string // for the operator
	used func(*config.Config) bool
}{
	{ipc.FeatureFilters, "filters, negated conditions and split", usesFilters},
	{ipc.FeatureFormats, "some keys of this file", usesFormats},
	{ipc.FeatureForwarded, "a pool or rules beside redirect, and filters that change X-Forwarded-* or Forwarded", usesForwarded},
	{ipc.FeatureResponseConditions, "conditions on the response", anyFilter((*route.Filter).ReadsResponse)},
	{ipc.FeatureCORS, "the keys of CORS", anyFilter((*route.Filter).HasCORS)},
	{ipc.FeatureIdentity, "client_certificate_hosts, and conditions and placeholders for certificates and users", usesIdentity},
	{ipc.FeatureKeyRates, "key_rate", anyFilter(func(f *route.Filter) bool { return f.KeyRate != nil })},
	{ipc.FeatureCookieValues, "cookie= of a backend", anyPool(func(p config.Pool) bool {
		return slices.ContainsFunc(p.Members.Backends, func(b settings.StaticBackend) bool { return b.Cookie != "" })
	})},
	{ipc.FeatureDNSCheck, "dns in a check", anyPool(func(p config.Pool) bool { return p.Check.Record != "" })},
	{ipc.FeatureHashFallback, "hash_fallback", anyPool(func(p config.Pool) bool { return p.Hash.RandomFallback })},
	{ipc.FeatureRevocation, "revocation lists in client_ca_file", func(c *config.Config) bool {
		return slices.ContainsFunc(c.Frontends, func(f settings.Frontend) bool { return f.TLS != nil && certchain.HasCRL(f.TLS.ClientCAs) })
	}},
	{ipc.FeatureALPN, "alpn", func(c *config.Config) bool {
		return slices.ContainsFunc(c.Frontends, func(f settings.Frontend) bool { return f.TLS != nil && len(f.TLS.ALPN) > 0 })
	}},
	{ipc.FeatureClientTimeout, "client_timeout in a filter", anyFilter(func(f *route.Filter) bool { return f.ClientTimeout != 0 })},
	{ipc.FeatureAnyName, "verify_name", anyPool(func(p config.Pool) bool {
		return p.TLS != nil && p.TLS.AnyName || p.Check.TLS != nil && p.Check.TLS.AnyName
	})},
	{ipc.FeatureSignInConditions, "conditions on what a sign-in service says", usesSignInConditions},
	{ipc.FeatureForgeryGuards, "refusals of clients that send one of the forward_auth_headers", usesForgeryGuards},
	{ipc.FeatureLongLists, "files of networks", (*config.Config).HasNetworkFiles},
	{ipc.FeatureDenyForPresence, "refusals of users who have one of the forward_auth_headers", deniesForPresence},
	{ipc.FeatureConnectFrom, "connect_from", func(c *config.Config) bool {
		return slices.ContainsFunc(c.Frontends, func(f settings.Frontend) bool { return len(f.Sources.ConnectFrom) > 0 })
	}},
	{ipc.FeatureHeaderPatterns, "expressions for the headers to remove", anyFilter(func(f *route.Filter) bool {
		return len(f.RemoveRequestRegex)+len(f.RemoveResponseRegex) > 0
	})},
	{ipc.FeatureSlashedNames, "the placeholders ssl_c_s_dn and ssl_c_i_dn", usesSlashedNames},
	{ipc.FeaturePoolCiphers, "ciphers of a pool", anyPool(func(p config.Pool) bool {
		return p.TLS != nil && len(p.TLS.CipherSuites) > 0
	})},
}

// featuresOf returns the features that a configuration uses.
func featuresOf(c *config.Config) (used []ipc.Feature) {
	for _, f := range features {
		if f.used(c) {
			used = append(used, f.name)
		}
	}
	return used
}

// ignoredBy names the keys that the proxy which sent m would ignore; "": there are none.
func (l *Loaded) ignoredBy(m *ipc.Prepared) string {
	for _, f := range features {
		if slices.Contains(l.Features, f.name) && !m.Supports(f.name) {
			return f.keys
		}
	}
	return ""
}

// anyFilter returns a function that reports whether uses is true of a filter of any frontend.
func anyFilter(uses func(*route.Filter) bool) func(*config.Config) bool {
	return func(c *config.Config) bool {
		return slices.ContainsFunc(c.Frontends, func(f settings.Frontend) bool {
			return slices.ContainsFunc(f.Filters, func(f route.Filter) bool { return uses(&f) })
		})
	}
}

// anyPool returns a function that reports whether uses is true of any pool.
func anyPool(uses func(config.Pool) bool) func(*config.Config) bool {
	return func(c *config.Config) bool { return slices.ContainsFunc(c.Pools, uses) }
}

// usesForwarded reports whether a frontend that redirects also serves, or a filter changes the headers about the client.
func usesForwarded(c *config.Config) bool {
	return slices.ContainsFunc(c.Frontends, func(f settings.Frontend) bool {
		return f.RedirectHTTPS != 0 && (f.Pool != "" || len(f.Rules)+len(f.Filters) > 0) ||
			slices.ContainsFunc(f.Filters, func(f route.Filter) bool { return f.ChangesForwarded() })
	})
}

// usesFilters reports whether a frontend has filters, or rules that negate or split.
func usesFilters(c *config.Config) bool {
	rule := func(r route.Rule) bool { return r.Negates() || len(r.Split) > 0 }
	return slices.ContainsFunc(c.Frontends, func(f settings.Frontend) bool { return len(f.Filters) > 0 || slices.ContainsFunc(f.Rules, rule) })
}

// usesIdentity reports whether a frontend uses the client's certificate or user.
func usesIdentity(c *config.Config) bool {
	filter := func(f route.Filter) bool { return f.UsesCertificate() || f.UsesUser() }
	return slices.ContainsFunc(c.Frontends, func(f settings.Frontend) bool {
		line, _ := logformat.Parse(f.LogLine, logformat.InLog)
		return f.TLS != nil && len(f.TLS.ClientCertHosts) > 0 || line.HasIdentity() || slices.ContainsFunc(f.Filters, filter) ||
			slices.ContainsFunc(f.Rules, func(r route.Rule) bool { return r.ReadsCertificate() })
	})
}

// usesSlashedNames reports whether a header or the log shows a name of a certificate as HAProxy writes it.
func usesSlashedNames(c *config.Config) bool {
	shows := func(text string) bool {
		format, _ := logformat.Parse(text, logformat.Anywhere)
		return format.Has(logformat.SlashedSubject, logformat.SlashedIssuer, logformat.CommonName)
	}
	inHeader := anyFilter(func(f *route.Filter) bool {
		return slices.ContainsFunc(slices.Concat(f.FormatRequest, f.FormatResponse), func(h [2]string) bool { return shows(h[1]) })
	})
	return inHeader(c) || slices.ContainsFunc(c.Frontends, func(f settings.Frontend) bool { return shows(f.LogLine) })
}

// usesFormats reports whether the configuration has keys that came with formats.
func usesFormats(c *config.Config) bool {
	filter := func(f route.Filter) bool {
		return len(f.Pools)+len(f.RequireBackends)+len(f.FormatRequest)+len(f.FormatResponse) > 0
	}
	frontend := func(f settings.Frontend) bool {
		return f.LogLine+f.TrustedHeader+f.PlainPool != "" || slices.ContainsFunc(f.Filters, filter)
	}
	pool := func(p config.Pool) bool {
		return len(p.ErrorPages) > 0 || p.Check.FastInterval+p.Check.DownInterval > 0
	}
	return len(c.Syslog) > 0 || slices.ContainsFunc(c.Frontends, frontend) || slices.ContainsFunc(c.Pools, pool)
}

// usesSignInConditions reports whether a filter depends on a header or a user that a sign-in service names.
func usesSignInConditions(c *config.Config) bool {
	return slices.ContainsFunc(c.Frontends, func(f settings.Frontend) bool {
		names := route.SignInHeadersOf(f.Filters)
		return slices.ContainsFunc(f.Filters, func(f route.Filter) bool {
			return names.ReadBy(&f.Rule) != "" || f.ReadsUser() && names.UserHeader() != ""
		})
	})
}

// usesForgeryGuards reports whether a rule or filter refuses clients for sending a header of a sign-in service. A proxy of
// version 1.2 would refuse all users.
func usesForgeryGuards(c *config.Config) bool {
	return slices.ContainsFunc(c.Frontends, func(f settings.Frontend) bool {
		names := route.SignInHeadersOf(f.Filters)
		return slices.ContainsFunc(f.Rules, func(r route.Rule) bool { return names.IsGuardRule(&r) }) ||
			slices.ContainsFunc(f.Filters, func(f route.Filter) bool { return names.IsGuardFilter(&f) })
	})
}

// deniesForPresence reports whether a filter refuses users whom a proxy of version 1.3 may admit.
func deniesForPresence(c *config.Config) bool {
	return slices.ContainsFunc(c.Frontends, func(f settings.Frontend) bool {
		names, siteWide := route.SignInHeadersOf(f.Filters), route.SiteWideHeadersOf(f.Filters)
		return slices.ContainsFunc(f.Filters, func(f route.Filter) bool {
			return names.DeniesForPresence(&f) && !siteWide.IsGuardFilter(&f)
		})
	})
}
