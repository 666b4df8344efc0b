package haproxy

import (
	"slices"

	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
)

// Outside HTTP, Tandem's defaults keep all sessions at one server. This file writes out what HAProxy does instead.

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
		p.pool.Set("one_backup", "true", p.from.Position)
	case several && p.tcp:
		p.pool.SetRequired("one_backup", "false", p.from.Position)
	}
	if len(p.servers)-backups != 1 {
		return
	}
	switch i := slices.IndexFunc(p.servers, func(s *server) bool { return s.failsBack }); {
	case i >= 0 && !(several && shared):
		p.pool.Set("failback", draft.Quote("all"), p.servers[i].from.Position)
	case p.tcp && !p.has("failback"):
		p.pool.SetRequired("failback", draft.Quote("new"), p.from.Position)
	}
}
