package proxy

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/sys/chans"
	"github.com/tandem-lb/tandem/lbcore"
)

// shareInterval is how often control gets the counts of limits by source. It adds them to those of other proxies.
const shareInterval = 250 * time.Millisecond

// sharing is the state of that exchange.
type sharing struct {
	due chan struct{} // the limits or the control process may have changed; one place

	mu       sync.Mutex // protects what follows
	control  *ipc.Conn  // the last one that has sent counts
	together bool       // it wants the open connections
	heardAt  time.Time  // when it last said what is open elsewhere
}

// openFor is how long connections at other balancers count without news from control.
const openFor = 2 * time.Second

// handleCounts applies what other proxies have allowed.
func (p *Process) handleCounts(from *ipc.Conn, m *ipc.Counts) {
	p.core.LowerBuckets(coreCounts(m.Buckets))
	s := &p.sharing
	s.mu.Lock()
	defer s.mu.Unlock()
	if m.HasOpen {
		p.core.SetOpenElsewhere(coreCounts(m.Open))
		s.together, s.heardAt = m.Together, time.Now()
	}
	if s.control != from {
		s.control = from
		chans.Wake(s.due)
	}
}

// shareCounts reports to control until ctx ends. Without limits by source it sleeps.
func (p *Process) shareCounts(ctx context.Context) error {
	var (
		s      = &p.sharing
		told   *ipc.Conn // the control process that has all buckets
		limits []uint64
		next   <-chan time.Time
		sentAt time.Time
	)
	for {
		var m ipc.Counts
		select {
		case <-ctx.Done():
			return nil
		case <-next:
		case <-s.due:
			if now := p.core.SourceLimitIDs(); !slices.Equal(now, limits) {
				limits, m.WantsAll, told = now, true, nil
			}
		}
		if next = nil; len(limits) == 0 {
			continue
		}
		next = time.After(shareInterval)
		s.mu.Lock()
		if s.together && time.Since(s.heardAt) > openFor {
			s.together = false
			p.core.SetOpenElsewhere(nil)
		}
		control, together := s.control, s.together
		s.mu.Unlock()
		if control == nil {
			continue
		}
		if control != told {
			m.Buckets = ipcCounts(p.core.CollectBuckets(ipc.MaxBuckets))
		}
		m.Spent = ipcCounts(p.core.CollectSpent(ipc.MaxCounts))
		if together && !p.draining.Load() { // clients replace the connections that a drain ends, and must not be refused for them
			m.Open = ipcCounts(p.core.CollectOpen(ipc.MaxCounts))
		}
		switch news := m.WantsAll || len(m.Spent)+len(m.Buckets) > 0; {
		case !news && !together && time.Since(sentAt) < time.Second:
		case control.Stuck() > shareInterval || control.Send(&m) != nil:
			told = nil // the buckets make up for what is lost
		default:
			told, sentAt = control, time.Now()
		}
	}
}

func coreCounts(counts ipc.SourceCounts) []lbcore.SourceCount {
	out := make([]lbcore.SourceCount, len(counts))
	for i, c := range counts {
		out[i] = lbcore.SourceCount(c)
	}
	return out
}

func ipcCounts(counts []lbcore.SourceCount) ipc.SourceCounts {
	out := make(ipc.SourceCounts, len(counts))
	for i, c := range counts {
		out[i] = ipc.SourceCount(c)
	}
	return out
}
