package status

import "testing"

func TestABriefStatusKeepsThePoolsThatNeedAttention(t *testing.T) {
	up, down := Backend{ID: "a", State: BackendUp, Weight: 1}, Backend{State: BackendDown}
	whole := Status{
		Frontends: []Frontend{{Rules: []Rule{{Name: "1"}}}},
		Pools: []Pool{
			{Name: "well", Backends: []Backend{up}},
			{Name: "empty"},
			{Name: "degraded", Backends: []Backend{up, down}},
			{Name: "weightless", Backends: []Backend{{State: BackendUp, ZeroWeight: true}}},
			{Name: "closed", Backends: []Backend{up}, InMaintenance: true},
			{Name: "writer", Backends: []Backend{up}, Present: "a"},
		},
	}
	brief := whole.Brief()
	if len(brief.Pools) != len(whole.Pools)-1 || brief.Pools[0].Name != "empty" || brief.Frontends[0].Rules != nil {
		t.Errorf("%+v", brief)
	}
	if whole.Pools[0].Name != "well" || whole.Frontends[0].Rules == nil {
		t.Error("the whole status has changed")
	}
}
