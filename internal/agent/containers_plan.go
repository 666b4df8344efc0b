package agent

import (
	"cmp"
	"errors"
	"maps"
	"net/netip"
	"strings"

	"github.com/tandem-lb/tandem/internal/agent/docker"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/discovery/traefik"
	"github.com/tandem-lb/tandem/internal/sys/hostnet"
)

// containerPlan is how a container is announced.
type containerPlan struct {
	name     string            // of the member; empty: no label says it
	tags     map[string]string // in addition to the agent's
	apps     []config.App
	services []string // in Traefik's labels, one for each app
	problem  error    // why an app is missing
	document []byte   // Traefik's labels, for balancers; nil: there are none
	ignored  []string // those of them without effect
}

// member reports whether the container joins the cluster. Traefik's labels count even without an app: they may define
// a middleware of others, and the requests of its routers must not go elsewhere.
func (p *containerPlan) member() bool { return len(p.apps) > 0 || p.document != nil }

// planContainer reads a container's labels, for an agent that others reach at self. host is the ID of its engine.
func planContainer(of docker.Container, cfg config.Docker, self netip.Addr, host string, static *traefik.Static) containerPlan {
	labels, own := docker.Traefik(of, static), append(hostnet.OwnAddrs(), self)
	p, doc := containerPlan{tags: map[string]string{}}, labels.Document
	doc.Host, doc.IgnoresStatic = host, cfg.IgnoreTraefik
	if !labels.Disabled {
		p.ignored = labels.Ignored()
	}
	for _, app := range docker.Apps(of, labels) {
		said, err := parseApp(of, app)
		if err == nil {
			p.name = cmp.Or(p.name, said.Name)
			maps.Copy(p.tags, said.Tags)
			at := netip.AddrPortFrom(said.App.Addr, said.App.Port)
			switch network := cmp.Or(said.Network, cfg.Network); {
			case said.App.Addr.IsValid():
			case network == "" && app.Service != "":
				at, err = docker.PlaceAsTraefik(of, said.App.Port, labels.Network, self, own)
			default:
				at, err = docker.Place(of, said.App.Port, network, self)
			}
			if err == nil {
				doc.Apps = append(doc.Apps, traefik.App{Service: app.Service, Port: said.App.Port})
				said.App.Addr, said.App.Port = at.Addr(), at.Port()
				p.apps, p.services = append(p.apps, said.App), append(p.services, app.Service)
			}
		}
		if app.Service == "" || labels.Wants(app.Service) || docker.Labelled(of.Labels, docker.OwnLabels) {
			p.problem = cmp.Or(p.problem, err)
		}
	}
	if !labels.Speaks() {
		return p
	}
	if p.problem != nil {
		doc.Problem = p.problem.Error()
	}
	document, err := doc.Encode()
	if err != nil {
		return containerPlan{problem: err}
	}
	p.document = document
	return p
}

func parseApp(of docker.Container, app docker.App) (*config.Labelled, error) {
	port, err := app.Port(of)
	if err != nil {
		return nil, err
	}
	app.Labels["tandem.port"] = port
	said, err := config.ParseLabels(app.Labels)
	return said, inOneLine(err)
}

// status describes the plan for the container, whose member is called name.
func (p *containerPlan) status(of docker.Container, name string) ContainerStatus {
	s := ContainerStatus{Container: of.Name, Ignored: p.ignored, id: of.ID}
	if p.problem != nil {
		s.Why = p.problem.Error()
	}
	for i, app := range p.apps {
		one := ContainerApp{p.services[i], app.Pool, netip.AddrPortFrom(app.Addr, app.Port).String()}
		if s.Apps = append(s.Apps, one); i == 0 {
			s.Backend, s.Pool, s.Addr = name, one.Pool, one.Addr
		}
	}
	return s
}

// inOneLine shortens errors about labels to one line, for a log and a table.
func inOneLine(err error) error {
	var all config.Errors
	if !errors.As(err, &all) {
		return err
	}
	var texts []string
	for _, e := range all {
		text := e.File + ": " + e.Msg
		if e.Remedy != "" {
			text += " (" + e.Remedy + ")"
		}
		texts = append(texts, text)
	}
	return errors.New(strings.Join(texts, "; "))
}

// memberName joins the agent's name and the container's, so that containers with the same name on different hosts have
// different names.
func memberName(agent string, of docker.Container) string {
	const longest = 64
	name := agent + "-" + of.Name
	if id := of.ID[:min(len(of.ID), 12)]; len(name) > longest {
		name = name[:longest-1-len(id)] + "-" + id
	}
	return name
}
