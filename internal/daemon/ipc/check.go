package ipc

import "net/netip"

// RunCheck asks for one run of a pool's check command. A proxy sends it to control, which passes it to the runner. The
// answer is a [CheckEnded] of the same ID. The command itself comes only from the keeper.
type RunCheck struct {
	ID       uint64         `json:"id"`
	Programs uint64         `json:"programs,omitempty"` // set by control; as in [RunHook]
	Pool     string         `json:"pool"`
	Backend  netip.AddrPort `json:"backend"`
}

// CheckEnded is the result of a [RunCheck].
type CheckEnded struct {
	ID     uint64 `json:"id"`
	Error  string `json:"error,omitempty"`   // empty: the backend is healthy
	NotRun bool   `json:"not_run,omitempty"` // Error is about the balancer, and says nothing about the backend

	ExitCode int `json:"exit_code,omitempty"` // of a command that has failed by itself; otherwise 0
}

func (*RunCheck) kind() Kind { return kindRunCheck }

func (*CheckEnded) kind() Kind { return kindCheckEnded }
