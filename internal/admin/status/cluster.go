package status

import (
	"fmt"
	"net/netip"
	"time"
)

// Cluster is what one balancer knows about all balancers.
type Cluster struct {
	Node  string     `json:"node"` // the balancer that answers
	At    time.Time  `json:"at"`
	Nodes []NodeView `json:"nodes"` // by name; includes the answering one
}

// StateOf returns the state of a node's group, as far as it is reliable. It is "unknown" if the node is not heard, or
// if the node last reported "active" and another one has claimed the group since.
func (c Cluster) StateOf(v NodeView, g Group) GroupState {
	if !v.Fresh() {
		return GroupUnknown
	}
	word := v.Age + v.Status.KeeperAge
	for _, o := range c.Nodes {
		if g.State != GroupActive || o.Node == v.Node || !o.Fresh() {
			continue
		}
		for _, og := range o.Status.Groups {
			claimed := o.Age + o.Status.At.Sub(og.Since)
			if og.Name == g.Name && og.State == GroupActive && og.Epoch > g.Epoch && claimed < word {
				return GroupUnknown
			}
		}
	}
	return g.State
}

// AdvertisedActive returns the active node as other nodes hear it, if no node reports that it is active itself.
func (c Cluster) AdvertisedActive(group string) (h Advertised, ok bool) {
	for _, v := range c.Nodes {
		if !v.Fresh() {
			continue
		}
		for _, g := range v.Status.Groups {
			if g.Name == group && g.Active != "" && g.Active != v.Node {
				h, ok = Advertised{g.Active, v.Node, g.Degraded}, true
			}
		}
	}
	if o, known := c.Find(h.Active); ok && known && o.Fresh() {
		return Advertised{}, false // the active node reports its own state
	}
	return h, ok
}

// Find returns the view of the named balancer, if there is one.
func (c Cluster) Find(node string) (NodeView, bool) {
	for _, v := range c.Nodes {
		if v.Node == node {
			return v, true
		}
	}
	return NodeView{}, false
}

// NodeView is the last report of one balancer.
type NodeView struct {
	Node   string         `json:"node"`
	Addr   netip.AddrPort `json:"addr"`            // its gossip address
	Member MemberState    `json:"member"`          // alive, suspect, failed or left, according to gossip
	Age    time.Duration  `json:"age"`             // of Status, by the answering node's clock; 0 for that node itself
	Error  string         `json:"error,omitempty"` // why there is no newer report
	Status *Status        `json:"status,omitempty"`
	Newest []Entry        `json:"newest,omitempty"` // from its timeline, oldest first, at most 50
	// ClockOffset is how far its clock is ahead of the answering node's. ClockExact is the possible error, in either
	// direction. Both are 0 if unknown, and for the answering node itself.
	ClockOffset time.Duration `json:"clock_offset"`
	ClockExact  time.Duration `json:"clock_exact"`
	// Reboot says whether the node can be rebooted now, as the answering node sees it.
	Reboot Reboot `json:"reboot"`
}

// Fresh says whether the report is recent enough to be reliable.
func (v NodeView) Fresh() bool {
	return v.Status != nil && v.Age <= StaleAfter && v.Status.KeeperAge <= StaleAfter && v.Member != MemberFailed && v.Member != MemberLeft
}

// Group returns the node's group of that name; nil if the node has not reported it.
func (v NodeView) Group(name string) *Group {
	if v.Status == nil {
		return nil
	}
	for i := range v.Status.Groups {
		if v.Status.Groups[i].Name == name {
			return &v.Status.Groups[i]
		}
	}
	return nil
}

// Whether a node can be rebooted.
const (
	RebootYes      = "yes"
	RebootHandover = "after a handover" // an orderly stop includes the handover
	RebootDrain    = "after a drain"    // an orderly stop includes that, too
	RebootNo       = "no"
)

// Reboot says whether a node can be rebooted, and what that costs.
type Reboot struct {
	Safe  string `json:"safe"`            // RebootYes, RebootHandover, RebootDrain or RebootNo
	Why   string `json:"why"`             // as a sentence
	First string `json:"first,omitempty"` // what to do before the reboot
	// AppsOnly says that only the apps on its host speak against a reboot, so Tandem itself can be restarted.
	AppsOnly bool `json:"apps_only,omitempty"`
}

// ViewInterval is how often a balancer asks the others for their status while somebody looks at the cluster; otherwise it
// is IdleInterval. That is often enough to show the last state of a node that has just died.
const (
	ViewInterval = time.Second
	IdleInterval = 5 * time.Second
)

// StaleAfter is how long the last reported state of a node counts.
const StaleAfter = 3 * time.Second

// ShortOfCPUFor is how long a shortage of processor time on a host is reported.
const ShortOfCPUFor = 5 * time.Minute

// Advertised is the active node of a group as another node reports it. The active node itself has sent no status, but its
// keeper is heard.
type Advertised struct {
	Active string
	By     string // the node that hears it
	Path   string // path of its answers, if its adverts do not arrive; "": its adverts arrive
}

// String returns it as a clause.
func (h Advertised) String() string {
	if h.Path == "" {
		return fmt.Sprintf("%s is active, as %s hears from its adverts", h.Active, h.By)
	}
	return fmt.Sprintf("%s is active: its answers reach %s by %s while its adverts do not", h.Active, h.By, h.Path)
}

// Advert returns what a node's adverts say about it in a group, if a balancer with a recent report has just received one.
func (c Cluster) Advert(group, node string) (p Peer, fresh bool) {
	for _, v := range c.Nodes {
		if g := v.Group(group); g != nil && v.Fresh() {
			for _, p := range g.Peers {
				if p.Node == node && v.Status.Hears(p) {
					return p, true
				}
			}
		}
	}
	return Peer{}, false
}
