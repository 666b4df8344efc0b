package ipc

// PoolView is what a proxy knows of a pool with close_on_down or failback. Keepers send it to each other, so its fields
// are only ever added to.
type PoolView struct {
	Up      []string `json:"up,omitempty"`      // IDs of the backends whose last check has passed
	Present string   `json:"present,omitempty"` // ID of the backend that has all connections
	Follow  bool     `json:"follow,omitempty"`  // only in [PeerViews]: see lbcore.PeerView
}

// PeerViews tells a proxy what the other proxies know, by pool. It is never sent to a proxy of another build.
type PeerViews struct {
	Pools map[string]PoolView `json:"pools"`
}

func (*PeerViews) kind() Kind { return kindPeerViews }
