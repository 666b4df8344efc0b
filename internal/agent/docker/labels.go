package docker

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/tandem-lb/tandem/internal/discovery/traefik"
)

// Prefixes of labels that say where an app belongs.
const (
	OwnLabels     = "tandem."
	TraefikLabels = traefik.Prefix
)

// App is one port of a container.
type App struct {
	Service string            // in Traefik's labels; empty: none
	Labels  map[string]string // Tandem's labels for it, in lower case
}

// Traefik reads Traefik's labels of a container. static is that of the Traefik on its host, or nil.
func Traefik(c Container, static *traefik.Static) *traefik.Definition {
	doc := traefik.Document{Name: c.Name, Project: c.Labels["com.docker.compose.project"], Labels: map[string]string{}, Static: static.For(c.Labels)}
	doc.Aliases = append([]string{c.Name}, c.Aliases...)
	if service := c.Labels["com.docker.compose.service"]; service != "" && doc.Project != "" {
		doc.Name, doc.Aliases = service+"_"+doc.Project, append(doc.Aliases, service)
	}
	slices.Sort(doc.Aliases)
	doc.Aliases = slices.Compact(doc.Aliases)
	for label, value := range c.Labels {
		if strings.HasPrefix(strings.ToLower(label), TraefikLabels) {
			doc.Labels[label] = value
		}
	}
	return traefik.Parse(doc)
}

// Apps returns the apps that a container's labels ask for: one for each of Traefik's services. Tandem's own labels take
// precedence. Of several services they are about the one on tandem.port, or without that label about the first.
// Only tandem.pool leads into a pool of the configuration, where requests pass none of the container's middlewares.
func Apps(c Container, d *traefik.Definition) (apps []App) {
	own := map[string]string{}
	for label, value := range c.Labels {
		if label = strings.ToLower(label); strings.HasPrefix(label, OwnLabels) {
			own[label] = value
		}
	}
	var services []traefik.Service
	if d.Speaks() {
		services = d.Services()
	}
	port := strings.TrimSpace(own["tandem.port"])
	mine := slices.IndexFunc(services, func(s traefik.Service) bool { return port == "" || s.Port == port || len(services) == 1 })
	for i, s := range services {
		labels := maps.Clone(own)
		if i != mine {
			maps.DeleteFunc(labels, func(label, _ string) bool { return !slices.Contains(shared, label) })
		}
		translated := map[string]string{"tandem.pool": s.Pool(), "tandem.port": s.Port}
		if s.Port == "" && len(c.Exposed) > 0 {
			translated["tandem.port"] = strconv.Itoa(int(c.Exposed[0])) // like Traefik
		}
		if !Labelled(labels, "tandem.check") {
			for key, value := range s.Check {
				translated["tandem.check."+key] = value
			}
			if s.TLS {
				translated["tandem.check.tls"], translated["tandem.check.verify"] = "true", "false"
			}
		}
		maps.DeleteFunc(translated, func(_, value string) bool { return value == "" })
		maps.Copy(translated, labels)
		apps = append(apps, App{s.Name, translated})
	}
	if mine < 0 && len(own) > 0 {
		apps = append(apps, App{Labels: own})
	}
	return apps
}

// shared are Tandem's labels that are about the whole container.
var shared = []string{"tandem.name", "tandem.tags", "tandem.network", "tandem.weight", "tandem.addr"}

// Port returns the port in the container.
func (a App) Port(c Container) (string, error) {
	switch port := a.Labels["tandem.port"]; {
	case port != "":
		return port, nil
	case len(c.Exposed) == 1:
		return strconv.Itoa(int(c.Exposed[0])), nil
	case a.Service != "":
		return "", fmt.Errorf("it exposes no port; say which one the app listens on (traefik.http.services.%s.loadbalancer.server.port)", a.Service)
	}
	return "", fmt.Errorf("it exposes %d ports; say which one the app listens on (tandem.port)", len(c.Exposed))
}
