package status

import (
	"cmp"
	"strings"
)

// ShortID returns the ID of a backend as an operator types it.
func ShortID(id string) string { return strings.TrimPrefix(id, StaticPrefix) }

// Names has the configured names of backends, by pool and ID. A name that several backends of a pool share, as the
// addresses of one host name do, is left out, since it would not tell them apart.
type Names map[[2]string]string

// NamesIn returns the names of the backends of these pools.
func NamesIn(pools ...Pool) Names {
	names := Names{}
	names.add(pools)
	return names
}

// Names returns the names of the backends that any balancer has reported.
func (c Cluster) Names() Names {
	names := Names{}
	for _, v := range c.Nodes {
		if v.Fresh() {
			names.add(v.Status.Pools)
		}
	}
	return names
}

func (n Names) add(pools []Pool) {
	for _, p := range pools {
		uses := map[string]int{}
		for i := range p.Backends {
			if name := p.Backends[i].Name; name != "" {
				uses[name]++
			}
		}
		for i := range p.Backends {
			if b := &p.Backends[i]; uses[b.Name] == 1 {
				n[[2]string{p.Name, b.ID}] = b.Name
			}
		}
	}
}

// Of returns what to call a backend in a sentence or a command: its name, or else its short ID.
func (n Names) Of(pool, id string) string { return cmp.Or(n[[2]string{pool, id}], ShortID(id)) }

// Path returns the same as POOL/BACKEND.
func (n Names) Path(pool, id string) string { return pool + "/" + n.Of(pool, id) }

// Titled returns a name with the backend's ID, for a line that has no address. Without a name it returns the ID.
func Titled(name, id string) string {
	if name == "" {
		return id
	}
	return name + " (" + ShortID(id) + ")"
}

// Titled does the same for a backend whose pool is not known.
func (s *Status) Titled(id string) string {
	for _, p := range s.Pools {
		for i := range p.Backends {
			if b := &p.Backends[i]; b.ID == id && b.Name != "" {
				return Titled(b.Name, id)
			}
		}
	}
	return id
}
