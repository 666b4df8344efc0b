package client

import "github.com/tandem-lb/tandem/internal/sys/reqlog"

// The records of a load are those of package reqlog.
type (
	Kind    = reqlog.Kind
	Request = reqlog.Request
	Window  = reqlog.Window
	Gap     = reqlog.Gap
	Tally   = reqlog.Tally
)

// Constants of package reqlog.
const (
	Refused     = reqlog.Refused
	Reset       = reqlog.Reset
	Timeout     = reqlog.Timeout
	Unreachable = reqlog.Unreachable
	Status      = reqlog.Status
	Truncated   = reqlog.Truncated
	Malformed   = reqlog.Malformed
	Overrun     = reqlog.Overrun
	Local       = reqlog.Local
	Skipped     = reqlog.Skipped
	LateAfter   = reqlog.LateAfter
)

// Functions of package reqlog.
var (
	Outage = reqlog.Outage
	Count  = reqlog.Count
	KindOf = reqlog.KindOf
)
