package control

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/admin/diagnose"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/admin/timeline"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/membership"
)

// transition records a change of state that the keeper reports. A new control process gets the latest ones again.
func (p *Process) transition(t *ipc.Transition) {
	if !p.timeline.Has(t) {
		p.timeline.Record(transition(t))
		if t.To == string(status.GroupInit) { // only a shutdown leads there, and the totals would be lost with this process
			p.recordClients(p.observed.outages.stop())
		}
		p.raiseState(t)
	}
}

// recordBackends records changes between two reports of the serving proxy. The first checks of a new proxy do not count.
func (p *Process) recordBackends(was, is []poolBackends) {
	type key struct{ pool, id string }
	type state struct {
		State     status.BackendState
		Since     time.Time
		Checked   bool
		BadChecks uint64
	}
	before := make(map[key]state)
	nameOf := p.backendNames()
	for _, pool := range was {
		for _, b := range pool.Backends {
			before[key{pool.Name, b.ID}] = state{b.State, b.Since, !b.CheckedAt.IsZero(), b.BadChecks}
		}
	}
	for _, pool := range is {
		for _, b := range pool.Backends {
			from, known := before[key{pool.Name, b.ID}]
			if from.State == b.State {
				continue
			}
			if !known && b.State == status.BackendDown && b.CheckedAt.IsZero() && p.agentFailed(b.ID) { // gossip's news is the event
				continue
			}
			if b.State == status.BackendMaint {
				b.Since = time.Now()
			}
			if from.State == status.BackendDown && (from.Checked || b.BadChecks > from.BadChecks) { // waiting for the first check is no outage
				p.down.ended(pool.Name, b.ID, b.Since.Sub(from.Since), time.Since(p.began))
			}
			if b.State == status.BackendMaint { // the command is the event
				continue
			}
			e := status.Entry{Kind: timeline.KindBackend, Group: pool.Name, Subject: b.ID, Name: nameOf(pool.Name, b.ID), From: string(from.State), To: string(b.State), Detail: b.Reason}
			e.Unchecked = b.CheckedAt.IsZero() && b.Reason != "" // one that needs no check has no reason
			if !known || b.Since.After(from.Since) {             // otherwise the backend was up all along, and has just begun to drain
				e.Time = b.Since
			}
			p.timeline.Record(e)
		}
	}
}

// backendNames returns a function that finds the configured name of a backend, which the proxy does not report.
func (p *Process) backendNames() func(pool, id string) string {
	names := sync.OnceValue(func() status.Names { return configuredNames(p.pools.state().known) })
	return func(pool, id string) string { return names()[[2]string{pool, id}] }
}

// recordDownApps records the apps that their agents have just withdrawn.
func (r *reconciler) recordDownApps(pools poolState) {
	for _, o := range pools.down.among(r.known) {
		r.log.Warn("backend down", "pool", o.Pool, "backend", o.App, "reason", o.Why)
		r.timeline.Record(status.Entry{Kind: timeline.KindBackend, Group: o.Pool, Subject: o.App, From: "up", To: "down", Detail: o.Why})
	}
	r.known = pools.known
}

// recordOutages records when this balancer's clients begin to fail, and when that ends.
func (r *reconciler) recordOutages(now time.Time) {
	var troubles []diagnose.Trouble
	if r.observed.outcomes.HasFailures() {
		s := status.Status{At: now}
		addProxy(&s, r.observed.snapshot().proxy, nil)
		r.observed.outcomes.AddTo(&s)
		nameOf := r.backendNames()
		for _, pool := range s.Pools {
			for i, b := range pool.Backends {
				pool.Backends[i].Name = nameOf(pool.Name, b.ID)
			}
		}
		troubles = diagnose.Unserved(diagnose.Alone(&s))
	}
	r.recordClients(r.observed.outages.update(troubles, r.observed.outcomes.TakeFailures(now), now))
}

func (p *Process) recordClients(entries []status.Entry) {
	for _, e := range entries {
		p.timeline.Record(e)
		if e.To == outageBegan {
			p.log.Warn("clients are not served", "what", e.Detail)
		} else {
			p.log.Info("clients no longer fail", "of", e.Subject, "what", e.Detail)
		}
	}
}

