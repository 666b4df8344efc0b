package keepalived

import (
	"net/netip"
	"slices"

	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
)

// With lb_kind NAT the servers answer through the balancer, by an address on their own network that moves with the VIP.
// Its takeover must be that of the VIP, so both get one group, although they have different interfaces.

// vipsWithMode returns the addresses of the virtual servers that get one of these modes.
func vipsWithMode(all []*statement, modes ...string) (found []netip.Addr) {
	var vips []netip.Addr
	for _, s := range all {
		if s.words[0] == "vrrp_instance" {
			for _, a := range addressesOf(s, "") {
				vips = append(vips, a.addr)
			}
		}
	}
	for _, s := range all {
		if at, _, ok := service(s); ok && s.words[0] == "virtual_server" {
			if mode, _ := frontendMode(s, all, vips); slices.Contains(modes, mode) {
				found = append(found, at.Addr())
			}
		}
	}
	return found
}

// spans reports whether all that moves with an instance or a sync group can be one VIP group, whatever its interfaces are. Each
// address must name its interface for that. The kernel's modes serve only the first interface of a group.
func (l *layout) spans(s *statement) bool {
	instances, _ := l.together(s)
	hinders := func(a address) bool {
		return a.addr.IsValid() && (a.device == "" || slices.Contains(l.inKernel, a.addr))
	}
	return !slices.ContainsFunc(instances, func(m *statement) bool { return slices.ContainsFunc(addressesOf(m, ""), hinders) })
}

// frontOf returns the interface with the translated VIPs of an instance or a sync group, if what moves with them has
// addresses on another interface, too. Otherwise it returns "".
func (l *layout) frontOf(s *statement) string {
	var fronts, devices []string
	instances, _ := l.together(s)
	for _, m := range instances {
		for _, a := range addressesOf(m, "") {
			if a.addr.IsValid() {
				devices = append(devices, a.device)
			}
			if slices.Contains(l.translated, a.addr) {
				fronts = append(fronts, a.device)
			}
		}
	}
	if len(slices.Compact(fronts)) != 1 || len(slices.Compact(devices)) == 1 {
		return ""
	}
	return fronts[0]
}

// gatewaysLast puts the servers' gateways behind the other VIPs, since the first VIP of a group decides its interface.
func (k *keepalivedImport) gatewaysLast() {
	k.Blocks = append(slices.DeleteFunc(k.Blocks, func(b *draft.Block) bool { return slices.Contains(k.gateways, b) }), k.gateways...)
}
