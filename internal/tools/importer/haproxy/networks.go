package haproxy

import (
	"net/netip"
	"slices"

	"github.com/gaissmai/bart"
)

// Sets of addresses are lists of networks. No network in a list contains another one.

func networksOf(list []netip.Prefix) []string {
	out := make([]string, len(list))
	for i, p := range list {
		out[i] = p.String()
	}
	return out
}

func trieOf(list []netip.Prefix) *bart.Lite {
	trie := new(bart.Lite)
	for _, p := range list {
		trie.Insert(p)
	}
	return trie
}

// union returns the addresses in a or b, in their original order.
func union(a, b []netip.Prefix) (out []netip.Prefix) {
	all := slices.Concat(a, b)
	trie := trieOf(all)
	seen := map[netip.Prefix]bool{}
	for _, p := range all {
		held := p.Bits() > 0 && trie.LookupPrefix(netip.PrefixFrom(p.Addr(), p.Bits()-1).Masked())
		if !held && !seen[p] {
			out = append(out, p)
		}
		seen[p] = true
	}
	return out
}

func covers(q, p netip.Prefix) bool { return q.Bits() <= p.Bits() && q.Contains(p.Addr()) }

// intersect returns the addresses in both a and b.
func intersect(a, b []netip.Prefix) (out []netip.Prefix) {
	trie := trieOf(b)
	for _, p := range a {
		if trie.LookupPrefix(p) {
			out = append(out, p)
		} else {
			out = slices.AppendSeq(out, trie.Subnets(p))
		}
	}
	return union(out, nil)
}

// subtract returns the addresses of a that are not in b.
func subtract(a, b []netip.Prefix) (out []netip.Prefix) {
	out = a
	for _, q := range b {
		var left []netip.Prefix
		for _, p := range out {
			left = append(left, without(p, q)...)
		}
		out = left
	}
	return out
}

// without splits p into halves until one of them is q, and returns all others.
func without(p, q netip.Prefix) (out []netip.Prefix) {
	if covers(q, p) {
		return nil
	}
	if !covers(p, q) {
		return []netip.Prefix{p}
	}
	for bits := p.Bits() + 1; bits <= q.Bits(); bits++ {
		b := q.Addr().AsSlice()
		b[(bits-1)/8] ^= 0x80 >> ((bits - 1) % 8)
		other, _ := netip.AddrFromSlice(b) // cannot fail: the length has not changed
		out = append(out, netip.PrefixFrom(other, bits).Masked())
	}
	return out
}
