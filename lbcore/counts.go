package lbcore

import (
	"fmt"
	"hash/fnv"
	"math"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/sys/fair"
	"github.com/tandem-lb/tandem/lbcore/internal/limit"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// Several proxies can keep their limits by source together, and a new one can go on where another has ended. The caller
// carries the counts between them, a few times a second; no request waits for that.

// SourceCount is a number about one source under one limit.
type SourceCount struct {
	// Limit is the same in all proxies for a limit with the same names of frontend and rule or filter, the same rate, and
	// the same SourceLimits.Prefix6. It stays so in later versions.
	Limit  uint64
	Source [16]byte // its first address, in the form of netip.Addr.As16; or the digest of a key
	Value  int64    // each method says what it means
}

// maxEarlyCounts limits the counts that are kept for a proxy's first frontends.
const maxEarlyCounts = 1 << 17

// sharedLimit is one limit by source.
type sharedLimit struct {
	f       *frontend
	buckets *limit.Buckets
	prefix6 int        // 128 for digests, all of whose bits count
	of      uint32     // in the keys of its table
	rate    limit.Rate // off: it limits connections
}

// sharedLimits finds limits by SourceCount.Limit and back. Proxy.mu guards it.
type sharedLimits struct {
	byID  map[uint64]sharedLimit
	rates map[*limit.Buckets]map[uint32]uint64 // the IDs by Key.Of
	// early is what LowerBuckets was told before the first SetFrontends: when each bucket is full, by a count without a value.
	early map[SourceCount]time.Duration
}

func limitID(frontend, kind, name string, prefix6 int, r *route.Rate) uint64 {
	h := fnv.New64a()
	fmt.Fprintf(h, "%q %s %q %d", frontend, kind, name, prefix6)
	if r != nil {
		fmt.Fprintf(h, " %d %d %d", r.Count, int64(r.Per), r.Burst)
	}
	return h.Sum64()
}

// indexLimits lists the limits of newly configured frontends, before they get connections. The caller holds p.mu.
func (p *Proxy) indexLimits(frontends map[string]*frontend) {
	if len(frontends) == 0 { // the proxy drains, and its last requests count as well
		return
	}
	s, early := &p.limits, p.limits.early
	*s = sharedLimits{byID: map[uint64]sharedLimit{}, rates: map[*limit.Buckets]map[uint32]uint64{}}
	for _, f := range frontends {
		v := f.view.Load()
		g := v.limiter
		if g == nil {
			continue
		}
		addIn := func(buckets *limit.Buckets, prefix6 int, kind, name string, r *route.Rate, of uint32) {
			if r == nil {
				return
			}
			id := limitID(f.name, kind, name, prefix6, r)
			if s.rates[buckets] == nil {
				s.rates[buckets] = map[uint32]uint64{}
			}
			s.byID[id], s.rates[buckets][of] = sharedLimit{f, buckets, prefix6, of, limit.NewRate(r)}, id
		}
		add := func(kind, name string, r *route.Rate, of uint32) { addIn(g.buckets, g.prefix6, kind, name, r, of) }
		add("frontend", "", v.cfg.Sources.Rate, 0)
		if v.rules != nil {
			for i := range v.rules.actions {
				a := &v.rules.actions[i]
				add("rule", a.Name, a.Rate, a.rateID)
			}
		}
		for e := range v.table.each(allFilters) {
			add("filter", e.Name, e.Rate, e.rateID)
			if l := e.keyLimit; l != nil { // older versions have no limits of these kinds, and so ignore their counts
				addIn(l.keys, 128, "key", e.Name, e.KeyRate, 0)
				addIn(l.sources, g.prefix6, "keyless", e.Name, e.KeyRate, 0)
			}
		}
		if g.maxConn > 0 {
			s.byID[limitID(f.name, "connections", "", g.prefix6, nil)] = sharedLimit{f: f, prefix6: g.prefix6, of: uint32(g.prefix6)}
		}
	}
	now := p.engine.now()
	for c, full := range early {
		s.lower(c, full, now)
	}
}

// SourceLimitIDs returns the SourceCount.Limit of each limit by source, sorted.
func (p *Proxy) SourceLimitIDs() (ids []uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for id := range p.limits.byID {
		ids = append(ids, id)
	}
	slices.Sort(ids)
	return ids
}

// CollectSpent returns what the sources have taken from their buckets since the last call, each as the nanoseconds that
// it takes to come back. Of more than most, those with the lowest values are lost.
func (p *Proxy) CollectSpent(most int) []SourceCount {
	p.mu.Lock()
	defer p.mu.Unlock()
	top := topCounts{most: most}
	for buckets, ids := range p.limits.rates {
		buckets.Collect(func(k limit.Key, tokens int) {
			if id, ok := ids[k.Of]; ok {
				top.add(SourceCount{id, k.Source(), int64(p.limits.byID[id].rate.Cost(tokens))})
			}
		})
	}
	return top.cut()
}

// CollectBuckets returns the buckets that are not full, each with the nanoseconds until it is; of more than most, the
// emptiest. CollectSpent does not report again what these contain.
func (p *Proxy) CollectBuckets(most int) []SourceCount {
	p.mu.Lock()
	defer p.mu.Unlock()
	top := topCounts{most: most}
	for buckets, ids := range p.limits.rates {
		buckets.CollectAll(p.engine.now(), func(k limit.Key, fullIn time.Duration) {
			if id, ok := ids[k.Of]; ok {
				top.add(SourceCount{id, k.Source(), int64(fullIn)})
			}
		})
	}
	return top.cut()
}

// LowerBuckets empties buckets so far that each takes at least the given nanoseconds to fill, besides what has not been
// collected from it yet. Limits that this proxy does not have are ignored, except before the first SetFrontends.
func (p *Proxy) LowerBuckets(counts []SourceCount) {
	p.mu.Lock()
	defer p.mu.Unlock()
	s, now := &p.limits, p.engine.now()
	if s.byID == nil && s.early == nil {
		s.early = map[SourceCount]time.Duration{}
	}
	for _, c := range counts {
		full := now + time.Duration(min(c.Value, math.MaxInt64/2))
		if c.Value = 0; s.byID != nil {
			s.lower(c, full, now)
		} else if was, known := s.early[c]; known || len(s.early) < maxEarlyCounts {
			s.early[c] = max(was, full)
		}
	}
}

func (s *sharedLimits) lower(c SourceCount, full, now time.Duration) {
	if l := s.byID[c.Limit]; l.rate.On() {
		l.buckets.Lower(limit.KeyOf(c.Source, l.prefix6, l.of), l.rate, full, now)
	}
}

// CollectOpen returns how many connections the sources have under a SourceLimits.MaxConn; of more than most, the highest.
func (p *Proxy) CollectOpen(most int) []SourceCount {
	p.mu.Lock()
	defer p.mu.Unlock()
	top := topCounts{most: most}
	for id, l := range p.limits.byID {
		if !l.rate.On() {
			l.f.conns.Collect(func(k limit.Key, open int) {
				if k.Of == l.of {
					top.add(SourceCount{id, k.Source(), int64(open)})
				}
			})
		}
	}
	return top.cut()
}

// SetOpenElsewhere says how many connections the sources have at other proxies. They count towards SourceLimits.MaxConn
// until the next call. Counts of the same source are added up.
func (p *Proxy) SetOpenElsewhere(counts []SourceCount) {
	p.mu.Lock()
	defer p.mu.Unlock()
	open := map[*frontend]map[limit.Key]int32{}
	for _, c := range counts {
		l, ok := p.limits.byID[c.Limit]
		if !ok || l.rate.On() {
			continue
		}
		if open[l.f] == nil {
			open[l.f] = map[limit.Key]int32{}
		}
		k := limit.KeyOf(c.Source, l.prefix6, l.of)
		open[l.f][k] = int32(min(int64(open[l.f][k])+min(max(c.Value, 0), MaxMaxConn), MaxMaxConn))
	}
	for _, f := range p.frontends {
		f.conns.SetOthers(open[f])
	}
}

// topCounts collects counts, and keeps the highest of each limit. It sorts only when they are taken or there are far too
// many, since a table is locked meanwhile.
type topCounts struct {
	most int
	all  []SourceCount
}

func (t *topCounts) add(c SourceCount) {
	if t.all = append(t.all, c); len(t.all) >= t.most+limit.DefaultSources {
		t.cut()
	}
}

func (t *topCounts) cut() []SourceCount {
	if len(t.all) > t.most {
		t.all = fair.Highest(t.all, t.most, func(c SourceCount) (uint64, int64) { return c.Limit, c.Value })
	}
	return t.all
}
