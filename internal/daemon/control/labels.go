package control

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/agent/protocol"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/discovery/traefik"
	"github.com/tandem-lb/tandem/membership"
)

const (
	maxLabelled   = 2000 // containers whose labels count
	maxLabelNotes = 200  // in the status

	labelFetches = 32              // agents that are asked at the same time
	labelRound   = 3 * time.Second // limit for asking all of them once
	labelRetry   = 2 * time.Second // before an agent that has not answered is asked again
)

// labelSet turns the labels of containers into routes. A member announces only a hash of its labels, so the set asks
// agents for those that it does not know. It is safe for concurrent use.
type labelSet struct {
	log *slog.Logger
	due chan struct{} // there are members to ask

	mu      sync.Mutex                     // protects what follows
	known   map[string]*traefik.Definition // by hash
	failed  map[labelSource]labelFailure
	missing []labelSource // to be asked
	from    []traefik.Container
	start   *ipc.ControlStart // with from, the input of result
	result  *traefik.Result
	notes   []traefik.Note // of the result, and about members that are not in it
}

// labelSource is a member with the hash that it announces.
type labelSource struct{ member, sum string }

type labelFailure struct {
	err error
	at  time.Time
}

func newLabelSet(log *slog.Logger) *labelSet {
	return &labelSet{log: log, due: make(chan struct{}, 1), result: new(traefik.Result)}
}

// update translates the labels of the members, as far as they are known. It returns the result, and the members that
// are in it, whose apps name the pools of their services.
func (l *labelSet) update(start *ipc.ControlStart, members []membership.Member, now time.Time) (*settings.Labelled, []membership.Member) {
	l.mu.Lock()
	defer l.mu.Unlock()
	var (
		from    []traefik.Container
		serving []membership.Member
		notes   []traefik.Note
	)
	known, failed := map[string]*traefik.Definition{}, map[labelSource]labelFailure{}
	taken := slices.ContainsFunc(start.Routes, func(f settings.Routes) bool { return f.Labels != nil })
	l.missing = nil
	for _, m := range members {
		source, labels := labelSource{m.Name, m.Meta.Labels}, l.known[m.Meta.Labels]
		switch failure, asked := l.failed[source]; {
		case !taken || source.sum == "" || m.Meta.Role != membership.RoleAgent:
		case !m.State.Present() && (m.State != membership.StateFailed || now.Sub(m.Since) > failedGrace || labels == nil):
		case len(start.Labels.Allow) > 0 && !within(start.Labels.Allow, m.Addr):
			notes = append(notes, traefik.Note{Container: m.Name, Closed: true, Text: "its agent is in none of the networks of labels.allow"})
		case len(from)+len(l.missing)+len(failed) >= maxLabelled:
			notes = append(notes, traefik.Note{Container: m.Name, Closed: true, Text: "too many containers have labels"})
		case labels != nil:
			known[source.sum] = labels
			leaving := !m.State.Present() || len(m.Meta.Apps) > 0 && m.Meta.Apps[0].Drain
			from = append(from, traefik.Container{Name: m.Name, Definition: labels, Leaving: leaving})
			if pool := configuredPool(start.Pools, m); pool != "" && labels.UsesMiddlewares() {
				notes = append(notes, traefik.Note{Container: m.Name, Text: "it also joins the pool " + pool + ", where requests pass none of its middlewares"})
			}
			if labels.Exposed(start.Labels) {
				serving = append(serving, inServices(m, labels))
			}
		case asked:
			failed[source] = failure
			notes = append(notes, traefik.NewNote(m.Name, "they could not be fetched: "+failure.err.Error(), true))
			if now.Sub(failure.at) > labelRetry {
				l.missing = append(l.missing, source)
			}
		default:
			l.missing = append(l.missing, source)
		}
	}
	if l.known, l.failed = known, failed; len(l.missing) > 0 {
		select {
		case l.due <- struct{}{}:
		default:
		}
	}
	if start != l.start || !slices.Equal(from, l.from) {
		l.start, l.from, l.result = start, from, new(traefik.Translate(start.Labels, start.Routes, from))
	}
	l.setNotes(append(notes, l.result.Notes...))
	return &l.result.Labelled, serving
}

