package status

import "slices"

// Copies says how the connection tracking entries of a group's frontends with mode = "nat" are copied between the
// balancers. A connection outlives the active balancer if the one that takes over has its entry.
type Copies struct {
	Source  string     `json:"source,omitempty"` // the active peer, whose entries are copied here; "": this node is active, or none is
	InStep  bool       `json:"in_step"`          // this node has all of them
	Entries int        `json:"entries"`          // how many it has
	Peers   []CopyPeer `json:"peers,omitempty"`  // on the active: the other balancers

	Sent     uint64 `json:"sent"`     // entries and changes sent to the peers
	Received uint64 `json:"received"` // those received from them
	Failed   uint64 `json:"failed"`   // requests that the kernel refused
	Overruns uint64 `json:"overruns"` // how often changes came faster than they were copied; the whole table is then sent again
	Error    string `json:"error,omitempty"`
}

// CopyPeer is what a peer says of its copies.
type CopyPeer struct {
	Node    string `json:"node"`
	InStep  bool   `json:"in_step"`
	Entries int    `json:"entries"`
}

// Standbys returns whose copies a node can speak of: its own while another node is active, and those of all peers while
// it is active itself. A peer that says nothing of its copies is not in step.
func (g Group) Standbys(node string) (all []CopyPeer) {
	switch c := g.Copies; {
	case c == nil, g.Active == "":
	case g.Active != node:
		all = append(all, CopyPeer{Node: node, InStep: c.InStep, Entries: c.Entries})
	default:
		for _, p := range g.Peers {
			standby := CopyPeer{Node: p.Node}
			if i := slices.IndexFunc(c.Peers, func(said CopyPeer) bool { return said.Node == p.Node }); i >= 0 {
				standby = c.Peers[i]
			}
			all = append(all, standby)
		}
	}
	return all
}
