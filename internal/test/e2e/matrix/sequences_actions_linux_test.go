package matrix

import (
	"errors"
	"os"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/lab/fault"
	testsite "github.com/tandem-lb/tandem/internal/lab/site"
)

// action is a command or a fault.
type action struct {
	name string
	cost fault.Cost
	// withVotes is its cost with policy "safety", if that is higher.
	withVotes fault.Cost
	part      fault.Part
	// anywhere says that it needs no certain balancer. Other actions are left out while their host has a fault.
	anywhere bool
	// toOther says that it happens to another balancer than the victim.
	toOther bool
	// toPartner says that it happens to keepalived.
	toPartner bool
	// do returns what ends a fault, or nil.
	do func(c *cluster, lb string) (undo func())
}

func (a action) costIn(q sequence) fault.Cost {
	if q.has("safety") {
		return max(a.cost, a.withVotes)
	}
	return a.cost
}

// quietTime is longer than the timeouts of connection tracking that a cluster shortens.
const quietTime = 12 * time.Second

var actions = append([]action{
	{name: "handover", anywhere: true, do: amongBalancers("handover")},
	{name: "handover-one-group", anywhere: true, do: amongBalancers("handover", "--group", "default")},
	{name: "drain-backend", anywhere: true, do: func(c *cluster, _ string) func() { c.typeIn(c.operator(), "drain", c.firstBackend()); return nil }},
	{name: "ready-backend", anywhere: true, do: func(c *cluster, _ string) func() { c.typeIn(c.operator(), "ready", c.firstBackend()); return nil }},
	{name: "apply", anywhere: true, do: func(c *cluster, _ string) func() { c.edit(c.operator()); c.typeIn(c.operator(), "apply"); return nil }},
	{name: "rollback", anywhere: true, do: byOperator("rollback")},
	{name: "edit-and-reload", do: func(c *cluster, lb string) func() { c.edit(lb); c.typeIn(lb, "reload"); return nil }},
	{name: "reload", do: onVictim("reload")},
	{name: "replace-proxy", do: onVictim("reload", "--proxy")},
	{name: "maint-on", do: onVictim("maint", "on")},
	{name: "maint-off", do: onVictim("maint", "off")},
	{name: "quiet", anywhere: true, do: func(c *cluster, _ string) func() { c.pause(quietTime); return nil }},
	{name: "keeper-kill-and-clear-run", withVotes: fault.Proxied, part: fault.InHost, do: killAndClearRun},
	{name: "pause", withVotes: fault.Proxied, do: pauseHost},
	{name: "pause-other", withVotes: fault.Proxied, toOther: true, do: pauseHost},
	{name: "stall-switch", withVotes: fault.Proxied, do: stallSwitch},

	{name: "front-link-down", cost: fault.Proxied, part: fault.InNetwork, do: inCluster(fault.FrontLinkDown)},
	{name: "front-port-dead", cost: fault.Proxied, part: fault.InNetwork, do: inCluster(fault.FrontPortDead)},
	{name: "back-link-down", cost: fault.Proxied, part: fault.InNetwork, do: inCluster(fault.BackLinkDown)},
	{name: "back-port-dead", cost: fault.Proxied, part: fault.InNetwork, do: inCluster(fault.BackPortDead)},

	{name: "power-loss-other", cost: fault.Everything, part: fault.InHost, toOther: true, do: powerOff},
	{name: "keeper-kill-other", cost: fault.Everything, part: fault.InHost, toOther: true, do: inCluster(fault.KeeperKill)},
}, tableActions()...)

// tableActions returns the rows of the table. A few need care for the steps before them.
func tableActions() (all []action) {
	careful := map[string]func(*cluster, string) func(){"stop": stopOnce, "port-closed": closePort, "power-loss": powerOff}
	for _, r := range fault.Table {
		do, ok := careful[r.Name]
		if !ok {
			do = inCluster(r.Fault)
		}
		all = append(all, action{name: r.Name, cost: max(r.Cost, r.CostInSequence), withVotes: r.CostWithVotes, part: r.Breaks, do: do})
	}
	return all
}

func byOperator(args ...string) func(*cluster, string) func() {
	return func(c *cluster, _ string) func() { c.typeIn(c.operator(), args...); return nil }
}

// amongBalancers names the successor while a balancer has a fault, since the VIP may then rightly go to keepalived.
// Otherwise Tandem must choose a balancer by itself.
func amongBalancers(args ...string) func(*cluster, string) func() {
	return func(c *cluster, lb string) func() {
		var to []string
		oneIsHarmed := slices.ContainsFunc(c.faults, func(f openFault) bool { return f.lb != cellPartner })
		if c.vrrp && oneIsHarmed && !c.harmed(c.operator(), fault.InHost) {
			to = []string{"--to", c.besides(c.group(c.operator()).Active)[0]}
		}
		return byOperator(slices.Concat(args, to)...)(c, lb)
	}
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
	target := c.faultTarget(host, c.boot, nil)
	target.Port = proxiedPort
	undo, err := f(target)
	if errors.Is(err, testsite.ErrNoProcess) || errors.Is(err, os.ErrProcessDone) { // an earlier step has ended it
		err = nil
	}
	return c.Injected(undo, err)
}

// hiccupTime is how long a machine or the switch stands still.
const hiccupTime = 1500 * time.Millisecond

// stall lets no frame pass to or from some balancers for hiccupTime. Its end would also end another fault of the network, so
// it is left out beside one.
func (c *cluster) stall(isolate fault.Fault, lb string) {
	if slices.ContainsFunc(c.faults, func(f openFault) bool { return f.part == fault.InNetwork }) {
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
	return c.inject(fault.ClosePort, lb)
}

// stopOnce sends a keeper one SIGTERM at most, as systemd does. A second one would cut the connections that drain.
func stopOnce(c *cluster, lb string) func() {
	if c.stopping == c.Procs[lb] {
		return nil
	}
	c.stopping = c.Procs[lb]
	return c.inject(fault.Stop, lb)
}

// killAndClearRun kills a keeper that systemd is stopping, which then removes the service's runtime directory.
func killAndClearRun(c *cluster, lb string) func() {
	undo := c.inject(fault.KeeperKill, lb)
	c.Ended(lb)
	dir, err := c.Hosts[lb].File("/run/tandem")
	c.Must(errors.Join(err, os.RemoveAll(dir)))
	return undo
}

func powerOff(c *cluster, lb string) func() {
	c.endFaults(func(f openFault) bool { return f.lb == lb && f.part != fault.InHost }) // a boot brings its links up, and resets its firewall
	return c.inject(fault.PowerLoss, lb)
}
