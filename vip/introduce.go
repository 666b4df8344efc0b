package vip

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"
)

// After a power loss the neighbours' caches still contain the dead node. Announcements correct most of them, but some
// hosts and routers ignore messages that they did not ask for. They cannot ignore a request, since they need the
// sender's hardware address to answer it. So a new owner sends a request to each station that it knows, with the VIPs
// as the sender. This is called introducing the addresses.

// Optional interfaces of a Wire and a Link. kernelWire and kernelLink implement them.
type (
	// introducer asks a station for its hardware address, with a VIP as the sender.
	introducer interface {
		AskAs(ctx context.Context, vip netip.Addr, s Station) error
	}
	// neighbourhood lists the stations that the kernel knows on the interface, gateways among them.
	neighbourhood interface {
		Neighbours(ctx context.Context) ([]Station, error)
	}
)

// introduction is the progress of the requests that tell the neighbours about the VIPs after a claim.
type introduction struct {
	at    time.Time // when to send the next batch; zero if no introduction is under way
	began time.Time
	round int
	left  []introRequest // the requests of this round that are not sent yet
}

type introRequest struct {
	vip     netip.Addr
	to      Station
	urgency Urgency
}

// introduce sends the next batch of the requests that update the neighbours' caches after a claim, if a batch is due.
func (k *runner) introduce(ctx context.Context) error {
	i, now := &k.intro, time.Now()
	if k.introductionDue() {
		*i = introduction{at: now, began: now}
	}
	if i.at.IsZero() || now.Before(i.at) {
		return nil
	}
	return k.exclusive(ctx, func() error {
		wire, ok := k.wire.(introducer)
		canIntroduce := ok && k.cfg.Mover == nil && k.announces(now)
		if !canIntroduce || now.Sub(i.began) > introduceFor {
			*i = introduction{}
			return nil
		}
		if len(i.left) == 0 {
			i.left = k.introRequests(ctx, i.began)
			i.round++
		}
		for range min(introduceBatch, len(i.left)) {
			if !k.checkGate(time.Time{}) {
				i.at = now.Add(gateRetry)
				return nil
			}
			if !k.cfg.Budget.Take(i.left[0].urgency) {
				i.at = now.Add(budgetRetryTime)
				return nil
			}
			if err := wire.AskAs(ctx, i.left[0].vip, i.left[0].to); err != nil {
				k.recordError(ctx, fmt.Errorf("introducing the addresses: %w", err))
				i.left = nil // the next round tries again
				break
			}
			i.left = i.left[1:]
		}
		switch {
		case len(i.left) > 0:
			i.at = now.Add(introducePause)
		case i.round < introduceRounds:
			i.at = now.Add(introduceAgain)
		default:
			*i = introduction{}
		}
		return nil
	})
}

// introductionDue reports whether the addresses were claimed since the last call.
func (c *Claimer) introductionDue() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	asked := c.mustIntroduce
	c.mustIntroduce = false
	return asked
}

// introRequests lists the requests of one round: first to the gateways, then to the hosts from which this node has
// received frames (the most recent first), then to those in the kernel's neighbour table. Each of the last two sources
// gives at most maxStations. The second round leaves out the stations that have answered since the given time.
func (k *runner) introRequests(ctx context.Context, since time.Time) (all []introRequest) {
	stations := k.stations.heard(nil, time.Time{})
	if n, ok := k.link.(neighbourhood); ok {
		more, err := n.Neighbours(ctx)
		k.recordError(ctx, err)
		stations = append(stations, more[:min(len(more), maxStations)]...)
	}
	k.mu.Lock()
	for _, a := range k.gateways { // a gateway may be missing from both lists above
		stations = append(stations, Station{Addr: a})
	}
	k.mu.Unlock()
	var answered []Station
	if k.intro.round > 0 {
		answered = k.stations.direct(nil, since)
	}
	asked, free := make(map[netip.Addr]bool), k.free()
	for _, s := range stations {
		has := func(a Station) bool { return a.MAC == s.MAC || a.Addr == s.Addr }
		hasOwnAddr := s.Addr.IsValid() && !slices.Contains(k.cfg.Addrs, s.Addr)
		if !hasOwnAddr || asked[s.Addr] || slices.ContainsFunc(answered, has) {
			continue
		}
		asked[s.Addr] = true
		for _, vip := range free {
			if vip.Is4() == s.Addr.Is4() {
				all = append(all, introRequest{vip, s, k.urgencyOf(s)})
			}
		}
	}
	slices.SortStableFunc(all, func(a, b introRequest) int { return cmp.Compare(a.urgency, b.urgency) })
	return all
}

// SetGateways names the routers of the segment. After a claim their neighbour caches are updated first, since most
// clients come through them.
func (c *Claimer) SetGateways(addrs []netip.Addr) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.gateways = slices.Clone(addrs)
}

func (c *Claimer) urgencyOf(s Station) Urgency {
	c.mu.Lock()
	defer c.mu.Unlock()
	if slices.Contains(c.gateways, s.Addr) {
		return Prompt
	}
	return Routine
}
