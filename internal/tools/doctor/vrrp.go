package doctor

import (
	"fmt"
	"net/netip"
	"slices"
)

// vrrp judges the VRRP routers that were heard.
func vrrp(f Facts) (all []Finding) {
	for _, v := range f.VRRP {
		finding := Finding{
			ID: "foreign-vrrp", Level: Note,
			What: fmt.Sprintf("%s speaks VRRP version %d on %s: VRID %d, priority %d, for %s", v.From, v.Version, v.Interface, v.VRID, v.Priority, list(v.Addrs)),
			Why:  "another pair (keepalived, a router) is on this segment; it has other addresses, so neither disturbs the other",
		}
		shared := slices.IndexFunc(v.Addrs, func(a netip.Addr) bool { return slices.Contains(f.Wanted.VIPs, a) })
		switch {
		case slices.ContainsFunc(f.Wanted.Routers, v.matches):
			finding.ID, finding.Level, finding.Why = "vrrp-partner", Good, ""
			finding.What += ", as [[vrrp]] expects"
		case shared >= 0:
			finding.ID, finding.Level = "vrrp-same-vip", Error
			finding.Why = fmt.Sprintf("it holds or wants %s as well, and no [[vrrp]] has its id, version and addresses: there could be two owners", v.Addrs[shared])
			finding.Fix = "add or correct [[vrrp]] to be its partner ('tandem import keepalived.conf' writes the table), or stop keepalived there"
		}
		all = append(all, finding)
	}
	return all
}

// matches reports whether an advert is one of a configured router. A running balancer also compares the password and the interval.
func (v VRRP) matches(r Router) bool {
	return v.VRID == r.ID && v.Version == r.Version && len(v.Addrs) == len(r.Addrs) &&
		!slices.ContainsFunc(r.Addrs, func(a netip.Addr) bool { return !slices.Contains(v.Addrs, a) })
}

// partnerHas reports whether a VIP moves with a configured router whose adverts were heard.
func (f Facts) partnerHas(vip netip.Addr) bool {
	return slices.ContainsFunc(f.Wanted.Routers, func(r Router) bool {
		return slices.Contains(r.VIPs, vip) && slices.ContainsFunc(f.VRRP, func(v VRRP) bool { return v.matches(r) })
	})
}

// Routers returns the [[vrrp]] tables of the running balancer, for a doctor that does not have its file.
func (r *Running) Routers() (all []Router) {
	for _, g := range r.own().Groups {
		for _, v := range g.VRRP {
			all = append(all, Router{ID: int(v.ID), Version: v.Version, Addrs: v.Addrs, VIPs: g.VIPs})
		}
	}
	return all
}
