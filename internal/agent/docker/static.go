package docker

import (
	"context"
	"path"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/discovery/traefik"
)

// Static reads Traefik's own configuration from its container; nil if there is none. The container may be stopped, as it is
// right after the switch. Of several, one that runs counts first, and then the newest.
func (e *Engine) Static(ctx context.Context) (*traefik.Static, error) {
	var all []struct {
		ID             string `json:"Id"`
		Image, Command string
	}
	if err := e.get(ctx, e.api+"/containers/json?all=true", &all); err != nil {
		return nil, err
	}
	var running, stopped []*traefik.Static
	for _, listed := range all { // the newest comes first
		if !isTraefikImage(listed.Image) && !mentionsTraefikOptions(listed.Command) {
			continue
		}
		c, err := e.Container(ctx, listed.ID)
		if err != nil {
			return nil, err
		}
		if s := c.static(); s != nil && c.Running {
			running = append(running, s)
		} else if s != nil {
			stopped = append(stopped, s)
		}
	}
	found := append(running, stopped...)
	if len(found) == 0 {
		return nil, nil
	}
	for _, other := range found[1:] {
		found[0].Others = append(found[0].Others, other.From)
	}
	return found[0], nil
}

// static returns Traefik's configuration if this is its container, and otherwise nil.
func (c Container) static() *traefik.Static {
	hasFile := slices.ContainsFunc(c.Mounts, func(at string) bool {
		return at == "/etc/traefik" || slices.Contains([]string{"traefik.yml", "traefik.yaml", "traefik.toml"}, path.Base(at))
	})
	s := traefik.ReadStatic(c.Name, c.Args, c.TraefikEnv, isTraefikImage(c.Image), hasFile)
	s.SetPublished(c.Bindings)
	return s
}

// isTraefikImage reports whether an image is Traefik itself, and not another one of its makers, such as traefik/whoami.
func isTraefikImage(image string) bool {
	image, _, _ = strings.Cut(image, "@")
	name, _, _ := strings.Cut(path.Base(image), ":")
	return name == "traefik"
}

func mentionsTraefikOptions(command string) bool {
	command = strings.ToLower(command)
	return strings.Contains(command, "--entrypoints.") || strings.Contains(command, "--providers.docker")
}
