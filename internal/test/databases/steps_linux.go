package databases

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"syscall"
)

// A fault is done to the writer or to the active balancer. Then the run undoes it, in a step of its own.
type fault struct {
	name     string
	toWriter bool
	moves    bool // another server becomes the writer
	cutsTCP  bool // docs/failover/failures.md: connections through the proxy are lost
	do       func(ctx context.Context, r *run, n *node) error
}

var faults = []fault{
	{name: "switchover", toWriter: true, moves: true, do: func(ctx context.Context, r *run, n *node) error { return r.db.switchover(ctx, r, n) }},
	{name: "server-kill", toWriter: true, moves: true, do: killServer},
	{name: "server-power-loss", toWriter: true, moves: true, do: powerOff},
	{name: "server-full", toWriter: true, do: fill},
	{name: "handover", do: func(ctx context.Context, r *run, n *node) error { return r.order(ctx, n, "handover") }},
	{name: "power-loss", cutsTCP: true, do: powerOff},
	{name: "back-port-dead", do: cutFromServers},
	{name: "keeper-kill", do: killKeeper},
	{name: "replace-proxy", do: func(ctx context.Context, r *run, n *node) error { return r.order(ctx, n, "reload", "--proxy") }},
	{name: "restart", do: restart},
}

// Faults returns the names of the faults.
func Faults() (names []string) {
	for _, f := range faults {
		names = append(names, f.name)
	}
	return names
}

// draw returns each of the named faults once in each round, in the order of the seed.
func draw(c Config) (all []fault) {
	random := rand.New(rand.NewPCG(c.Seed, 0))
	for range c.Rounds {
		for _, i := range random.Perm(len(faults)) {
			if slices.Contains(c.Faults, faults[i].name) {
				all = append(all, faults[i])
			}
		}
	}
	return all
}

func powerOff(_ context.Context, _ *run, n *node) error {
	n.off = true
	return n.PowerOff()
}

// killServer kills all processes of a host, whose kernel then resets their connections.
func killServer(ctx context.Context, r *run, n *node) error {
	return r.until(ctx, "the processes have ended", func() bool {
		all, err := n.Processes()
		for _, p := range all {
			if found, err := os.FindProcess(p.PID); err == nil {
				_ = found.Kill() // it may have ended
			}
		}
		return err == nil && len(all) == 0 && n.ended()
	})
}

// fill takes every connection that the server has left, until each balancer has checked it often enough to take it down.
func fill(ctx context.Context, r *run, n *node) error {
	const enough = 6
	var held []session
	defer func() {
		for _, s := range held {
			s.Close()
		}
	}()
	first := map[*node]uint64{}
	return r.until(ctx, "the balancers have checked the full server", func() bool {
		for {
			s, err := r.connect(ctx, n.addr)
			if err != nil {
				break
			}
			held = append(held, s)
		}
		checked := len(held) > 0
		for _, lb := range r.balancers {
			checks := r.status(ctx, lb).checksOf(n.addr)
			if first[lb] == 0 {
				first[lb] = checks
			}
			checked = checked && checks >= first[lb]+enough
		}
		return checked
	})
}

// cutFromServers lets no frame pass between a balancer and the servers, with the link up, until the other one is active.
func cutFromServers(ctx context.Context, r *run, n *node) (err error) {
	for _, s := range r.servers {
		err = errors.Join(err, n.CutLink(s.Host))
	}
	err = errors.Join(err, r.untilReplaced(ctx, n))
	for _, s := range r.servers {
		err = errors.Join(err, n.HealLink(s.Host))
	}
	return err
}

// killKeeper starts the next keeper at once, as systemd does.
func killKeeper(ctx context.Context, r *run, n *node) error {
	if err := n.process.Signal(syscall.SIGKILL); err != nil {
		return err
	}
	<-n.process.Done()
	return errors.Join(r.untilReplaced(ctx, n), n.start())
}

// restart stops a balancer in order. It would wait for the sessions through its proxy until drain_time, so in mode "tcp"
// the clients close them after they have written through the draining balancer.
func restart(ctx context.Context, r *run, n *node) error {
	if err := errors.Join(n.process.Signal(syscall.SIGTERM), r.untilReplaced(ctx, n), r.untilAllWrite(ctx)); err != nil {
		return err
	}
	if r.Mode == "tcp" {
		r.locked(func() { r.renewals++ })
	}
	return r.until(ctx, n.Name()+" has stopped", n.ended)
}

// undergo does a fault and undoes it. Each of the two steps ends when all clients have written again.
func (r *run) undergo(ctx context.Context, f fault) error {
	victim := r.active
	if f.toWriter {
		victim = r.writer()
	}
	r.step(Step{Name: fmt.Sprint(f.name, " of ", victim.Name()), Moves: f.moves, Cuts: f.cutsTCP && r.Mode == "tcp"})
	if err := f.do(ctx, r, victim); err != nil {
		return err
	}
	if f.moves {
		if err := r.until(ctx, "another server takes writes", func() bool { return r.writer() != victim }); err != nil {
			return err
		}
	}
	if victim.off && !f.toWriter { // a session that waited for an answer learns of its end from the host, at the latest
		if err := errors.Join(r.untilReplaced(ctx, victim), victim.start()); err != nil {
			return err
		}
	}
	if err := r.untilAllWrite(ctx); err != nil {
		return err
	}
	r.step(Step{Name: "recovery from " + f.name, Moves: f.moves && r.failsBack})
	if victim.ended() {
		if err := victim.start(); err != nil {
			return err
		}
	}
	return r.untilSound(ctx)
}
