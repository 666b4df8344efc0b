package status

import (
	"fmt"
	"net/netip"
	"strings"
)

// Gap is what another balancer lacks to serve the clients that this one would serve.
type Gap struct {
	Node  string   `json:"node"`
	Group string   `json:"group"`
	Lacks []string `json:"lacks"`          // each to follow the node's name: "has no frontend :443"
	More  int      `json:"more,omitempty"` // further things that it lacks
}

// String returns it as a clause.
func (g Gap) String() string {
	text := g.Node + " " + strings.Join(g.Lacks, ", and ")
	if g.More > 0 {
		text += fmt.Sprintf(", and lacks %d more", g.More)
	}
	return text
}

// NoVIP says that a balancer lacks a VIP, in the form of Gap.Lacks.
func NoVIP(vip netip.Addr, group string) string {
	if group == DefaultGroup {
		return fmt.Sprint("has no VIP ", vip)
	}
	return fmt.Sprint("has no VIP ", vip, " in group ", group)
}

// Differences are the settings in which another balancer differs from this one, contents of named files included.
type Differences struct {
	Node string   `json:"node"`
	What []string `json:"what"`           // each as a clause that names both balancers, or the one that lacks something
	More bool     `json:"more,omitempty"` // there are further ones
}

// States of a configuration file.
const (
	FileGood     = "good"     // the balancer would start with it
	FileBroken   = "broken"   // it would not
	FileChecking = "checking" // it has just changed
)

// File says whether a balancer would start with its configuration as it is on disk now.
type File struct {
	Path    string   `json:"path"`
	State   string   `json:"state"`
	Error   string   `json:"error,omitempty"`   // why it is broken
	Changed []string `json:"changed,omitempty"` // the first keys in which a good one differs from what is in effect
	Renewed []string `json:"renewed,omitempty"` // the first files whose certificates last longer than those in effect

	Refusals []string `json:"refusals,omitempty"` // the first reasons for which 'tandem apply' would refuse its certificates

	Ignored []Edit `json:"ignored,omitempty"` // the first edits that a start would not load
}

// Edit is a file whose contents on disk a balancer does not use.
type Edit struct {
	Path     string `json:"path"`
	Accepted string `json:"accepted,omitempty"` // the path of the contents that it uses instead
	Why      string `json:"why"`
}

// GapOf returns what a node lacks to serve a group as this balancer does.
func (c Config) GapOf(node, group string) (Gap, bool) {
	for _, g := range c.Gaps {
		if g.Node == node && g.Group == group {
			return g, true
		}
	}
	return Gap{}, false
}
