package traefik

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// Definition is a [Document] whose labels have been read. It is immutable.
type Definition struct {
	Document
	Disabled bool   // by traefik.enable
	Network  string // traefik.docker.network

	enabled     bool // traefik.enable says so
	routers     map[string]*router
	services    map[string]*service
	middlewares map[string]*middleware
	ignored     []string // labels without effect, each with the reason
	unreadable  string   // why the labels as a whole cannot be trusted; empty: they can
}

// options are the labels of one router, service or middleware. Keys are what follows its name, in lower case.
type options struct {
	values map[string]string
	labels map[string]string // the whole label of each key, as written
	unread map[string]bool
}

func newOptions() *options {
	return &options{map[string]string{}, map[string]string{}, map[string]bool{}}
}

// take returns a value, and marks its label as understood.
func (o *options) take(key string) string {
	delete(o.unread, key)
	return o.values[key]
}

func (o *options) list(key string) []string { return split(o.take(key)) }

func split(list string) (items []string) {
	for item := range strings.SplitSeq(list, ",") {
		if item = strings.TrimSpace(item); item != "" {
			items = append(items, item)
		}
	}
	return items
}

// flag reads a boolean. One that cannot be read stays unread.
func (o *options) flag(key string) bool {
	on, err := strconv.ParseBool(o.values[key])
	if err == nil {
		o.take(key)
	}
	return on
}

// number reads an integer. One that cannot be read stays unread.
func (o *options) number(key string, otherwise int64) int64 {
	n, err := strconv.ParseInt(o.values[key], 10, 64)
	if err != nil {
		return otherwise
	}
	o.take(key)
	return n
}

// below returns the unread keys that are one of the given ones, or lie below it. Without keys it returns all.
func (o *options) below(keys ...string) (found []string) {
	for _, key := range slices.Sorted(maps.Keys(o.unread)) {
		if len(keys) == 0 || slices.ContainsFunc(keys, func(k string) bool { return key == k || strings.HasPrefix(key, k+".") || strings.HasPrefix(key, k+"[") }) {
			found = append(found, key)
		}
	}
	return found
}

// ignore names the unread labels at or below the keys as having no effect.
func (d *Definition) ignore(o *options, why string, keys ...string) {
	for _, key := range o.below(keys...) {
		o.take(key)
		d.ignoreLabel(o.labels[key], why)
	}
}

func (d *Definition) ignoreLabel(label, why string) {
	d.ignored = append(d.ignored, fmt.Sprintf("the label %s is ignored: %s", label, why))
}

// Ignored names each label that has no effect, or not its whole effect, with the reason. It shows no values, since
// they may be secret.
func (d *Definition) Ignored() []string { return d.ignored }

// Speaks reports whether the labels define a router, a service or a middleware for HTTP, or try to.
func (d *Definition) Speaks() bool {
	return !d.Disabled && (len(d.routers)+len(d.middlewares) > 0 || d.unreadable != "" || slices.ContainsFunc(d.Services(), func(s Service) bool { return !s.Default }))
}

// Parse reads the labels of a document.
func Parse(doc Document) *Definition {
	d := &Definition{Document: doc, routers: map[string]*router{}, services: map[string]*service{}, middlewares: map[string]*middleware{}}
	groups := map[string]map[string]*options{"routers": {}, "services": {}, "middlewares": {}}
	for _, label := range slices.Sorted(maps.Keys(doc.Labels)) {
		d.sort(label, strings.TrimSpace(doc.Labels[label]), groups)
	}
	for name, o := range sorted(groups["services"]) {
		d.services[name] = d.service(name, o)
	}
	if name := Normalize(doc.Name); len(d.services) == 0 && isName(name) {
		d.services[name] = &service{Name: name, Default: true}
	}
	for name, o := range sorted(groups["middlewares"]) {
		d.middlewares[name] = d.middleware(name, o)
	}
	for name, o := range sorted(groups["routers"]) {
		d.routers[name] = d.router(name, o)
	}
	return d
}

