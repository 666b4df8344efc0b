package diagnose

import (
	"fmt"
	"slices"
	"testing"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

// Without its condition, hooks would be told that the trouble has ended.
func TestATroubleForWhichTheStatusHasNoRoomStaysACondition(t *testing.T) {
	c := pair()
	down(c, 1)
	for _, v := range c.Nodes {
		for i := range maxPools {
			v.Status.Pools = append(v.Status.Pools, status.Pool{Name: fmt.Sprint("dead", i), Backends: v.Status.Pools[0].Backends[:1]})
		}
	}
	if shown := Of(c); len(shown) != maxPools || slices.ContainsFunc(shown, func(t Trouble) bool { return t.Pool == "web" }) {
		t.Fatalf("the status shows %+v", shown)
	}
	conditions, _ := Conditions(c)
	if !slices.ContainsFunc(conditions, func(c Condition) bool { return c.Key == "pool web" && c.Urgency == Lingering }) {
		t.Errorf("the conditions are %+v", conditions)
	}
}
