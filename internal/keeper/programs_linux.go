package keeper

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/netip"
	"os/exec"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/hook"
	"github.com/tandem-lb/tandem/internal/keeper/children"
	"github.com/tandem-lb/tandem/internal/status"
	"github.com/tandem-lb/tandem/vip"
)

// tracks runs the operator's check programs, one goroutine for each. Like the programs that move a VIP, they run as a
// separate user without any rights.
type tracks struct {
	who  children.Identity
	all  []*tracked
	stop map[*tracked]context.CancelFunc
	*node
}

// trackRan is the result of one run; nil is a success.
type trackRan struct {
	t   *tracked
	err error
}

func newTracks(n *node) *tracks {
	return &tracks{node: n, who: children.IdentityFor(moverName, moverUID), stop: make(map[*tracked]context.CancelFunc)}
}

// set applies a new list. Unchanged tracks continue, with their state.
func (d *tracks) set(cfgs []config.Track) {
	var all []*tracked
	for _, cfg := range cfgs {
		i := slices.IndexFunc(d.all, func(t *tracked) bool { return reflect.DeepEqual(t.cfg, cfg) })
		if i >= 0 {
			all = append(all, d.all[i])
			continue
		}
		t := &tracked{cfg: cfg}
		all = append(all, t)
		d.begin(t)
	}
	for _, t := range d.all {
		if !slices.Contains(all, t) {
			d.stop[t]()
			delete(d.stop, t)
		}
	}
	d.all = all
}

func (d *tracks) begin(t *tracked) {
	ctx, stop := context.WithCancel(context.Background())
	d.stop[t] = stop
	d.lasting(func(life context.Context) {
		defer context.AfterFunc(life, stop)()
		for ctx.Err() == nil {
			began := time.Now()
			err := d.once(ctx, t.cfg)
			if ctx.Err() != nil {
				return
			}
			d.emit(trackRan{t, err})
			select {
			case <-ctx.Done():
			case <-time.After(t.cfg.Interval - time.Since(began)):
			}
		}
	})
}

// once runs the program.
func (d *tracks) once(ctx context.Context, cfg config.Track) error {
	ctx, cancel := context.WithTimeout(ctx, cfg.Timeout)
	defer cancel()
	return hook.Run(ctx, hook.Program{
		Argv: cfg.Command, Env: []string{hook.Path, "TANDEM_TRACK=" + cfg.Name, "TANDEM_NODE=" + d.name},
		Start: func(cmd *exec.Cmd) error { return children.Start(cmd, d.who) }, Wait: children.Wait,
	}).Error()
}

// ran records a result, and reports whether a track changed its state.
func (d *tracks) ran(now time.Time, ev trackRan) (changed bool) {
	if !slices.Contains(d.all, ev.t) || !ev.t.result(now, ev.err) { // the track may have been removed since
		return false
	}
	if t := ev.t; t.failing {
		d.log.Warn("a track fails; this node is less fit", "track", t.cfg.Name, "weight", t.cfg.Weight, "err", t.reason)
	} else {
		d.log.Info("a track succeeds again", "track", t.cfg.Name)
	}
	return true
}

// states returns the tracks for the status.
func (d *tracks) states() (out []status.Track) {
	for _, t := range d.all {
		s := status.Track{Name: t.cfg.Name, State: "unknown", Weight: t.cfg.Weight, Since: t.since}
		switch {
		case t.failing:
			s.State, s.Reason = "down", t.reason
		case t.known:
			s.State = "up"
		}
		out = append(out, s)
	}
	return out
}

// tracked is the state of one track, which is an operator's check (E10, fitness). It is pure: the loop owns it and
// passes in each result.
type tracked struct {
	cfg     config.Track
	known   bool // a first result has come
	failing bool
	streak  int // results in a row that contradict the present state
	since   time.Time
	reason  string // of the last failure
}

// result records one more result; nil is a success. It reports whether the state changed. The first result decides at
// once, as for a backend.
func (t *tracked) result(now time.Time, err error) (changed bool) {
	if err != nil {
		t.reason = err.Error()
	}
	failed := err != nil
	if !t.known {
		t.known, t.failing, t.since = true, failed, now
		return true
	}
	if failed == t.failing {
		t.streak = 0
		return false
	}
	need := t.cfg.Rise
	if failed {
		need = t.cfg.Fall
	}
	if t.streak++; t.streak < need {
		return false
	}
	t.failing, t.streak, t.since = failed, 0, now
	return true
}

