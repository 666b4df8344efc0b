package diagnose

import (
	"fmt"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

func TestStatusAndWhySayWhyNobodyIsActive(t *testing.T) {
	started := func() status.Story {
		return status.Story{Headline: "lb1 became backup", Next: []string{"this change needs no action"}}
	}
	for reason, spoil := range map[string]func(*status.Status, *status.Group){
		"grant CAP_NET_ADMIN":    func(_ *status.Status, g *status.Group) { g.Blocked = "grant CAP_NET_ADMIN" },
		"the track uplink fails": func(_ *status.Status, g *status.Group) { g.CannotServe = "the track uplink fails" },
		"is in maintenance":      func(s *status.Status, _ *status.Group) { s.Maint = time.Unix(1, 0) },
		"the hook failed":        func(_ *status.Status, g *status.Group) { g.State, g.Why = status.GroupFault, "the hook failed" },
	} {
		c := pair()
		spoil(c.Nodes[1].Status, c.Nodes[1].Group("default"))
		says(t, fmt.Sprint(WithVacancy(started(), c, "")), "!No balancer holds")

		for _, v := range c.Nodes {
			g := v.Group("default")
			g.State, g.Active = status.GroupBackup, ""
			spoil(v.Status, g)
		}
		says(t, Of(c)[0].What, "No balancer holds", reason, "lb1", "lb2")
		says(t, fmt.Sprint(WithVacancy(started(), c, "")), "No balancer holds", reason, "!needs no action")
		says(t, fmt.Sprint(WithVacancy(started(), c, "other")), "!No balancer holds")
	}
}

func TestAQuietSiteWhoseLastAppHasLeftIsInTrouble(t *testing.T) {
	c := pair()
	noBackends(&c, time.Minute)
	says(t, advice(c), "Bad:false", "NotServing:true")

	own := c.Nodes[0].Status
	own.Members = []status.Member{{Name: "web1", Role: "agent", State: status.MemberLeft}}
	says(t, advice(c), "Bad:true", "Pool web has no backends")
	own.Members, own.Pools[0].Requests = nil, 1
	says(t, advice(c), "Bad:true", "Pool web has no backends")

	own.Pools = append(own.Pools, status.Pool{Name: "green", Backends: []status.Backend{{ID: "web2", State: status.BackendUp}}})
	says(t, advice(c), "!Bad:true", "NotServing:true")
}
