package control

import "github.com/tandem-lb/tandem/internal/daemon/ipc"

// recordVersion writes a version of 'tandem apply' into the timeline. Its reloads are only counted, since that entry stands
// for those of all balancers.
func (p *Process) recordVersion(m *ipc.VersionEvent) {
	if m.Entry == nil {
		p.reloads.count(true)
		return
	}
	p.timeline.Record(*m.Entry)
}
