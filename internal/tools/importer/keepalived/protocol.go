package keepalived

import (
	"slices"

	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
	"github.com/tandem-lb/tandem/internal/tools/importer/report"
)

// bypasses says, for each of the kernel's modes, which rules of the host's firewall no longer apply. IPVS took a packet
// only after the input chain had accepted it.
var bypasses = map[string]string{
	"nat":     "its packets pass this host's forward chain, and no longer the input chain: move the rules that limit its clients there, or narrow allow of the frontend",
	"forward": "its packets bypass this host's firewall, also the input chain: move the rules that limit its clients to the servers or the router",
}

// confineKernelService opens only the protocols that the file names for the address and port of a virtual_server, which
// the kernel carries in this mode. It notes that the input chain no longer filters the clients.
func (k *keepalivedImport) confineKernelService(vs *statement, all []*statement, frontend *draft.Block, mode string) {
	at, protocol, _ := service(vs)
	opensOther := func(other *statement) bool {
		same, theirs, ok := service(other)
		return ok && other.words[0] == "virtual_server" && other.child("real_server") != nil && same == at && theirs != protocol
	}
	if slices.ContainsFunc(all, opensOther) {
		protocol = "both"
	}
	frontend.SetRequired("protocol", draft.Quote(protocol), vs.Position)
	if mode == "nat" {
		frontend.AllowAll(vs.Position) // keepalived.conf names no clients
	}
	k.bypassing[vs.Key()] = bypasses[mode]
}

// MarkBypasses makes the virtual servers whose packets no longer pass the input chain need an acceptance.
func (i Import) MarkBypasses(items []report.Item) {
	for n := range items {
		item := &items[n]
		if bypass := i.k.bypassing[item.Key()]; bypass != "" && item.Became != report.Left {
			item.Became, item.Note, item.LetsIn = report.Changed, report.JoinNotes(item.Note, bypass), true
		}
	}
}
