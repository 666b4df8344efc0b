package keeper

import (
	"context"
	"encoding/json"
	"errors"
	"net/netip"
	"reflect"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/children"
)

// A separate process takes part in 'tandem apply' (package apply), if the configuration allows it. The keeper tells it
// which files are in effect and where the peers are, and hands it their connections. It reloads or restarts when that
// process has accepted other files.
const (
	applierName = "applier"
	// compareLimit is how long after its start a balancer waits for the comparison of its version with its peers'.
	compareLimit = 5 * time.Second
)

// ErrRestart is the result of [Keeper.Run] if the balancer must start again, since its configuration has changed.
var ErrRestart = errors.New("the configuration has changed, and needs a restart")

// applier is what the loop knows of that process.
type applier struct {
	children.Process
	running  bool // the process is kept alive
	forgot   bool // the accepted configuration is forgotten, since there is no process to keep it up to date
	links    int
	sent     ipc.ApplierStart
	inEffect *ipc.Encoded // what it was last told
	reload   *ipc.Reload  // its order that waits until a reload can begin
	state    *ipc.Applied // nil: it has not compared the versions yet
	rested   bool         // at some time since the keeper's start, no version was on its way

	stop       func() // ends the keeper in order
	restarting bool
}

// versionTried is an event: the answer to an ipc.TryVersion.
type versionTried struct{ *ipc.Outcome }

// reconcileApplier starts or stops the process as needed, and sends it what has changed.
func (l *loop) reconcileApplier() {
	a, r := &l.applier, l.reloads
	wanted := r.InEffect().Bundle != nil && r.Source() != nil
	l.peers.SetApplies(wanted)
	if source := r.Source(); source != nil && !wanted && !a.running && !a.forgot {
		l.goBackground(func(context.Context) {
			if err := config.ForgetAccepted(source.File); err != nil {
				l.log.Warn("a start may fall back on the configuration that was last applied", "err", err)
			}
		})
	}
	a.forgot = !wanted && !a.running
	switch {
	case wanted && !a.running:
		a.running, a.Child = true, children.New(applierName, children.KeepersUser(), l.log)
		l.keepAlive(a.Child, helperGrace)
	case a.Conn == nil:
	case !wanted:
		a.Send(&ipc.Stop{})
		a.Conn = nil
	default:
		l.updateApplier()
	}
}

func (l *loop) updateApplier() {
	a, r := &l.applier, l.reloads
	if a.inEffect != r.InEffect().Bundle {
		a.inEffect = r.InEffect().Bundle
		a.Send(a.inEffect)
	}
	m := ipc.ApplierStart{Node: l.name, File: r.Source().File, Overrides: a.sent.Overrides, Peers: l.peers.Addrs(), Links: a.links}
	if m.Overrides == nil {
		m.Overrides, _ = json.Marshal(r.Source().Overrides) // only texts
	}
	slices.SortFunc(m.Peers, netip.AddrPort.Compare)
	if !reflect.DeepEqual(m, a.sent) {
		a.sent = m
		a.Send(&m)
	}
	if order := a.reload; order != nil {
		conn := a.Conn
		report := func(failed string) {
			if a.Conn == conn && r.InEffect().Bundle != nil {
				l.updateApplier()
				a.Send(&ipc.Outcome{ID: order.ID, Error: failed})
			}
		}
		if r.RequestApplied(order.Running, report) {
			a.reload = nil
		}
	}
}

func (a *applier) started(conn children.Conn) {
	a.Conn, a.sent, a.inEffect, a.reload = conn, ipc.ApplierStart{}, nil, nil
}

func (l *loop) applierEnded() {
	a := &l.applier
	a.Conn = nil
	if a.running = l.reloads.InEffect().Bundle != nil; !a.running {
		a.state = nil
	}
	a.Child.SetRestart(a.running)
}

func (l *loop) applierMessage(m ipc.Message) {
	a, r := &l.applier, l.reloads
	switch m := m.(type) {
	case *ipc.Applied:
		a.state, l.changed = m, true
		a.rested = a.rested || !m.Status.Busy
	case *ipc.VersionEvent:
		l.supervisor.Control.Send(m)
	case *ipc.Reload:
		a.reload = m
	case *ipc.Restart:
		if !m.Hurry {
			l.restartForApplier(m)
		} else if a.restarting && l.stopping && !l.hurried {
			l.hurry("a forced 'tandem apply' waits for this restart, so the drain ends now")
		}
	case *ipc.TryVersion:
		running := r.InEffect().Config
		r.Try(m.Bundle, func(ctx context.Context, next *config.Config, err error) {
			answer := &ipc.Outcome{ID: m.ID}
			if err == nil {
				answer.Taken, err = takenVIPs(ctx, next, running, l.wires)
			}
			if err != nil {
				answer.Error = err.Error()
			}
			l.emit(versionTried{answer})
		})
	}
}

// compared says whether the election may begin. It waits until the balancer knows whether its version is outdated.
func (l *loop) compared(now time.Time) bool {
	return !l.applier.running || l.applier.state != nil || now.Sub(l.since) > compareLimit
}

func (a *applier) outdated() string {
	if a.state == nil {
		return ""
	}
	return a.state.Outdated
}

// applying says whether a version is on its way. One that waits for its confirmation has reached all balancers. One for
// which this balancer has restarted does not count: the active one needs a fit successor for its own restart.
func (a *applier) applying() bool {
	return a.rested && a.state != nil && a.state.Status.Busy && a.state.Status.ConfirmBy.IsZero()
}

// addTo adds the process and what it has said to the keeper's state.
func (a *applier) addTo(s *ipc.KeeperState) {
	if !a.running {
		return
	}
	s.Processes, s.Applied = append(s.Processes, a.Child.State()), new(status.Applied)
	if a.state != nil {
		*s.Applied = a.state.Status
	}
}
