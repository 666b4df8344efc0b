package control

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/agent/protocol"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/control/labels"
	"github.com/tandem-lb/tandem/internal/daemon/control/loops"
	"github.com/tandem-lb/tandem/internal/daemon/control/overrides"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/membership"
)

// inheritTime is how long a new control process keeps the apps that the proxy knows but gossip has not mentioned.
// Every running agent rejoins within seconds.
const inheritTime = 30 * time.Second

// poolSet computes the whole list of every pool, and sends it to the proxies. It is safe for concurrent use. A list is
// never changed once it is stored.
type poolSet struct {
	began     time.Time
	overrides *overrides.Store
	observed  *observed
	labels    *labels.Set
	config    func() *ipc.ControlStart
	keyless   *keyless // nil: gossip has a key; set before the first computation

	mu                 sync.Mutex // protects what follows
	resolver           *resolver
	restarts           restarts
	lastAddrs          lastAddrs
	configured         []settings.Members
	static, nextStatic staticLists    // of configured, and of prepare
	prepare            *ipc.Prepare   // the present reload; nil: there is none
	maxConns           map[string]int // by frontend, set by an operator since the last reload; replaced, never changed
	current            poolState
	relabelled         bool // a proxy has got routes from labels from this process
}

// poolState is the result of the last computation. Its lists are nil before the first one.
type poolState struct {
	known    *ipc.Pools       // before the overrides
	listed   *ipc.Pools       // after them, without the changes of the present reload
	outside  []status.Outside // apps that are in no pool
	down     downApps         // those of them that are not well, without a limit
	orphans  orphans          // apps that are in a pool without their agent
	names    []string         // hosts in labels that need certificates
	complete bool             // listed was computed after every seed had been tried
	informed bool             // each seed has been tried, and the agents that they know have been asked for labels

	admissions map[string]protocol.Admission // by member; only of those with a refused app
}

// configure sets the pools of the start.
func (s *poolSet) configure(pools []settings.Members) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.configured, s.static = pools, newStaticLists(pools)
}

func (s *poolSet) state() poolState {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.current
}

// refresh computes all lists and sends them. While a reload is being prepared, they include its new backends.
func (s *poolSet) refresh(now time.Time) []refusal {
	s.mu.Lock()
	defer s.mu.Unlock()
	seen := s.observed.snapshot()
	views, links := s.observed.proxyViews()
	var next []settings.Members
	if s.prepare != nil {
		next = s.prepare.Control.Pools
	}
	s.resolver.watch(s.configured, next)
	for _, v := range views {
		if v.sent == nil { // it still has the lists of an earlier control process, if any
			s.resolver.recall(s.configured, v.reported.Pools)
		}
	}
	// Before the lists, which must have all answers if these are false.
	lookingUp, lookingUpNext := s.resolver.pending(s.configured, nil), s.prepare != nil && s.resolver.pending(next, s.configured)
	lists, refused := s.compute(s.configured, s.static, seen, now)
	s.overrides.FollowRenames(lists, now)
	if s.prepare != nil {
		coming := s.coming(seen, now)
		s.overrides.FollowRenames(coming, now)
		lists = reloadLists(lists, coming, s.prepare.ID)
	}
	start := s.config()
	withLabels := seen.members
	if s.keyless != nil {
		withLabels = s.keyless.siftLabels(start.Labels, withLabels)
	}
	labelled, serving := s.labels.Update(start, withLabels, now)
	s.current.names = labelNames(labelled)
	s.current.informed = s.current.informed || seen.seedsTried && (s.labels.Complete() || now.Sub(s.began) > labels.Round)
	if !s.relabelled && now.Sub(s.began) < inheritTime && awaitsLabelled(views, seen, s.labels.Complete()) {
		labelled = nil
	} else {
		refused = addLabelled(lists, refused, start.Labels, labelled.Pools, serving, seen.healthy(), now)
		s.relabelled = s.relabelled || len(views) > 0
	}
	s.inherit(lists, views, seen.members)
	refused = append(refused, loopRefusals(loops.Guard(lists, siteOf(start, s.labels.WithRoutes(start.Routes), seen.keeper)))...)
	unlisted := withoutUnwanted(outside(s.lastAddrs.complete(seen.members), refused, lists), refused, s.labels)
	s.current.down, s.current.admissions = s.current.down.next(unlisted, now), admissions(unlisted)
	s.current.known, s.current.outside = lists, unlisted[:min(len(unlisted), maxOutside)]
	s.current.orphans = findOrphans(lists, s.configured, seen.members, &s.restarts)
	s.overrides.Prune(now, lists, seen.seedsTried && now.Sub(s.began) > inheritTime)
	lists = drainUnattended(s.overrides.Apply(lists), seen.healthy())
	lists = &ipc.Pools{
		Pools: lists.Pools, Reload: lists.Reload, MaxConn: s.maxConns, Labelled: labelled,
		Partial: lookingUp || !s.current.informed, ReloadPartial: lookingUpNext || !s.current.informed,
	}
	if s.prepare == nil {
		s.current.listed, s.current.complete = lists, seen.seedsTried
	}
	s.observed.send(links, lists)
	return refused
}

