package config

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/config/settings"
)

// rawLabelTable is the table [labels] of a balancer.
type rawLabelTable struct {
	table
	Allow            list    `toml:"allow" max:"100"`
	SpeakFor         list    `toml:"speak_for" max:"100"`
	ExposedByDefault boolean `toml:"exposed_by_default" default:"true"`
	ForwardAuth      list    `toml:"forward_auth" max:"64"`
	Verify           boolean `toml:"verify" default:"true"`
}

// labels checks [labels], and the keys of frontends that take routes from labels.
func (c *checker) labels(raw *rawConfig) settings.Labels {
	used := false
	for i, r := range raw.Frontend {
		f := &c.cfg.Frontends[i]
		if f.Labels = c.frontendLabels(r, f); f.Labels != nil {
			f.LabelSecrets, used = secretsFor("tandem sticky cookies", c.cfg.Cluster.BalancerKeys), true
		}
	}
	r := &raw.Labels
	if r.Key != (position{}) && !used && !c.partial {
		c.warn(r.Key, "[labels] has no effect, since no frontend takes routes from labels", `add label_hosts = ["*.example.com"] to a frontend`)
	}
	l := settings.Labels{Allow: c.networks(r.Allow), SpeakFor: c.networks(r.SpeakFor), ExposedByDefault: r.ExposedByDefault.V}
	for _, t := range r.ForwardAuth.V {
		host, pool, _ := strings.Cut(t.V, "=")
		i := slices.IndexFunc(c.cfg.Pools, func(p Pool) bool { return p.Name == pool && pool != settings.StatsPool })
		switch {
		case !isHost(host) || pool == "":
			c.add(t.At, fmt.Sprintf("%q is not a host and a pool", t.V), `for the address http://authelia:9091/api/verify write "authelia=signin"`)
		case i < 0 && !c.partial:
			c.add(t.At, fmt.Sprintf("there is no pool %q", pool), fmt.Sprintf("add [pool.%s]", pool))
		case l.ForwardAuth == nil:
			l.ForwardAuth = map[string]string{strings.ToLower(host): pool}
		default:
			l.ForwardAuth[strings.ToLower(host)] = pool
		}
	}
	if !used {
		return settings.Labels{}
	}
	var defaults rawPool
	c.fill(&defaults, newTable(position{}), "pool")
	l.Pool = c.pool("labels", &defaults).Pool
	l.Pool.TLS = &settings.PoolTLS{MinVersion: tls.VersionTLS12, Verify: r.Verify.V}
	return l
}

// frontendLabels checks label_hosts and entrypoints; nil if the frontend takes no routes from labels.
func (c *checker) frontendLabels(raw *rawFrontend, f *settings.Frontend) *settings.FrontendLabels {
	if len(raw.LabelHosts.V) == 0 {
		if len(raw.LabelMiddlewares.V) > 0 && !raw.LabelHosts.Bad {
			c.warn(raw.LabelMiddlewares.At, "label_middlewares has no effect without label_hosts", `add label_hosts = ["*.example.com"]`)
		}
		if len(raw.Entrypoints.V) > 0 && !raw.LabelHosts.Bad {
			c.warn(raw.Entrypoints.At, "entrypoints has no effect without label_hosts", `add label_hosts = ["*.example.com"]`)
		}
		return nil
	}
	l := &settings.FrontendLabels{Entrypoints: words(raw.Entrypoints), Middlewares: words(raw.LabelMiddlewares), MaxBody: f.Limits.Body, FreeHeaders: maxHeaders - len(f.ResponseHeaders) - 1} // one is for Alt-Svc
	for _, t := range raw.LabelHosts.V {
		host := strings.ToLower(strings.TrimSuffix(t.V, "."))
		if host != "*" && !isHost(strings.TrimPrefix(host, "*.")) {
			c.add(t.At, fmt.Sprintf("%q is not a host", t.V), `write "app.example.com", "*.example.com" for all names with one more label, or "*" for all`)
		}
		l.Hosts = append(l.Hosts, host)
	}
	if len(l.Entrypoints) == 0 {
		l.Entrypoints = map[bool][]string{false: {"web", "http"}, true: {"websecure", "https"}}[f.TLS != nil]
	}
	switch n := len(f.Rules); {
	case f.Mode != "http":
		c.add(raw.LabelHosts.At, fmt.Sprintf("labels route only HTTP, but the mode is %q", f.Mode), "leave label_hosts out")
	case f.RawPaths:
		c.add(raw.LabelHosts.At, "with raw_paths, another spelling of a path would bypass the middlewares of its router", "leave raw_paths out, or give the containers a frontend of their own")
	case raw.Redirect.V == "https":
		c.add(raw.LabelHosts.At, "every request is redirected, so no route from labels ever applies", "leave label_hosts to the frontend with TLS")
	case f.Pool == settings.StatsPool || f.Pool == settings.MetricsPool:
		c.add(raw.LabelHosts.At, fmt.Sprintf("the pool %q gets every request, so no route from labels ever applies", f.Pool), "name that pool in a rule")
	case n > 0 && matchesAll(&f.Rules[n-1]):
		c.add(raw.Rule[n-1].Key, fmt.Sprintf("rule %s matches every request, so no route from labels ever applies", f.Rules[n-1].Name),
			"add not_host with the names of label_hosts, or use the frontend's pool, which comes after the labels")
	}
	if f.TLS != nil {
		l.Certified = slices.Concat(f.TLS.Names, certifiedNames(f.TLS.Certificates))
		l.Orders = slices.ContainsFunc(l.Hosts, func(host string) bool { return !settings.CoversHost(l.Certified, host) })
	}
	return l
}

// certifiedNames returns the host names of certificates.
func certifiedNames(certs []settings.Certificate) (names []string) {
	for _, c := range certs {
		if block, _ := pem.Decode(c.Chain); block != nil {
			if leaf, err := x509.ParseCertificate(block.Bytes); err == nil {
				names = append(names, leaf.DNSNames...)
			}
		}
	}
	return names
}