// configuredPool returns a pool of the configuration that an app of the member asks for, or "".
func configuredPool(pools []settings.Members, m membership.Member) string {
	for _, app := range m.Meta.Apps {
		if slices.ContainsFunc(pools, func(p settings.Members) bool { return p.Name == app.Pool }) {
			return app.Pool
		}
	}
	return ""
}

// inServices returns the member with each app in the pool of its service.
func inServices(m membership.Member, labels *traefik.Definition) membership.Member {
	m.Meta.Apps = slices.Clone(m.Meta.Apps)
	for i := range m.Meta.Apps {
		m.Meta.Apps[i].Pool = labels.PoolOf(i)
	}
	return m
}

// setNotes keeps the notes, those about closed routers first, and logs the new ones of that kind. Agents log the others.
func (l *labelSet) setNotes(notes []traefik.Note) {
	rank := map[bool]int{false: 1}
	slices.SortStableFunc(notes, func(a, b traefik.Note) int { return rank[a.Closed] - rank[b.Closed] })
	notes = notes[:min(len(notes), maxLabelNotes)]
	for _, n := range notes {
		if n.Closed && !slices.Contains(l.notes, n) {
			l.log.Warn("labels are not followed", "member", n.Container, "why", n.Text)
		}
	}
	l.notes = notes
}

// complete reports whether each member's agent has been asked once.
func (l *labelSet) complete() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return !slices.ContainsFunc(l.missing, func(s labelSource) bool { _, asked := l.failed[s]; return !asked })
}

// status returns the notes for the status.
func (l *labelSet) status() (all []status.Label) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, n := range l.notes {
		all = append(all, status.Label{Member: n.Container, Text: n.Text, Closed: n.Closed})
	}
	return all
}

// withRoutes returns the frontends with the routes from labels.
func (l *labelSet) withRoutes(frontends []settings.Routes) []settings.Routes {
	l.mu.Lock()
	defer l.mu.Unlock()
	all := []settings.Routes{}
	for _, f := range frontends {
		all = append(all, f.WithLabels(l.result.Frontends[f.Frontend]))
	}
	return all
}

// run asks agents until ctx ends, and calls changed after each round. The answers of a round count together, so that
// one container's open route does not come before another's protection of a part of it.
func (l *labelSet) run(ctx context.Context, members querier, by func() identity, changed func()) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-l.due:
		}
		l.mu.Lock()
		ask := slices.DeleteFunc(slices.Clone(l.missing), func(s labelSource) bool { return l.known[s.sum] != nil || time.Since(l.failed[s].at) < labelRetry })
		slices.SortStableFunc(ask, func(a, b labelSource) int { return l.failed[a].at.Compare(l.failed[b].at) })
		l.mu.Unlock()
		got, errs := make([]*traefik.Definition, len(ask)), make([]error, len(ask))
		round, cancel := context.WithTimeout(ctx, labelRound)
		var g errgroup.Group
		g.SetLimit(labelFetches)
		for i, source := range ask {
			g.Go(func() error { got[i], errs[i] = fetchLabels(round, members, by(), source); return nil })
		}
		g.Wait()
		cancel()
		l.mu.Lock()
		for i, source := range ask {
			if errs[i] == nil {
				l.known[source.sum] = got[i]
			} else {
				l.failed[source] = labelFailure{errs[i], time.Now()}
			}
		}
		l.mu.Unlock()
		changed()
	}
}

