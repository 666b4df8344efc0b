package kit

import (
	"reflect"
	"strings"
	"testing"
	"time"
)

func TestEachLossIsJudged(t *testing.T) {
	for i := range reflect.TypeFor[Losses]().NumField() {
		var one Losses
		reflect.ValueOf(&one).Elem().Field(i).SetInt(1)
		if got := one.Beyond(Losses{}, Losses{}); len(got) != 1 || !strings.HasPrefix(got[0], LossNames[i]) {
			t.Errorf("%+v beside no loss: got %q, want %s", one, got, LossNames[i])
		}
		if got := one.Beyond(one); len(got) != 0 {
			t.Errorf("%+v beside the same loss: got %q, want nothing", one, got)
		}
		if got := one.Beyond(Losses{}, one); len(got) != one.POSTsRanTwice {
			t.Errorf("%+v with that allowance: got %q, want only a POST that ran twice", one, got)
		}
	}
}

func TestOnlySpansThatOverlapAreCounted(t *testing.T) {
	seconds := func(from, to int64) span { return span{time.Unix(from, 0), time.Unix(to, 0)} }
	before, into, between, across := seconds(0, 1), seconds(1, 3), seconds(5, 6), seconds(3, 9)
	if got := countOverlapping([]span{before, into, between, across}, []span{seconds(2, 4), seconds(7, 8)}); got != 2 {
		t.Errorf("got %d, want 2", got)
	}
}
