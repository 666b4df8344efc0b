// Package slots decides which carrier gets a client's connections. The carriers are the balancers that share a
// VIP.
//
// The client's address is hashed to one of [Slots] slots, and a [Table] says which carrier owns each slot. So
// all connections of one client go to the same carrier. All nodes that know the same members and weights
// compute the same table, without asking each other. The kernel takes the hash, for each packet that opens a
// connection (package handover); this package only fills the table.
//
// The package is pure: no clock, no socket, no lasting state.
package slots

import (
	"cmp"
	"hash/fnv"
	"math/bits"
	"slices"
)

// Slots is the number of slots. The table needs a prime, and all slots must fit in one command to the kernel.
// Each slot stands for a thousandth of the clients.
const Slots = 997

// Member is a candidate for slots.
type Member struct {
	Name   string
	Weight int // its share of the slots is Weight divided by the sum of all weights; 0 or less: none
}

// Table has the name of the owner for each slot. It is empty if no member has a weight.
type Table []string

// New fills a table in the way of Maglev (Eisenbud and others, 2016). Each member has its own order in which it
// prefers the slots. The members take turns, and heavier members get more turns. So the shares are exact to a
// slot or two, and the order of members does not matter. When a member leaves or changes its weight, few
// clients of the other members move.
func New(members []Member) Table {
	table := make(Table, Slots)
	if table.fill("", members); table[0] == "" {
		return nil
	}
	return table
}

// fill gives the slots that the owner from has to the members.
func (t Table) fill(from string, members []Member) {
	var all []*permutation
	heaviest := 0
	for _, m := range members {
		if m.Weight > 0 {
			all = append(all, newPermutation(m))
			heaviest = max(heaviest, m.Weight)
		}
	}
	slices.SortFunc(all, func(a, b *permutation) int { return cmp.Compare(a.member.Name, b.member.Name) })
	for left := len(t.Of(from)); left > 0 && len(all) > 0; {
		for _, w := range all {
			w.turns += w.member.Weight
			if w.turns < heaviest {
				continue
			}
			w.turns -= heaviest
			t[w.next(t, from)] = w.member.Name
			if left--; left == 0 {
				return
			}
		}
	}
}

// Of returns the slots of a member, in order.
func (t Table) Of(name string) (slots []uint32) {
	for i, owner := range t {
		if owner == name {
			slots = append(slots, uint32(i))
		}
	}
	return slots
}

// Without returns the table with the slots of one member left without an owner.
func (t Table) Without(name string) Table {
	if !slices.Contains(t, name) {
		return t
	}
	t = slices.Clone(t)
	for i, owner := range t {
		if owner == name {
			t[i] = ""
		}
	}
	return t
}

// permutation is the order in which a member prefers the slots. It starts at one slot and always moves on by the same
// step. The number of slots is a prime, so the member reaches each slot once.
type permutation struct {
	member     Member
	turns      int // saved up; one slot costs the heaviest member's weight
	slot, step int
}

func newPermutation(m Member) *permutation {
	h := fnv.New64a()
	h.Write([]byte(m.Name))
	sum := mix(h.Sum64())
	return &permutation{member: m, slot: int(sum % Slots), step: int(sum>>32%(Slots-1)) + 1}
}

// mix spreads the small differences between similar names over all bits (the last steps of MurmurHash3).
func mix(h uint64) uint64 {
	h ^= h >> 33
	h *= 0xff51afd7ed558ccd
	h ^= h >> 33
	h *= 0xc4ceb9fe1a85ec53
	return h ^ h>>33
}

// next returns the first slot of the order that the owner from still has.
func (w *permutation) next(t Table, from string) int {
	for t[w.slot] != from {
		w.slot = (w.slot + w.step) % Slots
	}
	return w.slot
}

// SlotOf returns the slot of a key, as the kernel's jhash and nftables' "mod" find it. The length of
// the key must be a multiple of 4.
func SlotOf(key []byte, seed uint32) uint32 {
	return uint32(uint64(jhash(key, seed)) * Slots >> 32)
}

// jhash is the kernel's (include/linux/jhash.h): Bob Jenkins' lookup3, for whole words in the machine's order.
func jhash(key []byte, seed uint32) uint32 {
	const golden = 0xdeadbeef
	a := golden + uint32(len(key)) + seed
	b, c := a, a
	word := func(i int) uint32 {
		return uint32(key[i]) | uint32(key[i+1])<<8 | uint32(key[i+2])<<16 | uint32(key[i+3])<<24
	}
	for ; len(key) > 12; key = key[12:] {
		a, b, c = a+word(0), b+word(4), c+word(8)
		a -= c
		a ^= bits.RotateLeft32(c, 4)
		c += b
		b -= a
		b ^= bits.RotateLeft32(a, 6)
		a += c
		c -= b
		c ^= bits.RotateLeft32(b, 8)
		b += a
		a -= c
		a ^= bits.RotateLeft32(c, 16)
		c += b
		b -= a
		b ^= bits.RotateLeft32(a, 19)
		a += c
		c -= b
		c ^= bits.RotateLeft32(b, 4)
		b += a
	}
	switch len(key) {
	case 12:
		c += word(8)
		fallthrough
	case 8:
		b += word(4)
		fallthrough
	case 4:
		a += word(0)
	case 0:
		return c
	}
	c ^= b
	c -= bits.RotateLeft32(b, 14)
	a ^= c
	a -= bits.RotateLeft32(c, 11)
	b ^= a
	b -= bits.RotateLeft32(a, 25)
	c ^= b
	c -= bits.RotateLeft32(b, 16)
	a ^= c
	a -= bits.RotateLeft32(c, 4)
	b ^= a
	b -= bits.RotateLeft32(a, 14)
	c ^= b
	c -= bits.RotateLeft32(b, 24)
	return c
}

// Carrier is a balancer that may carry a part of a VIP's connections.
type Carrier struct {
	Name    string
	Weight  int    // from its configuration
	Fitness uint8  // how well it could serve now, from 0 to 255
	Not     string // the reason if it cannot carry any; "": it can
}

// fitnessStep is the unit in which fitness counts. Smaller differences are ignored, since one backend that
// comes and goes should not move clients.
const fitnessStep = 32

// Members returns the carriers that can serve. Their weights combine configured weight and fitness.
func Members(carriers ...Carrier) (members []Member) {
	for _, c := range carriers {
		if c.Not == "" {
			members = append(members, Member{c.Name, c.Weight * ((int(c.Fitness) + fitnessStep - 1) / fitnessStep)})
		}
	}
	return members
}
