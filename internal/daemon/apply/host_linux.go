package apply

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/admin/timeline"
	"github.com/tandem-lb/tandem/internal/config/accepted"
	"github.com/tandem-lb/tandem/internal/daemon/apply/rollout"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

// The process is a rollout.Host by these methods, and by those of its store.

const (
	// statusLimit limits the wait for the control process.
	statusLimit = 3 * time.Second
	// maxDetail limits the changes in an entry of the timeline.
	maxDetail = 5
)

func (*process) Now() time.Time { return time.Now() }

func (p *process) InEffect() string { return p.effect.Load().sum }

func (p *process) Bundle(sum string) ([]byte, error) {
	if e := p.effect.Load(); e.sum == sum {
		return e.bundle, nil
	}
	data, _, err := p.files(sum)
	return data, err
}

func (p *process) Check(bundle []byte) (rollout.Report, error) {
	next, r, err := p.check(bundle)
	if err != nil {
		return r, err
	}
	keys, err := p.gossipKeys()
	return r, cmp.Or(err, p.effect.Load().checkGossip(keys, next, r.Restart))
}

// check is Check without regard to the gossip keys that this balancer uses.
func (p *process) check(bundle []byte) (next *outline, r rollout.Report, err error) {
	now := p.effect.Load()
	if next, err = p.outline(bundle); err != nil {
		return nil, r, err
	}
	step, retired := p.keyStep(now.outline, next)
	if retired != nil {
		return nil, r, retired
	}
	if err := cmp.Or(now.compatible(next), p.writable()); err != nil {
		_, byHand := errors.AsType[byHandError](err)
		return nil, rollout.Report{ByHand: byHand}, err
	}
	tried, err := p.order(func(id uint64) ipc.Message { return &ipc.TryVersion{ID: id, Bundle: bundle} })
	if err != nil {
		return nil, r, err
	}
	r = now.compare(next)
	r.Refusals, r.Reroutes = now.summary.Refusals(next.summary), reroutes(now.routes, next.routes)
	r.CutLists = now.summary.CutLists(next.summary)
	b, _ := decodeBundle(bundle) // it has been decoded before
	r.Taken, r.Edits, r.Keys = tried.Taken, p.edits(b), step
	return next, r, nil
}

func (p *process) Compare(sum string, bundle []byte) (rollout.Report, error) {
	e := p.effect.Load()
	from := e.outline
	if e.sum != sum {
		old, _, err := p.files(sum)
		if err == nil {
			from, err = p.outline(old)
		}
		if err != nil {
			return rollout.Report{}, err
		}
	}
	to, err := p.outline(bundle)
	if err != nil {
		return rollout.Report{}, err
	}
	return from.compare(to), nil
}

func (p *process) Accept(w rollout.Want, failure string) error {
	if bundle, err := p.Bundle(w.Sum); err == nil {
		next, _ := p.outline(bundle) // without it, all groups count as staying
		p.next.Store(next)
	}
	return p.store.Accept(w, failure)
}

func (p *process) Adopt() error { return p.adopt(p.effect.Load().bundle) }

func (p *process) UpdateDraft() error {
	kept, err := p.updateDraft()
	for _, path := range kept { // no command may be there to say it
		as := path + accepted.KeptSuffix
		p.log.Warn("a file with contents that no version has is replaced or removed", "file", path, "kept_as", as)
		p.keeper.Send(&ipc.VersionEvent{Entry: &status.Entry{
			Kind: timeline.KindReload, Subject: path, To: "replaced",
			Detail: "no version has its contents, so they are kept as " + as,
		}})
	}
	return err
}

func (p *process) Reload() error {
	_, err := p.order(func(id uint64) ipc.Message { return &ipc.Reload{ID: id} })
	return err
}

func (p *process) ReloadLive() error {
	_, err := p.order(func(id uint64) ipc.Message { return &ipc.Reload{ID: id, Running: p.effect.Load().bundle} })
	return err
}

func (p *process) Restart(ifClientsFollow bool) error {
	_, err := p.order(func(id uint64) ipc.Message { return &ipc.Restart{ID: id, IfClientsFollow: ifClientsFollow} })
	return err
}

func (p *process) Hurry() { p.keeper.Send(&ipc.Restart{Hurry: true}) }

func (p *process) status() (status.Status, error) {
	ctx, cancel := context.WithTimeout(p.ctx, statusLimit)
	defer cancel()
	return api.NewClient(p.effect.Load().socket).BriefStatus(ctx)
}

func (p *process) Health() rollout.Health {
	e := p.effect.Load()
	age := time.Since(e.since)
	st, err := p.status()
	if err != nil {
		return rollout.Health{}
	}
	h := healthOf(&st, e.outline, cmp.Or(p.next.Load(), e.outline), age)
	h.Previous = e.previous
	return h
}

func (p *process) Ask(q rollout.Request) (all []rollout.Response) {
	start := p.start.Load()
	answers, errs := callPeers(p.ctx, start.Peers, p.effect.Load().trust, q)
	for i, a := range answers {
		known := a.Node == start.Node || slices.ContainsFunc(all, func(b rollout.Response) bool { return b.Node == a.Node })
		if errs[i] == nil && a.Error == "" && !known {
			all = append(all, a)
		}
	}
	return all
}

func (p *process) Publish(s rollout.State) {
	m := ipc.Applied{
		Status:   status.Applied{Version: s.Version, Busy: s.Busy, ConfirmBy: s.ConfirmBy, Trouble: s.Trouble},
		Outdated: s.Outdated,
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.published != nil && *p.published == m {
		return
	}
	if s.Trouble != "" && (p.published == nil || p.published.Status.Trouble != s.Trouble) {
		p.log.Warn(s.Trouble)
	}
	p.published = &m
	p.keeper.Send(&m)
}

func (p *process) Record(e rollout.Event) {
	v := e.Version
	p.log.Info("a version of the configuration is "+string(e.What), "version", v.Number, "user", v.User, "on", v.Node, "why", e.Why)
	if e.Echo {
		return
	}
	outline := v.Outline() // the timeline is for more eyes than the history, so it has no values
	details := slices.Clone(outline[:min(len(outline), maxDetail)])
	if more := len(outline) - maxDetail; more > 0 {
		details = append(details, fmt.Sprintf("and %d more", more))
	}
	if v.Note != "" {
		details = slices.Insert(details, 0, v.Note)
	}
	detail := fmt.Sprintf("by %s on %s", v.User, v.Node)
	if rest := cmp.Or(e.Why, strings.Join(details, ", ")); rest != "" {
		detail += ": " + rest
	}
	subject := "configuration"
	if v.Number > 0 {
		subject += fmt.Sprintf(" version %d", v.Number)
	}
	p.keeper.Send(&ipc.VersionEvent{Entry: &status.Entry{
		Kind: timeline.KindReload, Subject: subject, To: string(e.What), Who: v.User, Detail: detail,
	}})
}
