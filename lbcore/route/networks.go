package route

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/gaissmai/bart"
)

// MaxNetworks bounds each list of networks.
const MaxNetworks = 1_000_000

// Networks is an immutable set of IP networks. A lookup takes at most one step per byte of the address, however many
// networks the set has. The zero value is empty.
type Networks struct{ trie *bart.LiteFrozen }

// NewNetworks makes a set of valid prefixes, which may overlap.
func NewNetworks(list []netip.Prefix) (n Networks) {
	if len(list) > 0 {
		n.trie = trieOf(list).Freeze()
	}
	return n
}

func trieOf(list []netip.Prefix) *bart.Lite {
	trie := new(bart.Lite)
	for _, p := range list {
		trie.Insert(p)
	}
	return trie
}

// Empty reports whether the set has no networks.
func (n Networks) Empty() bool { return n.trie == nil }

// Contains reports whether the address is in one of the networks. An IPv4-mapped IPv6 address counts as IPv4.
func (n Networks) Contains(a netip.Addr) bool {
	return n.trie != nil && a.IsValid() && n.trie.Contains(a.Unmap().WithZone(""))
}

// sharesSource reports whether some address is in the sources of both rules. Testing the first address of each network
// is enough: if two networks overlap, one of them contains the first address of the other.
func (c *rule) sharesSource(o *rule) bool {
	return slices.ContainsFunc(c.Sources, o.sources.hasStart) || slices.ContainsFunc(o.Sources, c.sources.hasStart)
}

// coversSources reports whether each source network of o lies within a source network of c. The first test is only a
// shortcut, which usually avoids building the trie.
func (c *rule) coversSources(o *rule) bool {
	return every(o.Sources, c.sources.hasStart) && every(o.Sources, trieOf(c.Sources).LookupPrefix)
}

func (n Networks) hasStart(p netip.Prefix) bool { return n.Contains(p.Addr()) }

// BadNetwork says why p is not a valid network. It returns "" if p is valid.
func BadNetwork(p netip.Prefix) string {
	if !p.IsValid() || p.Addr().Is4In6() || p != p.Masked() {
		return fmt.Sprintf("%v is not a network", p)
	}
	return ""
}

// Holder returns the first network of list that has the address.
func Holder(list []netip.Prefix, a netip.Addr) (netip.Prefix, bool) {
	for _, p := range list {
		if p.Contains(a.Unmap()) {
			return p, true
		}
	}
	return netip.Prefix{}, false
}

func (c *checker) networks(key string, list []netip.Prefix) {
	if len(list) > MaxNetworks {
		c.add(key, 0, "", "%d networks, more than the %d that are allowed", len(list), MaxNetworks)
	}
	for i, p := range list {
		if msg := BadNetwork(p); msg != "" {
			c.add(key, i, `for example "10.0.0.0/8"`, "%s", msg)
		}
	}
}

// maxNamed is the most networks that joinNetworks lists. It only counts the rest.
const maxNamed = 10

func joinNetworks(list []netip.Prefix, separator string) string {
	var words []string
	for _, p := range list[:min(len(list), maxNamed)] {
		words = append(words, p.String())
	}
	if more := len(list) - maxNamed; more > 0 {
		words = append(words, fmt.Sprintf("%d more", more))
	}
	return strings.Join(words, separator)
}
