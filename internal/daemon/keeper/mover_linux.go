package keeper

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/netip"
	"os/exec"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/daemon/keeper/children"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/supervise"
	"github.com/tandem-lb/tandem/internal/hook"
	"github.com/tandem-lb/tandem/internal/sys/backoff"
)

const (
	// moverPause is the wait before a failed program runs again. It doubles up to moverLongest. APIs fail for a moment,
	// and limit how often they are called.
	moverPause   = 200 * time.Millisecond
	moverLongest = 2 * time.Second
)

// mover runs a program that routes a group's VIPs to this node, or stops that (vip.Mover). The keeper does not trust
// the program. It runs as a separate user, without capabilities or a way to gain any, and inherits neither descriptors
// nor environment.
type mover struct {
	argv     []string
	timeout  time.Duration // for all attempts together
	identity children.Identity
	request  moverRequest // without what each run sets
	iface    *iface
	log      *slog.Logger
}

// moverRequest is the program's standard input, as JSON.
type moverRequest struct {
	Action    string       `json:"action"` // claim or release
	Group     string       `json:"group"`
	VIPs      []netip.Addr `json:"vips"`
	Node      string       `json:"node"`
	Interface string       `json:"interface"`
	Address   netip.Addr   `json:"address"`  // this node's own address on that interface
	Attempt   int          `json:"attempt"`  // 1 for the first
	Deadline  time.Time    `json:"deadline"` // the program is killed then
}

func newMover(cfg groupConfig, place *iface, log *slog.Logger) *mover {
	return &mover{
		argv: cfg.hook, timeout: cfg.hookTimeout, identity: supervise.Identity(supervise.HookName), iface: place, log: log,
		request: moverRequest{Group: cfg.name, VIPs: cfg.vip.Addrs, Node: cfg.election.Node},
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
	order := m.request
	order.Action, order.Deadline = action, began.Add(m.timeout)
	var reported error // from the last attempt that had time to end
	for pause := (backoff.Backoff{Min: moverPause, Max: moverLongest}); ; {
		ifi := m.iface.current()
		order.Interface, order.Address = ifi.Name, ifi.Addr.Addr()
		order.Attempt++
		err := m.run(ctx, order)
		if err == nil {
			m.log.Info("hook succeeded", "action", action, "attempt", order.Attempt, "took", time.Since(began))
			return nil
		}
		m.log.Warn("hook failed", "action", action, "attempt", order.Attempt, "err", err)
		if reported == nil || ctx.Err() == nil {
			reported = err
		}
		select {
		case <-time.After(pause.Next()):
		case <-ctx.Done():
			return fmt.Errorf("hook %s: %s did not succeed within %v, in %d attempts: %w; run it by hand, or raise hook_timeout",
				m.argv[0], action, m.timeout, order.Attempt, reported)
		}
	}
}

// run runs the program once.
func (m *mover) run(ctx context.Context, order moverRequest) error {
	stdin, err := json.Marshal(order)
	if err != nil {
		return err
	}
	return hook.Run(ctx, hook.Program{
		Argv: m.argv, Env: order.env(), Stdin: append(stdin, '\n'),
		Start: func(cmd *exec.Cmd) error { return children.Start(cmd, m.identity) }, Wait: children.Wait,
	}).Error()
}

// env returns the whole environment. It contains the essentials, for programs that do not read JSON.
func (o moverRequest) env() []string {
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
