package vip

import (
	"errors"
	"testing"
	"time"
)

func TestAnInterfaceIsReadAgainWhenSomethingMayHaveChanged(t *testing.T) {
	var (
		r       stateCache
		reads   int
		failure error
		link    = true
		canAsk  = true
		now     = time.Now()
	)
	look := func(step string, want int) {
		t.Helper()
		before := reads
		st, err := r.get(now, func() (bool, bool) { return link, canAsk }, func() (LinkState, error) {
			reads++
			return LinkState{Carrier: link}, failure
		})
		if reads-before != want || err != nil != (failure != nil) || err == nil && st.Carrier != link {
			t.Errorf("%s: read %d times, carrier %v, %v; want %d, %v, %v", step, reads-before, st.Carrier, err, want, link, failure)
		}
	}
	look("at first", 1)
	look("at once again", 0)
	r.changed.Store(true)
	look("after a notification", 1)
	link = false
	look("without a carrier, before the kernel says so", 1)
	look("still without", 0)
	canAsk = false
	look("with a driver that does not tell", 1)
	canAsk = true
	now = now.Add(readInterval)
	look("after a while", 1)
	r.changed.Store(true)
	failure = errors.New("gone")
	look("that fails", 1)
	look("that fails again", 1)
	failure = nil
	look("that succeeds again", 1)
	look("and is known", 0)
}