// compute returns the lists for a configuration. The caller must hold s.mu.
func (s *poolSet) compute(configured []settings.Members, kept staticLists, seen snapshot, now time.Time) (*ipc.Pools, []refusal) {
	static, missing := s.resolver.resolve(configured)
	up := seen.healthy()
	members := s.restarts.bridge(seen.members, s.configured, up, now)
	members, unwelcome := siftApps(configured, members, s.keyless)
	lists, refused := poolLists(static, kept, members, up, now)
	return lists, slices.Concat(unwelcome, refused, missing)
}

// coming returns the lists for the prepared reload. The caller must hold s.mu.
func (s *poolSet) coming(seen snapshot, now time.Time) *ipc.Pools {
	next := s.prepare.Control
	lists, _ := s.compute(next.Pools, s.nextStatic, seen, now)
	loops.Guard(lists, siteOf(next, next.Routes, seen.keeper))
	return lists
}

// inherit adds the apps that the proxies know to the lists, shortly after this process has started.
func (s *poolSet) inherit(lists *ipc.Pools, proxies []proxyView, members []membership.Member) {
	if time.Since(s.began) < inheritTime {
		for _, v := range proxies {
			inherit(lists, v.reported.Pools, members)
		}
	}
}

// preview returns the lists as they will be after the prepared reload; nil: they are not known yet.
func (s *poolSet) preview() *ipc.Pools {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.previewLocked()
}

func (s *poolSet) previewLocked() *ipc.Pools {
	if s.current.listed == nil || s.prepare == nil {
		return nil
	}
	seen := s.observed.snapshot()
	views, _ := s.observed.proxyViews()
	lists := s.coming(seen, time.Now())
	s.inherit(lists, views, seen.members)
	return drainUnattended(s.overrides.Apply(lists), seen.healthy())
}

// setReload begins a reload; nil aborts it.
func (s *poolSet) setReload(m *ipc.Prepare) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.prepare, s.nextStatic = m, nil; m != nil {
		s.nextStatic = newStaticLists(m.Control.Pools)
	}
}

// commit ends a reload, and returns its configuration; nil: that reload was not prepared.
func (s *poolSet) commit(id uint64) (next *ipc.ControlStart) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.prepare != nil && s.prepare.ID == id {
		next = s.prepare.Control
		s.current.listed = s.previewLocked() // now, since the data for templates depends on it
		s.configured, s.static, s.maxConns = next.Pools, s.nextStatic, nil
	}
	s.prepare, s.nextStatic = nil, nil
	return next
}

// setMaxConn limits the connections of a frontend until the next reload.
func (s *poolSet) setMaxConn(frontend string, limit int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	next := map[string]int{}
	maps.Copy(next, s.maxConns)
	next[frontend] = limit
	s.maxConns = next
}

// find returns a backend by a name that an operator has typed, and the lists that it is in.
func (s *poolSet) find(name string) (known *ipc.Pools, pool string, b ipc.Backend, err error) {
	if known = s.state().known; known == nil {
		return nil, "", b, &api.Error{Message: "this balancer is still starting", Remedy: "try again in a moment"}
	}
	if pool, b, err = find(known, name); err != nil {
		err = &api.Error{Message: err.Error(), Remedy: "'tandem status --verbose' shows all backends; write POOL/BACKEND where a name is in two pools"}
	}
	return known, pool, b, err
}

// reloadLists adds backends that only the new configuration has to the present lists, so that they are checked before
// the reload. They get no requests yet.
func reloadLists(now, coming *ipc.Pools, id uint64) *ipc.Pools {
	out := &ipc.Pools{Pools: slices.Clone(now.Pools), Reload: id}
	index := make(map[string]int, len(out.Pools))
	for i, p := range out.Pools {
		index[p.Name] = i
	}
	for _, c := range coming.Pools {
		i, present := index[c.Name]
		if !present {
			out.Pools = append(out.Pools, c)
			continue
		}
		pool := &out.Pools[i]
		if sameBackends(pool.Backends, c.Backends) {
			continue
		}
		has := make(map[string]bool, len(pool.Backends))
		for _, b := range pool.Backends {
			has[b.ID] = true
		}
		pool.Backends = slices.Clip(pool.Backends)
		for _, b := range c.Backends {
			if !has[b.ID] {
				b.Drain, has[b.ID] = true, true
				pool.Backends = append(pool.Backends, b)
			}
		}
	}
	return out
}
