package plural

import (
	"slices"
	"testing"
)

func TestCount(t *testing.T) {
	got := []string{Count(0, "VIP"), Count(1, "VIP"), Count(2, "process"), Count(1, "entry", "entries"), Count(2, "entry", "entries")}
	if want := []string{"0 VIPs", "1 VIP", "2 processes", "1 entry", "2 entries"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
