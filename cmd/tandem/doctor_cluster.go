package main

import (
	"strings"

	"github.com/tandem-lb/tandem/internal/admin/api/trouble"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/tools/doctor"
)

// addTroubles adds what is wrong with the configurations and certificates of all balancers.
func addTroubles(r *doctor.Running, c status.Cluster) {
	add := func(id, why string, all []trouble.Trouble) {
		for _, t := range all {
			f := doctor.Finding{ID: id, Level: doctor.Warning, What: strings.TrimSuffix(strings.Replace(t.What, "The ", "the ", 1), "."), Why: why, Fix: t.Do}
			if t.Bad {
				f.Level = doctor.Error
			}
			r.Troubles = append(r.Troubles, f)
		}
	}
	add("configurations-differ", "what works now may not after a failover", trouble.Differences(c))
	if len(r.Troubles) > 0 {
		r.OtherConfigs = nil // these say more
	}
	add("certificate-expires", "clients refuse a certificate that has expired", trouble.Certificates(c))
	add("would-not-start", "after a reboot or a crash this balancer would stay away", trouble.Files(c))
}
