package programs

import (
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

// checkRequest is a proxy's request to run a check command. The proxy cannot reach a runner itself.
type checkRequest struct {
	ipc.RunCheck
	proxy, runner *ipc.Conn
}

// RunCheck has a check command run for a proxy, and sends that proxy the result.
func (p *Manager) RunCheck(m *ipc.RunCheck, proxy *ipc.Conn) {
	p.post(checkRequest{RunCheck: *m, proxy: proxy})
}

// runCheck passes a request to the runner. A pool that a reload adds is checked before that reload takes effect.
func (p *Manager) runCheck(r checkRequest) {
	start := p.start
	if _, ok := start.Checks[r.Pool]; !ok && p.prepared != nil {
		start = p.prepared
	}
	c, ok := start.Checks[r.Pool]
	r.Programs, r.runner = start.Programs, p.runners[c.User]
	if !ok || r.runner == nil || r.runner.Send(&r.RunCheck) != nil {
		r.notRun("no runner is ready")
		return
	}
	if p.checks == nil {
		p.checks = map[uint64]checkRequest{}
	}
	p.checks[r.ID] = r
}

func (p *Manager) checkEnded(m *ipc.CheckEnded) {
	if r, ok := p.checks[m.ID]; ok {
		delete(p.checks, m.ID)
		_ = r.proxy.Send(m) // the proxy may be gone
	}
}

// lostChecks ends the checks of a runner that is gone.
func (p *Manager) lostChecks(runner *ipc.Conn) {
	for id, r := range p.checks {
		if r.runner == runner {
			delete(p.checks, id)
			r.notRun("the runner has ended")
		}
	}
}

func (r checkRequest) notRun(why string) {
	_ = r.proxy.Send(&ipc.CheckEnded{ID: r.ID, Error: why, NotRun: true})
}

// runsChecks says whether a user runs a check command.
func runsChecks(start *ipc.ControlStart, user string) bool {
	for _, c := range start.Checks {
		if c.User == user {
			return true
		}
	}
	return false
}
