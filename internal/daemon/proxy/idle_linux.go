package proxy

import (
	"context"

	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/lbcore"
)

// idleReports passes lbcore's reports on idle connections to the keeper, which tells the other balancers.
type idleReports struct {
	changes chan []lbcore.IdleChange
	asked   chan struct{} // the keeper has sent ipc.AwaitIdle
}

func newIdleReports(loops int) idleReports {
	return idleReports{changes: make(chan []lbcore.IdleChange, 2*loops), asked: make(chan struct{}, 1)}
}

// reportIdle answers each ipc.AwaitIdle until ctx ends.
func (p *Process) reportIdle(ctx context.Context) error {
	var m *ipc.IdleChanges
	var changes <-chan []lbcore.IdleChange // nil until the keeper asks
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-p.idle.asked:
			m, changes = new(ipc.IdleChanges), p.idle.changes
		case ofLoop := <-changes:
			for _, c := range ofLoop {
				m.Changes = append(m.Changes, ipc.IdleChange(c))
			}
			if len(changes) == 0 {
				changes = nil
				p.sendKeeper(m) // on an error, the keeper is gone, and the next one asks again
			}
		}
	}
}