// fetchLabels asks an agent for the labels of its container.
func fetchLabels(ctx context.Context, members querier, by identity, from labelSource) (*traefik.Definition, error) {
	var q protocol.LabelsQuestion
	for {
		question, err := protocol.Encode(protocol.Question{Labels: &q})
		if err != nil {
			return nil, err
		}
		data, err := members.Ask(ctx, from.member, question)
		var answer protocol.Labels
		switch err = cmp.Or(err, protocol.ParseAnswer(data, &answer)); {
		case err != nil:
			return nil, err
		case len(answer.Challenge) == 0 && traefik.Sum(answer.Document) != from.sum:
			return nil, errors.New("the agent has sent other labels than it announces")
		case len(answer.Challenge) == 0:
			return traefik.Decode(answer.Document)
		case by.key == nil || q.Proof != nil:
			return nil, errors.New("the agent's gossip key file has the public line of a balancer key that this balancer does not have")
		}
		q.Challenge = answer.Challenge
		q.Sign(by.key, by.node, from.member)
	}
}

// addLabelled adds the pools of services to the lists. An app in one of them needs no pool of the configuration, so
// the returned refusals lack that complaint.
func addLabelled(lists *ipc.Pools, refused []refusal, cfg settings.Labels, pools []settings.Pool, serving []membership.Member, up func(string) bool, now time.Time) []refusal {
	static := make([]settings.Members, len(pools))
	made := make(map[string]bool, len(pools))
	for i, p := range pools {
		static[i], made[p.Name] = settings.Members{Name: p.Name, SpeakFor: cfg.SpeakFor}, true
	}
	own, ownRefused := poolLists(static, nil, serving, up, now)
	lists.Pools = append(lists.Pools, own.Pools...)
	why := map[string]string{} // by app; empty: a pool has taken it
	for _, m := range serving {
		for i, app := range m.Meta.Apps {
			if id := m.AppID(i); made[app.Pool] {
				why[id] = ""
			} else if _, there := why[id]; !there && app.Pool != "" {
				why[id] = noRouter
			}
		}
	}
	for _, r := range ownRefused {
		if made[r.Pool] {
			why[r.App] = strings.Replace(r.Reason, "the pool's speak_for networks", "the networks of labels.speak_for", 1)
		}
	}
	var all []refusal
	for _, r := range refused {
		if reason, labelled := why[r.App]; labelled && strings.HasPrefix(r.Reason, noSuchPool) {
			r.Reason = reason
		}
		if r.Reason != "" {
			all = append(all, r)
		}
	}
	return all
}

// noRouter is why the app of a service is in no pool.
const noRouter = "no router that is in effect leads to it; 'tandem status' says why"

// withoutUnwanted leaves out the apps that no router asks for, such as that of a container that only defines middlewares.
func (l *labelSet) withoutUnwanted(outside []status.Outside) []status.Outside {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.DeleteFunc(outside, func(o status.Outside) bool {
		return strings.Contains(o.Why, noRouter) && !slices.ContainsFunc(l.result.Notes, func(n traefik.Note) bool { return n.Container == o.Member && n.Closed })
	})
}

// noSuchPool begins the result of noPool.
const noSuchPool = "no such pool"

// awaitsLabelled reports whether a proxy has routes from an earlier control process that this one cannot make yet,
// because it has not heard of all their containers.
func awaitsLabelled(proxies []proxyView, seen snapshot, complete bool) bool {
	for _, v := range proxies {
		for _, pool := range v.reported.Pools {
			unknown := func(b status.Backend) bool {
				return !slices.ContainsFunc(seen.members, func(m membership.Member) bool { return m.Name == membership.AppMember(b.ID) })
			}
			if strings.HasSuffix(pool.Name, settings.LabelSuffix) && (!seen.seedsTried || !complete || slices.ContainsFunc(pool.Backends, unknown)) {
				return true
			}
		}
	}
	return false
}

// labelNames returns the sorted names whose certificates are ordered for labels.
func labelNames(l *settings.Labelled) (names []string) {
	for _, f := range l.Frontends {
		names = append(names, f.Names...)
	}
	slices.Sort(names)
	return slices.Compact(names)
}
