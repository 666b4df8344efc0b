package viproutes

import (
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tandem-lb/tandem/internal/sys/chans"
	"github.com/tandem-lb/tandem/internal/sys/iproute"
)

// routeRepair is how often the node that holds the VIPs reinstalls the group's routes. Installing them once is not
// enough. The kernel silently removes a route when the route's interface goes down, and rejects a route whose gateway
// is not in a connected subnet yet.
const routeRepair = time.Second

// Set keeps a group's routes in the kernel for as long as this node has the group's VIPs. The routes stay during
// a drain, because the remaining connections may need them. The keeper's loop calls Configure, Notice and Missing. The
// goroutine that changes the group's addresses calls Follow.
type Set struct {
	log        *slog.Logger
	due        chan struct{} // see Due
	configured atomic.Pointer[[]iproute.Route]
	refused    atomic.Pointer[[]string]

	held  bool            // whether this node held the VIPs at the last call of Notice
	added []iproute.Route // routes that may be in the kernel, and so must be removed later
}

// New returns a Set without routes.
func New(log *slog.Logger) *Set {
	return &Set{log: log, due: make(chan struct{}, 1)}
}

// Due receives a value when Follow should be called.
func (r *Set) Due() <-chan struct{} { return r.due }

// Configure sets the routes that the group should have.
func (r *Set) Configure(routes []iproute.Route) {
	r.configured.Store(&routes)
	chans.Wake(r.due)
}

// Notice triggers an update of the routes if this node has gained or lost the VIPs since the last call. The parameter
// held is true if the node has the VIPs now.
//
// A claim or release updates the routes anyway. But VIPs also appear when they are adopted from a killed keeper, and
// disappear when their address lifetime expires.
func (r *Set) Notice(held bool) {
	if held != r.held {
		r.held = held
		chans.Wake(r.due)
	}
}

// Missing returns the routes that the kernel has refused, each with the reason.
func (r *Set) Missing() []string {
	if refused := r.refused.Load(); refused != nil {
		return *refused
	}
	return nil
}

// Follow installs the configured routes if held is true, meaning that this node has the VIPs. It removes any routes
// that are no longer wanted. It returns a channel that fires when the next call is due, or nil if there are no routes
// to maintain.
func (r *Set) Follow(held bool) <-chan time.Time {
	var wanted []iproute.Route
	if configured := r.configured.Load(); held && configured != nil {
		wanted = *configured
	}
	if len(wanted)+len(r.added) == 0 {
		return nil
	}
	kernel, err := iproute.Open()
	if err != nil {
		r.log.Error("the routes of the VIPs cannot be changed", "err", err)
		return time.After(routeRepair)
	}
	defer kernel.Close()
	var left []iproute.Route
	for _, route := range slices.Backward(r.added) {
		if slices.Contains(wanted, route) {
			continue
		}
		if err := kernel.Remove(route); err != nil {
			r.log.Error("a route of the VIPs cannot be removed", "route", route.String(), "err", err)
			left = append(left, route)
		}
	}
	var refused []string
	for _, route := range wanted {
		if err := kernel.Add(route); err != nil {
			refused = append(refused, fmt.Sprintf("%s: %v", route, err))
			if !slices.Contains(r.Missing(), refused[len(refused)-1]) {
				r.log.Warn("the kernel refuses a route of the VIPs; it is tried again every second",
					"route", route.String(), "err", err)
			}
		}
	}
	r.added = append(left, wanted...)
	r.refused.Store(&refused)
	return time.After(routeRepair)
}

// RemoveLeft removes the routes that a killed keeper has left behind, and returns a line of text for each. Unlike
// addresses, IPv4 routes cannot be given a lifetime, so they never expire by themselves.
func RemoveLeft() (did []string, err error) {
	removed, err := iproute.RemoveAll()
	for _, to := range removed {
		did = append(did, "removed the route to "+to.String())
	}
	return did, err
}
