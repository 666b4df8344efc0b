package chans

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestSleepEndsWithItsTimeOrItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		began := time.Now()
		if !Sleep(ctx, 2*time.Second) || Sleep(ctx, 2*time.Second) || time.Since(began) != 3*time.Second {
			t.Errorf("a whole sleep and a cut one have taken %v", time.Since(began))
		}
	})
}

func TestSignalsThatWaitBecomeOne(t *testing.T) {
	c := make(chan struct{}, 1)
	Wake(c)
	Wake(c)
	if len(c) != 1 {
		t.Errorf("%d signals wait", len(c))
	}
}
