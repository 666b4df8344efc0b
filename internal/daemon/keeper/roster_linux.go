package keeper

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/vip"
)

// roster chooses whom to ask for a sign of life. One host is enough if it has answered the last time. The hosts take turns,
// so that several are known to answer. It is pure, and its zero value is ready.
type roster struct {
	hosts      map[netip.Addr]askedHost
	askedAt    time.Time // the last round
	unanswered bool      // no host has answered since then
}

type askedHost struct {
	at       time.Time
	answered bool
}

// solicitation describes a round.
type solicitation struct {
	urgency      vip.Urgency
	most         int // hosts to ask if one may not be enough
	gatewayFirst bool
}

const (
	// rosterMemory is how long it counts whether a host has answered.
	rosterMemory = 20 * time.Second
	// gatewayInterval is the time after which a gateway comes first again. Its answer counts for a second (E6, usefulness).
	gatewayInterval = 700 * time.Millisecond
)

func (r *roster) hasJustAsked(now time.Time) bool { return now.Sub(r.askedAt) < answerTime }

// noteAnswers takes in the stations that have answered since the last round.
func (r *roster) noteAnswers(stations []vip.Station) {
	for _, s := range stations {
		if h, asked := r.hosts[s.Addr]; asked {
			r.hosts[s.Addr] = askedHost{h.at, true}
			r.unanswered = false
		}
	}
}

func (r *roster) noteAsked(now time.Time, hosts []netip.Addr) {
	if r.hosts == nil {
		r.hosts = make(map[netip.Addr]askedHost)
	}
	for _, a := range hosts {
		r.hosts[a] = askedHost{at: now}
	}
	r.askedAt, r.unanswered = now, true
}

// choose returns the candidates of the next round, the likeliest to answer first.
func (r *roster) choose(now time.Time, candidates, gateways []netip.Addr, q solicitation) []netip.Addr {
	maps.DeleteFunc(r.hosts, func(_ netip.Addr, h askedHost) bool { return now.Sub(h.at) >= rosterMemory })
	rank := func(a netip.Addr) int {
		switch h, asked := r.hosts[a]; {
		case q.gatewayFirst && slices.Contains(gateways, a) && now.Sub(h.at) >= gatewayInterval:
			return 0
		case h.answered || !asked:
			return 1
		}
		return 2
	}
	order := slices.Clone(candidates)
	slices.SortStableFunc(order, func(a, b netip.Addr) int { return cmp.Or(rank(a)-rank(b), r.hosts[a].at.Compare(r.hosts[b].at)) })
	switch sure := slices.IndexFunc(order, func(a netip.Addr) bool { return r.hosts[a].answered }); {
	case sure == 0 && !r.unanswered:
		return order[:1]
	case sure > 0:
		return []netip.Addr{order[sure], order[0]}
	}
	return order[:min(len(order), q.most)]
}
