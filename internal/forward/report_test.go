package forward

import (
	"slices"
	"testing"

	"github.com/tandem-lb/tandem/internal/forward/slots"
)

func TestSharesArriveAsTheyAre(t *testing.T) {
	want := []slots.Member{{Name: "lb1", Weight: 8}, {Name: "lb2.site", Weight: 8000}, {Name: "lb3", Weight: 0}}
	if got := parseShares(formatShares(want)); !slices.Equal(got, want) {
		t.Errorf("%+v, want %+v", got, want)
	}
	for _, s := range []string{"", "lb1", "lb1 x", "lb1 -1", "lb1 99999"} {
		if got := parseShares(s); len(got) > 0 {
			t.Errorf("%q is read as %+v", s, got)
		}
	}
}
