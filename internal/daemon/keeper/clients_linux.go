package keeper

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/peers"
	"github.com/tandem-lb/tandem/internal/forward"
	"github.com/tandem-lb/tandem/internal/forward/handover"
	"github.com/tandem-lb/tandem/vip"
)

// When the active crashes, the connections through its proxy are lost. Their clients need not wait for their own
// timeouts. The active regularly tells its peers which clients it has. The node that takes over sends each client one
// bare ACK, from which the client finds out that its connection is gone. This is not done after a handover or a yield,
// because the former active still runs, and looks after its own clients (see resetAbandoned). The exception is a node that
// is lost while it drains.

const (
	// collectEvery is how often clients are listed. Shorter connections are not reported; their clients do not wait
	// long anyway.
	collectEvery = 250 * time.Millisecond
	// collectShare limits the time for listing to one hundredth. For each list the kernel searches its whole table of
	// connections, which takes 7 ms on a host with much memory.
	collectShare = 100
	// collectBound limits the time for one list.
	collectBound = time.Second
)

// clients holds what one group tells its peers about its clients, and what it knows of theirs.
type clients struct {
	group string
	iface *iface
	vips  []netip.Addr
	gate  *vip.Gate
	log   *slog.Logger

	holds holding              // whether this node has connections to the VIPs
	gone  chan []handover.Flow // connections whose clients must be told
	flows handover.FlowTable   // of the peers' connections

	mu    sync.Mutex        // protects what follows
	boots map[string]uint64 // the keeper runs of the peers in book; at most peers.Max
	count status.Tickle
}

// holding stores whether this node has connections to the VIPs, and wakes goroutines that wait for a change.
type holding struct {
	now     atomic.Bool
	changed chan struct{}
}

func (h *holding) Load() bool { return h.now.Load() }

func (h *holding) Store(yes bool) {
	if h.now.Swap(yes) == yes {
		return
	}
	select {
	case h.changed <- struct{}{}:
	default:
	}
}

func newClients(g *group, vips []netip.Addr) *clients {
	return &clients{
		group: g.name, iface: &g.iface, vips: vips, gate: g.gate, log: g.log,
		holds: holding{changed: make(chan struct{}, 1)},
		gone:  make(chan []handover.Flow, 1), boots: make(map[string]uint64),
	}
}

// publish sends the peers this node's clients until ctx ends, as long as it has any.
func (c *clients) publish(ctx context.Context, ch *peers.Channel) error {
	var t publishState
	defer t.close()
	for {
		var next <-chan time.Time
		if c.holds.Load() {
			next = time.After(max(collectEvery, collectShare*t.took))
		}
		select {
		case <-ctx.Done():
			return nil
		case <-c.holds.changed:
			if c.holds.Load() { // there is no client yet, and a list would keep the processor from the first ones
				continue
			}
		case <-next:
		}
		if err := c.publishOnce(ctx, &t, ch); err != nil && ctx.Err() == nil {
			c.log.Debug("the peers are not told of this node's clients", "err", err)
		}
	}
}

// publishState records what the peers already know.
type publishState struct {
	collector *handover.Collector // nil: this node holds nothing
	listeners uint64              // how many peers had listened so far
	took      time.Duration       // processor time for the last list
}

func (t *publishState) close() {
	if t.collector != nil {
		t.collector.Close()
		t.collector = nil
	}
}

// publishOnce lists the clients and sends the changes.
func (c *clients) publishOnce(ctx context.Context, t *publishState, ch *peers.Channel) error {
	held := t.collector != nil
	switch holds := c.holds.Load(); {
	case !holds && held:
		t.close()
		ch.Broadcast(peers.Message{Group: c.group, Clients: handover.NoClients()})
		c.countPublished(0, 0, 0)
		return nil
	case !holds:
		return nil
	case !held:
		var err error
		if t.collector, err = handover.NewCollector(handover.CollectorConfig{VIPs: c.vips}); err != nil {
			t.collector = nil
			return err
		}
	}
	listening, listeners := ch.Listeners()
	if listeners != t.listeners { // a new listener knows nothing
		t.listeners = listeners
		t.collector.ResetNow()
	}
	began := time.Now()
	if listening == 0 || t.collector.Unchanged(began) {
		return nil
	}
	bound, cancel := context.WithTimeout(ctx, collectBound)
	defer cancel()
	runtime.LockOSThread()
	before := threadTime()
	batches, err := t.collector.Collect(bound)
	t.took = threadTime() - before
	runtime.UnlockOSThread()
	if err != nil {
		return err
	}
	lost := 0
	for _, b := range batches {
		lost += ch.Broadcast(peers.Message{Group: c.group, Clients: b})
	}
	if lost > 0 { // some changes were lost, so the rest is useless: start again with the whole list
		t.collector.Reset()
	}
	told, leftOut := t.collector.Known()
	c.countPublished(told, leftOut, lost)
	return nil
}

