package backoff

import (
	"math"
	"slices"
	"testing"
	"time"
)

func TestPausesDoubleUpToTheLimitAndStartAgainAfterASuccess(t *testing.T) {
	b := Backoff{Min: 2, Max: 11}
	got := []time.Duration{b.Next(), b.Next(), b.Next(), b.Next(), b.Next()}
	b.Reset()
	if want := []time.Duration{2, 4, 8, 11, 11, 2}; !slices.Equal(append(got, b.Next()), want) {
		t.Errorf("%v, want %v", got, want)
	}
}

func TestManyFailuresDoNotOverflow(t *testing.T) {
	for _, n := range []int{34, 63, 64, math.MaxInt} {
		if got := Delay(time.Second, math.MaxInt64, n); got != math.MaxInt64 {
			t.Errorf("after %d failures: %v", n, got)
		}
	}
}
