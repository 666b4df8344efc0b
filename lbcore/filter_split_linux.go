package lbcore

import (
	"bytes"
	"math/rand/v2"
)

// splitFilter picks one of a rule's pools. The choice is final: no retry leaves the pool, so the filters after this one
// can rely on it.
type splitFilter struct{ *ruleAction }

func newSplitFilter(_ *frontendView, rule *ruleAction) filter {
	if rule == nil || len(rule.Split) == 0 {
		return nil
	}
	return splitFilter{rule}
}

// splitRank says how well a pool suits a request.
type splitRank uint8

const (
	noBackend  splitRank = iota // the pool cannot serve the request
	anyBackend                  // the pool has an available backend, or keeps its share: see Pool.KeepShare
	ownPool                     // like anyBackend, and the sticky cookie names a down or removed backend of this pool
	ownBackend                  // the request's sticky cookie names an available backend of the pool
)

// onRequest picks at random, by weight, among the pools of the best rank. If several of these pools have given the
// client a sticky cookie, the first one wins, so that the client does not alternate between them.
func (f splitFilter) onRequest(x *exchange) step {
	best, total := noBackend, 0
	for i, s := range f.Split {
		if s.Weight == 0 {
			continue
		}
		rank := x.rankPool(f.splitPools[i])
		if rank > best {
			best, total = rank, 0
		} else if rank < best || rank >= ownPool {
			continue
		}
		if total += s.Weight; rand.IntN(total) < s.Weight {
			x.targetPool = f.splitPools[i]
		}
	}
	return proceed
}

// rankPool returns how well the pool p suits the request. p may be nil.
func (x *exchange) rankPool(p *Pool) splitRank {
	if p == nil {
		return noBackend
	}
	v, rank := p.view.Load(), anyBackend
	for i := 0; v.sticky != nil && i < x.req.NumFields(); i++ {
		name, value := x.req.Field(i)
		if !bytes.EqualFold(name, []byte("cookie")) {
			continue
		}
		if b, _ := v.sticky.find(value); b != nil {
			return ownBackend
		}
		if v.sticky.issued(value) {
			rank = ownPool
		}
	}
	if len(v.avail) == 0 && !p.keepsShare.Load() {
		return noBackend
	}
	return rank
}
