package keeper

import (
	"testing"
	"time"
)

func TestABlackoutExplainsASilenceOnlyWhileItLasts(t *testing.T) {
	const interval = 20 * time.Millisecond
	now, drops, slow := time.Unix(1e9, 0), false, false
	var queue []uint64
	b := blackout{start: now, echo: func(n uint64) (arrived []uint64) {
		switch arrived, queue = queue, nil; {
		case slow:
			queue = []uint64{n}
		case !drops:
			arrived = append(arrived, n)
		}
		return arrived
	}}
	hear := func(d time.Duration) (silence time.Time) {
		for range d / interval {
			b.observe(now, now.Add(-interval/2))
			now = now.Add(interval)
		}
		return now
	}
	want := func(when string, since time.Time, after time.Duration, want bool) {
		t.Helper()
		now = now.Add(after)
		b.observe(now, since.Add(-interval))
		if got := b.explains(now, since, interval); got != want {
			t.Errorf("%s: %v", when, got)
		}
	}
	want("the active has died", hear(time.Minute), 0, false)

	since := hear(time.Minute)
	drops = true
	want("a blackout begins", since, 0, true)
	want("it lasts", since, time.Hour, true)
	drops = false
	want("it has just ended", since, interval, true)
	want("the active is still silent", since, time.Second, false)

	slow = true
	since = hear(time.Minute)
	b.explains(now, since, interval)
	want("the kernel delivers later", since, time.Millisecond, false)

	slow, drops = false, true
	want("the host always drops them", hear(4*time.Second), 0, false)
}
