package fair

import (
	"fmt"
	"testing"
)

func TestGroupsTakeTurns(t *testing.T) {
	for n, want := range []string{"[]", "[93]", "[93 12]", "[93 92 12]", "[93 92 12 11]", "[93 92 91 12 11]", "[93 92 91 90 12 11]", "[93 92 91 90 12 11]"} {
		got := Highest([]int64{11, 90, 93, 12, 91, 92}, n, func(v int64) (uint64, int64) { return uint64(v / 10), v })
		if fmt.Sprint(got) != want {
			t.Errorf("%d places: %v, want %s", n, got, want)
		}
	}
}
