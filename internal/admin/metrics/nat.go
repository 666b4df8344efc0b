package metrics

import "github.com/tandem-lb/tandem/internal/admin/status"

// natFamilies are metrics of the frontends with mode = "nat".
var natFamilies = []family{
	{
		"tandem_nat_connections_total", counter, "Connections and flows of datagrams to frontends with mode = \"nat\": translated, denied, or refused with no_backend.", labels("group", "frontend", "result"),
		eachNAT(func(n *status.NAT, add func(float64, ...string)) {
			add(float64(n.Connections), "translated")
			add(float64(n.Denied), "denied")
			add(float64(n.NoBackend), "no_backend")
		}),
	},
	{
		"tandem_nat_received_bytes_total", counter, "Bytes of the IP packets from their clients.", labels("group", "frontend"),
		eachNAT(func(n *status.NAT, add func(float64, ...string)) { add(float64(n.BytesIn)) }),
	},
	{
		"tandem_nat_sent_bytes_total", counter, "Bytes of the IP packets to their clients.", labels("group", "frontend"),
		eachNAT(func(n *status.NAT, add func(float64, ...string)) { add(float64(n.BytesOut)) }),
	},
	{
		"tandem_nat_open_connections", gauge, "Translated connections that have not ended. A standby counts its copies.", labels("group", "frontend"),
		eachNAT(func(n *status.NAT, add func(float64, ...string)) { add(float64(n.Open)) }),
	},
	{
		"tandem_nat_ports_used_ratio", gauge, "The largest part of the source ports towards one backend that is in use, 0 to 1.", labels("group", "frontend"),
		eachNAT(func(n *status.NAT, add func(float64, ...string)) { add(n.PortsUsed) }),
	},
	{
		"tandem_nat_table_used_ratio", gauge, "The part of the host's connection tracking table that is in use, 0 to 1.", labels("group"),
		func(s *status.Status, add func(float64, ...string)) {
			for _, g := range s.Groups {
				if t := g.Tracking; t != nil && t.Limit > 0 {
					add(float64(t.Entries)/float64(t.Limit), g.Name)
				}
			}
		},
	},
}

// eachNAT calls f for each such frontend, and puts the group and the frontend before its labels.
func eachNAT(f func(n *status.NAT, add func(float64, ...string))) func(*status.Status, func(float64, ...string)) {
	return func(s *status.Status, add func(float64, ...string)) {
		for _, g := range s.Groups {
			for _, fw := range g.Forwards {
				if fw.NAT != nil {
					f(fw.NAT, func(v float64, more ...string) { add(v, append([]string{g.Name, fw.Frontend}, more...)...) })
				}
			}
		}
	}
}