// agentFailed reports whether gossip has lost the agent of an app.
func (p *Process) agentFailed(app string) bool {
	members := p.observed.snapshot().members
	i, known := slices.BinarySearchFunc(members, membership.AppMember(app), func(m membership.Member, name string) int { return strings.Compare(m.Name, name) })
	return known && members[i].State == membership.StateFailed
}

// audited runs a command. It records the command and its author first, and the outcome afterwards, so that the
// timeline shows them around the effects.
func (p *Process) audited(ctx context.Context, what, group string, cmd func() (api.Done, error)) (api.Done, error) {
	p.timeline.Record(status.Entry{Kind: timeline.KindCommand, Subject: what, Group: group, To: "asked", Who: api.Caller(ctx)})
	done, err := cmd()
	e := status.Entry{Kind: timeline.KindCommand, Subject: what, Group: group, To: "done", Who: api.Caller(ctx), Detail: done.Message}
	if err != nil {
		e.To, e.Detail = "refused", err.Error()
	}
	p.timeline.Record(e)
	return done, err
}

// caller asks the kernel for the user and process that have connected.
func caller(c net.Conn) string {
	u, ok := c.(*net.UnixConn)
	if !ok {
		return ""
	}
	raw, err := u.SyscallConn()
	if err != nil {
		return ""
	}
	var cred *unix.Ucred
	if raw.Control(func(fd uintptr) { cred, err = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED) }) != nil || err != nil {
		return ""
	}
	return fmt.Sprintf("uid %d (process %d)", cred.Uid, cred.Pid)
}

// mergedTimeline returns what happened on all balancers, or on the named one.
func (p *Process) mergedTimeline(ctx context.Context, q api.TimelineQuery) (status.Timeline, error) {
	nodes, parts, err := p.gather(ctx, q)
	if err != nil {
		return status.Timeline{}, err
	}
	all := timeline.Merge(parts...)
	if over := len(all) - q.Limit; q.Limit > 0 && over > 0 {
		all = all[over:]
	}
	return status.Timeline{Node: p.initial.Node, At: time.Now(), Nodes: nodes, Entries: entries(all)}, nil
}

// gather asks all balancers at once for their entries. If one does not answer, its last report is used.
func (p *Process) gather(ctx context.Context, q api.TimelineQuery) ([]status.NodeTimeline, []timeline.Part, error) {
	own := p.initial.Node
	views := slices.DeleteFunc(p.views.list(time.Now()), func(v status.NodeView) bool { return q.Node != "" && v.Node != q.Node })
	if q.Node != "" && q.Node != own && len(views) == 0 {
		return nil, nil, noBalancer(q.Node)
	}
	all, about := make([]peerTimeline, len(views), len(views)+1), make([]status.NodeTimeline, len(views), len(views)+1)
	var asking sync.WaitGroup
	for i, v := range views {
		asking.Go(func() { all[i], about[i] = p.fetchTimeline(ctx, v, requestFor(q, v.Node)) })
	}
	asking.Wait()
	if q.Node == "" || q.Node == own {
		mine := peerTimeline{Entries: p.timeline.Query(requestFor(q, own).filter())}
		all, about = append(all, mine), append(about, mine.origin(own))
	}
	slices.SortFunc(about, func(a, b status.NodeTimeline) int { return strings.Compare(a.Node, b.Node) })
	parts := make([]timeline.Part, len(all))
	for i, t := range all {
		parts[i] = t.Part
	}
	return about, parts, nil
}

// fetchTimeline asks one other balancer.
func (p *Process) fetchTimeline(ctx context.Context, v status.NodeView, q timelineRequest) (peerTimeline, status.NodeTimeline) {
	t, err := peerTimeline{}, errors.New("it has failed, or is cut off")
	switch v.Member {
	case status.MemberLeft:
		err = errors.New("it has left the cluster")
	case status.MemberAlive, status.MemberSuspect:
		t, err = queryTimeline(ctx, p.cluster, v.Node, q)
	}
	if err == nil {
		about := t.origin(v.Node)
		return t, about
	}
	t = lastReported(v, q)
	about := t.origin(v.Node)
	about.Age, about.Error = v.Age, err.Error()
	return t, about
}

