// Package fair shortens a list whose items belong to groups, so that a large group cannot displace a small one.
package fair

import (
	"cmp"
	"slices"
)

// Highest keeps at most n items, and returns them with the highest value first. The groups take turns, and each takes its
// highest item that is left. of returns an item's group and value. Highest overwrites items.
func Highest[S ~[]T, T any](items S, n int, of func(T) (group uint64, value int64)) S {
	slices.SortFunc(items, func(a, b T) int {
		_, x := of(a)
		_, y := of(b)
		return cmp.Compare(y, x)
	})
	if len(items) <= n {
		return items
	}
	turns, perTurn, taken := make([]int, len(items)), make([]int, len(items)), map[uint64]int{}
	for i, item := range items {
		group, _ := of(item)
		turns[i] = taken[group]
		taken[group]++
		perTurn[turns[i]]++
	}
	last := 0 // the turn in which the places run out; n are left for it
	for ; n >= perTurn[last]; last++ {
		n -= perTurn[last]
	}
	kept := items[:0]
	for i, item := range items {
		if turns[i] == last {
			n--
		}
		if turns[i] < last || turns[i] == last && n >= 0 {
			kept = append(kept, item)
		}
	}
	return kept
}
