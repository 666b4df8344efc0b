package limit

import (
	"testing"
	"time"

	"github.com/tandem-lb/tandem/lbcore/route"
)

func TestMadeUpKeysDoNotDisplaceOneThatIsOverItsLimit(t *testing.T) {
	for _, burst := range []int{1, 2, 5} {
		b, r, victim := NewKeyBuckets(MinSources), NewRate(&route.Rate{Count: burst, Per: route.MaxKeyPer, Burst: burst}), Key{hi: 1}
		for b.Take(victim, r, 0) == 0 {
		}
		now, withoutRoom := time.Minute, 0
		for i := range uint64(20 * MinSources) { // each uses up its burst later, and so is emptier
			for range burst {
				b.Take(Key{hi: 2, lo: i}, r, now)
			}
			b.Lower(Key{hi: 3, lo: i}, r, now+r.room, now)
			if _, hasRoom := b.Peek(Key{hi: 4, lo: i}, r, now); !hasRoom {
				withoutRoom++
			}
		}
		if wait, _ := b.Peek(victim, r, now); wait != r.every-now || withoutRoom == 0 {
			t.Errorf("burst %d: it waits %v, and %d keys had no room", burst, wait, withoutRoom)
		}
		if _, hasRoom := b.Peek(Key{hi: 5}, r, now+r.room); !hasRoom {
			t.Errorf("burst %d: full buckets keep their places", burst)
		}
	}
}

func TestTheWaitIsTrueAfterAChangeOfTheRate(t *testing.T) {
	b, k := NewKeyBuckets(MinSources), Key{hi: 1}
	b.Take(k, NewRate(&route.Rate{Count: 1, Per: route.MaxKeyPer, Burst: 1}), 0)
	r := NewRate(&route.Rate{Count: 1, Per: time.Minute, Burst: 1})
	first, _ := b.Peek(k, r, 0)
	if then, _ := b.Peek(k, r, first); first != time.Minute || then != 0 {
		t.Errorf("it waits %v, and then %v", first, then)
	}
}
