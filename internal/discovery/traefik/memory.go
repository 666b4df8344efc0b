package traefik

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
)

// Traefik's container is stopped at the switch, and some day a prune removes it. What its settings protected must stay
// protected. So the agent remembers them, and so does each balancer, since an agent in a container may have no volume.

// Limits of a [Memory].
const (
	maxRemembered = 8    // containers of one host; older ones are joined into one
	maxHosts      = 2000 // the settings of further hosts count only while their agents know them
)

const memoryVersion = 1

// Memory has, for each Docker host, the settings of Traefik's containers that restrict something, the newest first.
type Memory map[string][]Static

// storedMemory is the form of a [Memory] in a file.
type storedMemory struct {
	Version int    `json:"version"`
	Hosts   Memory `json:"hosts"`
}

// Encode returns the contents of a file.
func (m Memory) Encode() []byte {
	data, _ := json.Marshal(storedMemory{memoryVersion, m}) // it has only texts and booleans
	return data
}

// DecodeMemory reads the contents of a file.
func DecodeMemory(data []byte) (Memory, error) {
	var stored storedMemory
	switch err := json.Unmarshal(data, &stored); {
	case err != nil:
		return nil, err
	case stored.Version != memoryVersion:
		return nil, fmt.Errorf("it has the format %d, and this version knows %d", stored.Version, memoryVersion)
	case stored.Hosts == nil:
		return Memory{}, nil
	}
	return stored.Hosts, nil
}

// Remember adds the settings of a container on a host. They replace those of a container with the same name, since
// somebody has changed them on purpose. Settings that are nil or could not be read change nothing.
func (m Memory) Remember(host string, s *Static) {
	if s == nil || s.Unknown != "" || m[host] == nil && len(m) >= maxHosts {
		return
	}
	all := slices.DeleteFunc(slices.Clone(m[host]), func(old Static) bool { return old.From == s.From })
	if s.restricts() {
		all = slices.Insert(all, 0, Static{From: s.From, Hides: s.Hides, Entrypoints: s.Entrypoints, Constraints: s.Constraints})
	}
	if n := len(all); n > maxRemembered {
		all = append(all[:n-2], all[n-2].with(all[n-1]))
	}
	if m[host] = all; len(all) == 0 {
		delete(m, host)
	}
}

// Recall returns the present settings of a host together with the remembered ones; nil if there are neither.
func (m Memory) Recall(host string, present *Static) *Static {
	if present != nil && present.Unknown != "" {
		present = nil
	}
	sum := present
	for _, old := range m[host] {
		switch {
		case present != nil && old.From == present.From:
		case sum == nil:
			sum = &old
		default:
			sum = new(sum.with(old))
		}
	}
	return sum
}

// Complete learns from what agents say of their hosts, and returns the containers with all that is remembered. It does not
// change containers.
func (m Memory) Complete(containers []Container) []Container {
	for _, c := range containers {
		switch {
		case c.Leaving || c.Host == "":
		case c.IgnoresStatic:
			delete(m, c.Host)
		default:
			m.Remember(c.Host, c.Static)
		}
	}
	completed := slices.Clone(containers)
	for i, c := range containers {
		sum := m.Recall(c.Host, c.Static)
		if sum == c.Static || c.IgnoresStatic {
			continue
		}
		doc := c.Document
		doc.Static = sum.For(c.Labels)
		if c.Static != nil && c.Static.Constraints == sum.Constraints { // only the agent sees labels other than Traefik's
			doc.Static.Excludes = c.Static.Excludes
		}
		completed[i].Definition = Parse(doc)
	}
	return completed
}

// restricts reports whether some container would be served to more clients without these settings.
func (s *Static) restricts() bool {
	return s.Hides || s.Constraints != "" || slices.ContainsFunc(s.Entrypoints, Entrypoint.matters)
}

// with returns the settings of s, with all restrictions of an older container added.
func (s Static) with(old Static) Static {
	s.Hides = s.Hides || old.Hides
	if s.Constraints != "" && old.Constraints != "" && s.Constraints != old.Constraints {
		s.Constraints += " && " + old.Constraints
	}
	s.Constraints = cmp.Or(s.Constraints, old.Constraints)
	hasDefault := len(s.defaultEntrypoints()) > 0
	s.Entrypoints = slices.Clone(s.Entrypoints)
	for _, o := range old.Entrypoints {
		o.Default = o.Default && !hasDefault
		i := slices.IndexFunc(s.Entrypoints, func(e Entrypoint) bool { return e.Name == o.Name })
		if i < 0 {
			s.Entrypoints = append(s.Entrypoints, o)
			continue
		}
		e := &s.Entrypoints[i]
		e.Middlewares = withMissing(e.Middlewares, o.Middlewares)
		e.Port, e.Bound, e.TLSOptions = cmp.Or(e.Port, o.Port), cmp.Or(e.Bound, o.Bound), cmp.Or(e.TLSOptions, o.TLSOptions)
		e.TLS, e.Redirects, e.Default = e.TLS || o.TLS, e.Redirects || o.Redirects, e.Default || o.Default
	}
	slices.SortFunc(s.Entrypoints, func(a, b Entrypoint) int { return cmp.Compare(a.Name, b.Name) })
	return s
}
