package testenv

import (
	"context"
	"fmt"
	"time"
)

// Patience bounds every wait of a test in real time. It says nothing about the product: it is long enough for a starved
// machine, and only a test that fails waits that long.
const Patience = 2 * time.Minute

// Condition is what a test waits for. The second form also describes what is there instead.
type Condition interface {
	func() bool | func() (ok bool, instead string)
}

// Until waits for a condition, and ends the test if [Patience] passes first. The message continues "waited until".
func Until[C Condition](t T, what string, condition C) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	defer cancel()
	var instead string
	met := Poll(ctx, func() (ok bool) {
		switch condition := any(condition).(type) {
		case func() bool:
			ok = condition()
		case func() (bool, string):
			ok, instead = condition()
			instead = "; instead: " + instead
		}
		return ok
	})
	if !met {
		t.Fatal(fmt.Sprintf("waited %v in vain until %s%s", Patience, what, instead))
	}
}

// Poll is [Until] for code that has no test to end. It reports whether the condition came true before ctx ended. The more
// a condition costs and the longer it has been false, the less often it is tried. So waiting tests leave the processors
// to the programs that they wait for.
func Poll(ctx context.Context, condition func() bool) bool {
	for began := time.Now(); ; {
		last := ctx.Err() != nil // the machine may have stood still since the previous try
		tried := time.Now()
		if condition() {
			return true
		}
		if last {
			return false
		}
		pause := min(max(time.Millisecond, 10*time.Since(tried), time.Since(began)/20), 100*time.Millisecond)
		select {
		case <-ctx.Done():
		case <-time.After(pause):
		}
	}
}
