package collect

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/agent"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/discovery/traefik"
	"github.com/tandem-lb/tandem/internal/sys/hostnet"
	"github.com/tandem-lb/tandem/internal/tools/doctor"
)

// DockerFindings describe how 'tandem agent --docker' would announce this host's containers.
func DockerFindings(ctx context.Context, socket, advertise string) []doctor.Finding {
	self, err := netip.ParseAddr(advertise)
	for _, a := range hostnet.OwnAddrs() {
		if err != nil && !a.IsLoopback() && !a.IsLinkLocalUnicast() {
			self, err = a, nil
		}
	}
	seen, preview, err := agent.InspectDocker(ctx, config.Docker{Socket: socket}, self)
	if err != nil {
		return []doctor.Finding{{
			ID: "docker-silent", Level: doctor.Error, What: err.Error(), Why: "No container can be announced.",
			Fix: "start Docker, run this as root, or name its socket: --docker=PATH",
		}}
	}
	found := []doctor.Finding{}
	for _, c := range seen.Containers {
		found = append(found, containerFindings(c, &preview)...)
	}
	if len(seen.Containers) == 0 {
		found = append(found, doctor.Finding{
			ID: "no-container", Level: doctor.Note, What: fmt.Sprintf("Docker Engine %s runs no container that has the label tandem.pool, or Traefik's.", seen.Engine),
			Fix: "docker run --label tandem.pool=web …",
		})
	}
	if len(preview.Hosts) > 0 || preview.Static != nil {
		found = append(found, staticFindings(preview.Static)...)
	}
	if len(preview.Hosts) > 0 {
		fix := fmt.Sprintf("allow their hosts in a [[frontend]]: label_hosts = %s", tomlList(preview.Hosts))
		if odd := slices.DeleteFunc(preview.Entrypoints, func(e string) bool { return slices.Contains([]string{"web", "http", "websecure", "https"}, e) }); len(odd) > 0 {
			fix += fmt.Sprintf("\nand give each of these to the frontend that it stands for: entrypoints = %s", tomlList(odd))
		}
		found = append(found, doctor.Finding{
			ID: "traefik-rules", Level: doctor.Note, What: "Traefik's labels say which requests a container gets.",
			Why: "Balancers follow them only for the hosts that a frontend allows. 'tandem status --verbose' on a balancer shows what it has made of them, with the containers of other hosts.",
			Fix: fix,
		})
	}
	return found
}

// staticFindings describe what Traefik's own configuration does for the containers, which their labels do not show.
func staticFindings(s *traefik.Static) (found []doctor.Finding) {
	if s == nil || s.Unknown != "" {
		what := "No container of Traefik is on this host, so this check does not know its own configuration."
		if s != nil {
			what = fmt.Sprintf("The configuration of Traefik in the container %s is not known, since %s.", s.From, s.Unknown)
		}
		return []doctor.Finding{{
			ID: "traefik-static-unknown", Level: doctor.Warning, What: what,
			Why: "It may protect apps: by the address, middlewares, TLS options and redirections of an entrypoint, by exposedByDefault and by constraints. The findings above leave that out.",
			Fix: "look for these there; allow, label_middlewares and redirect of a [[frontend]], [frontend.tls] and labels.exposed_by_default do the same",
		}}
	}
	add := func(fix, format string, args ...any) {
		found = append(found, doctor.Finding{
			ID: "traefik-static", Level: doctor.Warning, What: fmt.Sprintf("In the container %s, ", s.From) + fmt.Sprintf(format, args...), Fix: fix,
			Why: "Balancers follow that, also after the container is removed, until the agent runs with --ignore-traefik.",
		})
	}
	if len(s.Others) > 0 {
		add("remove those that do not count, or put their protection into tandem.toml", "Traefik's configuration was read, but not in %s.", strings.Join(s.Others, ", "))
	}
	if s.Hides {
		add("in [labels]: exposed_by_default = false", "Traefik gives routes only to containers with traefik.enable=true.")
	}
	if unlabelled := s.For(nil); unlabelled != nil && unlabelled.Excludes != "" {
		add("give traefik.enable=false to the other containers", "Traefik gives routes only to some containers: %s.", unlabelled.Excludes)
	}
	for _, e := range s.Entrypoints {
		if len(e.Middlewares) > 0 {
			add("in its [[frontend]]: label_middlewares = "+tomlList(e.Middlewares), "all routers of the entrypoint %s get the middlewares %s.", e.Name, strings.Join(e.Middlewares, ", "))
		}
		if e.Bound != "" {
			found = append(found, doctor.Finding{
				ID: "traefik-static", Level: doctor.Warning, What: fmt.Sprintf("In the container %s, the entrypoint %s can be reached only at %s.", s.From, e.Name, e.Bound),
				Why: "A frontend serves all clients that reach the VIP.", Fix: "if that address keeps its routers private, list their clients in allow of its [[frontend]]",
			})
		}
		if e.TLSOptions != "" {
			add("set the same in [frontend.tls]", "the entrypoint %s has the TLS options %s.", e.Name, e.TLSOptions)
		}
		if e.Redirects {
			add(`in its [[frontend]]: redirect = "https"`, "the entrypoint %s redirects all requests.", e.Name)
		}
		if e.Default {
			add("give each router the label entrypoints", "routers that name no entrypoint get %s.", e.Name)
		}
	}
	return found
}

