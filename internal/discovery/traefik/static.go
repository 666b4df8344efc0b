package traefik

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/tandem-lb/tandem/internal/config/settings"
)

// Static is the part of Traefik's own configuration that protects apps, as far as the command and the environment of its
// container show it.
type Static struct {
	From        string       `json:"from"`                  // Traefik's container
	Hides       bool         `json:"hides,omitempty"`       // containers without traefik.enable=true
	Entrypoints []Entrypoint `json:"entrypoints,omitempty"` // sorted
	Constraints string       `json:"constraints,omitempty"` // on the labels of the containers that get routes
	// Excludes says why a container gets no route from Traefik; see [Static.For].
	Excludes string `json:"excludes,omitempty"`

	Unknown string   `json:"-"` // why the configuration cannot be read; empty: it was
	Others  []string `json:"-"` // further containers of Traefik on the host, which do not count
}

// Entrypoint is what Traefik does to all routers on one of its ports.
type Entrypoint struct {
	Name        string   `json:"name"`
	Port        string   `json:"port,omitempty"`
	Bound       string   `json:"bound,omitempty"` // the address on which it listens or is published; empty: all
	Middlewares []string `json:"middlewares,omitempty"`
	TLS         bool     `json:"tls,omitempty"`
	TLSOptions  string   `json:"tls_options,omitempty"`
	Redirects   bool     `json:"redirects,omitempty"` // all requests, so that no router gets any
	Default     bool     `json:"default,omitempty"`   // routers that name no entrypoint get only those with this
}

func (e Entrypoint) protects() bool {
	return len(e.Middlewares) > 0 || e.TLSOptions != "" || e.Bound != ""
}

// matters reports whether the entrypoint does anything to its routers.
func (e Entrypoint) matters() bool { return e.protects() || e.TLS || e.Redirects || e.Default }

// toReplace joins what only Traefik's container says and what to do about it, in a note.
const toReplace = "; to do without that container's settings, "

// lift ends the advice about a setting that closes a route whatever the configuration says.
const lift = "start the agent with --ignore-traefik"

// maxEntrypoints bounds a [Static].
const maxEntrypoints = 32

// ReadStatic reads the arguments and the environment of a container; nil if they are not Traefik's. isTraefik says that
// its image is, and hasFile that a configuration file is mounted. Traefik uses only the first of a file, the arguments and
// the environment.
func ReadStatic(container string, args, env []string, isTraefik, hasFile bool) *Static {
	options := staticArgs(args)
	if len(options) == 0 {
		options = staticEnv(env)
	}
	for key := range options {
		isTraefik = isTraefik || strings.HasPrefix(key, "entrypoints.") || strings.HasPrefix(key, "providers.docker")
	}
	s := &Static{From: container}
	switch {
	case !isTraefik:
		return nil
	case hasFile || options["configfile"] != "" || len(options) == 0:
		s.Unknown = "it reads a file"
		return s
	}
	exposed, err := strconv.ParseBool(options["providers.docker.exposedbydefault"])
	s.Hides, s.Constraints = err == nil && !exposed, options["providers.docker.constraints"]
	for _, key := range slices.Sorted(maps.Keys(options)) {
		if parts := strings.SplitN(key, ".", 3); len(parts) == 3 && parts[0] == "entrypoints" {
			s.setOption(parts[1], parts[2], options[key])
		}
	}
	return s
}

// staticArgs reads --key=value, --key value and --key. Keys become lower case, and the values of a repeated one a list.
func staticArgs(args []string) map[string]string {
	options := map[string]string{}
	for i, arg := range args {
		flag, isFlag := strings.CutPrefix(arg, "--")
		key, value, has := strings.Cut(flag, "=")
		switch key = strings.ToLower(key); {
		case !isFlag:
			continue
		case !has && i+1 < len(args) && !strings.HasPrefix(args[i+1], "-"):
			value = args[i+1]
		case !has:
			value = "true"
		}
		if key, _, _ = strings.Cut(key, "["); options[key] != "" && strings.HasSuffix(key, ".middlewares") {
			value = options[key] + "," + value
		}
		options[key] = value
	}
	return options
}

func staticEnv(env []string) map[string]string {
	options := map[string]string{}
	for _, variable := range env {
		name, value, _ := strings.Cut(variable, "=")
		if key, ok := strings.CutPrefix(name, "TRAEFIK_"); ok {
			options[strings.ReplaceAll(strings.ToLower(key), "_", ".")] = value
		}
	}
	return options
}

func (s *Static) setOption(name, key, value string) {
	if n := len(s.Entrypoints); n == 0 || s.Entrypoints[n-1].Name != name {
		s.Entrypoints = append(s.Entrypoints, Entrypoint{Name: name})
	}
	e := &s.Entrypoints[len(s.Entrypoints)-1]
	on, _ := strconv.ParseBool(value)
	switch {
	case key == "address":
		e.Port = strings.TrimSuffix(value[strings.LastIndex(value, ":")+1:], "/tcp")
		e.Bound = boundHost(value)
	case key == "asdefault":
		e.Default = on
	case key == "http.middlewares":
		e.Middlewares = split(value)
	case key == "http.tls":
		e.TLS = on
	case key == "http.tls.options" && strings.TrimSuffix(value, "@file") != "default":
		e.TLS, e.TLSOptions = true, value
	case strings.HasPrefix(key, "http.tls."):
		e.TLS = true
	case strings.HasPrefix(key, "http.redirections."):
		e.Redirects = true
	}
}

