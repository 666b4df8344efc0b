package control

import (
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/admin/timeline"
	"github.com/tandem-lb/tandem/internal/daemon/control/recorder"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/membership"
)

func TestWhyKnowsABalancerByItsName(t *testing.T) {
	c := status.Cluster{Node: "lb1", Nodes: []status.NodeView{{Node: "lb2", Member: "failed"}}}
	if s, err := storyOfName(c, "lb2", nil); err != nil || s.Headline != "lb2 has failed" {
		t.Errorf("%+v, %v", s, err)
	}
	if s, err := storyOfName(c, "lb3", nil); err == nil {
		t.Errorf("a name that nobody has: %+v", s)
	}
}

func TestWaitingForTheFirstCheckIsNoDowntime(t *testing.T) {
	began := time.Now().Add(-time.Hour)
	report := func(b status.Backend) *ipc.ProxyState {
		b.ID = "web1"
		return &ipc.ProxyState{Pools: []status.Pool{{Name: "web", Backends: []status.Backend{b}}}}
	}
	second := began.Add(time.Second)
	unchecked := status.Backend{State: "down", Since: began}
	up := status.Backend{State: "up", Since: second, CheckedAt: second}
	upAfterAFailure := up
	upAfterAFailure.BadChecks = 1
	for _, c := range []struct {
		name string
		is   status.Backend
		want time.Duration
	}{{"still unchecked", unchecked, 0}, {"up at its first check", up, 0}, {"up after a failed check", upAfterAFailure, time.Second}} {
		p := &Process{began: began, timeline: recorder.New(nil), pools: new(poolSet)}
		p.timeline.Open("lb1", nil)
		p.recordBackends(allBackends(report(unchecked)), allBackends(report(c.is)))
		s := status.Status{At: began.Add(time.Minute), Pools: report(c.is).Pools}
		if p.down.addTo(&s, time.Hour); s.Pools[0].Backends[0].DownTime != c.want {
			t.Errorf("%s: %v, want %v", c.name, s.Pools[0].Backends[0].DownTime, c.want)
		}
	}
}

// When most agents of a pool fail, an app that was dropped a moment earlier returns to the pool until it is checked.
func TestAFailedAppThatWaitsForACheckIsNoEvent(t *testing.T) {
	p := &Process{observed: &observed{}, timeline: recorder.New(nil), pools: new(poolSet)}
	p.timeline.Open("lb1", nil)
	p.observed.setMembers([]membership.Member{{Name: "web1", State: membership.StateAlive}, {Name: "web2", State: membership.StateFailed}}, true)
	backends := []status.Backend{{ID: "web1", State: "down"}, {ID: "web2", State: "down"}}
	p.recordBackends(nil, []poolBackends{{"web", backends}})
	if all := p.timeline.Query(timeline.Filter{}); len(all) != 1 || all[0].Subject != "web1" {
		t.Errorf("%+v, want an entry for web1 alone", all)
	}
}
