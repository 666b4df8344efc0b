package testenv_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
)

func TestAWaitEndsSoonAfterItsConditionHolds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for after, late := range map[time.Duration]time.Duration{
			0: 0, 10 * time.Millisecond: time.Millisecond, time.Minute: 100 * time.Millisecond, testenv.Patience: 0,
		} {
			began := time.Now()
			testenv.Until(t, "the time has come", func() bool { return time.Since(began) >= after })
			if took := time.Since(began); took < after || took > after+late {
				t.Errorf("a condition that holds after %v ends the wait after %v", after, took)
			}
		}
	})
}

func TestAWaitInVainSaysWhatWasThereInstead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for want, wait := range map[string]func(*fake){
			"fail waited 2m0s in vain until lb1 is active": func(f *fake) {
				testenv.Until(f, "lb1 is active", func() bool { return false })
			},
			"fail waited 2m0s in vain until lb1 is active; instead: backup": func(f *fake) {
				testenv.Until(f, "lb1 is active", func() (bool, string) { return false, "backup" })
			},
		} {
			if got := outcome(wait); got != want {
				t.Errorf("%q, want %q", got, want)
			}
		}
	})
}
