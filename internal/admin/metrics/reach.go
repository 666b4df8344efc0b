package metrics

import "github.com/tandem-lb/tandem/internal/admin/status"

// reachFamilies say whether clients would get to this node's Tandem.
var reachFamilies = []family{
	{
		"tandem_vip_ports", gauge,
		"Ports of the VIPs on this node, by the result of a peer's probes: open; blocked (they pass at another balancer); suspect (the same, for less than 10 s); closed (they pass nowhere); untested.",
		labels("group", "result"),
		func(s *status.Status, add func(float64, ...string)) {
			for _, g := range s.Groups {
				r := g.Reach.Of(s.Node)
				for result, n := range map[string]int{"open": r.Open, "blocked": r.Blocked, "suspect": r.Suspect, "closed": r.Closed, "untested": r.Untested} {
					add(float64(n), g.Name, result)
				}
			}
		},
	},
	{
		"tandem_vip_ports_tested", gauge, "1 while probes have a result for each port of the VIPs on this node.", labels("group"),
		func(s *status.Status, add func(float64, ...string)) {
			for _, g := range s.Groups {
				add(truth(g.Reach.Of(s.Node).WhyUntested == ""), g.Name)
			}
		},
	},
	{
		"tandem_foreign_listeners", gauge, "Listeners of other programs that get clients of a frontend at a VIP.", labels(),
		func(s *status.Status, add func(float64, ...string)) {
			n := 0.0
			for _, l := range s.ForeignListeners {
				n += truth(l.OnVIP)
			}
			add(n)
		},
	},
}
