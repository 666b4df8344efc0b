package databases

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/tandem-lb/tandem/internal/lab/fault"
	"github.com/tandem-lb/tandem/internal/lab/site"
)

// An event happens to the writer or to the active balancer. Then the run undoes it, in a step of its own.
type event struct {
	name     string
	toWriter bool
	moves    bool // another server becomes the writer
	cost     fault.Cost
	// brief says that the fault ends once the other balancer is active. A session that waited for an answer learns of
	// its end from the returned host, at the latest.
	brief bool
	fault fault.Fault
	do    func(ctx context.Context, r *run, n *node) error // in place of a fault
}

var faults = append([]event{
	{name: "switchover", toWriter: true, moves: true, do: func(ctx context.Context, r *run, n *node) error { return r.db.switchover(ctx, r, n) }},
	{name: "server-kill", toWriter: true, moves: true, do: killServer},
	{name: "server-power-loss", toWriter: true, moves: true, fault: fault.PowerLoss},
	{name: "server-full", toWriter: true, do: fill},
	{name: "handover", do: func(ctx context.Context, r *run, n *node) error { return r.order(ctx, n, "handover") }},
	{name: "replace-proxy", do: func(ctx context.Context, r *run, n *node) error { return r.order(ctx, n, "reload", "--proxy") }},
}, balancerFaults()...)

// balancerFaults returns the rows of the table. It leaves out a split, in which each half chooses a writer.
func balancerFaults() (all []event) {
	for _, r := range fault.Table {
		switch {
		case r.Name == "stop":
			all = append(all, event{name: r.Name, do: restart})
		case r.VIP != fault.TwoOwners:
			all = append(all, event{name: r.Name, cost: r.Cost, brief: r.VIP == fault.Moves, fault: r.Fault})
		}
	}
	return all
}

// Faults returns the names of the faults.
func Faults() (names []string) {
	for _, f := range faults {
		names = append(names, f.name)
	}
	return names
}

// draw returns each of the named faults once in each round, in the order of the seed.
func draw(c Config) (all []event) {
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

func (r *run) inject(ctx context.Context, e event, victim *node) (fault.Undo, error) {
	if e.fault == nil {
		return nil, e.do(ctx, r, victim)
	}
	t := fault.Target{Victim: victim.host(), Balancers: []fault.Host{r.balancers[0].host(), r.balancers[1].host()}, Port: r.db.port}
	for _, n := range r.servers {
		t.Backends = append(t.Backends, n.host())
	}
	undo, err := e.fault(t)
	if err != nil || !e.brief {
		return undo, err
	}
	return nil, errors.Join(r.untilReplaced(ctx, victim), undo.Run())
}

// killServer goes on until no process is left, since one may just have started another.
func killServer(ctx context.Context, r *run, n *node) error {
	return r.until(ctx, "the processes have ended", func() bool {
		_, err := fault.KillAll(fault.Target{Victim: n.host()})
		return errors.Is(err, site.ErrNoProcess) && n.ended()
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

// restart stops a balancer in order. It would wait for the sessions through its proxy until drain_time, so in mode "tcp"
// the clients close them after they have written through the draining balancer.
func restart(ctx context.Context, r *run, n *node) error {
	if err := errors.Join(n.terminate(), r.untilReplaced(ctx, n), r.untilAllWrite(ctx)); err != nil {
		return err
	}
	if r.Mode == "tcp" {
		r.locked(func() { r.renewals++ })
	}
	return r.until(ctx, n.Name()+" has stopped", n.ended)
}

// undergo does a fault and undoes it. Each of the two steps ends when all clients have written again.
func (r *run) undergo(ctx context.Context, f event) error {
	victim := r.active
	if f.toWriter {
		victim = r.writer()
	}
	r.step(Step{Name: fmt.Sprint(f.name, " of ", victim.Name()), Moves: f.moves, Cuts: f.cost > fault.Free && r.Mode == "tcp"})
	undo, err := r.inject(ctx, f, victim)
	if err != nil {
		return err
	}
	if f.moves {
		if err := r.until(ctx, "another server takes writes", func() bool { return r.writer() != victim }); err != nil {
			return err
		}
	}
	if err := r.untilAllWrite(ctx); err != nil {
		return err
	}
	r.step(Step{Name: "recovery from " + f.name, Moves: f.moves && r.failsBack})
	if undo == nil && victim.ended() {
		undo = victim.start
	}
	if err := undo.Run(); err != nil {
		return err
	}
	return r.untilSound(ctx)
}
