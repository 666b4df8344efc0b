package control

import (
	"strings"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/discovery"
	"github.com/tandem-lb/tandem/internal/discovery/consul"
	"github.com/tandem-lb/tandem/internal/discovery/dns"
)

// sources registers all sources of backends, by the prefix of their names.
func sources(catalog *consul.Catalog) map[string]discovery.Source {
	catalog.LookupHost = dns.Resolver{}.LookupHost
	return map[string]discovery.Source{
		"":                    dns.Resolver{},
		settings.ConsulPrefix: catalog,
	}
}

// certifiedName returns the name that the certificate of a backend with that Host may have; "" if there is none. For SRV
// records it is the domain of the service: their targets come from DNS, and prove nothing (RFC 9525).
func certifiedName(host string) string {
	if strings.HasPrefix(host, settings.ConsulPrefix) {
		return ""
	}
	if labels := strings.SplitN(host, ".", 3); strings.HasPrefix(host, "_") {
		host = labels[len(labels)-1]
	}
	return strings.TrimSuffix(host, ".")
}
