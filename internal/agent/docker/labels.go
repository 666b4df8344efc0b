package docker

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
)

// Prefixes of labels that say where an app belongs.
const (
	OwnLabels     = "tandem."
	TraefikLabels = "traefik.http."
)

// Translate converts Traefik's labels into Tandem's, and drops all other labels. Existing labels of Tandem's take
// precedence. The result is empty if Traefik is told to ignore the container.
func Translate(c Container) map[string]string {
	out := map[string]string{}
	for label, value := range c.Labels {
		if label = strings.ToLower(label); strings.HasPrefix(label, OwnLabels) {
			out[label] = value
		}
	}
	traefik := map[string]string{} // such as "services.NAME.loadbalancer.server.port"
	enabled := "true"
	for label, value := range c.Labels {
		if strings.EqualFold(label, "traefik.enable") {
			enabled = strings.ToLower(strings.TrimSpace(value))
		}
		if parts := strings.SplitN(label, ".", 5); len(parts) == 5 && strings.EqualFold(parts[0]+"."+parts[1]+".", TraefikLabels) {
			traefik[strings.ToLower(parts[2])+"."+parts[3]+"."+strings.ToLower(parts[4])] = strings.TrimSpace(value)
		}
	}
	if len(traefik) == 0 || enabled != "true" {
		return out
	}
	service, router := named(traefik, "services."), named(traefik, "routers.")
	add := func(label, value string) {
		if _, ok := out[label]; !ok && value != "" {
			out[label] = value
		}
	}
	server := "services." + service + ".loadbalancer."
	add("tandem.pool", cmp.Or(traefik["routers."+router+".service"], service, router, c.Labels["com.docker.compose.service"], c.Name))
	add("tandem.port", traefik[server+"server.port"])
	if _, own := out["tandem.port"]; !own && len(c.Exposed) > 0 {
		out["tandem.port"] = fmt.Sprint(c.Exposed[0]) // like Traefik
	}
	if !slices.ContainsFunc(slices.Collect(maps.Keys(out)), func(l string) bool { return strings.HasPrefix(l, "tandem.check") }) {
		add("tandem.check.http", traefik[server+"healthcheck.path"])
		add("tandem.check.interval", traefik[server+"healthcheck.interval"])
		add("tandem.check.timeout", traefik[server+"healthcheck.timeout"])
		if traefik[server+"server.scheme"] == "https" {
			out["tandem.check.tls"], out["tandem.check.verify"] = "true", "false"
		}
	}
	return out
}

// named returns the alphabetically first name in labels below prefix.
func named(labels map[string]string, prefix string) string {
	for _, label := range slices.Sorted(maps.Keys(labels)) {
		if rest, ok := strings.CutPrefix(label, prefix); ok {
			name, _, _ := strings.Cut(rest, ".")
			return name
		}
	}
	return ""
}

// Place returns the address at which others reach a port of the container. If network is not empty, it is an address on
// that network. self is the address of this host, or of the container that this process runs in, as others know it. The
// error says what to do.
func Place(c Container, port uint16, network string, self netip.Addr) (netip.AddrPort, error) {
	own := func(choose func(Network) bool) netip.AddrPort {
		i := slices.IndexFunc(c.Networks, choose)
		if i < 0 {
			return netip.AddrPort{}
		}
		return netip.AddrPortFrom(c.Networks[i].Subnet.Addr(), port)
	}
	sameFamily := func(n Network) bool { return n.Subnet.Addr().Is4() == self.Is4() }
	if network != "" {
		is := func(n Network) bool {
			return n.Name == network || strings.HasSuffix(n.Name, "_"+network) // Compose adds the project's name in front
		}
		at := own(func(n Network) bool { return is(n) && sameFamily(n) })
		if !at.IsValid() {
			at = own(is)
		}
		if !at.IsValid() {
			return at, fmt.Errorf("it is not on the network %s", network)
		}
		return at, nil
	}
	if c.HostNetwork {
		return netip.AddrPortFrom(self, port), nil
	}
	if at := own(func(n Network) bool { return n.Subnet.Contains(self) }); at.IsValid() {
		return at, nil
	}
	for _, p := range c.Published {
		switch ip := p.Host.Addr(); {
		case p.Port != port || ip.IsLoopback():
		case ip.IsUnspecified() && ip.Is4() == self.Is4(), ip == self:
			return netip.AddrPortFrom(self, p.Host.Port()), nil
		case !ip.IsUnspecified():
			return p.Host, nil
		}
	}
	return netip.AddrPort{}, fmt.Errorf("port %d of it is not published, and it is on no network with %v; publish the port, or name the network (tandem.network)", port, self)
}

// Route is a Traefik router's rule in the form of a frontend's rule. One of the hosts and one of the path prefixes must
// match. An empty list matches everything.
type Route struct {
	Pool   string
	Hosts  []string
	Prefix []string
	length int // length of the original rule: Traefik tries longer ones first
}

