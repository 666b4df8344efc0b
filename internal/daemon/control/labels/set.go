// Package labels collects the labels of containers from their agents, and keeps the routes that follow from them.
package labels

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"os"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/discovery/traefik"
	"github.com/tandem-lb/tandem/internal/sys/chans"
	"github.com/tandem-lb/tandem/membership"
)

const (
	maxLabelled   = 2000 // containers whose labels count
	maxLabelNotes = 200  // in the status

	labelFetches = 32              // agents that are asked at the same time
	labelRetry   = 2 * time.Second // before an agent that has not answered is asked again
)

// Round limits the time for asking all agents once.
const Round = 3 * time.Second

// Set turns the labels of containers into routes. A member announces only a hash of its labels, so the set asks
// agents for those that it does not know. It is safe for concurrent use.
type Set struct {
	log   *slog.Logger
	grace time.Duration
	due   chan struct{} // there are members to ask

	mu        sync.Mutex                     // protects what follows
	known     map[string]*traefik.Definition // by hash
	failed    map[labelSource]labelFailure
	missing   []labelSource // to be asked
	from      []traefik.Container
	start     *ipc.ControlStart   // with from, the input of result
	completed []traefik.Container // from, with what memory adds
	result    *traefik.Result
	notes     []traefik.Note // of the result, and about members that are not in it

	memory traefik.Memory
	file   *os.File // keeps memory for the next run; nil: there is none
	stored []byte   // its contents
}

// labelSource is a member with the hash that it announces.
type labelSource struct{ member, sum string }

type labelFailure struct {
	err error
	at  time.Time
}

// New returns an empty set, which must be run. The labels of an agent that has failed count for the time grace.
func New(log *slog.Logger, grace time.Duration) *Set {
	memory := traefik.Memory{}
	return &Set{log: log, grace: grace, due: make(chan struct{}, 1), result: new(traefik.Result), memory: memory, stored: memory.Encode()}
}

// Update translates the labels of the members, as far as they are known. It returns the result, and the members that
// are in it, whose apps name the pools of their services.
func (l *Set) Update(start *ipc.ControlStart, members []membership.Member, now time.Time) (*settings.Labelled, []membership.Member) {
	l.mu.Lock()
	defer l.mu.Unlock()
	var (
		from    []traefik.Container
		owners  []membership.Member // of each of from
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
		case !m.State.Present() && (m.State != membership.StateFailed || now.Sub(m.Since) > l.grace || labels == nil):
		case len(start.Labels.Allow) > 0 && !slices.ContainsFunc(start.Labels.Allow, func(p netip.Prefix) bool { return p.Contains(m.Addr) }):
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
			owners = append(owners, m)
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
		chans.Wake(l.due)
	}
	if start != l.start || !slices.Equal(from, l.from) {
		l.start, l.from, l.completed = start, from, l.recall(from)
		l.result = new(traefik.Translate(start.Labels, start.Routes, l.completed))
	}
	for i, c := range l.completed {
		if c.Exposed(start.Labels) {
			serving = append(serving, inServices(owners[i], c.Definition))
		}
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
func (l *Set) setNotes(notes []traefik.Note) {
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

// Complete reports whether each member's agent has been asked once.
func (l *Set) Complete() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return !slices.ContainsFunc(l.missing, func(s labelSource) bool { _, asked := l.failed[s]; return !asked })
}

// Status returns the notes for the status.
func (l *Set) Status() (all []status.Label) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, n := range l.notes {
		all = append(all, status.Label{Member: n.Container, Text: n.Text, Closed: n.Closed})
	}
	return all
}

// WithRoutes returns the frontends with the routes from labels.
func (l *Set) WithRoutes(frontends []settings.Routes) []settings.Routes {
	l.mu.Lock()
	defer l.mu.Unlock()
	all := []settings.Routes{}
	for _, f := range frontends {
		all = append(all, f.WithLabels(l.result.Frontends[f.Frontend]))
	}
	return all
}

// HasClosedRouter reports whether a router in a member's labels is not in effect.
func (l *Set) HasClosedRouter(member string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.ContainsFunc(l.result.Notes, func(n traefik.Note) bool { return n.Container == member && n.Closed })
}

// Fetch asks an agent for the document with the labels of its container.
type Fetch func(ctx context.Context, agent string) (document []byte, err error)

// Run asks agents until ctx ends, and calls changed after each round. The answers of a round count together, so that
// one container's open route does not come before another's protection of a part of it.
func (l *Set) Run(ctx context.Context, fetch Fetch, changed func()) error {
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
		round, cancel := context.WithTimeout(ctx, Round)
		var g errgroup.Group
		g.SetLimit(labelFetches)
		for i, source := range ask {
			g.Go(func() error { got[i], errs[i] = source.fetch(round, fetch); return nil })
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

// fetch returns the member's labels, if they are those that it announces.
func (s labelSource) fetch(ctx context.Context, fetch Fetch) (*traefik.Definition, error) {
	document, err := fetch(ctx, s.member)
	if err != nil {
		return nil, err
	}
	if traefik.Sum(document) != s.sum {
		return nil, errors.New("the agent has sent other labels than it announces")
	}
	return traefik.Decode(document)
}
