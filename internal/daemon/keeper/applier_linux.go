package keeper

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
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
// process has put other files on the disk.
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
	links    int
	sent     ipc.ApplierStart
	inEffect *ipc.Encoded // what it was last told
	reload   *ipc.Reload  // its order that waits until a reload can begin
	state    *ipc.Applied // nil: it has not compared the versions yet

	stop       func() // ends the keeper in order
	restarting bool
}

// versionTried is an event: the answer to an ipc.TryVersion.
type versionTried struct{ *ipc.Outcome }

// inEffectOf returns the ipc.InEffect of a configuration, or nil if it does not take part.
func inEffectOf(cfg *config.Config) (*ipc.Encoded, error) {
	if cfg.Bundle() == nil {
		return nil, nil
	}
	files, err := json.Marshal(cfg.Bundle())
	if err != nil {
		return nil, err
	}
	return ipc.Encode(&ipc.InEffect{Bundle: files})
}

// reconcileApplier starts or stops the process as needed, and sends it what has changed.
func (l *loop) reconcileApplier() {
	a, r := &l.applier, l.reloads
	wanted := r.plan.InEffect != nil && r.source != nil
	l.peers.SetApplies(wanted)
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
	if a.inEffect != r.plan.InEffect {
		a.inEffect = r.plan.InEffect
		a.Send(a.inEffect)
	}
	m := ipc.ApplierStart{Node: l.name, File: r.source.File, Overrides: a.sent.Overrides, Peers: l.peers.Addrs(), Links: a.links}
	if m.Overrides == nil {
		m.Overrides, _ = json.Marshal(r.source.Overrides) // only texts
	}
	slices.SortFunc(m.Peers, netip.AddrPort.Compare)
	if !reflect.DeepEqual(m, a.sent) {
		a.sent = m
		a.Send(&m)
	}
	if order := a.reload; order != nil && r.current == nil && !l.supervisor.Proxies.Status().Busy && l.supervisor.Control.Ready() {
		a.reload = nil
		conn := a.Conn
		r.begin(0, false, order.Running)
		r.current.report = func(failed string) {
			if a.Conn == conn && r.plan.InEffect != nil {
				l.updateApplier()
				a.Send(&ipc.Outcome{ID: order.ID, Error: failed})
			}
		}
	}
}

func (a *applier) started(conn *ipc.Conn) {
	a.Conn, a.sent, a.inEffect, a.reload = conn, ipc.ApplierStart{}, nil, nil
}

func (l *loop) applierEnded() {
	a := &l.applier
	a.Conn = nil
	if a.running = l.reloads.plan.InEffect != nil; !a.running {
		a.state = nil
	}
	a.Child.SetRestart(a.running)
}

func (l *loop) applierMessage(m ipc.Message) {
	a, r := &l.applier, l.reloads
	switch m := m.(type) {
	case *ipc.Applied:
		a.state, l.changed = m, true
	case *ipc.VersionEvent:
		l.supervisor.Control.Send(m)
	case *ipc.Reload:
		a.reload = m
	case *ipc.Restart:
		if !l.stopping {
			l.log.Info("restarting, since a reload cannot bring the applied configuration into effect")
			a.restarting = true
			a.stop()
		}
	case *ipc.TryVersion:
		running := r.plan.Config
		q := &readRequest{Source: *r.source, Bundle: m.Bundle, For: planInput{Version: r.version, Loops: l.supervisor.Proxies.Settings().Loops}}
		l.goBackground(func(ctx context.Context) {
			p, err := r.read(ctx, q)
			if err == nil {
				err = wouldStart(p.Config, running)
			}
			answer := &ipc.Outcome{ID: m.ID}
			if err == nil {
				answer.Taken, err = takenVIPs(ctx, p.Config, running)
			}
			if err != nil {
				answer.Error = err.Error()
			}
			l.emit(versionTried{answer})
		})
	}
}

// load reads the configuration that a reader is asked for. Files that are not on the disk yet are checked against this host
// as well, since nobody has tried them here.
func (q *readRequest) load() (*config.Config, error) {
	if q.Running != nil {
		return q.Source.loadLivePart(q.Running)
	}
	if q.Bundle == nil {
		return q.Source.load()
	}
	var b config.Bundle
	if err := json.Unmarshal(q.Bundle, &b); err != nil {
		return nil, err
	}
	cfg, err := b.Parse(q.Source.File)
	if err == nil {
		err = cfg.Apply(q.Source.Overrides)
	}
	if err != nil {
		return nil, err
	}
	errs := []error{CheckSegments(q.Source.File, cfg)}
	for _, program := range cfg.Programs() {
		if _, err := exec.LookPath(program); err != nil && !unseen(program) {
			errs = append(errs, fmt.Errorf("the program %s cannot be run here: %w; programs do not travel, so install it first", program, errors.Unwrap(err)))
		}
	}
	return cfg, errors.Join(errs...)
}

// loadLivePart reads what a reload can change of the configuration, and takes the rest from the bundle that is in effect.
func (s *Source) loadLivePart(running []byte) (*config.Config, error) {
	var b config.Bundle
	if err := json.Unmarshal(running, &b); err != nil {
		return nil, err
	}
	cfg, err := config.Load(s.File)
	if err == nil {
		cfg, err = cfg.LivePart(&b)
	}
	if err != nil {
		return nil, err
	}
	return cfg, cfg.Apply(s.Overrides)
}

// unseen says whether only another user can tell if a program can be run.
func unseen(program string) bool {
	info, err := os.Stat(program)
	return errors.Is(err, os.ErrPermission) || err == nil && info.Mode().IsRegular() && info.Mode()&0o111 != 0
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
