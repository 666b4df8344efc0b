package keeper

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/fault"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/readiness"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/supervise"
)

// faultDelay is the time between answering a rehearsal's order and carrying it out, so that the answer can leave this
// host.
const faultDelay = 300 * time.Millisecond

// peerFresh is how recently another balancer must have been heard to count as able to take over in a rehearsal.
const peerFresh = time.Second

// faultInjected is an event: the outcome of such an order.
type faultInjected struct{ outcome *ipc.Outcome }

// rehearsals disturb this host on purpose.
type rehearsals struct {
	*node
	proxies  *supervise.Proxies
	control  *supervise.Control
	injector fault.Injector
	beginsAt time.Time // of the last fault that can move a VIP
}

// expectFault keeps the moves that a rehearsed fault will cause, here or on a peer, from slowing failover down.
func (g *group) expectFault() { g.step(election.Rehearsal{For: faultDelay + fault.Longest}) }

// inject carries out a rehearsal's order. This node refuses faults that would cause an outage. needed is a group that no
// other balancer could take over; "" if there is none.
func (r *rehearsals) inject(m *ipc.Fault, needed string) {
	var (
		did   string
		do    func() error
		later bool // wait until the answer has left this node
	)
	switch m.What {
	case ipc.FaultEnd:
		did, do = "nothing is disturbed any more", r.injector.End
	case ipc.FaultBackend:
		did = fmt.Sprintf("%s is out of its reach for %v at most", m.Backend, m.For)
		do = func() error {
			return r.injector.Block(netip.AddrPortFrom(m.Backend.Addr().Unmap(), m.Backend.Port()), m.For)
		}
	case ipc.FaultProxy:
		pid := r.proxies.Status().PID
		did, later = "its proxy is killed", true
		do = func() error {
			if !supervise.KillProxy(pid) {
				return errors.New("it has no proxy")
			}
			return nil
		}
	case ipc.FaultKeeper:
		did, later, do = fmt.Sprintf("its keeper is frozen for %v", m.For), true, func() error { return fault.Freeze(m.For) }
	case ipc.FaultPower:
		did, later, do = fmt.Sprintf("its links are cut for %v", m.For), true, func() error { return r.injector.CutLinks(m.For) }
	default:
		r.control.Send(&ipc.Outcome{ID: m.ID, Error: fmt.Sprintf("a rehearsal cannot do %q here", m.What), Remedy: "are all balancers of one version?"})
		return
	}
	if m.What == ipc.FaultProxy && !r.proxies.Status().Needed {
		r.control.Send(&ipc.Outcome{ID: m.ID, Error: r.name + " has no proxy, since its configuration has no frontend"})
		return
	}
	if m.What == ipc.FaultKeeper && os.Getpid() == 1 {
		r.control.Send(&ipc.Outcome{ID: m.ID, Error: r.name + ": its keeper is process 1 of a container, which cannot be frozen"})
		return
	}
	if later && needed != "" {
		r.control.Send(&ipc.Outcome{
			ID: m.ID, Error: fmt.Sprintf("no other balancer could take over group %s from %s", needed, r.name),
			Remedy: "'tandem status' shows who is there and fit",
		})
		return
	}
	r.log.Warn("a rehearsal", "what", did)
	done := &ipc.Outcome{ID: m.ID, Message: r.name + ": " + did}
	if later {
		r.control.Send(done)
		r.beginsAt = time.Now().Add(faultDelay)
		time.AfterFunc(faultDelay, func() {
			if err := do(); err != nil {
				r.log.Error("a disturbance of the rehearsal failed", "what", did, "err", err)
			}
		})
		return
	}
	r.goWithTimeout(func(context.Context) {
		if err := do(); err != nil {
			done = &ipc.Outcome{ID: m.ID, Error: r.name + ": " + err.Error()}
		}
		r.emit(faultInjected{done})
	})
}

// withoutSpare returns a group that no other balancer could take over, judged by the adverts; "" if there is none.
func (l *loop) withoutSpare(now time.Time) string {
	for _, g := range l.groups {
		spare := false
		for _, p := range g.machine.Status().Peers {
			spare = spare || p.Fitness > readiness.LastResort && now.Sub(p.Heard) < peerFresh && (p.State == election.Backup || p.State == election.Draining || p.State == election.Active)
		}
		if !spare {
			return g.name
		}
	}
	return ""
}
