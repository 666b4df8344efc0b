package databases

import "testing"

func TestJudge(t *testing.T) {
	type counts struct{ lost, stale, moves, ends int }
	moves, cuts := Step{Moves: true}, Step{Cuts: true}
	for name, c := range map[string]struct {
		step    Step    // begins at 10, after row 1 on a
		writes  []Write // row, server, began, acknowledged
		ends    []End
		missing int
		want    counts
	}{
		"nothing happens":              {writes: []Write{{2, "a", 11, 12}}},
		"a row is missing":             {writes: []Write{{2, "a", 11, 12}}, missing: 2, want: counts{lost: 1}},
		"a switchover":                 {step: moves, writes: []Write{{2, "b", 12, 13}}, ends: []End{{"a", 11, ""}}},
		"a write was under way":        {step: moves, writes: []Write{{3, "a", 12, 14}, {2, "b", 11, 13}}},
		"the former writer goes on":    {step: moves, writes: []Write{{2, "b", 11, 12}, {3, "a", 13, 14}, {4, "b", 15, 16}}, want: counts{stale: 1}},
		"a move without a cause":       {writes: []Write{{2, "b", 11, 12}}, want: counts{moves: 1}},
		"two moves for one cause":      {step: moves, writes: []Write{{2, "b", 11, 12}, {3, "c", 13, 14}}, want: counts{moves: 1}},
		"a session with the writer":    {ends: []End{{"a", 11, ""}}, want: counts{ends: 1}},
		"one with the new writer":      {step: moves, writes: []Write{{2, "b", 11, 12}}, ends: []End{{"b", 13, ""}}, want: counts{ends: 1}},
		"the manual allows its end":    {step: cuts, ends: []End{{"a", 11, ""}}},
		"but not before the step does": {step: cuts, ends: []End{{"a", 9, ""}}, want: counts{ends: 1}},
	} {
		c.step.Began = 10
		h := History{Steps: []Step{{}, c.step}, Writes: append(c.writes, Write{1, "a", 1, 2}), Ends: c.ends, Stored: map[int]string{}}
		for _, w := range h.Writes {
			h.Stored[w.Row] = w.Server
		}
		delete(h.Stored, c.missing)
		v := h.Judge()
		if got := (counts{v.Lost, v.Stale, v.NeedlessMoves, v.NeedlessEnds}); got != c.want || (got == counts{}) != (v.Findings == nil) {
			t.Errorf("%s: %+v, want %+v; findings: %q", name, got, c.want, v.Findings)
		}
	}
}
