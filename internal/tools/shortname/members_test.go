package shortname

import (
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

func TestAShortNameMeansTheLivingMembers(t *testing.T) {
	members := []status.Member{
		{Name: "mine-8000", State: "left"},
		{Name: "mine-5000", State: "alive"},
		{Name: "old-80", State: "failed"},
		{Name: "web-80", State: "alive"},
		{Name: "web-81", State: "suspect"},
	}
	for typed, want := range map[string]string{"mine": "mine-5000", "mine-8000": "mine-8000", "old": "old-80", "web": "web-80 web-81", "none": ""} {
		if got := strings.Join(Members(typed, members), " "); got != want {
			t.Errorf("%s: got %q, want %q", typed, got, want)
		}
	}
}
