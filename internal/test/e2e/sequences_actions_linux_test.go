package e2e

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"syscall"
	"time"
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
	{name: "flush-ruleset", do: func(c *cluster, lb string) func() { c.nft(lb, "flush ruleset"); return nil }},
	{name: "close-port", part: "firewall", do: closePort},
	{name: "kill-control", do: signalTo(syscall.SIGKILL, "control")},
	{name: "kill-keeper", withVotes: proxied, part: "host", do: signalTo(syscall.SIGKILL, "lb")},
	{name: "kill-keeper-and-clear-run", withVotes: proxied, part: "host", do: killAndClearRun},
	{name: "freeze-keeper", withVotes: proxied, part: "host", do: signalTo(syscall.SIGSTOP, "lb")},
	{name: "pause", withVotes: proxied, do: pauseHost},
	{name: "pause-other", withVotes: proxied, toOther: true, do: pauseHost},
	{name: "stall-switch", withVotes: proxied, do: stallSwitch},

	{name: "kill-proxy", cost: proxied, do: signalTo(syscall.SIGKILL, "proxy")},
	{name: "freeze-proxy", cost: proxied, part: "host", do: signalTo(syscall.SIGSTOP, "proxy")},
	{name: "freeze-all", cost: proxied, part: "host", do: signalTo(syscall.SIGSTOP, "lb", "proxy", "control")},
	{name: "power-off", cost: proxied, part: "host", do: powerOff},
	{name: "front-link-down", cost: proxied, part: "network", do: ofMatrix(unplug(front))},
	{name: "front-port-dead", cost: proxied, part: "network", do: ofMatrix(cutOff(front))},
	{name: "back-link-down", cost: proxied, part: "network", do: ofMatrix(unplug(back))},
	{name: "back-port-dead", cost: proxied, part: "network", do: ofMatrix(cutOff(back))},

	{name: "backends-lost", cost: everything, part: "network", do: ofMatrix((*cell).loseBackends)},
	{name: "split", cost: everything, part: "network", do: split},
	{name: "power-off-other", cost: everything, part: "host", toOther: true, do: powerOff},
	{name: "kill-other-keeper", cost: everything, part: "host", toOther: true, do: signalTo(syscall.SIGKILL, "lb")},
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

// signalTo sends a signal to the processes of these kinds. Those that it has stopped go on when the fault ends.
func signalTo(sig syscall.Signal, kinds ...string) func(*cluster, string) func() {
	return func(c *cluster, lb string) func() {
		var pids []int
		c.each(lb, func(pid int, args []string) {
			if slices.Contains(kinds, args[1]) && syscall.Kill(pid, sig) == nil { // it may just have ended
				pids = append(pids, pid)
			}
		})
		return func() {
			for _, pid := range pids {
				if sig == syscall.SIGSTOP {
					syscall.Kill(pid, syscall.SIGCONT)
				}
			}
		}
	}
}

// hiccupTime is how long a machine or the switch stands still.
const hiccupTime = 1500 * time.Millisecond

// stall lets no frame pass to or from some balancers for hiccupTime. Its end would also end another fault of the network, so
// it is left out beside one.
func (c *cluster) stall(lbs ...string) {
	if slices.ContainsFunc(c.faults, func(f fault) bool { return f.part == "network" }) {
		return
	}
	for _, lb := range lbs {
		c.must(c.hosts[lb].Isolate())
	}
	time.Sleep(hiccupTime)
	for _, lb := range lbs {
		c.must(c.hosts[lb].Unisolate())
	}
}

// pauseHost lets a balancer's machine stand still, kernel and all.
func pauseHost(c *cluster, lb string) func() {
	resume := signalTo(syscall.SIGSTOP, "lb", "proxy", "control")(c, lb)
	c.stall(lb)
	resume()
	return nil
}

func stallSwitch(c *cluster, _ string) func() {
	c.stall(c.balancers...)
	return nil
}

// closePort changes a host behind Tandem's back: its firewall refuses new clients of a frontend.
func closePort(c *cluster, lb string) func() {
	c.audit.Excuse(15*time.Second + noticeTime) // until the next probe, as the known limits say
	c.wall(lb, atInput, fmt.Sprintf("tcp dport %d tcp flags & (syn | ack) == syn drop", proxiedPort))
	return func() { c.wall(lb, atInput, "") }
}

// stopOnce sends a keeper one SIGTERM at most, as systemd does. A second one would cut the connections that drain.
func stopOnce(c *cluster, lb string) func() {
	if c.stopping == c.procs[lb] {
		return nil
	}
	c.stopping = c.procs[lb]
	return signalTo(syscall.SIGTERM, "lb")(c, lb)
}

// killAndClearRun kills a keeper that systemd is stopping, which then removes the service's runtime directory.
func killAndClearRun(c *cluster, lb string) func() {
	undo := signalTo(syscall.SIGKILL, "lb")(c, lb)
	c.ended(lb)
	dir, err := c.hosts[lb].File("/run/tandem")
	c.must(errors.Join(err, os.RemoveAll(dir)))
	return undo
}

func powerOff(c *cluster, lb string) func() {
	c.endFaults(func(f fault) bool { return f.lb == lb && f.part != "host" }) // a boot brings its links up, and resets its firewall
	c.must(c.hosts[lb].PowerOff())
	return func() { c.must(c.hosts[lb].PowerOn()); c.boot(lb) }
}

// split leaves a balancer alone with the second backend.
func split(c *cluster, lb string) func() {
	each := func(cut bool) {
		for _, here := range []string{lb, "web2"} {
			for _, there := range append(c.besides(lb), "web1", "router") {
				if cut {
					c.must(c.hosts[here].CutLink(c.hosts[there]))
				} else {
					c.must(c.hosts[here].HealLink(c.hosts[there]))
				}
			}
		}
	}
	each(true)
	return func() { each(false) }
}
