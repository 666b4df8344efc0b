package slots

import (
	"net/netip"
	"slices"
)

// Server is a candidate for slots at a port of a host.
type Server struct {
	Addr   netip.AddrPort
	Weight int
	Out    bool // it gets no slots now, since it is down or drains
}

// ByHost fills a table with the addresses of servers. The ports play no part in the choice of a slot's host, so tables
// of the same hosts agree. The servers of one host share its slots by their weights.
//
// A server that is out still counts for its host, if another one serves there, and its slots are then dealt anew.
// Otherwise the host would lose slots, among them those of the servers that still serve.
func ByHost(servers []Server) Table {
	serving := slices.DeleteFunc(slices.Clone(servers), func(s Server) bool { return s.Out || s.Weight <= 0 })
	if len(serving) == 0 {
		return nil
	}
	hosts, names := byHost(serving), make(map[string]bool)
	for _, s := range serving {
		names[s.Addr.String()] = true
	}
	table := make(Table, Slots)
	table.deal(byHost(slices.DeleteFunc(slices.Clone(servers), func(s Server) bool { return hosts[s.host()] == nil })))
	for slot, owner := range table {
		if !names[owner] {
			table[slot] = ""
		}
	}
	table.deal(hosts)
	return table
}

func (s Server) host() string { return s.Addr.Addr().String() }

// byHost returns the servers of each host.
func byHost(servers []Server) map[string][]Member {
	hosts := make(map[string][]Member)
	for _, s := range servers {
		hosts[s.host()] = append(hosts[s.host()], Member{s.Addr.String(), s.Weight})
	}
	return hosts
}

// deal gives the free slots to the hosts, and those of each host to its servers.
func (t Table) deal(hosts map[string][]Member) {
	var members []Member
	for host, servers := range hosts {
		sum := Member{Name: host}
		for _, m := range servers {
			sum.Weight += m.Weight
		}
		members = append(members, sum)
	}
	t.fill("", members)
	for host, servers := range hosts {
		t.fill(host, servers)
	}
}
