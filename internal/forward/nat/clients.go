package nat

import (
	"iter"
	"net/netip"
)

// Clients is a list of networks, each as its size and its binary form. The keeper's loop compares plans, which would take
// longer than an advert's interval for a long list in a slice.
type Clients string

// ClientsIn returns the list of these networks.
func ClientsIn(networks []netip.Prefix) Clients {
	var packed []byte
	for _, p := range networks {
		packed = append(packed, byte(p.Addr().BitLen()/8+1))
		packed, _ = p.AppendBinary(packed) // it never fails
	}
	return Clients(packed)
}

// All returns the networks.
func (c Clients) All() iter.Seq[netip.Prefix] {
	return func(yield func(netip.Prefix) bool) {
		for rest := []byte(c); len(rest) > 0; rest = rest[1+rest[0]:] {
			var p netip.Prefix
			if p.UnmarshalBinary(rest[1:1+rest[0]]) != nil || !yield(p) {
				return
			}
		}
	}
}