// sort files a label under its router, service or middleware.
func (d *Definition) sort(label, value string, groups map[string]map[string]*options) {
	lower, parts := strings.ToLower(label), strings.SplitN(label, ".", 5)
	switch {
	case lower == Prefix+"enable":
		d.enabled, _ = strconv.ParseBool(strings.ToLower(value))
		d.Disabled = d.Disabled || !d.enabled
	case lower == Prefix+"docker.network":
		d.Network = value
	case strings.HasPrefix(lower, Prefix+"tcp."), strings.HasPrefix(lower, Prefix+"udp."):
		d.ignoreLabel(label, "only HTTP is routed by labels; TCP and UDP need a frontend and tandem.pool")
	case strings.HasPrefix(lower, Prefix+"frontend."), strings.HasPrefix(lower, Prefix+"backend"), lower == Prefix+"port":
		d.ignoreLabel(label, "it is for Traefik 1")
	case !strings.HasPrefix(lower, Prefix+"http."):
		d.ignoreLabel(label, "Tandem has nothing like it")
	case len(parts) < 5 || groups[strings.ToLower(parts[2])] == nil || !isName(parts[3]):
		d.unreadable = cmp.Or(d.unreadable, fmt.Sprintf("the label %s is unknown, and may be meant to protect it", label))
	default:
		group, key := groups[strings.ToLower(parts[2])], strings.ToLower(parts[4])
		name := parts[3]
		for known := range group { // Traefik joins the spellings of a name under the first
			if strings.EqualFold(known, name) {
				name = known
			}
		}
		if group[name] == nil {
			group[name] = newOptions()
		}
		o := group[name]
		if old, twice := o.values[key]; twice && old != value {
			d.unreadable = cmp.Or(d.unreadable, fmt.Sprintf("the labels %s and %s contradict each other", o.labels[key], label))
		}
		o.values[key], o.labels[key], o.unread[key] = value, label, true
	}
}

// sorted yields a map in the order of its keys.
func sorted[V any](m map[string]V) func(func(string, V) bool) {
	return func(yield func(string, V) bool) {
		for _, key := range slices.Sorted(maps.Keys(m)) {
			if !yield(key, m[key]) {
				return
			}
		}
	}
}

// router says which requests go to a service.
type router struct {
	name        string
	rule        string
	matches     []match // alternatives; with a problem they may fit more than the rule
	priority    int64
	entrypoints []string // sorted; none: all
	middlewares []string
	service     string
	tls         bool
	problem     string // why it cannot be served
	unsafe      bool   // the problem may concern a protection
}

func (d *Definition) router(name string, o *options) *router {
	r := &router{
		name: name, rule: cmp.Or(o.take("rule"), "Host(`"+Normalize(d.Name)+"`)"), middlewares: o.list("middlewares"),
		entrypoints: slices.Sorted(slices.Values(o.list("entrypoints"))), service: strings.TrimSuffix(o.take("service"), provider),
	}
	if len(r.entrypoints) == 0 {
		r.entrypoints = d.Static.defaultEntrypoints()
	}
	r.priority = cmp.Or(o.number("priority", 0), int64(len(r.rule)))
	r.tls = len(o.below("tls")) > 0 && !strings.EqualFold(o.values["tls"], "false")
	o.take("tls")
	o.take("tls.certresolver") // there is one, [acme]
	d.ignore(o, "a certificate is ordered for each host of the rule; put other names into frontend.tls.names", "tls.domains")
	d.ignore(o, "the frontend's settings count", "observability")
	if strings.TrimSuffix(o.values["tls.options"], "@file") == "default" {
		d.ignore(o, "[frontend.tls] counts", "tls.options")
	}
	var err error
	r.matches, err = parseRule(r.rule, o.take("rulesyntax") == "v2")
	switch unread := o.below(); {
	case slices.Contains(unread, "tls.options"):
		r.problem, r.unsafe = o.labels["tls.options"]+" may ask for a client certificate; set that in [frontend.tls], and remove the label", true
	case len(unread) > 0:
		r.problem, r.unsafe = fmt.Sprintf("the label %s is unknown or has a wrong value", o.labels[unread[0]]), true
	case err != nil:
		r.problem, r.unsafe = "its rule cannot be used: "+err.Error(), len(r.middlewares) > 0
	case r.service != "":
	case len(d.services) != 1:
		r.problem = fmt.Sprintf("its container has %d services; name one in traefik.http.routers.%s.service", len(d.services), name)
	default:
		r.service = d.Services()[0].Name
	}
	return r
}

