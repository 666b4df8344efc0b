package config

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/config/settings"
)

// Docker is the engine whose containers an agent announces.
type Docker struct {
	Socket  string // empty: none
	Network string // network on which balancers reach the containers; empty: found for each container

	IgnoreTraefik bool // the settings of Traefik's own container do not count, and the remembered ones are forgotten
}

type rawDocker struct {
	table
	Socket  text `toml:"socket"`
	Network text `toml:"network"`

	IgnoreTraefik boolean `toml:"ignore_traefik" default:"false"`
}

// docker checks the table [docker].
func (c *agentChecker) docker(r *rawDocker) Docker {
	d := Docker{Network: r.Network.V, IgnoreTraefik: r.IgnoreTraefik.V}
	if r.Socket.Set {
		r.Socket.V = strings.TrimPrefix(r.Socket.V, "unix://") // as in DOCKER_HOST
		d.Socket = c.socket(r.Socket)
	}
	return d
}

// Labelled contains the settings from a container's labels. The app's Port is a port of the container.
type Labelled struct {
	App     App
	Name    string            // of the member; empty: not given
	Tags    map[string]string // in addition to the agent's
	Network string            // as Docker.Network; empty: not given
}

// rawLabels are the labels without their prefix: the keys of an app, and some of an agent's.
type rawLabels struct {
	rawApp
	Name    text `toml:"name"`
	Tags    list `toml:"tags" max:"16"`
	Network text `toml:"network"`
}

// labelPrefix begins each label.
const labelPrefix = "tandem."

// ParseLabels parses the labels that begin with "tandem.". They are the keys of [[app]] in an agent's file, those of
// [app.check] with the prefix "check.", and name, tags and network. "tandem.check" alone means the same as --check.
// Lists are separated by commas. Labels are in lower case. The error is of type [Errors].
func ParseLabels(labels map[string]string) (*Labelled, error) {
	c := &agentChecker{read: readKeyFile}
	root := newTable(whole("labels"))
	known := kindsBelow(reflect.TypeFor[rawLabels](), labelPrefix)
	for _, label := range slices.Sorted(maps.Keys(labels)) {
		if !strings.HasPrefix(label, labelPrefix) {
			continue
		}
		value, full := strings.TrimSpace(labels[label]), label
		if label == labelPrefix+"check" {
			if strings.EqualFold(value, "tcp") {
				continue // as if the label was missing
			}
			full += ".http"
		}
		want, ok := known[full]
		at := flagValue("label "+label, want, value).at
		if !ok {
			near := didYouMean(full, slices.Sorted(maps.Keys(known)))
			if !strings.HasPrefix(near, "did you mean") {
				near = "labels are named after the keys of [[app]] in the agent's reference"
			}
			c.add(at, "there is no such label", near)
			continue
		}
		table, key := root, strings.TrimPrefix(full, labelPrefix)
		if parent, rest, deeper := strings.Cut(key, "."); deeper {
			table, key = root.sub(parent), rest
		}
		switch lower := strings.ToLower(value); {
		case table.fields[key] != nil:
			c.add(at, "duplicates another label", "leave out one of them")
		case want == kindList:
			table.flags(key, "label "+label, split(value))
		case want == kindBool && (lower == "true" || lower == "false"):
			table.put(key, flagValue("label "+label, kindBool, lower))
		case want == kindBool:
			c.add(at, fmt.Sprintf("must be true or false, but is %q", value), "")
		default:
			table.put(key, flagValue("label "+label, want, value))
		}
	}
	var raw rawLabels
	c.fill(&raw, root, "")
	if isOfService := strings.HasSuffix(raw.Pool.V, settings.LabelSuffix); !isOfService {
		c.name(raw.Pool, "the pool's name")
	}
	if raw.Name.Set {
		c.memberName(raw.Name, nil)
	}
	l := &Labelled{Name: raw.Name.V, Network: raw.Network.V, Tags: map[string]string{}, App: App{
		Pool: raw.Pool.V, Port: uint16(raw.Port.V), Addr: c.host(raw.Addr), Weight: raw.Weight.V, Check: c.appCheck(&raw.Check),
	}}
	for _, tag := range c.tags(raw.Tags) {
		l.Tags[tag[0]] = tag[1]
	}
	if err := c.sorted(); err != nil {
		return nil, err
	}
	return l, nil
}

func split(value string) []string {
	parts := strings.Split(value, ",")
	for i := range parts {
		parts[i] = strings.TrimSpace(parts[i])
	}
	return parts
}

// kindsBelow returns the kind of value for each key of a raw type, with prefix in front of the key.
func kindsBelow(t reflect.Type, prefix string) map[string]kind {
	all := map[string]kind{}
	for _, f := range keysOf(t).fields {
		name := f.key
		switch f.Type {
		case reflect.TypeFor[text](), reflect.TypeFor[duration]():
			all[prefix+name] = kindText
		case reflect.TypeFor[number]():
			all[prefix+name] = kindNumber
		case reflect.TypeFor[boolean]():
			all[prefix+name] = kindBool
		case reflect.TypeFor[list]():
			all[prefix+name] = kindList
		default:
			maps.Copy(all, kindsBelow(f.Type, prefix+name+"."))
		}
	}
	delete(all, labelPrefix+"process") // the agent does not run processes in containers
	return all
}
