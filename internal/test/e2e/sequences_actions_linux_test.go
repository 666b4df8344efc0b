package e2e

import (
	"errors"
	"os"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/lab/fault"
	testsite "github.com/tandem-lb/tandem/internal/lab/site"
)

// cost is which connections docs/failover/failures.md lets an action lose.
type cost int

const (
	free       cost = iota
	proxied         // those through a proxy; those at layer 4 live on
	everything      // two balancers are harmed, or the network splits
)

// action is a command or a fault. A new one adds a row to actions.
type action struct {
	name string
	cost cost
	// withVotes is its cost with policy "safety", if that is higher.
	withVotes cost
	// part is what a fault breaks for some time: "host", "network" or "firewall". A balancer has one fault of each at most.
	part string
	// anywhere says that it needs no certain balancer. Other actions are left out while their host has a fault.
	anywhere bool
	// toOther says that it happens to another balancer than the victim.
	toOther bool
	// toPartner says that it happens to keepalived.
	toPartner bool
	// do returns what ends a fault, or nil.
	do func(c *cluster, lb string) (undo func())
}

func (a action) costIn(q sequence) cost {
	if q.has("safety") {
		return max(a.cost, a.withVotes)
	}
	return a.cost
}

// quietTime is longer than the timeouts of connection tracking that a cluster shortens.
const quietTime = 12 * time.Second

var actions = []action{
	{name: "handover", anywhere: true, do: byOperator("handover")},
	{name: "handover-one-group", anywhere: true, do: byOperator("handover", "--group", "default")},
	{name: "drain-backend", anywhere: true, do: func(c *cluster, _ string) func() { c.typeIn(c.operator(), "drain", c.firstBackend()); return nil }},
	{name: "ready-backend", anywhere: true, do: func(c *cluster, _ string) func() { c.typeIn(c.operator(), "ready", c.firstBackend()); return nil }},
	{name: "apply", anywhere: true, do: func(c *cluster, _ string) func() { c.edit(c.operator()); c.typeIn(c.operator(), "apply"); return nil }},
	{name: "rollback", anywhere: true, do: byOperator("rollback")},
	{name: "edit-and-reload", do: func(c *cluster, lb string) func() { c.edit(lb); c.typeIn(lb, "reload"); return nil }},
	{name: "reload", do: onVictim("reload")},
	{name: "replace-proxy", do: onVictim("reload", "--proxy")},
	{name: "maint-on", do: onVictim("maint", "on")},
	{name: "maint-off", do: onVictim("maint", "off")},
	{name: "stop", do: stopOnce},
	{name: "quiet", anywhere: true, do: func(c *cluster, _ string) func() { c.pause(quietTime); return nil }},
	{name: "flush-ruleset", do: inCluster(fault.FlushRuleset)},
	{name: "close-port", part: "firewall", do: closePort},
	{name: "kill-control", do: inCluster(fault.ControlKill)},
	{name: "kill-keeper", withVotes: proxied, part: "host", do: inCluster(fault.KeeperKill)},
	{name: "kill-keeper-and-clear-run", withVotes: proxied, part: "host", do: killAndClearRun},
	{name: "freeze-keeper", withVotes: proxied, part: "host", do: inCluster(fault.KeeperFreeze)},
	{name: "pause", withVotes: proxied, do: pauseHost},
	{name: "pause-other", withVotes: proxied, toOther: true, do: pauseHost},
	{name: "stall-switch", withVotes: proxied, do: stallSwitch},

	{name: "kill-proxy", cost: proxied, do: inCluster(fault.ProxyKill)},
	{name: "freeze-proxy", cost: proxied, part: "host", do: inCluster(fault.ProxyFreeze)},
	{name: "freeze-all", cost: proxied, part: "host", do: inCluster(fault.TandemFreeze)},
	{name: "power-off", cost: proxied, part: "host", do: powerOff},
	{name: "front-link-down", cost: proxied, part: "network", do: inCluster(fault.FrontLinkDown)},
	{name: "front-port-dead", cost: proxied, part: "network", do: inCluster(fault.FrontPortDead)},
	{name: "back-link-down", cost: proxied, part: "network", do: inCluster(fault.BackLinkDown)},
	{name: "back-port-dead", cost: proxied, part: "network", do: inCluster(fault.BackPortDead)},

	{name: "backends-lost", cost: everything, part: "network", do: inCluster(fault.BackendsLost)},
	{name: "split", cost: everything, part: "network", do: inCluster(fault.Split)},
	{name: "power-off-other", cost: everything, part: "host", toOther: true, do: powerOff},
	{name: "kill-other-keeper", cost: everything, part: "host", toOther: true, do: inCluster(fault.KeeperKill)},
}

