package databases

import (
	"context"
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"

	"github.com/tandem-lb/tandem/internal/lab/site"
)

// status is what a run needs of 'tandem status --json'. It serves to know when a step is over, and not to judge.
type status struct {
	Groups []struct {
		State       string
		Fitness     int
		CannotServe string `json:"cannot_serve"`
		Copies      *struct {
			InStep bool `json:"in_step"`
		}
	}
	Pools []struct {
		Expected int
		Backends []struct {
			Addr   netip.AddrPort
			State  string
			Checks uint64
		}
	}
}

// status returns the zero value for a balancer that does not answer.
func (r *run) status(ctx context.Context, lb *node) (s status) {
	out, _ := site.Run(ctx, lb.Host, r.Tandem, "status", "--json")
	if json.Unmarshal([]byte(out), &s) != nil {
		return status{}
	}
	return s
}

func (s status) is(states ...string) bool {
	return len(s.Groups) > 0 && slices.Contains(states, s.Groups[0].State)
}

// sound reports whether a balancer serves or could take over, and sees the servers up.
func (s status) sound() bool {
	if !s.is("active", "backup", "draining") || len(s.Pools) == 0 {
		return false
	}
	for _, p := range s.Pools {
		up := 0
		for _, b := range p.Backends {
			if b.State == "up" {
				up++
			}
		}
		if up < len(p.Backends) && (p.Expected == 0 || up != p.Expected) {
			return false
		}
	}
	g := s.Groups[0]
	return g.Fitness > 0 && g.CannotServe == "" && (s.is("active") || g.Copies == nil || g.Copies.InStep)
}

// checksOf returns how often the pool that checks a server least often has checked it.
func (s status) checksOf(server netip.Addr) (n uint64) {
	for _, p := range s.Pools {
		for _, b := range p.Backends {
			if b.Addr.Addr() == server && (n == 0 || b.Checks < n) {
				n = b.Checks
			}
		}
	}
	return n
}

// order types a command until it succeeds: a starved balancer may refuse it for a moment.
func (r *run) order(ctx context.Context, lb *node, args ...string) (err error) {
	if r.until(ctx, "", func() bool { _, err = site.Run(ctx, lb.Host, r.Tandem, args...); return err == nil }) == nil {
		return nil
	}
	return err
}

func (r *run) untilReplaced(ctx context.Context, lb *node) error {
	other := r.balancers[1-slices.Index(r.balancers, lb)]
	return r.until(ctx, other.Name()+" is active", func() bool { return r.status(ctx, other).is("active") })
}

// untilSound waits until the database and the pair can bear the next fault, and all clients write.
func (r *run) untilSound(ctx context.Context) error {
	if err := r.until(ctx, "the database replicates", func() bool { return r.db.whole(ctx, r) }); err != nil {
		return err
	}
	err := r.untilPaired(ctx)
	for i := 0; i < 5 && err == nil; i++ { // a second writer needs some rows to show
		err = r.untilAllWrite(ctx)
	}
	return err
}

func (r *run) untilPaired(ctx context.Context) error {
	ctx, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	return r.until(ctx, "the pair is sound", func() bool {
		if i := slices.IndexFunc(r.balancers, (*node).ended); i >= 0 {
			abort(fmt.Errorf("%s has ended: %q", r.balancers[i].Name(), r.balancers[i].Log.Last(5)))
		}
		a, b := r.status(ctx, r.balancers[0]), r.status(ctx, r.balancers[1])
		if r.active = r.balancers[0]; b.is("active") {
			r.active = r.balancers[1]
		}
		return a.sound() && b.sound() && a.is("active") != b.is("active")
	})
}