var oneLabel = regexp.MustCompile("^\\s*Label\\(\\s*[`\"]([^`\"]*)[`\"]\\s*,\\s*[`\"]([^`\"]*)[`\"]\\s*\\)\\s*$")

// For returns what a container with these labels must take to the balancers; nil if s is.
func (s *Static) For(labels map[string]string) *Static {
	if s == nil {
		return nil
	}
	own := Static{From: s.From, Hides: s.Hides, Entrypoints: s.Entrypoints, Constraints: s.Constraints}
	// An entrypoint without settings only shows that the protection of another one is not meant for its frontend.
	if !slices.ContainsFunc(s.Entrypoints, Entrypoint.protects) || len(s.Entrypoints) > maxEntrypoints {
		own.Entrypoints = slices.DeleteFunc(slices.Clone(s.Entrypoints), func(e Entrypoint) bool { return !e.matters() })
	}
	switch m := oneLabel.FindStringSubmatch(s.Constraints); {
	case s.Constraints == "":
	case m == nil:
		own.Excludes = "it has constraints other than one Label(), which Tandem cannot read"
	case labels[m[1]] != m[2]:
		own.Excludes = "its constraints ask for the label " + m[1] + "=" + m[2]
	}
	return &own
}

// defaultEntrypoints returns the entrypoints of a router that names none; nil: all.
func (s *Static) defaultEntrypoints() (names []string) {
	for _, e := range s.entrypoints() {
		if e.Default {
			names = append(names, e.Name)
		}
	}
	return names
}

func (s *Static) entrypoints() []Entrypoint {
	if s == nil {
		return nil
	}
	return s.Entrypoints
}

// staticOn returns what Traefik did to a router on the entrypoints that a frontend stands for, and from which container that
// is known. An entrypoint that no frontend names counts by its port. If the frontend stands for none, a router that was on
// all entrypoints keeps the protection of all.
func (t *translator) staticOn(r *defined[router], f *settings.Routes) (sum Entrypoint, from string) {
	standsFor := func(e Entrypoint) bool {
		names := func(f *settings.Routes) bool { return containsFold(f.Labels.Entrypoints, e.Name) }
		return names(f) || !slices.ContainsFunc(t.frontends, names) && e.Port == map[bool]string{false: "80", true: "443"}[f.TLS]
	}
	onAll := len(r.is.entrypoints) == 0
	var bounds []string
	for _, c := range r.by {
		unmatched := !slices.ContainsFunc(c.Static.entrypoints(), standsFor)
		for _, e := range c.Static.entrypoints() {
			if standsFor(e) && (onAll || containsFold(r.is.entrypoints, e.Name)) {
				sum.TLS, sum.Redirects = sum.TLS || e.TLS, sum.Redirects || e.Redirects
			} else if !onAll || !unmatched {
				continue
			}
			from, sum.TLSOptions = c.Static.From, cmp.Or(sum.TLSOptions, e.TLSOptions)
			sum.Middlewares = withMissing(sum.Middlewares, e.Middlewares)
			if !e.Redirects {
				bounds = append(bounds, e.Bound)
			}
		}
	}
	sum.Bound = widest(bounds)
	return sum, from
}

// middlewaresOf returns the middlewares of a placement: those of its frontend, of Traefik's entrypoint, and its own.
func (t *translator) middlewaresOf(p *placement) ([]string, error) {
	static, from := t.staticOn(p.defined, p.frontend)
	if static.TLSOptions != "" && !p.is.tls {
		return nil, fmt.Errorf("the container %s gives its entrypoint the TLS options %s, which may ask for a client certificate; set that in [frontend.tls], and %s", from, static.TLSOptions, lift)
	}
	configured := p.frontend.Labels.Middlewares
	all := withMissing(configured, static.Middlewares)
	for _, name := range all[len(configured):] {
		for _, c := range p.by {
			t.note(c, false, "only the command of the container %s gives it the middleware %s"+toReplace+"add the middleware to label_middlewares of the frontend %s", from, name, p.frontend.Frontend)
		}
	}
	return append(all, p.is.middlewares...), nil
}

// withMissing returns a, followed by the middlewares of b that it lacks.
func withMissing(a, b []string) []string {
	all := slices.Clone(a)
	for _, name := range b {
		if !slices.ContainsFunc(all, func(has string) bool { return strings.TrimSuffix(has, provider) == strings.TrimSuffix(name, provider) }) {
			all = append(all, name)
		}
	}
	return all
}

func containsFold(list []string, name string) bool {
	return slices.ContainsFunc(list, func(item string) bool { return strings.EqualFold(item, name) })
}
