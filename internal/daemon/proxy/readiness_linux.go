package proxy

import (
	"math"
	"net/netip"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/sys/chans"
)

// maxNetworks bounds the networks of backends whose links the keeper watches.
const maxNetworks = 32

// recheckTime is how long healthy backends take to answer a check. The keeper waits for the result.
const recheckTime = 100 * time.Millisecond

// recheck checks all backends now, and reports soon after.
func (p *Process) recheck(m *ipc.Recheck) {
	if m.KeepFailures {
		p.core.CheckNow()
	} else {
		p.core.Recheck()
	}
	time.AfterFunc(recheckTime, func() { chans.Wake(p.stateNow) })
}

// warming reports whether backends are about to be listed, or await their first check.
func (p *Process) warming() bool { return p.partial.Load() || p.core.UncheckedBackend() != "" }

// keeperState returns the part of a state by which the keeper judges whether this balancer can serve.
func keeperState(s *ipc.ProxyState) *ipc.ProxyState {
	out := &ipc.ProxyState{Up: s.Up, Total: s.Total, Listed: s.Listed, PoolCount: len(s.Pools), PassedAgo: math.MaxInt64 / 2}
	if s.Memory != nil && s.Memory.Low {
		out.Memory = &status.Memory{Low: true}
	}
	for _, pool := range s.Pools {
		var live, busy bool
		for _, b := range pool.Backends {
			inUse := pool.Present == "" || b.ID == pool.Present
			if b.Busy {
				out.Busy++
				busy = busy || inUse
			}
			if b.State != status.BackendUp || !inUse {
				continue
			}
			if live = true; b.Reason == "" {
				out.PassedAgo = min(out.PassedAgo, time.Since(b.CheckedAt))
			}
			addr := b.Addr.Addr().Unmap()
			if addr.IsValid() && len(out.Networks) < maxNetworks && !slices.ContainsFunc(out.Networks, networkOf(addr).Contains) {
				out.Networks = append(out.Networks, addr)
			}
		}
		if live {
			out.LivePools++
		} else if busy {
			out.BusyPools++
		}
	}
	return out
}

// networkOf returns the addresses that are most likely reached by the same interface as addr.
func networkOf(addr netip.Addr) netip.Prefix {
	if addr.Is4() {
		return netip.PrefixFrom(addr, 24)
	}
	return netip.PrefixFrom(addr, 64)
}
