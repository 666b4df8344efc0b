package slots

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
)

// seeded runs f with many random sets of members. A failure names its seed.
func seeded(t *testing.T, f func(t *testing.T, r *rand.Rand, members []Member)) {
	t.Helper()
	first := rand.Uint64()
	for seed := first; seed < first+200; seed++ {
		r := rand.New(rand.NewPCG(seed, 0))
		members := make([]Member, 1+r.IntN(8))
		for i := range members {
			members[i] = Member{Name: fmt.Sprintf("lb%d", i+1), Weight: r.IntN(5) * (1 + r.IntN(255))}
		}
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) { f(t, r, members) })
		if t.Failed() {
			return
		}
	}
}

func sum(members []Member) (all int) {
	for _, m := range members {
		all += m.Weight
	}
	return all
}

func TestSharesFollowTheWeights(t *testing.T) {
	seeded(t, func(t *testing.T, _ *rand.Rand, members []Member) {
		table := New(members)
		all := sum(members)
		if all == 0 {
			if len(table) != 0 {
				t.Errorf("a table for nobody: %v", table)
			}
			return
		}
		total := 0
		for _, m := range members {
			got, want := len(table.Of(m.Name)), float64(Slots*m.Weight)/float64(all)
			total += got
			if off := float64(got) - want; off < -2 || off > float64(len(members)) {
				t.Errorf("%+v has %d slots, want about %.1f", m, got, want)
			}
		}
		if total != Slots {
			t.Errorf("%d slots belong to a member, want all %d", total, Slots)
		}
	})
}

func TestTheOrderOfMembersDoesNotMatter(t *testing.T) {
	seeded(t, func(t *testing.T, r *rand.Rand, members []Member) {
		want := New(members)
		r.Shuffle(len(members), func(i, j int) { members[i], members[j] = members[j], members[i] })
		if !slices.Equal(New(members), want) {
			t.Errorf("another order of %+v makes another table", members)
		}
	})
}

// When a member leaves, the others get its slots. They should also keep their own.
func TestFewClientsOfTheOthersMoveWhenOneLeaves(t *testing.T) {
	seeded(t, func(t *testing.T, r *rand.Rand, members []Member) {
		for i := range members {
			members[i].Weight = 100
		}
		before := New(members)
		gone := r.IntN(len(members))
		left := slices.Delete(slices.Clone(members), gone, gone+1)
		after, moved := New(left), 0
		for slot, owner := range after {
			if owner == members[gone].Name {
				t.Fatalf("slot %d belongs to %s, which has left", slot, owner)
			}
			if before[slot] != members[gone].Name && before[slot] != owner {
				moved++
			}
		}
		if moved > Slots/10 {
			t.Errorf("%d of %d slots of those who stay have moved, want at most a tenth", moved, Slots)
		}
	})
}

// A pair is the usual case. When a weight changes there, only the difference between the shares may move.
func TestInAPairOnlyTheDifferenceMoves(t *testing.T) {
	seeded(t, func(t *testing.T, r *rand.Rand, _ []Member) {
		pair := func(weight int) Table { return New([]Member{{"lb1", 100}, {"lb2", weight}}) }
		a, b := 1+r.IntN(200), 1+r.IntN(200)
		before, after, moved := pair(a), pair(b), 0
		for slot := range before {
			if before[slot] != after[slot] {
				moved++
			}
		}
		want := len(before.Of("lb2")) - len(after.Of("lb2"))
		if moved > max(want, -want)+Slots/8 {
			t.Errorf("from weight %d to %d %d slots have moved, and only %d had to", a, b, moved, want)
		}
	})
}