// short returns the fitness minus the weights of all failing tracks, at least 0.
func short(fitness uint8, all []*tracked) uint8 {
	left := int(fitness)
	for _, t := range all {
		if t.failing {
			left -= t.cfg.Weight
		}
	}
	return uint8(max(0, left))
}

const (
	moverName = "hook"
	// moverPause is the wait before a failed program runs again. It doubles up to moverLongest. APIs fail for a moment,
	// and limit how often they are called.
	moverPause   = 200 * time.Millisecond
	moverLongest = 2 * time.Second
)

// mover runs a program that routes a group's VIPs to this node, or stops that (vip.Mover). The keeper does not trust
// the program. It runs as a separate user, without capabilities or a way to gain any, and inherits neither descriptors
// nor environment.
type mover struct {
	argv    []string
	timeout time.Duration // for all attempts together
	who     children.Identity
	order   moverOrder // without the action and the attempt, which each run sets
	log     *slog.Logger
}

// moverOrder is the program's standard input, as JSON.
type moverOrder struct {
	Action    string       `json:"action"` // claim or release
	Group     string       `json:"group"`
	VIPs      []netip.Addr `json:"vips"`
	Node      string       `json:"node"`
	Interface string       `json:"interface"`
	Address   netip.Addr   `json:"address"`  // this node's own address on that interface
	Attempt   int          `json:"attempt"`  // 1 for the first
	Deadline  time.Time    `json:"deadline"` // the program is killed then
}

func newMover(cfg groupConfig, ifi vip.Interface, log *slog.Logger) *mover {
	return &mover{
		argv: cfg.hook, timeout: cfg.hookTimeout, who: children.IdentityFor(moverName, moverUID), log: log,
		order: moverOrder{
			Group: cfg.name, VIPs: cfg.vip.Addrs, Node: cfg.election.Node, Interface: ifi.Name, Address: ifi.Addr.Addr(),
		},
	}
}

// Claim implements vip.Mover.
func (m *mover) Claim(ctx context.Context) error { return m.move(ctx, "claim") }

// Release implements vip.Mover.
func (m *mover) Release(ctx context.Context) error { return m.move(ctx, "release") }

// move runs the program until it succeeds, or the time is over.
func (m *mover) move(ctx context.Context, action string) error {
	began := time.Now()
	ctx, cancel := context.WithDeadline(ctx, began.Add(m.timeout))
	defer cancel()
	order := m.order
	order.Action, order.Deadline = action, began.Add(m.timeout)
	var said error // from the last attempt that had time to end
	for pause := moverPause; ; pause = min(2*pause, moverLongest) {
		order.Attempt++
		err := m.run(ctx, order)
		if err == nil {
			m.log.Info("hook succeeded", "action", action, "attempt", order.Attempt, "took", time.Since(began))
			return nil
		}
		m.log.Warn("hook failed", "action", action, "attempt", order.Attempt, "err", err)
		if said == nil || ctx.Err() == nil {
			said = err
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return fmt.Errorf("hook %s: %s did not succeed within %v, in %d attempts: %w; run it by hand, or raise hook_timeout",
				m.argv[0], action, m.timeout, order.Attempt, said)
		}
	}
}

// run runs the program once.
func (m *mover) run(ctx context.Context, order moverOrder) error {
	stdin, err := json.Marshal(order)
	if err != nil {
		return err
	}
	return hook.Run(ctx, hook.Program{
		Argv: m.argv, Env: order.env(), Stdin: append(stdin, '\n'),
		Start: func(cmd *exec.Cmd) error { return children.Start(cmd, m.who) }, Wait: children.Wait,
	}).Error()
}

// env returns the whole environment. It contains the essentials, for programs that do not read JSON.
func (o moverOrder) env() []string {
	vips := make([]string, 0, len(o.VIPs))
	for _, a := range o.VIPs {
		vips = append(vips, a.String())
	}
	return []string{
		hook.Path,
		"TANDEM_ACTION=" + o.Action, "TANDEM_GROUP=" + o.Group, "TANDEM_VIPS=" + strings.Join(vips, " "),
		"TANDEM_NODE=" + o.Node, "TANDEM_INTERFACE=" + o.Interface, "TANDEM_ADDRESS=" + o.Address.String(),
	}
}