// why explains the last change of a VIP, group or balancer, or why a backend gets no requests. It always asks all
// balancers, since others may know what led to it.
func (p *Process) why(ctx context.Context, of, node string) (status.Story, error) {
	if _, err := p.isRemote(node); err != nil {
		return status.Story{}, err
	}
	group, isGroup := p.groupOf(of)
	cluster := sync.OnceValue(func() status.Cluster { return p.freshClusterView(ctx) })
	go cluster()
	nodes, parts, err := p.gather(ctx, api.TimelineQuery{})
	if err != nil {
		return status.Story{}, err
	}
	var story status.Story
	switch all := timeline.Merge(parts...); {
	case !isGroup:
		story, err = storyOfName(cluster(), of, all)
	case node != "":
		story, err = changed(diagnose.WhyBalancer(cluster(), group, node, all))
	default:
		story, err = changed(diagnose.WhyVIP(all, group, ""))
		story = diagnose.WithDamping(story, cluster(), group)
		story = diagnose.WithVacancy(story, cluster(), group)
		story = diagnose.WithPartner(story, cluster(), group)
		story = diagnose.WithClients(story, cluster(), "")
	}
	if err != nil {
		return status.Story{}, err
	}
	story.Events, story.Nodes = entries(story.Events), nodes
	return story, nil
}

// storyOfName explains a backend, its host or its pool, or else a balancer.
func storyOfName(c status.Cluster, name string, all []status.Entry) (status.Story, error) {
	if story, ok := diagnose.WhyBackend(c, name, all); ok {
		return story, nil
	}
	if _, ok := c.Find(name); ok {
		return changed(diagnose.WhyBalancer(c, "", name, all))
	}
	return status.Story{}, &api.Error{
		Message: fmt.Sprintf("there is no VIP, group, backend, pool or member %q here", name),
		Remedy:  "'tandem status --verbose' and 'tandem members' name them; an app that never joined is known to its own host alone: look at the log of its agent there",
	}
}

// changed returns the story of a change, or an error if there was none.
func changed(story status.Story, ok bool) (status.Story, error) {
	if !ok {
		return status.Story{}, &api.Error{Message: "nothing has changed since the timeline begins", Remedy: "'tandem status' shows who is active now"}
	}
	return story, nil
}

// groupOf returns the VIP group for a name or an address; "" means any.
func (p *Process) groupOf(name string) (group string, ok bool) {
	if name == "" {
		return "", true
	}
	addr, _ := netip.ParseAddr(name)
	if k := p.observed.snapshot().keeper; k != nil {
		for _, g := range k.Groups {
			if g.Name == name || slices.Contains(g.VIPs, addr) {
				return g.Name, true
			}
		}
	}
	return "", false
}

// newest returns the end of this node's timeline, and its last takeover.
func (p *Process) newest() []status.Entry {
	last := p.timeline.Query(timeline.Filter{Limit: maxNewest})
	if len(last) == maxNewest {
		last = append(p.timeline.Query(timeline.Filter{Kinds: []string{timeline.KindState}, Before: last[0].Seq}), last...)
	}
	return entries(newestOf(last, maxNewest))
}

// recordHistory records the current figures of all balancers' frontends.
func (p *Process) recordHistory(now time.Time) {
	seen, own := p.observed.snapshot(), status.Status{}
	if seen.proxy != nil {
		addProxy(&own, &ipc.ProxyState{Frontends: seen.proxy.Frontends}, seen.live)
	}
	age := now.Sub(seen.proxyAt)
	nodes := append(p.views.list(now), status.NodeView{Node: p.initial.Node, Age: age, Status: &own})
	p.history.Add(status.Cluster{At: now, Nodes: nodes})
	// While clients move, the others are asked each second. Their requests are then counted at the right time.
	if k := seen.keeper; k != nil && slices.ContainsFunc(k.Groups, func(g status.Group) bool { return now.Sub(g.Since) < status.IdleInterval }) {
		p.views.markViewed(now)
	}
}
