// Package siteid tells whether two balancers belong to one site. Keys cannot tell, and neither can names or stored state,
// since a cloned machine has all of those.
//
// Balancers belong together if they share a VIP. While the VIPs are being changed they share none, and then a host is
// enough: one of them names the other in its join list, or both name a third.
package siteid

import (
	"encoding/binary"
	"errors"
	"hash/fnv"
	"net"
	"net/netip"
	"slices"
	"strings"
)

// maxHashes limits the VIPs of an ID, and its hosts, so that it fits into a member's announcement. The lowest hashes are
// kept, so long lists that are nearly equal still overlap.
const maxHashes = 32

// ID is what a balancer says of its site. The zero ID says nothing, and matches all.
type ID struct{ vips, hosts []uint32 }

// New returns the ID of the balancer at self. peers are the balancers that it has worked with. They complete a join list,
// unless that names self and is thus the list of all balancers.
func New(self netip.Addr, vips []netip.Addr, join []string, peers []netip.Addr) ID {
	if len(vips) == 0 {
		return ID{}
	}
	own, hosts := hash(self.String()), hashAll(join)
	if !slices.Contains(hosts, own) {
		hosts = append(hosts, hashAddrs(peers)...)
	}
	return ID{lowest(hashAddrs(vips), maxHashes), append(lowest(hosts, maxHashes-1), own)}
}

// IsZero reports whether the ID says nothing.
func (id ID) IsZero() bool { return len(id.vips) == 0 }

// Equal reports whether both say the same.
func (id ID) Equal(o ID) bool {
	return slices.Equal(id.vips, o.vips) && slices.Equal(id.hosts, o.hosts)
}

// Matches reports whether two balancers may belong to one site.
func (id ID) Matches(o ID) bool {
	return id.IsZero() || o.IsZero() || overlap(id.vips, o.vips) || overlap(id.hosts, o.hosts)
}

// Wanted reports whether an agent with this join list is meant for their site, though it is a member of ours. The address
// of a host may have been used again, so it counts only if the list names nothing of ours.
func Wanted(join []string, ours, theirs []ID) bool {
	named := hashAll(join)
	byVIP := func(id ID) bool { return overlap(named, id.vips) }
	byAny := func(id ID) bool { return byVIP(id) || overlap(named, id.hosts) }
	return slices.ContainsFunc(theirs, byVIP) || slices.ContainsFunc(theirs, byAny) && !slices.ContainsFunc(ours, byAny)
}

// Apart reports whether two sets of balancers are different sites. One pair that does not match is enough, unless they
// share a VIP: a clone whose file has not been changed yet matches both sides, and must not join them.
func Apart(ours, theirs []ID) (apart bool) {
	for _, a := range ours {
		for _, b := range theirs {
			if overlap(a.vips, b.vips) {
				return false
			}
			apart = apart || !a.Matches(b)
		}
	}
	return apart
}

// Append appends the number of VIPs (one byte), their hashes, and those of the hosts. The zero ID has no bytes.
func (id ID) Append(b []byte) []byte {
	if id.IsZero() {
		return b
	}
	b = append(b, byte(len(id.vips)))
	for _, h := range slices.Concat(id.vips, id.hosts) {
		b = binary.BigEndian.AppendUint32(b, h)
	}
	return b
}

// Parse reads what Append has written.
func Parse(b []byte) (ID, error) {
	if len(b) == 0 {
		return ID{}, nil
	}
	vips, all := int(b[0]), len(b)/4
	if len(b)%4 != 1 || vips == 0 || vips > min(all, maxHashes) || all-vips > maxHashes {
		return ID{}, errors.New("malformed site")
	}
	var hashes []uint32
	for h := range slices.Chunk(b[1:], 4) {
		hashes = append(hashes, binary.BigEndian.Uint32(h))
	}
	return ID{hashes[:vips], hashes[vips:]}, nil
}

// hash is the same for all spellings of a host, with or without a port. Versions compare it, so it never changes.
func hash(host string) uint32 {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	if addr, err := netip.ParseAddr(strings.Trim(host, "[]")); err == nil {
		host = addr.Unmap().WithZone("").String()
	}
	h := fnv.New32a()
	h.Write([]byte(strings.ToLower(strings.TrimSuffix(host, "."))))
	return h.Sum32()
}

func hashAll(hosts []string) (all []uint32) {
	for _, host := range hosts {
		all = append(all, hash(host))
	}
	return all
}

func hashAddrs(addrs []netip.Addr) (all []uint32) {
	for _, addr := range addrs {
		all = append(all, hash(addr.String()))
	}
	return all
}

func lowest(hashes []uint32, n int) []uint32 {
	slices.Sort(hashes)
	hashes = slices.Compact(hashes)
	return hashes[:min(len(hashes), n)]
}

func overlap(a, b []uint32) bool {
	return slices.ContainsFunc(a, func(h uint32) bool { return slices.Contains(b, h) })
}
