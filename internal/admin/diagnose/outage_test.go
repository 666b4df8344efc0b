package diagnose

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/admin/timeline"
)

func TestASiteThatServesNobodyIsAnError(t *testing.T) {
	all := func(p *status.Pool, state status.BackendState) {
		for i := range p.Backends {
			p.Backends[i].State = state
		}
	}
	refuse := func(p *status.Pool) { p.NoBackend, p.Recent = 20, &status.Recent{NoBackend: 20} }
	another := func(s *status.Status, name string) {
		s.Pools = append(s.Pools, status.Pool{Name: name, Backends: []status.Backend{{ID: "other", State: status.BackendUp}}})
	}
	for name, c := range map[string]struct {
		change func(*status.Status, *status.Pool)
		want   bool
	}{
		"all backends are down":            {func(_ *status.Status, p *status.Pool) { all(p, "down") }, true},
		"only the statistics are served":   {func(s *status.Status, p *status.Pool) { all(p, "down"); another(s, "@stats") }, true},
		"the last app has left":            {func(_ *status.Status, p *status.Pool) { p.Backends, p.Requests = nil, 1 }, true},
		"the apps fail each request":       {func(_ *status.Status, p *status.Pool) { p.Recent = &status.Recent{AppError: 20} }, true},
		"one pool refuses its clients":     {func(s *status.Status, p *status.Pool) { all(p, "down"); refuse(p); another(s, "api") }, true},
		"clients come to a drained pool":   {func(_ *status.Status, p *status.Pool) { all(p, "drain"); refuse(p) }, true},
		"the apps fail some requests":      {func(_ *status.Status, p *status.Pool) { p.Recent = &status.Recent{AppError: 20, Served: 80} }, false},
		"an idle pool is down":             {func(s *status.Status, p *status.Pool) { all(p, "down"); another(s, "green") }, false},
		"a new site has no apps yet":       {func(_ *status.Status, p *status.Pool) { p.Backends = nil }, false},
		"all backends are in maintenance":  {func(_ *status.Status, p *status.Pool) { all(p, "maint"); refuse(p) }, false},
		"the pool is in maintenance":       {func(_ *status.Status, p *status.Pool) { all(p, "maint"); p.InMaintenance = true }, false},
		"all get requests in spite of all": {func(_ *status.Status, p *status.Pool) { all(p, "down"); p.Panic = true }, false},
	} {
		site := pair()
		for _, v := range site.Nodes {
			c.change(v.Status, &v.Status.Pools[0])
		}
		found := Findings(site)
		got := slices.ContainsFunc(found, func(f Finding) bool {
			return f.Level == Error && (f.ID == ClientsUnserved || f.ID == "backends-missing")
		})
		if got != c.want {
			t.Errorf("%s: it is an error: %v, want %v: %+v", name, got, c.want, found)
		}
	}
}

func TestWhyAddsUpTheLastIncidentOfAllBalancers(t *testing.T) {
	part := func(pool string, began int64, length time.Duration, failed uint64) status.Entry {
		return status.Entry{Kind: timeline.KindClients, Subject: PoolSubject(pool), Incident: &status.Incident{Began: time.Unix(began, 0).UTC(), Length: length, Failed: failed}}
	}
	story, _ := WhyBackend(pair(), "web1", []status.Entry{
		part("web", 0, time.Second, 7), part("web", 661, 9*time.Second, 25), part("web", 600, time.Minute, 100), part("api", 900, time.Second, 9),
	})
	says(t, story.Why, "began at 1970-01-01 00:10:00 UTC: 125 requests failed in 1m10s.")
	if len(story.Events) != 3 {
		t.Errorf("the events are %+v", story.Events)
	}
}

func TestABackendIsCalledByItsNameUnlessThatIsShared(t *testing.T) {
	c := pair()
	down(c, 3)
	for _, v := range c.Nodes {
		for i, name := range []string{"shop", "twin", "twin"} {
			b := &v.Status.Pools[0].Backends[i]
			b.ID, b.Name = fmt.Sprintf("static 192.0.2.%d:80", i+1), name
		}
	}
	says(t, advice(c), "down: shop, 192.0.2.2:80 and 192.0.2.3:80", "tandem why shop")
	story, _ := WhyBackend(c, "192.0.2.2:80", nil)
	says(t, story.Headline, "twin (192.0.2.2:80) in pool web")
}
