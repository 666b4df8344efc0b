package collect

import (
	"cmp"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/tools/doctor"
	"github.com/tandem-lb/tandem/lbcore/check"
)

// BareChecks returns the backends of TCP services whose check sends nothing: those of the configuration, and those that
// a running balancer has from agents and by discovery. The pools take turns, since doctor tries only the first ones.
func BareChecks(c *config.Config, running *doctor.Running) []doctor.BareCheck {
	tcp := map[string]bool{}
	for _, f := range c.Frontends {
		tcp[f.Pool] = tcp[f.Pool] || f.Mode == "tcp" || f.Forwards()
	}
	var all []doctor.BareCheck
	turn := map[doctor.BareCheck]int{}
	for _, p := range c.Pools {
		if q := p.Check; !tcp[p.Name] || q.Kind != check.TCP || q.Send != "" || len(q.Steps)+len(q.Command) > 0 {
			continue
		}
		first := len(all)
		add := func(host string, port uint16) {
			b := doctor.BareCheck{Pool: p.Name, Host: host, Port: port}
			if _, listed := turn[b]; !listed {
				turn[b], all = len(all)-first, append(all, b)
			}
		}
		static := map[string]bool{}
		for _, b := range p.Members.Backends {
			static[b.Addr.String()] = true
			switch port := cmp.Or(b.CheckPort, p.Check.Port, b.Addr.Port(), b.Port); {
			case b.Unchecked:
			case b.Addr.IsValid():
				add(b.Addr.Addr().String(), port)
			case running == nil && b.Port != 0 && !strings.HasPrefix(b.Host, settings.ConsulPrefix):
				add(b.Host, port)
			}
		}
		if running == nil {
			continue
		}
		for _, addr := range running.Backends(p.Name) {
			if addr.IsValid() && !static[addr.String()] {
				add(addr.Addr().String(), cmp.Or(p.Check.Port, addr.Port()))
			}
		}
	}
	slices.SortStableFunc(all, func(a, b doctor.BareCheck) int { return turn[a] - turn[b] })
	return all
}
