package lbcore

import (
	"cmp"
	"math"
	"slices"
)

// maglevSize is the number of entries in a table, and must be prime. A host's share of the entries is off by at most
// one. With up to about 600 hosts, that error is at most 1% of the share.
const maglevSize = 65537

// maglev is a table that maps each key to a host (Eisenbud et al., "Maglev", NSDI 2016, 3.4), in proportion to the
// weights, and then to one of that host's backends. Ports and IDs play no part in the choice of the host, so pools with
// the same hosts choose the same host for a key. When other hosts come or go, nearly every key keeps its backend. The
// table is immutable, and the same on all balancers that see the same backends. Pool.publish builds it outside the
// loops, so building it delays no request.
type maglev struct {
	list    []*Backend // the backends that get requests
	hosts   []hashHost // sorted by name
	entries []int32    // indexes in hosts
	weight  int        // the sum of all weights in list
}

// hashHost is a host of which at least one backend gets requests.
type hashHost struct {
	name  string
	seats []seat
}

// seat is a backend's share of the keys that map to its host. A backend that is down or draining keeps its seat, and
// only the keys of that seat move to other backends (see hashPolicy.Pick). Removing the seat would lower the host's
// weight, which would also move keys of the host's healthy backends.
type seat struct {
	b      *Backend
	id     uint64  // a hash of the backend's ID
	weight float64 // as configured
	takes  float64 // the fraction of the seat's keys that b serves: 0 if down or draining, below 1 in slow start
}

// hashName returns the name by which the table identifies the backend's host: its IP address, or the backend's ID if it
// is a Unix socket.
func (b *Backend) hashName() string {
	if b.socket != "" {
		return b.id
	}
	// The IPv6 zone is left out, since it names an interface, and those names differ between balancers.
	return b.addr.Addr().Unmap().WithZone("").String()
}

// newMaglev makes the table for the backends in list. out has the backends that would be in list if they were up and
// not draining.
func newMaglev(list, out []*Backend) *maglev {
	t := &maglev{list: list}
	seats := make(map[string][]seat, len(list))
	for _, b := range list {
		name, w, full := b.hashName(), b.weight.Load(), float64(b.configuredWeight.Load())
		seats[name] = append(seats[name], seat{b, hashBytes(b.id), full, float64(w) / full})
		t.weight += int(w)
	}
	for _, b := range out {
		if name := b.hashName(); seats[name] != nil {
			seats[name] = append(seats[name], seat{b, hashBytes(b.id), float64(b.configuredWeight.Load()), 0})
		}
	}
	for name, all := range seats {
		t.hosts = append(t.hosts, hashHost{name, all})
	}
	slices.SortFunc(t.hosts, func(a, b hashHost) int { return cmp.Compare(a.name, b.name) })
	if len(list) > 0 {
		t.fill()
	}
	return t
}

// fill lets the hosts take turns at claiming the entries of the table.
func (t *maglev) fill() {
	type claimant struct {
		at, skip     uint64
		weight, owed int
	}
	claimants := make([]claimant, len(t.hosts))
	maximum := 0
	for i := range t.hosts {
		h, w := hashBytes(t.hosts[i].name), t.hosts[i].weigh()
		claimants[i] = claimant{at: h % maglevSize, skip: mix(h+1)%(maglevSize-1) + 1, weight: w}
		maximum = max(maximum, w)
	}
	t.entries = slices.Repeat([]int32{-1}, maglevSize)
	for left := maglevSize; ; {
		for i := range claimants {
			c := &claimants[i]
			if c.owed += c.weight; c.owed < maximum { // hosts of lower weight claim entries less often
				continue
			}
			c.owed -= maximum
			for t.entries[c.at] >= 0 {
				c.at = (c.at + c.skip) % maglevSize
			}
			t.entries[c.at] = int32(i)
			if left--; left == 0 {
				return
			}
		}
	}
}

// weigh returns the host's weight: the sum of the weights of its seats. If none of the host's backends serves all its
// keys yet (slow start), weigh reduces the host's weight instead of the backends' fractions. It scales each seat.takes
// up until the largest is 1, and scales the weight down by the same factor.
func (h *hashHost) weigh() int {
	var sum, most float64
	for _, s := range h.seats {
		sum, most = sum+s.weight, max(most, s.takes)
	}
	for i := range h.seats {
		h.seats[i].takes /= most
	}
	return max(int(math.Round(sum*most)), 1)
}

// lookup returns the backend of a key. It returns nil if that backend does not serve the key now: see seat.takes.
func (t *maglev) lookup(key uint64) *Backend {
	seats := t.hosts[t.entries[key%maglevSize]].seats
	best := &seats[0]
	if len(seats) == 1 {
		return best.b
	}
	lowest := math.Inf(1)
	for i := range seats { // rendezvous hashing
		s := &seats[i]
		u := fraction(key ^ s.id)
		if 1-u >= lowest*s.weight { // -log(u) is at least 1-u, so most seats need no logarithm
			continue
		}
		if score := -math.Log(u) / s.weight; score < lowest {
			best, lowest = s, score
		}
	}
	if fraction(^key) > best.takes {
		return nil
	}
	return best.b
}

// fraction hashes a key to a number in the interval (0, 1].
func fraction(key uint64) float64 { return float64(int64(mix(key)>>11)+1) / (1 << 53) }

// rendezvous is weighted rendezvous hashing. It needs no table, but looks at each backend.
func rendezvous(avail []*Backend, key uint64) *Backend {
	var best *Backend
	lowest := math.Inf(1)
	for _, b := range avail {
		if score := -math.Log(fraction(key^hashBytes(b.id))) / float64(b.weight.Load()); score < lowest || best == nil {
			best, lowest = b, score
		}
	}
	return best
}

// outOf returns the backends that get no requests now, but belong to the tier in use (regular or backup).
func (t *tiers) outOf(all []*Backend) []*Backend {
	serves := make(map[*Backend]bool, len(t.avail))
	for _, b := range t.avail {
		serves[b] = true
	}
	return slices.DeleteFunc(slices.Clone(all), func(b *Backend) bool {
		seatless := b.stickOnly.Load() && !b.keepShare.Load()
		return serves[b] || seatless || b.backup.Load() != t.onBackups
	})
}