// Service is a port of a container.
type Service struct {
	Name    string
	Default bool   // no label defines it
	Port    string // empty: the lowest one that the container exposes
	TLS     bool
	H2C     bool
	Check   map[string]string // keys of [app.check]
}

type service struct {
	Service
	cookie, sameSite string
	maxAge           int64 // seconds
	problem          string
}

// Services returns the container's services, sorted by name. Without a label that defines one there is a default one.
func (d *Definition) Services() (all []Service) {
	for _, s := range sorted(d.services) {
		all = append(all, s.Service)
	}
	return all
}

// Wants reports whether a label defines the service, or a router of the container leads to it.
func (d *Definition) Wants(service string) bool {
	return !d.services[service].Default || slices.ContainsFunc(slices.Collect(maps.Values(d.routers)), func(r *router) bool { return r.service == service })
}

// UsesMiddlewares reports whether a router of the container has any.
func (d *Definition) UsesMiddlewares() bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(d.routers)), func(r *router) bool { return len(r.middlewares) > 0 })
}

// maxAnnounced bounds the part of a service's name that is announced, since all apps of a member share 512 bytes.
const maxAnnounced = 56

// Pool returns the pool that the service's app asks for. No pool of the configuration can have that name.
func (s Service) Pool() string { return s.Name[:min(len(s.Name), maxAnnounced)] + provider }

func (d *Definition) service(name string, o *options) *service {
	const lb = "loadbalancer."
	s := &service{Name: name, Port: o.take(lb + "server.port"), Check: map[string]string{}}
	switch scheme := strings.ToLower(o.take(lb + "server.scheme")); scheme {
	case "", "http", "https", "h2c":
		s.TLS, s.H2C = scheme == "https", scheme == "h2c"
	default:
		s.problem = "its scheme is none of http, https and h2c"
	}
	if port := o.values[lb+"healthcheck.port"]; port != "" && port == s.Port {
		o.take(lb + "healthcheck.port")
	}
	if s.H2C || len(o.below(lb+"healthcheck.port", lb+"healthcheck.mode", lb+"healthcheck.status")) > 0 { // a plain GET to the service would fail
		d.ignore(o, "the agent only connects to the service's port; see tandem.check", lb+"healthcheck")
	} else {
		for theirs, ours := range map[string]string{"path": "http", "interval": "interval", "timeout": "timeout"} {
			if value := o.take(lb + "healthcheck." + theirs); value != "" {
				if _, err := strconv.Atoi(value); err == nil {
					value += "s"
				}
				s.Check[ours] = value
			}
		}
	}
	if sticky := o.below(lb + "sticky"); len(sticky) > 0 && o.take(lb+"sticky") != "false" && o.take(lb+"sticky.cookie") != "false" {
		s.cookie, s.maxAge = cmp.Or(o.take(lb+"sticky.cookie.name"), "_"+Sum([]byte(name))[:5]), o.number(lb+"sticky.cookie.maxage", 0)
		s.sameSite = cmp.Or(strings.ToLower(o.take(lb+"sticky.cookie.samesite")), "unset")
		d.ignore(o, "the cookie is for the whole host, HttpOnly, and Secure over TLS", lb+"sticky")
		if !isName(strings.ReplaceAll(s.cookie, ".", "_")) || len(s.cookie) > 64 || !slices.Contains([]string{"lax", "strict", "none", "unset"}, s.sameSite) || s.maxAge < 0 || s.maxAge > 400*24*3600 {
			s.problem = "the name, sameSite or maxAge of its cookie cannot be used"
		}
	}
	if strings.EqualFold(o.values[lb+"passhostheader"], "true") {
		o.take(lb + "passhostheader")
	}
	if other := o.below(lb+"server.url", "weighted", "mirroring", "failover"); len(other) > 0 {
		s.problem = fmt.Sprintf("%s leads elsewhere than to its container", o.labels[other[0]])
		o.take(other[0])
	}
	for _, key := range o.below("middlewares") {
		if o.take(key) != "" {
			d.unreadable = cmp.Or(d.unreadable, fmt.Sprintf("the label %s may be meant to protect it; give those middlewares to its routers instead", o.labels[key]))
		}
	}
	d.ignore(o, "the app gets the client's Host", lb+"passhostheader")
	d.ignore(o, "Tandem has no such option for a service")
	return s
}