// threadTime returns the calling thread's processor time. By the clock, a list on a busy machine would seem to cost a
// hundred times as much, and the next one would come after half a minute.
func threadTime() time.Duration {
	var t unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &t); err != nil {
		return 0
	}
	return time.Duration(t.Nano())
}

func (c *clients) countPublished(told, leftOut, lost int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.count.Told, c.count.LeftOut = told, leftOut
	c.count.Lost += uint64(lost)
}

// handleBatch handles a peer's message about its clients. It may be called from any goroutine.
func (c *clients) handleBatch(from peers.ID, batch []byte) error {
	node, boot := from.Node, from.Boot
	c.mu.Lock()
	defer c.mu.Unlock()
	if known := c.boots[node]; known != boot {
		if known == 0 && len(c.boots) >= peers.Max {
			return nil
		}
		c.flows.Forget(node) // connections of an earlier run are gone
		c.boots[node] = boot
	}
	if err := c.flows.Apply(node, batch); err != nil {
		return fmt.Errorf("%w: %w", peers.ErrMalformed, err)
	}
	return nil
}

// resetClientsOf queues a message to the clients of a lost node: their connections are gone.
func (c *clients) resetClientsOf(lost forward.Loss) {
	c.mu.Lock()
	boot, known := c.boots[lost.Node]
	c.mu.Unlock()
	if !known || boot == lost.ExceptBoot {
		return
	}
	select {
	case c.gone <- c.flows.Take(lost.Node, c.vips):
	default: // the previous list is still being sent; a second takeover at the same time needs no other one
	}
}

// runResets tells the clients of lost nodes to reconnect, until ctx ends.
func (c *clients) runResets(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case flows := <-c.gone:
			if len(flows) > 0 {
				c.sendResets(ctx, flows)
			}
		}
	}
}

const (
	// tickleWait limits how long the clients of a lost node wait until this node may speak for the VIPs again.
	tickleWait = 10 * time.Second
	// tickleRetry is the pause between two looks at the gate.
	tickleRetry = 20 * time.Millisecond
)

// mayTickle says whether this node may speak for the VIPs. After a pause of this process the gate stays shut until the
// loop has caught up, so mayTickle waits for that as long as this node has the VIPs.
func (c *clients) mayTickle(ctx context.Context) bool {
	for end := time.Now().Add(tickleWait); c.holds.Load() && ctx.Err() == nil && time.Now().Before(end); time.Sleep(tickleRetry) {
		if c.gate.Allow(time.Time{}) {
			return true
		}
	}
	return false
}

// tickle sends a bare ACK for each flow, as long as gate allows it.
func (c *clients) tickle(ctx context.Context, flows []handover.Flow, gate func() bool) (handover.Tickled, error) {
	t, err := handover.NewTickler(handover.TicklerConfig{Device: c.iface.current().Name})
	if err != nil {
		return handover.Tickled{}, err
	}
	done, err := t.Fire(ctx, flows, gate)
	return done, errors.Join(err, t.Close())
}

func (c *clients) sendResets(ctx context.Context, flows []handover.Flow) {
	done, err := c.tickle(ctx, flows, func() bool { return c.mayTickle(ctx) })
	c.mu.Lock()
	c.count.Sent += uint64(done.Sent)
	c.count.Unsent += uint64(len(flows) - done.Sent)
	c.mu.Unlock()
	if err != nil {
		c.log.Warn("not all clients of the lost balancer were told to reconnect", "told", done.Sent, "of", len(flows), "err", err)
		return
	}
	c.log.Info("the clients of the lost balancer were told to reconnect", "told", done.Sent, "of", len(flows))
}

// state returns the counters for the status.
func (c *clients) state() status.Tickle {
	c.mu.Lock()
	defer c.mu.Unlock()
	out := c.count
	for node := range c.boots {
		known, dropped := c.flows.Known(node)
		out.Known += known
		out.Dropped = dropped
	}
	return out
}
