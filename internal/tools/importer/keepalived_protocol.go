package importer

import "slices"

// bypasses says, for each of the kernel's modes, which rules of the host's firewall no longer apply. IPVS took a packet
// only after the input chain had accepted it.
var bypasses = map[string]string{
	"nat":     "its packets pass this host's forward chain, and no longer the input chain: move the rules that limit its clients there, or into allow of the frontend",
	"forward": "its packets bypass this host's firewall, also the input chain: move the rules that limit its clients to the servers or the router",
}

// confineKernelService opens only the protocols that the file names for the address and port of a virtual_server, which
// the kernel carries in this mode. It notes that the input chain no longer filters the clients.
func (k *keepalivedImport) confineKernelService(vs *statement, all []*statement, frontend *block, mode string) {
	at, protocol, _ := service(vs)
	opensOther := func(other *statement) bool {
		same, theirs, ok := service(other)
		return ok && other.words[0] == "virtual_server" && other.child("real_server") != nil && same == at && theirs != protocol
	}
	if !slices.ContainsFunc(all, opensOther) {
		frontend.setRequired("protocol", quote(protocol), vs.position)
	}
	k.bypassing[vs.key()] = bypasses[mode]
}

// markBypasses makes the virtual servers whose packets no longer pass the input chain need an acceptance.
func (b *builder) markBypasses(report []Item) []Item {
	for n := range report {
		if i := &report[n]; b.bypassing[i.key()] != "" && i.Became != Left {
			i.Became, i.Note, i.LetsIn = Changed, joinNotes(i.Note, b.bypassing[i.key()]), true
		}
	}
	return report
}
