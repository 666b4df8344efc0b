package metrics

import "github.com/tandem-lb/tandem/internal/admin/status"

// copyFamilies are metrics of the copies that balancers keep of each other's translated connections.
var copyFamilies = []family{
	{
		"tandem_nat_copies", gauge, "Connections of the active that a standby has copied. On a standby, peer is its own name.", labels("group", "peer"),
		eachStandby(func(p status.CopyPeer) float64 { return float64(p.Entries) }),
	},
	{
		"tandem_nat_copies_in_step", gauge, "1 if that standby has all of them, so that they would outlive the active.", labels("group", "peer"),
		eachStandby(func(p status.CopyPeer) float64 { return truth(p.InStep) }),
	},
	{
		"tandem_nat_copy_entries_total", counter, "Entries and changes that were sent to the peers, received from them, or refused by the kernel (failed).", labels("group", "result"),
		func(s *status.Status, add func(float64, ...string)) {
			for _, g := range s.Groups {
				if c := g.Copies; c != nil {
					add(float64(c.Sent), g.Name, "sent")
					add(float64(c.Received), g.Name, "received")
					add(float64(c.Failed), g.Name, "failed")
				}
			}
		},
	},
	{
		"tandem_nat_copy_overruns_total", counter, "How often connections changed faster than they were copied; the whole table is then sent again.", labels("group"),
		func(s *status.Status, add func(float64, ...string)) {
			for _, g := range s.Groups {
				if g.Copies != nil {
					add(float64(g.Copies.Overruns), g.Name)
				}
			}
		},
	},
}

func eachStandby(value func(status.CopyPeer) float64) func(*status.Status, func(float64, ...string)) {
	return func(s *status.Status, add func(float64, ...string)) {
		for _, g := range s.Groups {
			for _, p := range g.Standbys(s.Node) {
				add(value(p), g.Name, p.Node)
			}
		}
	}
}