func byOperator(args ...string) func(*cluster, string) func() {
	return func(c *cluster, _ string) func() { c.typeIn(c.operator(), args...); return nil }
}

func onVictim(args ...string) func(*cluster, string) func() {
	return func(c *cluster, lb string) func() { c.typeIn(lb, args...); return nil }
}

func ofMatrix(do func(*cell, string) (string, func())) func(*cluster, string) func() {
	return func(c *cluster, lb string) func() { _, undo := do(c.cell, lb); return undo }
}

func inCluster(f fault.Fault) func(*cluster, string) func() {
	return func(c *cluster, lb string) func() { return c.inject(f, lb) }
}

// inject lets a fault happen to a host. Its end starts no keeper, since endFaults does that.
func (c *cluster) inject(f fault.Fault, host string) func() {
	undo, err := f(c.faultTarget(host, c.boot, nil))
	if errors.Is(err, testsite.ErrNoProcess) || errors.Is(err, os.ErrProcessDone) { // an earlier step has ended it
		err = nil
	}
	return c.injected(undo, err)
}

// hiccupTime is how long a machine or the switch stands still.
const hiccupTime = 1500 * time.Millisecond

// stall lets no frame pass to or from some balancers for hiccupTime. Its end would also end another fault of the network, so
// it is left out beside one.
func (c *cluster) stall(isolate fault.Fault, lb string) {
	if slices.ContainsFunc(c.faults, func(f openFault) bool { return f.part == "network" }) {
		return
	}
	undo := c.inject(isolate, lb)
	time.Sleep(hiccupTime)
	undo()
}

// pauseHost lets a balancer's machine stand still, kernel and all.
func pauseHost(c *cluster, lb string) func() {
	resume := c.inject(fault.TandemFreeze, lb)
	c.stall(fault.Isolate, lb)
	resume()
	return nil
}

func stallSwitch(c *cluster, lb string) func() {
	c.stall(fault.Isolate.On(fault.Balancers), lb)
	return nil
}

// closePort changes a host behind Tandem's back: its firewall refuses new clients of a frontend.
func closePort(c *cluster, lb string) func() {
	c.audit.Excuse(15*time.Second + noticeTime) // until the next probe, as the known limits say
	return c.inject(fault.ClosePort(proxiedPort), lb)
}

// stopOnce sends a keeper one SIGTERM at most, as systemd does. A second one would cut the connections that drain.
func stopOnce(c *cluster, lb string) func() {
	if c.stopping == c.procs[lb] {
		return nil
	}
	c.stopping = c.procs[lb]
	return c.inject(fault.Stop, lb)
}

// killAndClearRun kills a keeper that systemd is stopping, which then removes the service's runtime directory.
func killAndClearRun(c *cluster, lb string) func() {
	undo := c.inject(fault.KeeperKill, lb)
	c.ended(lb)
	dir, err := c.hosts[lb].File("/run/tandem")
	c.must(errors.Join(err, os.RemoveAll(dir)))
	return undo
}

func powerOff(c *cluster, lb string) func() {
	c.endFaults(func(f openFault) bool { return f.lb == lb && f.part != "host" }) // a boot brings its links up, and resets its firewall
	return c.inject(fault.PowerLoss, lb)
}
