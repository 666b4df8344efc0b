package config

import (
	"strings"

	"github.com/tandem-lb/tandem/internal/config/settings"
)

// sessionPools returns the names of the pools that a frontend uses outside HTTP.
func sessionPools(frontends []*rawFrontend) map[string]bool {
	pools := map[string]bool{}
	for _, f := range frontends {
		if f.Mode.V == "http" {
			continue
		}
		pools[f.Pool.V], pools[f.PlainPool.V] = true, true
		for _, t := range f.SNIPools.V {
			_, pool, _ := strings.Cut(t.V, "=")
			pools[pool] = true
		}
	}
	return pools
}

// chooseFailback sets Failback, OneBackup and CloseOnDown of a pool whose backends have been parsed.
//
// Outside HTTP, the servers may be those of a database or a broker, of which only one may be in use at a time. So there the
// defaults keep all sessions at one server. They give way to each key of the file that says otherwise.
func (p *Pool) chooseFailback(raw *rawPool, outsideHTTP bool) {
	if outsideHTTP && !raw.leafOf(&raw.OneBackup).Set {
		p.OneBackup = true
	}
	failback := raw.Failback.V
	keepsSessions := raw.CloseOnDown.Set && !raw.CloseOnDown.V
	if outsideHTTP && !raw.Failback.Set && !keepsSessions && p.usesOneServerAtATime() {
		failback = "all"
	}
	p.CloseOnDown = raw.CloseOnDown.V
	if failback == "all" || failback == "never" {
		p.Failback, p.CloseOnDown = failback, true
	}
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
