package keepalived

import (
	"slices"

	"github.com/tandem-lb/tandem/internal/sys/phrase"
	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
)

// Outside HTTP, Tandem's defaults keep all sessions at one server. This file writes out what keepalived does instead.

// setSorryFailback writes what happens to sessions when the only real_server of a virtual_server fails or returns.
// keepalived takes the server that is no longer in use out of IPVS, which ends its sessions, unless the file inhibits that.
func setSorryFailback(sorry, vs *statement, pool *draft.Block) {
	servers := slices.DeleteFunc(slices.Clone(vs.body), func(s *statement) bool { return s.words[0] != "real_server" })
	if len(servers) != 1 {
		return
	}
	keepsSessions := vs.child("sorry_server_inhibit") != nil || find([]*statement{servers[0], vs}, "inhibit_on_failure") != nil
	pool.SetRequired("failback", draft.Quote(phrase.Either(keepsSessions, "new", "all")), sorry.Position)
}
