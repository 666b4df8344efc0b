package importer

import (
	"slices"

	"github.com/tandem-lb/tandem/internal/sys/phrase"
)

// Outside HTTP, Tandem's defaults keep all sessions at one server. This file writes out what the old tools do instead.

// finishBackups writes how HAProxy uses the backups of a section, of which it has so many.
func (p *proxy) finishBackups(backups int) {
	if backups == 0 {
		return
	}
	shared := p.enabled("allbackups")
	several := backups > 1 || slices.ContainsFunc(p.servers, func(s *server) bool {
		return s.from.words[0] == "server-template" && slices.Contains(s.words, "backup")
	})
	switch {
	case several && !shared:
		p.pool.set("one_backup", "true", p.from.position)
	case several && p.tcp:
		p.pool.setRequired("one_backup", "false", p.from.position)
	}
	if len(p.servers)-backups != 1 {
		return
	}
	switch i := slices.IndexFunc(p.servers, func(s *server) bool { return s.failsBack }); {
	case i >= 0 && !(several && shared):
		p.pool.set("failback", quote("all"), p.servers[i].from.position)
	case p.tcp && !p.has("failback"):
		p.pool.setRequired("failback", quote("new"), p.from.position)
	}
}

// setSorryFailback writes what happens to sessions when the only real_server of a virtual_server fails or returns.
// keepalived takes the server that is no longer in use out of IPVS, which ends its sessions, unless the file inhibits that.
func setSorryFailback(sorry, vs *statement, pool *block) {
	servers := slices.DeleteFunc(slices.Clone(vs.body), func(s *statement) bool { return s.words[0] != "real_server" })
	if len(servers) != 1 {
		return
	}
	keepsSessions := vs.child("sorry_server_inhibit") != nil || find([]*statement{servers[0], vs}, "inhibit_on_failure") != nil
	pool.setRequired("failback", quote(phrase.Either(keepsSessions, "new", "all")), sorry.position)
}
