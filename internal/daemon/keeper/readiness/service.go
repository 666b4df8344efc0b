package readiness

import (
	"cmp"
	"encoding/binary"
	"errors"
	"hash/fnv"
	"math"
	"slices"
	"time"
)

// A healthy balancer still fails the clients of a peer if its configuration lacks something that they use. So each
// balancer tells the others what it offers, and looks up in their offers what its own clients need.

// Level orders what clients need. If an offer is too long, the last levels are left out.
type Level uint8

// The values go over the wire; they never change their meaning.
const (
	LevelVIP Level = iota
	LevelFrontend
	LevelCertificate
	LevelPool

	// Levels is the number of levels.
	Levels
)

// Need is one thing that a balancer's clients use.
type Need struct {
	Level   Level
	Group   string    // whose clients use it; "": those of all groups
	AnyOf   []string  // the keys that satisfy it
	Within  string    // a key without which this need is not worth a mention; "": there is none
	Until   time.Time // when it ends here, as a certificate does; zero: never
	Missing string    // says that a balancer lacks it: "has no frontend :443"
	Expired string    // says that a balancer's has ended
}

// Offered is one thing that a balancer has.
type Offered struct {
	Level Level
	Key   string
	Until time.Time // zero: it never ends
}

// Offer is all that a balancer has, in the form in which it is sent:
//
//	levels that are complete 1 · for each thing, in ascending order: FNV-1a of its key 4 · its end 4 (Unix time)
//
// The empty Offer is that of a balancer that has not sent one.
type Offer string

const (
	// maxOffered is how many things fit into one message between keepers.
	maxOffered = 2000
	entrySize  = 8
	never      = math.MaxUint32
	// maxNamed is how many things a [Gap] names.
	maxNamed = 4
)

// NewOffer encodes an offer.
func NewOffer(all []Offered) Offer {
	var entries []uint64
	levels := Level(0)
	for ; levels < Levels; levels++ {
		more := slices.Clone(entries)
		for _, o := range all {
			if o.Level != levels {
				continue
			}
			until := uint64(never)
			if !o.Until.IsZero() {
				until = uint64(min(max(o.Until.Unix(), 0), never))
			}
			more = append(more, uint64(hashOf(o.Key))<<32|until)
		}
		slices.Sort(more)
		if more = slices.Compact(more); len(more) > maxOffered {
			break
		}
		entries = more
	}
	b := []byte{byte(levels)}
	for _, e := range entries {
		b = binary.BigEndian.AppendUint64(b, e)
	}
	return Offer(b)
}

// ParseOffer checks a peer's offer.
func ParseOffer(b []byte) (Offer, error) {
	if len(b)%entrySize != 1 || len(b) > 1+maxOffered*entrySize {
		return "", errors.New("an offer of an impossible length")
	}
	o := Offer(b)
	for i := 1; i < o.len(); i++ {
		if o.entry(i-1) >= o.entry(i) {
			return "", errors.New("an offer that is not in order")
		}
	}
	return o, nil
}

func hashOf(key string) uint32 {
	h := fnv.New32a()
	h.Write([]byte(key))
	return h.Sum32()
}

// Levels returns how many levels are complete. Nothing is known of the others.
func (o Offer) Levels() Level {
	if o == "" {
		return 0
	}
	return Level(o[0])
}

func (o Offer) len() int { return len(o) / entrySize }

func (o Offer) entry(i int) uint64 {
	return binary.BigEndian.Uint64([]byte(o[1+i*entrySize:][:entrySize]))
}

// find reports whether one of the keys is offered, and whether one that has not ended is.
func (o Offer) find(now time.Time, keys ...string) (found, valid bool) {
	for _, key := range keys {
		hash := hashOf(key)
		after, end := 0, o.len()
		for after < end { // the last entry of a key has the latest end
			if mid := (after + end) / 2; uint32(o.entry(mid)>>32) <= hash {
				after = mid + 1
			} else {
				end = mid
			}
		}
		if after > 0 && uint32(o.entry(after-1)>>32) == hash {
			until := uint32(o.entry(after - 1))
			found, valid = true, valid || until == never || now.Unix() < int64(until)
		}
	}
	return found, valid
}

// Gap is what a peer lacks to serve this balancer's clients.
type Gap struct {
	Peer  string
	Lacks []string // the first few things, each as in Need.Missing
	More  int      // how many more there are
}

// gap compares the needs of a group's clients with a peer's offer. What has ended here as well is not needed.
func (f *Facts) gap(now time.Time, p Peer) Gap {
	g := Gap{Peer: p.Name}
	for i := range f.Needs {
		n := &f.Needs[i]
		if n.Level >= p.Offer.Levels() || cmp.Or(n.Group, f.Group) != f.Group || !n.Until.IsZero() && !now.Before(n.Until) {
			continue
		}
		found, valid := p.Offer.find(now, n.AnyOf...)
		if valid {
			continue
		}
		if within, _ := p.Offer.find(now, n.Within); n.Within != "" && !within {
			continue
		}
		lack := n.Missing
		if found {
			lack = n.Expired
		}
		switch {
		case slices.Contains(g.Lacks, lack):
		case len(g.Lacks) < maxNamed:
			g.Lacks = append(g.Lacks, lack)
		default:
			g.More++
		}
	}
	return g
}

// lacksVIPs reports whether a peer would serve all of this balancer's clients, and those of further VIPs.
func (f *Facts) lacksVIPs(now time.Time) bool {
	return slices.ContainsFunc(f.Peers, func(p Peer) bool { return p.MoreVIPs && p.Offer != "" && len(f.gap(now, p).Lacks) == 0 })
}

// gaps returns Verdict.Gaps.
func (f *Facts) gaps(now time.Time) (all []Gap) {
	for _, p := range f.Peers {
		if g := f.gap(now, p); len(g.Lacks) > 0 {
			all = append(all, g)
		}
	}
	return all
}
