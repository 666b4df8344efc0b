package keeper

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestADrainIsCutShortOnlyWhileTheHostShutsDown(t *testing.T) {
	const s, drainTime = time.Second, 5 * time.Minute
	for rebootAfter, want := range map[time.Duration]time.Duration{0: 15 * s, 10 * s: 15 * s, 60 * s: 61 * s, time.Hour: drainTime} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			ctx, cancel := context.WithTimeout(t.Context(), drainTime)
			defer cancel()
			cut := awaitHostShutdown(ctx, func(context.Context) bool { return time.Since(began) >= rebootAfter })
			if got := time.Since(began); got != want || cut != (want < drainTime) {
				t.Errorf("a reboot %v after the stop: got a drain of %v (cut: %v), want %v", rebootAfter, got, cut, want)
			}
		})
	}
}
