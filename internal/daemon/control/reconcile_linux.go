package control

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"reflect"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/internal/daemon/control/overrides"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/sys/chans"
	"github.com/tandem-lb/tandem/membership"
)

// refreshInterval is how often the members are looked at without an event. A member that becomes suspected causes no
// event, but the page should show it.
const refreshInterval = time.Second

// watchCluster turns events of the cluster into whole lists, until ctx ends.
func (p *Process) watchCluster(ctx context.Context) error {
	chans.Wake(p.announceDue) // on another goroutine, since an unreachable balancer costs seconds
	p.running.Store(true)
	if err := p.keeper.Send(&ipc.Ready{}); err != nil {
		return err
	}
	var troubles sync.WaitGroup
	defer troubles.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	troubles.Go(func() { p.raiseTroubles(ctx) }) // on another goroutine, since it waits for the other balancers
	tick := time.NewTicker(refreshInterval)
	defer tick.Stop()
	tried := p.cluster.SeedsTried()
	seedsTried := false
	var pace throttle
	r := reconciler{Process: p}
	for {
		if began := time.Now(); pace.due(began) {
			r.reconcile(seedsTried, began)
			pace.done(began, time.Now())
		}
		select {
		case <-ctx.Done():
			return nil
		case <-pace.expired():
			continue
		case now := <-tick.C: // apart from messages, only this wakes an idle control process
			p.views.tick(now)
			p.recordHistory(now)
			r.recordOutages(now)
		case <-p.listsStale:
		case <-tried:
			seedsTried, tried = true, nil
		case ev, ok := <-p.cluster.Events(): // membership has logged it
			if !ok {
				return nil
			}
			p.timeline.RecordMember(ev)
			p.raiseMember(ev)
			if ev.Kind == membership.EventJoin && ev.Member.Meta.Role == membership.RoleBalancer {
				p.syncer.SyncSoon()
			}
		case _, ok := <-p.cluster.Messages(): // Tandem sends none, and unread ones would take memory
			if !ok {
				return nil
			}
			continue
		case ev, ok := <-p.cluster.UserEvents():
			if ok {
				p.log.Info("user event", "name", ev.Name, "from", ev.From, "bytes", len(ev.Payload))
				p.raise(userEvent(ev))
			}
		}
	}
}

// fetchLabels asks agents for the labels of their containers, until ctx ends.
func (p *Process) fetchLabels(ctx context.Context) error {
	fetch := func(ctx context.Context, agent string) ([]byte, error) {
		return fetchLabels(ctx, p.cluster, identity{p.initial.Node, p.signingKey()}, agent)
	}
	return p.pools.labels.Run(ctx, fetch, func() { chans.Wake(p.listsStale) })
}

// announceSelf announces the address of this balancer's adverts to the cluster, once it is known.
func (p *Process) announceSelf(ctx context.Context) error {
	meta := p.cluster.Self().Meta
	meta.AdvertAddr = netip.AddrPortFrom(p.cluster.Self().Addr, p.initial.AdvertPort)
	meta.VIPs = gossipVIPs(p.config.Load(), p.cluster.Self())
	meta.Config = hashMark + p.config.Load().ConfigHash
	if err := p.cluster.SetMeta(ctx, meta); err != nil {
		return fmt.Errorf("announce this balancer: %w", err)
	}
	return nil
}

// announceChanges announces changes of this balancer to the cluster, until ctx ends. It has a goroutine of its own,
// since it waits for peers that cannot be reached.
func (p *Process) announceChanges(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-p.announceDue:
			switch err := p.announceSelf(ctx); {
			case ctx.Err() != nil || err == nil:
			case errors.Is(err, membership.ErrNotTold):
				p.log.Warn("a change did not reach every balancer directly; gossip will spread it", "err", err)
			default:
				return err
			}
		}
	}
}

// reconciler is the state that only the goroutine of watchCluster uses.
type reconciler struct {
	*Process
	refused refusalLog
	drift   configDrift
	silence stallLog
	known   *ipc.Pools   // the lists of the last round
	sent    *ipc.Cluster // what was last sent to the keeper
	sentAt  time.Time
}

// reconcile brings the keeper and the proxies up to date with the members, and logs what is wrong.
func (r *reconciler) reconcile(seedsTried bool, now time.Time) {
	members := r.cluster.Members()
	if r.overrides.MarkFailures(r.observed.snapshot().members, members, r.pools.state().known, now) {
		r.syncer.SyncSoon()
	}
	r.observed.setMembers(members, seedsTried)
	for _, one := range r.refused.toLog(r.pools.refresh(now), now) {
		r.log.Warn("app not taken into a pool", "app", one.App, "pool", one.Pool, "reason", one.Reason)
	}
	pools := r.pools.state()
	r.recordDownApps(pools)
	r.retireApps(members, pools.known, now)
	r.sendCluster(&ipc.Cluster{SeedsTried: pools.informed, Balancers: balancers(members), LabelNames: pools.names}, now) // no VIP before the routes
	if left := r.refused.leftOut; left > 0 {
		r.log.Warn("more apps were not taken into pools; 'tandem members' shows who announces what", "apps", left)
	}
	seen := r.observed.snapshot()
	if seen.needsNoProxy() {
		seen.proxyAt = time.Time{}
	}
	r.silence.check(r.log, now, seen.proxyAt)
	r.logConfigDrift(members, now)
}

// retireApps ends the trouble about failed apps that have been replaced. Gossip forgets their agents, and those of
// dismissed apps, once pools and routes have no more use for them.
func (r *reconciler) retireApps(members []membership.Member, lists *ipc.Pools, now time.Time) {
	v := overrides.View{Members: members, Lists: lists, Expected: expectedBackends(r.config.Load().Pools)}
	if proxy := r.observed.snapshot().proxy; proxy != nil {
		v.Checked = proxy.Pools
	}
	if r.overrides.EndReplaced(v, now) {
		r.syncer.SyncSoon()
	}
	for _, name := range r.overrides.Unmissed(v, now.Add(-failedGrace)) {
		r.cluster.Forget(name)
	}
}

// resendInterval is how often the same list of balancers is sent to the keeper, so that it forgets balancers that are
// gone.
const resendInterval = 5 * time.Second

// sendCluster sends the keeper the balancers that gossip knows.
func (r *reconciler) sendCluster(m *ipc.Cluster, now time.Time) {
	if reflect.DeepEqual(m, r.sent) && now.Sub(r.sentAt) < resendInterval {
		return
	}
	if r.keeper.Send(m) == nil {
		r.sent, r.sentAt = m, now
	}
}

// logConfigDrift logs when configurations start or stop to differ.
func (r *reconciler) logConfigDrift(members []membership.Member, now time.Time) {
	others := compareConfigs(r.config.Load(), members).Others
	if !r.drift.update(others, now) {
		return
	}
	if len(others) == 0 {
		r.log.Info("no balancer reports another configuration any more")
		return
	}
	r.log.Warn("other balancers have another configuration; 'tandem status' names the differences, and says what to do", "balancers", others, "since", r.drift.since)
}
