package lbcore

import (
	"context"
	"fmt"
	"log/slog"
	"math"
	"os"
	"runtime/debug"
	"runtime/metrics"
	"strings"
	"sync/atomic"
	"time"

	"github.com/tandem-lb/tandem/lbcore/internal/budget"
)

const (
	// lowReported is how long the log and the snapshot go on saying that memory is low. So they do not flap, and a
	// scrape sees it.
	lowReported = time.Minute
	// limitsInterval is how often a proxy without connections reads its limits.
	limitsInterval = 10 * time.Second
	// restFactor is how many times as long as a sweep or a collection took the governor waits before the next one,
	// unless it must close connections.
	restFactor = 10
	// sweepSteps cuts that wait short when the estimate has grown by such a part of the budget.
	sweepSteps = 32
	// assumedBudget bounds the spools of a proxy that has no budget.
	assumedBudget budget.Budget = 1 << 30
)

// governor keeps the process within its memory budget. It measures beside the loops, so requests do no accounting.
// Package budget decides.
type governor struct {
	e      *engine
	limits func() MemoryLimits // nil: there is no budget
	log    *slog.Logger

	low, paused, refusing atomic.Bool // read by the loops
	refused               atomic.Uint64
	last                  atomic.Pointer[MemorySnapshot]

	current            MemoryLimits
	limitsAt           time.Time
	lowAt              time.Time // when memory was last low
	sweepAt, collectAt time.Time // the earliest for the next ones
	sweep              sweep     // the last one
	sweptEstimate      int64     // the estimate at that time
	shed               uint64
}

func (e *engine) memoryLow() bool { return e.memory.low.Load() }

// windowGrowth returns by how many bytes the windows of one connection may grow now.
func (e *engine) windowGrowth() int64 {
	if s := e.memory.last.Load(); s != nil {
		return budget.Budget(s.Budget).Growth(s.Used)
	}
	return budget.MaxGrowth
}

// readAheadShare returns how far one transfer may read ahead now.
func (e *engine) readAheadShare() int {
	if s := e.memory.last.Load(); s != nil {
		return budget.Budget(s.Budget).Share(s.Used, e.busyRelays.Load())
	}
	return budget.MaxAhead
}

// connectWindow returns the largest window with which a connection to a backend may begin now.
func (e *engine) connectWindow() int {
	if s := e.memory.last.Load(); s != nil {
		n := e.connections()
		return min(e.readAheadShare(), budget.Budget(s.Budget).ConnectWindow(n.InFlight+n.Tunnels))
	}
	return budget.MaxAhead
}

// spoolBudget returns the budget that bounds the spools, and how much of it is used.
func (e *engine) spoolBudget() (b budget.Budget, used int64) {
	if s := e.memory.last.Load(); s != nil {
		return budget.Budget(s.Budget), s.Used
	}
	return assumedBudget, 0
}

// spool returns how much of the rest of a response may be spooled now. own is the spool that it has so far.
func (e *engine) spool(rest int64, own int) int {
	b, used := e.spoolBudget()
	return b.Spool(used, e.spooled.Load()-int64(own), rest)
}

// lagRoom returns how much can now wait in the socket of one lagging client.
func (e *engine) lagRoom(live bool) int {
	b, used := e.spoolBudget()
	return b.LagRoom(used, e.laggingRelays.Load(), live)
}

// refuse reports whether a new connection must be refused, and counts it.
func (g *governor) refuse() bool {
	refusing := g.refusing.Load()
	if refusing {
		g.refused.Add(1)
	}
	return refusing
}

func (e *engine) memorySnapshot() MemorySnapshot {
	if s := e.memory.last.Load(); s != nil {
		return *s
	}
	return MemorySnapshot{}
}

func (g *governor) run(ctx context.Context) {
	if g.limits == nil {
		return
	}
	for timer := time.NewTimer(0); ; {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
			timer.Reset(g.step())
		}
	}
}

