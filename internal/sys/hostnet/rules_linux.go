package hostnet

import (
	"net/netip"

	"github.com/vishvananda/netlink"
)

// RuleSources returns the IPv4 networks that policy routing rules name as a source, or none if the rules cannot be read.
func RuleSources() (all []netip.Prefix) {
	rules, _ := netlink.RuleList(netlink.FAMILY_V4)
	for _, r := range rules {
		if r.Src != nil {
			bits, _ := r.Src.Mask.Size()
			all = append(all, netip.PrefixFrom(addrOf(r.Src.IP), bits))
		}
	}
	return all
}
