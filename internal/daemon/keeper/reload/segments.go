package reload

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/vip"
)

// CheckSegments returns an error if a configuration forwards packets to backends outside the segment of the VIP. Only a
// balancer can check that: on a host without an interface for the VIP, there is never an error.
func CheckSegments(file string, cfg *config.Config) error { return segments(file, cfg, vip.Find) }

func segments(file string, cfg *config.Config, find func(vip netip.Addr, name string) (vip.Interface, error)) error {
	var errs []error
	for _, f := range cfg.Frontends {
		i := slices.IndexFunc(cfg.Pools, func(p config.Pool) bool { return p.Name == f.Pool })
		if !f.Forwards() || f.NAT() || i < 0 {
			continue
		}
		for _, b := range cfg.Pools[i].Members.Backends {
			for _, v := range cfg.VIPs {
				at, addr := f.Addr().Addr(), b.Addr.Addr().Unmap()
				if !addr.IsValid() || addr.Is4() != v.Address.Is4() || at.IsValid() && !at.IsUnspecified() && at != v.Address {
					continue
				}
				ifi, err := find(v.Address, cmp.Or(v.Interface, cfg.Node.Interface))
				if err != nil || slices.ContainsFunc(ifi.Own, func(p netip.Prefix) bool { return p.Contains(addr) }) {
					continue
				}
				errs = append(errs, fmt.Errorf("%s: the pool %q has the backend %v, which is not on the segment of %s, where %v is; packets for %s are forwarded there as they are; "+
					"put the backend on that segment, or set mode = \"tcp\" or \"udp\"", file, f.Pool, b.Addr, ifi.Name, v.Address, f.Listen))
				break
			}
		}
	}
	return errors.Join(errs...)
}
