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
	// lowReported is how long the log and the snapshot still report low memory after it has recovered. The delay keeps
	// the reports from flapping, and lets a metrics scrape see a short shortage.
	lowReported = time.Minute
	// limitsInterval is how often the governor calls Config.Memory while the proxy has no connections.
	limitsInterval = 10 * time.Second
	// restFactor limits the time spent on sweeps (measurements of all connections) and garbage collections. After one
	// that took the time t, the governor waits restFactor*t before the next. It does not wait if it must close
	// connections.
	restFactor = 10
	// The next sweep comes early if the estimated memory use has grown by 1/sweepSteps of the budget since the last.
	sweepSteps = 32
	// assumedBudget stands in for the budget when spools are sized (see readAhead.spool), if Config.Memory sets none.
	assumedBudget budget.Budget = 1 << 30
)

// governor keeps the process within its memory budget. It measures in a goroutine of its own, so requests need not
// account for their memory. Package budget makes the decisions.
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
	sweepAt, collectAt time.Time // the earliest times for the next sweep and the next garbage collection
	sweep              sweep     // the result of the last sweep
	sweptEstimate      int64     // the estimated memory use at the last sweep
	shed               uint64
}

func (e *engine) memoryLow() bool { return e.memory.low.Load() }

// windowGrowth returns by how many bytes the flow-control windows of one HTTP/2 or HTTP/3 connection may grow now.
func (e *engine) windowGrowth() int64 {
	if s := e.memory.last.Load(); s != nil {
		return budget.Budget(s.Budget).Growth(s.Used)
	}
	return budget.MaxGrowth
}

// readAheadShare returns how many bytes one transfer may now read ahead of its receiver.
func (e *engine) readAheadShare() int {
	if s := e.memory.last.Load(); s != nil {
		return budget.Budget(s.Budget).Share(s.Used, e.busyRelays.Load())
	}
	return budget.MaxAhead
}

// connectWindow returns the largest receive window with which a new connection to a backend may begin now.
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

// spool returns how many bytes of extra receive buffer a response may have now (see readAhead.spool). rest is the
// number of the response's bytes still to come, and own is the extra buffer that it already has.
func (e *engine) spool(rest int64, own int) int {
	b, used := e.spoolBudget()
	return b.Spool(used, e.spooled.Load()-int64(own), rest)
}

// lagRoom returns how many unsent bytes may now wait in the socket of one slow client: see lagging.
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

// step measures the memory in use, and acts on the result. It returns the time until the next step.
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
		debug.FreeOSMemory() // collect first, so that mere garbage causes no warning, and closes or refuses no connection
		g.collectAt = time.Now().Add(max(time.Second, restFactor*time.Since(began)))
		g.current = g.limits()
		if b, used, plan = g.plan(); b.Low(used) {
			g.lowAt = time.Now()
		}
	}
	g.apply(b, used, plan)
	return b.Interval(used)
}

// estimate returns the current budget, and an upper bound of the memory in use. It is cheap: it does not ask the loops.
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

// plan decides which connections to close, and whether to pause or refuse new ones. It measures the Go runtime anew,
// but takes the connections and the kernel's buffers from the last sweep.
func (g *governor) plan() (b budget.Budget, used int64, p budget.Plan) {
	used = runtimeMemory() + g.sweep.kernel
	b = budget.Of(g.current.Budget, used, g.current.Available)
	return b, used, b.Plan(used, g.sweep.conns)
}

// apply executes a plan, updates the snapshot, and logs when memory becomes low or stops being low.
func (g *governor) apply(b budget.Budget, used int64, plan budget.Plan) {
	g.low.Store(b.Low(used))
	g.refusing.Store(plan.Refuse)
	paused := g.paused.Swap(plan.Pause) || plan.Pause
	if len(plan.Shed) > 0 {
		g.shed += g.sweep.shed(plan.Shed)
		g.sweep.kernel, g.sweepAt = 0, time.Time{}
	}
	if paused {
		g.resume()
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

// resume ends the pause of accepting, and waits until the loops have accepted some of the clients that came meanwhile.
// Otherwise the next pause could begin first, and while memory stays short no new client would ever get in.
func (g *governor) resume() {
	g.paused.Store(false)
	for _, w := range g.e.workers {
		w.call(w.acceptWaiting)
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
