package settings

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/lbcore/route"
)

// LabelSuffix ends the names of the pools, rules, filters and lists of users that come from labels.
const LabelSuffix = "@docker"

// MaxLabelNames bounds the certificates that are ordered for labels, with those that are no longer used and have not
// expired.
const MaxLabelNames = 200

// Labels says which containers' labels count, and how their services are used. Only control needs it.
type Labels struct {
	Allow            []netip.Prefix    `json:"allow,omitempty"`     // networks of agents; none: any
	SpeakFor         []netip.Prefix    `json:"speak_for,omitempty"` // as in Members
	ExposedByDefault bool              `json:"exposed_by_default"`
	ForwardAuth      map[string]string `json:"forward_auth,omitempty"` // pools, by the host in a sign-in service's address
	Pool             Pool              `json:"pool,omitzero"`          // the settings of each service; TLS is for those that ask for it
}

// FrontendLabels says which routes a frontend takes from labels.
type FrontendLabels struct {
	Hosts       []string `json:"hosts"` // in lower case: exact, "*.example.com" for one label, or "*" for all
	Entrypoints []string `json:"entrypoints"`
	Middlewares []string `json:"middlewares,omitempty"` // come before those of each router
	Orders      bool     `json:"orders,omitempty"`      // some of Hosts need certificates
	Certified   []string `json:"certified,omitempty"`   // names of the frontend's own certificates
	MaxBody     int64    `json:"max_body,omitempty"`    // the frontend's
	FreeHeaders int      `json:"free_headers"`          // how many headers of a response a rule can change beside the frontend's
}

// CoversHost reports whether one of the patterns includes a host, or a pattern.
func CoversHost(patterns []string, host string) bool {
	label, domain, _ := strings.Cut(host, ".")
	return slices.ContainsFunc(patterns, func(p string) bool {
		return p == "*" || strings.EqualFold(p, host) || label != "" && strings.EqualFold(p, "*."+domain)
	})
}

// MayOrder reports whether a certificate is ordered for a host that labels name. l may be nil.
func (l *FrontendLabels) MayOrder(host string) bool {
	if l == nil || !l.Orders || !CoversHost(l.Hosts, host) || CoversHost(l.Certified, host) {
		return false
	}
	labels := strings.Split(host, ".")
	last := labels[len(labels)-1]
	return len(labels) > 1 && len(host) <= 253 && last != "localhost" && strings.Trim(last, "0123456789") != "" &&
		!slices.ContainsFunc(labels, func(s string) bool { return s == "" || strings.Trim(s, "abcdefghijklmnopqrstuvwxyz0123456789-") != "" })
}

// Labelled is what the labels of all containers add to the configuration.
type Labelled struct {
	Pools     []Pool                 `json:"pools,omitempty"`     // without secrets
	Frontends map[string]LabelRoutes `json:"frontends,omitempty"` // by name
}

// LabelRoutes is what they add to one frontend.
type LabelRoutes struct {
	Rules   []route.Rule   `json:"rules,omitempty"`   // in order
	Filters []route.Filter `json:"filters,omitempty"` // attached to rules
	Auth    []Auth         `json:"auth,omitempty"`
	Names   []string       `json:"names,omitempty"` // whose certificates are ordered, sorted
}

// behind returns the frontend's own rules, and then those from labels. A rule between them sends the requests for all
// other hosts where they would go without labels.
func (l *FrontendLabels) behind(own, labelled []route.Rule) []route.Rule {
	fence := []route.Rule{{Name: "@no-label"}}
	if slices.Contains(l.Hosts, "*") {
		return slices.Concat(own, labelled, fence) // a frontend without pool needs a rule to respond with 404
	}
	fence[0].NotHosts = l.Hosts
	return slices.Concat(own, fence, labelled)
}

// WithLabels returns the frontend with the routes from labels, if it takes any.
func (f Frontend) WithLabels(r LabelRoutes) Frontend {
	if f.Labels == nil {
		return f
	}
	f.Rules, f.Filters, f.Auth = f.Labels.behind(f.Rules, r.Rules), slices.Concat(f.Filters, r.Filters), slices.Concat(f.Auth, r.Auth)
	if f.TLS != nil {
		t := *f.TLS
		t.Names = slices.Concat(t.Names, slices.DeleteFunc(slices.Clone(r.Names), func(name string) bool { return !f.Labels.MayOrder(name) }))
		f.TLS = &t
	}
	return f
}

// WithLabels does the same for the API.
func (f Routes) WithLabels(r LabelRoutes) Routes {
	if f.Labels != nil {
		f.Rules, f.Filters = f.Labels.behind(f.Rules, r.Rules), slices.Concat(f.Filters, r.Filters)
	}
	return f
}