func tomlList(items []string) string { return `["` + strings.Join(items, `", "`) + `"]` }

// containerFindings describe one container.
func containerFindings(c agent.ContainerStatus, preview *traefik.Preview) (found []doctor.Finding) {
	add := func(f doctor.Finding, format string, args ...any) {
		if f.What = fmt.Sprintf(format, args...); !slices.ContainsFunc(found, func(o doctor.Finding) bool { return o.What == f.What }) {
			found = append(found, f)
		}
	}
	if c.Why != "" {
		add(doctor.Finding{ID: "container-not-announced", Level: doctor.Warning}, "The container %s is not announced: %s.", c.Container, c.Why)
	}
	for _, text := range c.Ignored {
		add(doctor.Finding{ID: "label-ignored", Level: doctor.Note}, "In the container %s, %s.", c.Container, text)
	}
	closed := false
	for _, n := range preview.Notes {
		if n.Container == c.Container && !n.Closed && !slices.Contains(c.Ignored, n.Text) {
			add(doctor.Finding{ID: "traefik-note", Level: doctor.Note}, "The container %s: %s.", c.Container, n.Text)
		}
		if n.Container == c.Container && n.Closed && n.Text != c.Why {
			closed = true
			add(doctor.Finding{ID: "traefik-rule-unknown", Level: doctor.Warning, Why: "Balancers respond to those requests with 404, unless their file or another host has what is missing."}, "The container %s: %s.", c.Container, n.Text)
		}
	}
	for _, s := range preview.Served {
		if !slices.Contains(s.Containers, c.Container) || c.Why != "" {
			continue
		}
		through := ""
		if len(s.Middlewares) > 0 {
			through = ", through " + strings.Join(s.Middlewares, ", ")
		}
		add(doctor.Finding{ID: "traefik-router", Level: doctor.Good}, "The router %s sends %s over %s to %s%s.", s.Router, s.Rule, strings.ToUpper(s.Frontend), s.Service, through)
	}
	for i := 0; !closed && i < len(c.Apps); i++ {
		if c.Apps[i].Service != "" {
			add(doctor.Finding{ID: "container", Level: doctor.Good}, "The container %s serves %s at %s.", c.Container, c.Apps[i].Service, c.Apps[i].Addr)
		} else {
			add(doctor.Finding{ID: "container", Level: doctor.Good}, "The container %s joins the pool %s, at %s.", c.Container, c.Apps[i].Pool, c.Apps[i].Addr)
		}
	}
	return found
}
