package control

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/admin/diagnose"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/sys/chans"
	"github.com/tandem-lb/tandem/membership"
)

// dismissPrefix comes before the name of a balancer to forget. The answer is that name if it was known, and else empty.
const dismissPrefix = "dismiss v1 "

// dismiss forgets the failed apps that a name means, and the balancer of that name: one host may have had both.
func (p *Process) dismiss(ctx context.Context, name string) (api.Done, error) {
	var did []string
	change, noApp := p.overrides.Dismiss(name, api.Caller(ctx), p.observed.snapshot().members, p.pools.state().known)
	if noApp == nil {
		did = append(did, p.syncer.Push(ctx, change))
	}
	switch message, err := p.dismissBalancer(ctx, name); {
	case message != "":
		did = append(did, message)
	case noApp != nil && err != nil:
		return api.Done{}, err
	case noApp != nil:
		return api.Done{}, noApp
	}
	return api.Done{Message: strings.Join(did, "\n")}, nil
}

// dismissBalancer makes all balancers forget one, and says what it did. It returns "" if none of them knew that name.
func (p *Process) dismissBalancer(ctx context.Context, name string) (string, error) {
	known, err := p.forgetBalancer(name)
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(ctx, viewTimeout)
	defer cancel()
	var (
		asking sync.WaitGroup
		mu     sync.Mutex // protects known and untold
		untold []string
	)
	for _, m := range p.otherBalancers() {
		if !m.State.Present() {
			continue // it forgets the dead when it starts
		}
		asking.Go(func() {
			answer, err := p.cluster.Ask(ctx, m.Name, []byte(dismissPrefix+name))
			mu.Lock()
			defer mu.Unlock()
			if known = known || len(answer) > 0; err != nil {
				untold = append(untold, fmt.Sprintf("; %s may still show it (%v)", m.Name, err))
			}
		})
	}
	asking.Wait()
	if !known {
		return "", nil
	}
	slices.Sort(untold)
	return "the balancer " + name + " is dismissed" + strings.Join(untold, ""), nil
}

func (p *Process) handleDismiss(_ membership.Member, name []byte) ([]byte, error) {
	if known, err := p.forgetBalancer(string(name)); !known {
		return nil, err
	}
	return name, nil
}

// forgetBalancer removes a balancer that is gone from this one's members and peers.
func (p *Process) forgetBalancer(name string) (known bool, err error) {
	own, others := p.status(), p.otherBalancers()
	i := slices.IndexFunc(others, func(m membership.Member) bool { return m.Name == name })
	// Gossip may fail where adverts still arrive. After a goodbye, the keeper's report of them is only late.
	left := i >= 0 && others[i].State == membership.StateLeft
	heard := slices.ContainsFunc(own.Groups, func(g status.Group) bool {
		_, fresh := diagnose.Alone(&own).Advert(g.Name, name)
		return fresh
	})
	switch {
	case name == own.Node || heard && !left || i >= 0 && others[i].State.Present():
		return false, &api.Error{Message: "the balancer " + name + " still runs", Remedy: "stop Tandem there first, and keep it from starting again"}
	case i < 0:
		return false, nil
	case own.HasVoter(name):
		return false, &api.Error{
			Message: name + " is a voter, so its missing vote still counts against the majority",
			Remedy:  "take it out of cluster.voters first (docs/operate/machines.md)",
		}
	}
	p.cluster.Forget(name)
	chans.Wake(p.listsStale)
	return true, p.keeper.Send(&ipc.Dismissed{Node: name})
}
