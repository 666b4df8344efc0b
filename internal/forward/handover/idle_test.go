package handover

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// A peer knows the last report on each connection, whatever opens, closes or is used, and again after a full list.
func TestAFlowTableFollowsTheReportsOnIdleConnections(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	now, l, book := time.Unix(1000, 0), newDiffer(1000), new(FlowTable)
	live, want := map[Flow]bool{}, map[Flow]uint32{}
	send := func(b Batch) {
		for _, m := range b.encode() {
			if err := book.Apply("peer", m); err != nil {
				t.Fatal(err)
			}
		}
		for _, m := range encodeIdle(l.sendIdle()) {
			if err := book.ApplyIdle("peer", m); err != nil {
				t.Fatal(err)
			}
		}
	}
	for round := range 300 {
		for range 100 {
			switch w := someFlow(rng.IntN(900)); rng.IntN(4) {
			case 0:
				delete(live, w)
			case 1:
				l.setBusy(w)
				delete(want, w)
			default:
				live[w], want[w] = true, rng.Uint32()
				l.setIdle(Idle{w, want[w]})
			}
		}
		send(l.takeAdded())
		if round%20 == 13 { // the peer starts again
			book, l.needFull = new(FlowTable), true
		}
		l.begin()
		for w := range live {
			l.add(w)
		}
		now = now.Add(time.Second)
		send(l.end(now))

		maps.DeleteFunc(want, func(w Flow, _ uint32) bool { return !live[w] })
		got := map[Flow]uint32{}
		for _, c := range book.Idle("peer") {
			got[c.Flow] = c.Next
		}
		if !maps.Equal(got, want) {
			t.Fatalf("round %d: the peer knows %d idle connections, want %d and the same numbers", round, len(got), len(want))
		}
	}
}

func TestTheMostRecentlyUsedIdleConnectionComesFirst(t *testing.T) {
	book, a, b, c := new(FlowTable), Idle{someFlow(1), 1}, Idle{someFlow(2), 2}, Idle{someFlow(3), 3}
	if err := book.Apply("peer", Batch{Added: []Flow{a.Flow, b.Flow, c.Flow}}.encode()[0]); err != nil {
		t.Fatal(err)
	}
	for _, report := range []Idle{a, b, c, a} {
		if err := book.ApplyIdle("peer", encodeIdle([]Idle{report})[0]); err != nil {
			t.Fatal(err)
		}
	}
	if got, want := book.Idle("peer"), []Idle{a, c, b}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func FuzzDecodeIdle(f *testing.F) {
	var seed []Idle
	for i := range 9 {
		seed = append(seed, Idle{someFlow(i), uint32(i)})
	}
	f.Add(encodeIdle(seed)[0])
	f.Fuzz(func(t *testing.T, data []byte) {
		reports, err := decodeIdle(data)
		if err != nil {
			return
		}
		if again := slices.Concat(encodeIdle(reports)...); !slices.Equal(again, data) {
			t.Errorf("% x became % x", data, again)
		}
		for _, c := range reports {
			toClient(c.Flow, synACK, 1, 2) // must not panic on any flow that was decoded
		}
	})
}
