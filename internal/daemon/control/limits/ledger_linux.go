package limits

import (
	"maps"
	"math"
	"time"

	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/sys/fair"
)

const (
	// countsDelay is how long before its report a token may have been taken. The ledger assumes that it was. So as long as
	// reports come in time, no bucket here is emptier than that of a single balancer with all the requests, in whatever
	// order and batches they come. The price is that a source may get this much of its rate in addition, once.
	countsDelay = time.Second
	// maxLedger limits the buckets in a ledger. Beyond it half of them are forgotten: see emptiest.
	maxLedger = 2 * ipc.MaxBuckets
	// longestFill is beyond the time that any bucket takes to fill, and keeps sums from overflowing.
	longestFill = 120 * 365 * 24 * time.Hour
)

// bucketKey names the token bucket of one source under one limit.
type bucketKey struct {
	limit  uint64
	source [16]byte
}

// ledger adds up what all proxies of all balancers have allowed. It has the time at which each bucket is full again. All
// times count from one moment of the caller's choice. It is pure, and its zero value is ready.
type ledger struct {
	full  map[bucketKey]time.Duration
	swept time.Duration
}

// spend records tokens that a proxy has given out, and returns those of their buckets that are not full.
func (l *ledger) spend(spent ipc.SourceCounts, now time.Duration) ipc.SourceCounts {
	return l.update(spent, now, func(full, cost time.Duration) time.Duration { return full + cost })
}

// merge takes in buckets as somebody else knows them, and returns them like spend. It does no harm to repeat that.
func (l *ledger) merge(buckets ipc.SourceCounts, now time.Duration) ipc.SourceCounts {
	return l.update(buckets, now, func(full, fullIn time.Duration) time.Duration { return max(full, now+fullIn) })
}

func (l *ledger) update(counts ipc.SourceCounts, now time.Duration, change func(full, value time.Duration) time.Duration) (notFull ipc.SourceCounts) {
	l.sweep(now)
	if l.full == nil && len(counts) > 0 {
		l.full = make(map[bucketKey]time.Duration)
	}
	for _, c := range counts {
		b := bucketKey{c.Limit, c.Source}
		full, known := l.full[b]
		if !known && len(l.full) >= maxLedger {
			l.halve()
		}
		if !known || full < now-countsDelay {
			full = now - countsDelay
		}
		full = min(change(full, min(max(time.Duration(c.Value), 0), longestFill)), now+longestFill)
		if l.full[b] = full; full > now {
			c.Value = int64(full - now)
			notFull = append(notFull, c)
		}
	}
	return notFull
}

// sweep forgets full buckets, now and then.
func (l *ledger) sweep(now time.Duration) {
	if now-l.swept < 2*countsDelay {
		return
	}
	l.swept = now
	if maps.DeleteFunc(l.full, func(_ bucketKey, full time.Duration) bool { return full <= now-countsDelay }); len(l.full) == 0 {
		l.full = nil // a map keeps the memory of its largest size
	}
}

func (l *ledger) halve() {
	kept := l.emptiest(math.MinInt64, len(l.full)/2)
	clear(l.full)
	for _, c := range kept {
		l.full[bucketKey{c.Limit, c.Source}] = time.Duration(c.Value)
	}
}

// buckets returns the buckets that are not full, the emptiest first.
func (l *ledger) buckets(now time.Duration) ipc.SourceCounts {
	all := l.emptiest(now, ipc.MaxBuckets)
	for i := range all {
		all[i].Value -= int64(now)
	}
	return all
}

// emptiest returns at most n of the buckets that are full only after that time, each with the time at which it is. The
// limits share the places, so that made-up keys of a limit per day do not displace the counts of a limit per minute.
func (l *ledger) emptiest(after time.Duration, n int) (all ipc.SourceCounts) {
	for b, full := range l.full {
		if full > after {
			all = append(all, ipc.SourceCount{Limit: b.limit, Source: b.source, Value: int64(full)})
		}
	}
	return fair.Highest(all, n, func(c ipc.SourceCount) (uint64, int64) { return c.Limit, c.Value })
}
