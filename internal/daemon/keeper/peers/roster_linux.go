package peers

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/sys/backoff"
)

// The pauses between introductions to one run. They grow, since a run that cannot hear this node never answers.
const (
	minIntroductionPause = 10 * time.Millisecond
	maxIntroductionPause = 10 * time.Second
)

// roster has the runs of other keepers that were heard, by their boot ids: names do not tell a clone from its original,
// and source addresses can be forged. It is pure.
type roster map[uint64]*run

// run is one run of another keeper.
type run struct {
	*introduction                    // nil: none has come
	overlaps      map[string]Overlap // by group
	foreign       bool               // it belongs to another site

	heardAt, answeredAt, askAt time.Time
	pauses                     backoff.Backoff
}

// heard notes a datagram of a run. If there is no room, the run that has been silent longest goes.
func (r roster) heard(boot uint64, now time.Time) *run {
	if r[boot] == nil {
		if len(r) >= 2*Max {
			delete(r, slices.MinFunc(slices.Collect(maps.Keys(r)), func(a, b uint64) int { return r[a].heardAt.Compare(r[b].heardAt) }))
		}
		r[boot] = &run{pauses: backoff.Backoff{Min: minIntroductionPause, Max: maxIntroductionPause}}
	}
	r[boot].heardAt = now
	return r[boot]
}

func (r *run) isPeer() bool { return r.introduction != nil && !r.foreign }

// introduced stores an introduction. A run that was once a peer stays one, so that a replay cannot split a pair.
func (r *run) introduced(in *introduction, sameSite bool, groups map[string][]netip.Addr) {
	if r.isPeer() {
		return
	}
	r.introduction, r.foreign, r.overlaps = in, !sameSite, map[string]Overlap{}
	for group, vips := range groups {
		r.overlaps[group] = in.overlap(group, vips)
	}
}

// ask reports whether to ask for an introduction now. A foreign run is asked again, since a join list may have changed.
func (r *run) ask(now time.Time) bool {
	if r.isPeer() || now.Before(r.askAt) {
		return false
	}
	r.askAt = now.Add(r.pauses.Next())
	return true
}

// answer reports whether to answer its request for an introduction now.
func (r *run) answer(now time.Time) bool {
	if now.Sub(r.answeredAt) < minIntroductionPause {
		return false
	}
	r.answeredAt = now
	return true
}

// peerAddrs returns the addresses of the runs that belong to this site, and were heard lately.
func (r roster) peerAddrs(now time.Time) (all []netip.Addr) {
	for _, one := range r {
		if one.isPeer() && now.Sub(one.heardAt) <= learnedFor {
			all = append(all, one.addr)
		}
	}
	return all
}

// foreigners returns the balancers of other sites that were heard within a time, ordered by address. Of the runs at one
// address, the one that was heard last counts.
func (r roster) foreigners(now time.Time, within time.Duration) (all []status.ForeignBalancer) {
	latest := map[netip.Addr]*run{}
	for _, one := range r {
		if one.introduction != nil && (latest[one.addr] == nil || one.heardAt.After(latest[one.addr].heardAt)) {
			latest[one.addr] = one
		}
	}
	for _, one := range latest {
		if one.foreign && now.Sub(one.heardAt) <= within {
			all = append(all, status.ForeignBalancer{Node: one.Node, Addr: one.addr, VIP: one.vip})
		}
	}
	slices.SortFunc(all, func(a, b status.ForeignBalancer) int { return a.Addr.Compare(b.Addr) })
	return all
}
