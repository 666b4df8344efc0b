package ipc

import "github.com/tandem-lb/tandem/internal/sys/profile"

// ProfileOf asks the keeper for a profile of one of the balancer's processes. The keeper answers with an [Outcome] of the
// same ID, which brings the socket at which the profile will arrive. So no other process's profile passes through it.
type ProfileOf struct {
	ID      uint64          `json:"id"`
	Process string          `json:"process"` // its name or its id
	Request profile.Request `json:"request"`
}

// Profile tells a process to write its profile to the socket that comes with the message. The Conn does that by itself.
type Profile struct {
	Request profile.Request `json:"request"`
}

func (*ProfileOf) kind() Kind { return kindProfileOf }
func (*Profile) kind() Kind   { return kindProfile }
