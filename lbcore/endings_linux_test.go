package lbcore_test

import (
	"testing"
	"time"

	"github.com/tandem-lb/tandem/lbcore"
)

func TestRetriesAreCountedWhereAndWhenTheyHappen(t *testing.T) {
	one, stopOne := stoppable(t, "one")
	two, stopTwo := stoppable(t, "two")
	l := newTestbed(t, []lbcore.BackendConfig{one, two}, longChecks, retryDelay(3, 20*time.Millisecond))
	stopOne()
	stopTwo()
	c := l.dial()
	c.send(get)
	var chosen [2]uint64
	look := func() {
		for i, b := range l.Snapshot().Pools[0].Backends {
			n := b.Counters
			if n.Requests < chosen[i]+n.Endings.Repeated {
				t.Errorf("%s was chosen %d times, and now %d of its %d attempts are repeats", b.ID, chosen[i], n.Endings.Repeated, n.Requests)
			}
			chosen[i] = n.Requests - n.Endings.Repeated
		}
	}
	for round := range uint64(3) {
		l.after(20*time.Millisecond, "a retry", func() bool { return l.counters().Retries > 2*round+2 })
		look()
	}
	c.response(t, "GET")
	look()
	if n := l.Snapshot().Pools[0].Counters; n.Endings.Repeated > 3 || n.Endings.Repeated+n.Endings.Moved != n.Retries {
		t.Errorf("after 3 pauses and %d retries: %+v", n.Retries, n.Endings)
	}
}