// step measures and acts. It returns when to do so again.
func (g *governor) step() time.Duration {
	b, estimate := g.estimate()
	if !b.Low(estimate) {
		if g.sweep.conns != nil {
			g.sweep = sweep{}
			g.e.endSweeps()
		}
		g.apply(b, runtimeMemory(), budget.Plan{})
		return b.Interval(estimate)
	}
	b, used, plan := g.plan()
	if began := time.Now(); len(plan.Shed) > 0 || began.After(g.sweepAt) || estimate-g.sweptEstimate > int64(b)/sweepSteps {
		g.sweep, g.sweptEstimate = g.e.sweep(), estimate
		g.sweepAt = time.Now().Add(restFactor * time.Since(began))
		b, used, plan = g.plan()
	}
	harms := len(plan.Shed) > 0 || plan.Refuse && !g.refusing.Load()
	if began := time.Now(); harms || b.Low(used) && began.After(g.collectAt) {
		g.low.Store(true)
		g.paused.Store(plan.Pause || plan.Refuse)
		debug.FreeOSMemory() // garbage is no reason to close or refuse a connection, or to warn
		g.collectAt = time.Now().Add(max(time.Second, restFactor*time.Since(began)))
		g.current = g.limits()
		if b, used, plan = g.plan(); b.Low(used) {
			g.lowAt = time.Now()
		}
	}
	g.apply(b, used, plan)
	return b.Interval(used)
}

// estimate returns an upper bound of the memory in use, without asking the loops.
func (g *governor) estimate() (budget.Budget, int64) {
	used, busy := runtimeMemory(), g.e.connections().Total > 0
	if busy || time.Since(g.limitsAt) >= limitsInterval {
		g.current, g.limitsAt = g.limits(), time.Now()
	}
	b := budget.Of(g.current.Budget, used, g.current.Available)
	if busy {
		used += hostSocketMemory() + g.e.piped.Load()
	}
	return b, used
}

// plan decides, with the connections and the kernel's buffers as of the last sweep.
func (g *governor) plan() (b budget.Budget, used int64, p budget.Plan) {
	used = runtimeMemory() + g.sweep.kernel
	b = budget.Of(g.current.Budget, used, g.current.Available)
	return b, used, b.Plan(used, g.sweep.conns)
}

// apply executes a plan, and reports.
func (g *governor) apply(b budget.Budget, used int64, plan budget.Plan) {
	g.low.Store(b.Low(used))
	g.refusing.Store(plan.Refuse)
	g.paused.Store(plan.Pause)
	if len(plan.Shed) > 0 {
		g.shed += g.sweep.shed(plan.Shed)
		g.sweep.kernel, g.sweepAt = 0, time.Time{}
		g.paused.Store(false) // if the pause lasted through the next sweep, a run of such plans would admit nobody
	}
	was, is := g.e.memorySnapshot(), MemorySnapshot{Budget: int64(b), Used: used, Low: time.Since(g.lowAt) < lowReported, Shed: g.shed}
	is.Refused = g.refused.Load()
	g.last.Store(&is)
	switch {
	case is.Low && !was.Low:
		g.log.Warn("memory is low; reading less ahead, and closing stalled connections or refusing new ones if that is not enough", "used", used, "budget", is.Budget)
	case was.Low && !is.Low:
		g.log.Info("memory is no longer low", "used", used, "budget", is.Budget, "closed_since_start", is.Shed, "refused_since_start", is.Refused)
	}
}

// runtimeMemory returns what the Go runtime has taken from the kernel and not given back.
func runtimeMemory() int64 {
	s := []metrics.Sample{{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}}
	metrics.Read(s)
	return int64(s[0].Value.Uint64() - s[1].Value.Uint64())
}

// hostSocketMemory returns the size of the buffers of all TCP sockets of the host. If the kernel does not tell, it
// returns more than any budget.
func hostSocketMemory() int64 {
	text, _ := os.ReadFile("/proc/net/sockstat")
	_, line, _ := strings.Cut(string(text), "TCP:")
	_, number, _ := strings.Cut(line, " mem ")
	var pages int64
	if _, err := fmt.Sscan(number, &pages); err != nil {
		return math.MaxInt64 / 4
	}
	return pages * int64(os.Getpagesize())
}
