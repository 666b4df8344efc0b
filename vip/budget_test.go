package vip

import (
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func budgetFor(n int) (b *Budget, vips []netip.Addr) {
	for i := range n {
		vips = append(vips, netip.AddrFrom4([4]byte{10, 0, 0, byte(i + 1)}))
	}
	b = new(Budget)
	b.reserve(vips)
	time.Sleep(startTime)
	return b, vips
}

func TestNoSecondHasMoreFramesThanTheBudget(t *testing.T) {
	seed := rand.Uint64()
	for n, limit := range map[int]int{1: 10, 3: 10, 4: 12, 20: 60} {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			b, vips := budgetFor(n)
			var sent []time.Time
			most := 0
			for range 20000 {
				time.Sleep(time.Duration(random.IntN(3000)) * time.Microsecond)
				sent = slices.DeleteFunc(sent, func(at time.Time) bool { return time.Since(at) >= time.Second })
				if b.Take([]Urgency{Urgent, Prompt, Routine}[random.IntN(3)]) {
					sent = append(sent, time.Now())
				}
				if b.takeAnnouncement(vips[random.IntN(n)], []occasion{corrected, repeated}[random.IntN(2)]) {
					sent = append(sent, time.Now())
				}
				most = max(most, len(sent))
			}
			if most != limit {
				t.Errorf("endless demand with %d VIPs, seed %d: got %d frames in a second, want %d", n, seed, most, limit)
			}
		})
	}
}

func TestLessUrgentFramesLeaveRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, vips := budgetFor(1)
		var got [3]int
		for i, u := range []Urgency{Routine, Prompt, Urgent} {
			for b.Take(u) {
				got[i]++
			}
		}
		if want := [3]int{5, 2, 2}; got != want {
			t.Errorf("taking routine, prompt and urgent frames: got %v, want %v", got, want)
		}
		for i, why := range []occasion{repeated, claimed} {
			if !b.takeAnnouncement(vips[0], why) {
				t.Errorf("announcement %d with the budget used up: got a refusal, want it sent", i)
			}
		}
	})
}

func TestGroupsShareARequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, hosts := budgetFor(1)
		var got []bool
		for range 3 {
			_, send, _ := b.awaitRequest(t.Context(), hosts[0], Prompt)
			got = append(got, send)
			time.Sleep(repeatWithin / 2)
		}
		if want := []bool{true, false, true}; !slices.Equal(got, want) {
			t.Errorf("which of three requests are sent: got %v, want %v", got, want)
		}
	})
}