// Routes returns the routes in Traefik's labels, in Traefik's order and without duplicates. The error names the rules
// that use more than Host and PathPrefix.
func Routes(containers []Container) ([]Route, error) {
	var (
		all  []Route
		errs []error
	)
	seen := map[string]bool{}
	for _, c := range containers {
		pool := Translate(c)["tandem.pool"]
		for _, label := range slices.Sorted(maps.Keys(c.Labels)) {
			parts := strings.Split(label, ".")
			if len(parts) != 5 || !strings.EqualFold(parts[0]+parts[1]+parts[2]+parts[4], "traefikhttproutersrule") {
				continue
			}
			rule := c.Labels[label]
			if key := pool + " " + rule; pool == "" || seen[key] {
				continue
			} else {
				seen[key] = true
			}
			routes, err := parseRule(rule)
			if err != nil {
				errs = append(errs, fmt.Errorf("the rule of the router %s, %s: %w", parts[3], rule, err))
			}
			for _, r := range routes {
				r.Pool, r.length = pool, len(rule)
				all = append(all, r)
			}
		}
	}
	slices.SortStableFunc(all, func(a, b Route) int { return cmp.Compare(b.length, a.length) })
	return all, errors.Join(errs...)
}

// TOML returns the route as a part of a balancer's file, below its frontend.
func (r Route) TOML() string {
	var b strings.Builder
	b.WriteString("[[frontend.rule]]\n")
	for _, key := range []struct {
		name   string
		values []string
	}{{"host", r.Hosts}, {"path_prefix", r.Prefix}} {
		if len(key.values) > 0 {
			fmt.Fprintf(&b, "%s = [\"%s\"]\n", key.name, strings.Join(key.values, `", "`))
		}
	}
	fmt.Fprintf(&b, "pool = %q\n", r.Pool)
	return b.String()
}

var errRule = errors.New("only Host, PathPrefix, &&, || and brackets are understood")

// maxRoutes limits the routes from one rule, since && between several || multiplies them.
const maxRoutes = 100

// parseRule parses a rule such as "Host(`a`) && (PathPrefix(`/x`) || PathPrefix(`/y`))" into alternatives.
func parseRule(rule string) ([]Route, error) {
	p := &ruleParser{rest: rule}
	routes, ok := p.either(0)
	if !ok || strings.TrimSpace(p.rest) != "" {
		return nil, errRule
	}
	var merged []Route // alternatives with the same paths become one with several hosts
	for _, r := range routes {
		i := slices.IndexFunc(merged, func(m Route) bool { return slices.Equal(m.Prefix, r.Prefix) && len(m.Hosts) > 0 && len(r.Hosts) > 0 })
		if i < 0 {
			merged = append(merged, r)
			continue
		}
		merged[i].Hosts = append(merged[i].Hosts, r.Hosts...)
	}
	return merged, nil
}

type ruleParser struct{ rest string }

// take consumes token if it comes next.
func (p *ruleParser) take(token string) bool {
	rest, ok := strings.CutPrefix(strings.TrimSpace(p.rest), token)
	if ok {
		p.rest = rest
	}
	return ok
}

func (p *ruleParser) either(depth int) ([]Route, bool) {
	all, ok := p.both(depth)
	for ok && p.take("||") {
		var more []Route
		more, ok = p.both(depth)
		all = append(all, more...)
	}
	return all, ok && len(all) <= maxRoutes
}

func (p *ruleParser) both(depth int) ([]Route, bool) {
	all, ok := p.one(depth)
	for ok && p.take("&&") {
		more, good := p.one(depth)
		var product []Route
		for _, a := range all {
			for _, b := range more {
				if len(a.Hosts) > 0 && len(b.Hosts) > 0 || len(a.Prefix) > 0 && len(b.Prefix) > 0 {
					return nil, false // no request has both hosts
				}
				product = append(product, Route{Hosts: append(slices.Clone(a.Hosts), b.Hosts...), Prefix: append(slices.Clone(a.Prefix), b.Prefix...)})
			}
		}
		all, ok = product, good && len(product) <= maxRoutes
	}
	return all, ok
}

func (p *ruleParser) one(depth int) ([]Route, bool) {
	if p.take("(") {
		if depth > 10 {
			return nil, false
		}
		all, ok := p.either(depth + 1)
		return all, ok && p.take(")")
	}
	host := p.take("Host(")
	if !host && !p.take("PathPrefix(") {
		return nil, false
	}
	var values []string
	for {
		if len(strings.TrimSpace(p.rest)) == 0 {
			return nil, false
		}
		quote := strings.TrimSpace(p.rest)[:1]
		if quote != "`" && quote != `"` || !p.take(quote) {
			return nil, false
		}
		value, rest, ok := strings.Cut(p.rest, quote)
		if !ok || value == "" || strings.ContainsAny(value, "\"\\\n{") {
			return nil, false
		}
		values, p.rest = append(values, value), rest
		if p.take(")") {
			break
		}
		if !p.take(",") {
			return nil, false
		}
	}
	if host {
		return []Route{{Hosts: values}}, true
	}
	return []Route{{Prefix: values}}, true
}
