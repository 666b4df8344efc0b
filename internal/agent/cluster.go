package agent

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/internal/agent/protocol"
	"github.com/tandem-lb/tandem/membership"
)

// announcer announces the newest meta to the cluster. A newer meta never waits until an older one has been sent.
type announcer struct {
	cluster *membership.Cluster
	log     *slog.Logger
	newest  chan membership.Meta // capacity 1; closed by finish
	ended   chan struct{}        // closed when loop has returned
}

func newAnnouncer(c *membership.Cluster, log *slog.Logger) *announcer {
	return &announcer{cluster: c, log: log, newest: make(chan membership.Meta, 1), ended: make(chan struct{})}
}

// set replaces the meta to announce. Only one goroutine may call it.
func (a *announcer) set(m membership.Meta) {
	select {
	case <-a.newest:
	default:
	}
	a.newest <- m
}

// joinWait is how long the last announcement waits for a join that is under way.
const joinWait = 3 * time.Second

// finish announces m as the last meta, and waits until each balancer has it or has failed for 3 s.
func (a *announcer) finish(m membership.Meta) {
	select {
	case <-a.cluster.SeedsTried(): // during the join, a balancer may know this member before this member knows it
	case <-time.After(joinWait):
	}
	a.set(m)
	close(a.newest)
	<-a.ended
}

// loop announces until ctx ends or finish is called. A newer meta cancels the announcement of the one before.
func (a *announcer) loop(ctx context.Context) {
	defer close(a.ended)
	var sending sync.WaitGroup
	defer sending.Wait()
	cancelLast := func() {}
	for {
		select {
		case <-ctx.Done():
			return
		case m, ok := <-a.newest:
			if !ok {
				return
			}
			cancelLast()
			sending.Wait()
			attempt, cancel := context.WithCancel(ctx)
			cancelLast = cancel
			sending.Go(func() {
				defer cancel()
				a.announce(attempt, m)
			})
		}
	}
}

// announce announces m. Balancers that it cannot reach directly learn it by gossip.
func (a *announcer) announce(ctx context.Context, m membership.Meta) {
	err := a.cluster.SetMeta(ctx, m)
	if err != nil && !errors.Is(err, context.Canceled) && !errors.Is(err, membership.ErrClosed) {
		a.log.Warn("a change could not be sent to a balancer directly; it will arrive by gossip", "err", err)
	}
}

const (
	minDrainPause = 50 * time.Millisecond // between two rounds of questions, at first; it doubles
	maxDrainPause = 400 * time.Millisecond
	drainAnswer   = time.Second // limit for one answer in a round
)

// drainStatus contains the balancers' answers in one round.
type drainStatus struct {
	requests  int      // running requests to the apps, as far as known
	waiting   []string // balancers that still send requests, have running ones, or did not answer
	forwarded bool     // a client has a connection to a VIP on this host, which no balancer counts
}

// none reports whether no request is under way, and none will come.
func (n drainStatus) none() bool { return len(n.waiting) == 0 && !n.forwarded }

// balancersOf returns the names of the balancers that are alive.
func balancersOf(members []membership.Member) []string {
	var names []string
	for _, m := range members {
		if m.Meta.Role == membership.RoleBalancer && m.State.Present() {
			names = append(names, m.Name)
		}
	}
	return names
}

// pollBalancers asks each balancer once, all at the same time.
func pollBalancers(ctx context.Context, balancers []string, ask func(context.Context, string) (protocol.InFlight, error)) drainStatus {
	ctx, cancel := context.WithTimeout(ctx, drainAnswer)
	defer cancel()
	var (
		wg     sync.WaitGroup
		mu     sync.Mutex // protects update
		update drainStatus
	)
	for _, name := range balancers {
		wg.Go(func() {
			answer, err := ask(ctx, name)
			mu.Lock()
			defer mu.Unlock()
			update.requests += answer.Requests
			if err != nil || answer.Accepting || answer.Requests > 0 {
				update.waiting = append(update.waiting, name)
			}
		})
	}
	wg.Wait()
	slices.Sort(update.waiting)
	return update
}

func queryInFlight(ctx context.Context, c *membership.Cluster, name string) (protocol.InFlight, error) {
	var answer protocol.InFlight
	question, err := protocol.Encode(protocol.Question{InFlight: &protocol.InFlightQuestion{}})
	if err != nil {
		return answer, err
	}
	b, err := c.Ask(ctx, name, question)
	if err != nil {
		return answer, err
	}
	if err := protocol.ParseAnswer(b, &answer); err != nil {
		return protocol.InFlight{}, err
	}
	answer.Requests = max(answer.Requests, 0)
	return answer, nil
}
