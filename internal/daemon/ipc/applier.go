package ipc

import (
	"encoding/json"
	"net/netip"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

// Messages between the keeper and the applier (package apply). The keeper answers [Reload] and [TryVersion] with an [Outcome].
const (
	kindApplierStart Kind = 200 + iota
	kindInEffect
	kindApplyPeer
	kindTryVersion
	kindRestart
	kindApplied
	kindVersionEvent
)

// A connection to the port of the state channel is for the applier if it begins with ApplyPreface, in place of a nonce.
// The keeper answers with one of the other two, and a keeper that does not know the preface with its greeting.
const (
	ApplyPreface = "tandem apply v1\n"
	ApplyOn      = "tandem apply on\n"
	ApplyOff     = "tandem apply off"
)

// ApplierStart is sent after the first [InEffect], and again whenever it changes.
type ApplierStart struct {
	Node      string           `json:"node"`
	File      string           `json:"file"`
	Overrides json.RawMessage  `json:"overrides"` // a config.Overrides
	Peers     []netip.AddrPort `json:"peers"`
	Links     int              `json:"links"` // grows whenever a peer's keeper connects
}

// InEffect has the files of the configuration that the balancer uses.
type InEffect struct {
	Bundle json.RawMessage `json:"bundle"` // a config.Bundle
}

// ApplyPeer brings a connection from another balancer.
type ApplyPeer struct{}

// TryVersion asks whether the balancer would start with these files.
type TryVersion struct {
	ID     uint64          `json:"id"`
	Bundle json.RawMessage `json:"bundle"`
}

// Restart makes the keeper end as after SIGTERM, and start again. An Outcome answers it.
type Restart struct {
	ID              uint64 `json:"id"`
	IfClientsFollow bool   `json:"if_clients_follow,omitempty"` // it fails if they do not arrive at the successor

	// Hurry only ends the drain of the restart that is under way. The keeper does not answer it.
	Hurry bool `json:"hurry,omitempty"`
}

// Applied tells the keeper how this balancer stands among the others.
type Applied struct {
	Status   status.Applied `json:"status"`
	Outdated string         `json:"outdated,omitempty"` // see readiness.Facts
}

// VersionEvent is for control: an entry for the timeline, or without one a reload that the applier has ordered.
type VersionEvent struct {
	Entry *status.Entry `json:"entry,omitempty"`
}

func (*ApplierStart) kind() Kind { return kindApplierStart }
func (*InEffect) kind() Kind     { return kindInEffect }
func (*ApplyPeer) kind() Kind    { return kindApplyPeer }
func (*TryVersion) kind() Kind   { return kindTryVersion }
func (*Restart) kind() Kind      { return kindRestart }
func (*Applied) kind() Kind      { return kindApplied }
func (*VersionEvent) kind() Kind { return kindVersionEvent }
