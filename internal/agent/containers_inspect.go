package agent

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/agent/docker"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/discovery/traefik"
)

// InspectDocker returns how the containers of an engine would be announced, for an agent that others reach at self, and
// what balancers would make of Traefik's labels. It announces nothing.
func InspectDocker(ctx context.Context, cfg config.Docker, self netip.Addr) (DockerStatus, traefik.Preview, error) {
	s := DockerStatus{Containers: []ContainerStatus{}}
	engine, err := docker.Open(ctx, cfg.Socket)
	if err != nil {
		return s, traefik.Preview{}, err
	}
	defer engine.Close()
	s.Engine, s.Connected = engine.Version, true
	static, err := engine.Static(ctx)
	if err != nil {
		return s, traefik.Preview{}, err
	}
	ids, err := engine.Running(ctx, docker.OwnLabels, docker.TraefikLabels)
	var labelled []traefik.Container
	for _, id := range ids {
		of, err := engine.Container(ctx, id)
		if err != nil {
			if silent := engine.Ping(ctx); silent != nil {
				return s, traefik.Preview{}, silent
			}
			s.Containers = append(s.Containers, ContainerStatus{Container: id[:min(len(id), 12)], Why: err.Error()})
			continue
		}
		p := planContainer(of, cfg, self, engine.ID, static)
		if !of.Running || !p.member() && p.problem == nil && len(p.ignored) == 0 {
			continue
		}
		s.Containers = append(s.Containers, p.status(of, cmp.Or(p.name, memberName(engine.Name, of))))
		if labels, err := traefik.Decode(p.document); err == nil {
			labelled = append(labelled, traefik.Container{Name: of.Name, Definition: labels})
		}
	}
	slices.SortFunc(s.Containers, func(a, b ContainerStatus) int { return strings.Compare(a.Container, b.Container) })
	preview := traefik.Try(labelled)
	preview.Static = static
	return s, preview, err
}
