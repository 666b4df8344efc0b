package ipc

import "slices"

// Feature names keys of the configuration that a proxy of an older release would ignore. A keeper may have adopted such
// a proxy, and then refuses a reload that needs a feature which the proxy does not report.
type Feature string

// The features. A new one also needs a place in [ProxyPrepared], and a row in the table of package keeper/reload.
const (
	FeatureFilters            Feature = "filters" // since release 1.0
	FeatureForwarded          Feature = "forwarded"
	FeatureFormats            Feature = "formats" // since release 1.0
	FeatureResponseConditions Feature = "response_conditions"
	FeatureCORS               Feature = "cors"
	FeatureClientTimeout      Feature = "client_timeout"
	FeatureAnyName            Feature = "any_name"
	FeatureSignInConditions   Feature = "sign_in_conditions"
	FeatureIdentity           Feature = "identity"
	FeatureRevocation         Feature = "revocation"
	FeatureKeyRates           Feature = "key_rates"
	FeatureCookieValues       Feature = "cookie_values"
	FeatureHashFallback       Feature = "hash_fallback"
	FeatureALPN               Feature = "alpn"
	FeatureDNSCheck           Feature = "dns_check"
	FeatureForgeryGuards      Feature = "forgery_guards"
	FeatureLongLists          Feature = "long_lists"
	FeatureDenyForPresence    Feature = "deny_for_presence"
	FeatureConnectFrom        Feature = "connect_from"
	FeatureHeaderPatterns     Feature = "header_patterns"
	FeatureSlashedNames       Feature = "slashed_names"
	FeaturePoolCiphers        Feature = "pool_ciphers"
)

// ProxyPrepared returns the response of this release's proxy to a [Prepare]. A keeper of release 1.0 reads no list of
// features, but a flag for each of its two.
func ProxyPrepared(id uint64) *Prepared {
	features := []Feature{
		FeatureFilters,
		FeatureFormats,
		FeatureForwarded,
		FeatureResponseConditions,
		FeatureCORS,
		FeatureClientTimeout,
		FeatureAnyName,
		FeatureSignInConditions,
		FeatureIdentity,
		FeatureRevocation,
		FeatureKeyRates,
		FeatureCookieValues,
		FeatureHashFallback,
		FeatureALPN,
		FeatureDNSCheck,
		FeatureForgeryGuards,
		FeatureLongLists,
		FeatureDenyForPresence,
		FeatureConnectFrom,
		FeatureHeaderPatterns,
		FeatureSlashedNames,
		FeaturePoolCiphers,
	}
	return &Prepared{ID: id, Features: features, KnowsFilters: true, KnowsFormats: true}
}

// Supports says whether the proxy that sent m has a feature. A proxy of release 1.0 sends only the flags, and an earlier
// one sends nothing.
func (m *Prepared) Supports(f Feature) bool {
	return slices.Contains(m.Features, f) || f == FeatureFilters && m.KnowsFilters || f == FeatureFormats && m.KnowsFormats
}
