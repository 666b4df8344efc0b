package config

import (
	"fmt"
	"hash/crc32"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/config/settings"
)

// poolUse says how the frontends use a pool.
type poolUse struct {
	http     bool
	sessions bool // in any other mode
	// byFamily means that the kernel forwards clients of IPv6 to it. Each client then needs a backend of its own address family.
	byFamily bool
}

// poolUses returns the use of each pool, by its name.
func poolUses(raw *rawConfig) map[string]poolUse {
	hasIPv6 := slices.ContainsFunc(raw.VIP, func(v *rawVIP) bool { return strings.Contains(v.Address.V, ":") })
	uses := map[string]poolUse{}
	for _, f := range raw.Frontend {
		pools := []string{f.Pool.V, f.PlainPool.V}
		for _, t := range f.SNIPools.V {
			_, pool, _ := strings.Cut(t.V, "=")
			pools = append(pools, pool)
		}
		for _, r := range f.Rule {
			pools = append(pools, r.Pool.V)
		}
		for _, pool := range pools {
			use := uses[pool]
			use.http = use.http || f.Mode.V == "http"
			use.sessions = use.sessions || f.Mode.V != "http"
			use.byFamily = use.byFamily || hasIPv6 && (f.Mode.V == "nat" || f.Mode.V == "forward")
			uses[pool] = use
		}
	}
	return uses
}

// chooseFailback sets Failback, Listing, OneBackup, CloseOnDown and KeepPresent of a pool whose backends have been parsed.
//
// Outside HTTP, the servers may be those of a database or a broker, of which only one may be in use at a time. So there the
// defaults keep all sessions at one server. They give way to each key of the file that says otherwise. They also leave
// out a pool that serves HTTP as well, whose requests they would cut, and one that needs a server for each address family.
func (p *Pool) chooseFailback(raw *rawPool, use poolUse) {
	oneServer := use.sessions && !use.http && !(use.byFamily && p.mayMixFamilies())
	if oneServer && !raw.leafOf(&raw.OneBackup).Set {
		p.OneBackup = true
	}
	failback := raw.Failback.V
	keepsSessions := raw.CloseOnDown.Set && !raw.CloseOnDown.V
	if oneServer && !raw.Failback.Set && !keepsSessions && p.usesOneServerAtATime() {
		// The default is there to prevent two writers. That needs no session to end before another server takes over.
		failback, p.Listing, p.KeepPresent = "all", listingOf(p.Members.Backends), !raw.CloseOnDown.Set
	}
	p.CloseOnDown = raw.CloseOnDown.V
	if failback == "all" || failback == "never" {
		p.Failback, p.CloseOnDown = failback, true
	}
}

func listingOf(backends []settings.StaticBackend) (l settings.Listing) {
	for _, b := range backends {
		sum := crc32.ChecksumIEEE(fmt.Appendln(nil, b.Addr, b.Socket, strings.ToLower(b.Host), b.Port))
		if l.All += sum; !b.Backup {
			l.First = sum
		}
	}
	return l
}

// mayMixFamilies reports whether the pool has a name among its backends, or addresses of both families.
func (p *Pool) mayMixFamilies() bool {
	all := p.Members.Backends
	return slices.ContainsFunc(all, func(b settings.StaticBackend) bool {
		return b.Host != "" || b.Addr.Addr().Is4() != all[0].Addr.Addr().Is4()
	})
}

// usesOneServerAtATime reports whether the pool lists one ordinary server and backups, and never gives new connections to
// two of them at once.
func (p *Pool) usesOneServerAtATime() bool {
	var ordinary, backups []settings.StaticBackend
	for _, b := range p.Members.Backends {
		if b.Backup {
			backups = append(backups, b)
		} else {
			ordinary = append(ordinary, b)
		}
	}
	if len(ordinary) != 1 || namesSeveralServers(ordinary[0]) || len(backups) == 0 || p.PanicThreshold > 0 {
		return false
	}
	return p.OneBackup || len(backups) == 1 && !namesSeveralServers(backups[0])
}

// namesSeveralServers reports whether an item of backends is meant to stand for several servers. SRV records and Consul's
// services are, and they have no port in the file. A plain host name counts as one server.
func namesSeveralServers(b settings.StaticBackend) bool {
	return b.Addresses > 1 || b.Host != "" && b.Port == 0 && b.Addresses == 0
}
