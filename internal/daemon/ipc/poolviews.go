package ipc

import (
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/config/settings"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

// PoolView is what a proxy knows of a pool with close_on_down or failback. Keepers send it to each other, so its fields
// are only ever added to.
type PoolView struct {
	Up      []string `json:"up,omitempty"`      // IDs of the backends whose last check has passed
	Present string   `json:"present,omitempty"` // ID of the backend that has all connections
	Follow  bool     `json:"follow,omitempty"`  // only in [PeerViews]: see lbcore.PeerView

	Listing settings.Listing `json:"listing,omitzero"` // only if the pool has failback = "all" by default

	Choice Choice `json:"choice,omitzero"` // only between keepers

	// The following fields are not sent to peers.

	Servers  []string `json:"servers,omitempty"`   // the [ServerOf] its backends, up or not
	Stays    bool     `json:"stays,omitempty"`     // the pool has failback = "never"
	Local    bool     `json:"local,omitempty"`     // a server that is no backup is on the balancer itself: see [IsLocal]
	OnBackup bool     `json:"on_backup,omitempty"` // the present server is a backup
	Complete bool     `json:"complete,omitempty"`  // no lookup is under way that could add to Servers
}

// Lacks reports whether the pool is known not to have the server with this ID. An agent's app may join at any time.
func (v PoolView) Lacks(id string) bool {
	return v.Complete && ServerOf(id) != "" && !slices.Contains(v.Servers, ServerOf(id))
}

// Shared returns the part of a peer's view that applies to this balancer's pool.
//
// A file that sets failback says that all balancers have one writer. An implied failback does not: each balancer may have
// servers of its own. If the two list different servers, the peer's present server therefore counts only if both list it,
// and the same first one. A peer that sends no listing counts as having the same servers.
func (v PoolView) Shared(theirs PoolView) PoolView {
	var none settings.Listing
	if v.Listing == none {
		return theirs
	}
	theirs.Up = slices.DeleteFunc(slices.Clone(theirs.Up), func(id string) bool { return IsLocal(ServerOf(id)) })
	otherServers := theirs.Listing != none && theirs.Listing.All != v.Listing.All
	foreign := otherServers && (theirs.Listing.First != v.Listing.First || v.Lacks(theirs.Present))
	if foreign || v.Local || IsLocal(ServerOf(theirs.Present)) {
		theirs.Present = ""
	}
	return theirs
}

// IsLocal reports whether a server is a loopback address or a Unix socket, and so another server on each balancer.
func IsLocal(server string) bool {
	at, _ := netip.ParseAddrPort(server)
	return at.Addr().IsLoopback() || strings.HasPrefix(server, "/")
}

// SeesUp reports whether the server with this ID has passed its last check.
func (v PoolView) SeesUp(id string) bool {
	return slices.ContainsFunc(v.Up, func(up string) bool { return SameServer(up, id) })
}

// Choice says which server became the present one of a pool with failback = "never", and when. Keepers store it, so its fields
// are only ever added to.
type Choice struct {
	Server string `json:"server"` // the ID of its backend
	At     int64  `json:"at"`     // in milliseconds since 1970; of two choices, the one with the higher number counts
}

// Next returns the choice of a server that replaces c. It is newer than c even if the clock is behind.
func (c Choice) Next(server string, now time.Time) Choice {
	return Choice{Server: server, At: max(now.UnixMilli(), c.At+1)}
}

// SameServer reports whether two IDs of backends name one server.
func SameServer(a, b string) bool { return a == b || ServerOf(a) != "" && ServerOf(a) == ServerOf(b) }

// ServerOf returns the address or socket in the ID of a backend from the file, which is the same however the file spells the
// server. For an agent's app it returns "".
func ServerOf(id string) string {
	rest, static := strings.CutPrefix(id, status.StaticPrefix)
	if !static {
		return ""
	}
	if socket, is := strings.CutPrefix(rest, "unix:/"); is {
		return "/" + socket
	}
	return rest[strings.LastIndexByte(rest, '/')+1:]
}

// Counterpart returns the name under which theirs has one of our pools, or "". While the two sides have different files,
// that is the only pool that we lack and that shares a server with ours. Among several, one of the same kind counts: with or
// without a present server.
func Counterpart(name string, ours, theirs map[string]PoolView) string {
	if _, same := theirs[name]; same {
		return name
	}
	own := ours[name]
	isOurs := func(server string) bool { return slices.Contains(own.Servers, server) }
	idIsOurs := func(id string) bool { return isOurs(ServerOf(id)) }
	var found []string
	for other, v := range theirs {
		if _, known := ours[other]; !known && (idIsOurs(v.Present) || slices.ContainsFunc(v.Up, idIsOurs) || slices.ContainsFunc(v.Servers, isOurs)) {
			found = append(found, other)
		}
	}
	if len(found) > 1 {
		found = slices.DeleteFunc(found, func(other string) bool { return (theirs[other].Present == "") != (own.Present == "") })
	}
	if len(found) != 1 {
		return ""
	}
	return found[0]
}

// PeerViews tells a proxy what the other proxies know, by pool. It is never sent to a proxy of another build.
type PeerViews struct {
	Pools map[string]PoolView `json:"pools"`
}

func (*PeerViews) kind() Kind { return kindPeerViews }
