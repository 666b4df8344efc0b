package proxy

import (
	"math"
	"net/netip"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/sys/chans"
	"github.com/tandem-lb/tandem/lbcore"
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

// readiness adds up the pools and backends of a report for the keeper.
type readiness struct {
	sum      ipc.ProxyState
	passedAt time.Time // the latest passed check of a backend that is in use

	present    string // these three are of the last pool
	live, busy bool
}

// addPool begins a pool. present is the ID of the backend that has all its connections, or "".
func (r *readiness) addPool(present string) {
	r.endPool()
	r.sum.PoolCount++
	r.present = present
}

func (r *readiness) endPool() {
	if r.live {
		r.sum.LivePools++
	} else if r.busy {
		r.sum.BusyPools++
	}
	r.live, r.busy = false, false
}

func (r *readiness) addBackend(b *lbcore.BackendSnapshot) {
	sum, inUse := &r.sum, r.present == "" || b.ID == r.present
	if b.State == lbcore.StateUp || b.State == lbcore.StateDown { // the others are not expected to take requests
		sum.Total++
	}
	if b.State == lbcore.StateUp {
		sum.Up++
	}
	if b.Busy {
		sum.Busy++
		r.busy = r.busy || inUse
	}
	if b.State != lbcore.StateUp || !inUse {
		return
	}
	if r.live = true; b.Reason == "" && b.CheckedAt.After(r.passedAt) {
		r.passedAt = b.CheckedAt
	}
	addr := b.Addr.Addr().Unmap()
	hasRoom := len(sum.Networks) < maxNetworks
	if addr.IsValid() && hasRoom && !slices.ContainsFunc(sum.Networks, networkOf(addr).Contains) {
		sum.Networks = append(sum.Networks, addr)
	}
}

func (r *readiness) state() *ipc.ProxyState {
	r.endPool()
	r.sum.PassedAgo = min(time.Since(r.passedAt), math.MaxInt64/2)
	return new(r.sum)
}

// networkOf returns the addresses that are most likely reached by the same interface as addr.
func networkOf(addr netip.Addr) netip.Prefix {
	if addr.Is4() {
		return netip.PrefixFrom(addr, 24)
	}
	return netip.PrefixFrom(addr, 64)
}
