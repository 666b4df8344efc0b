package databases

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// A Write is a row that a server has acknowledged. All times count from the beginning of the run.
type Write struct {
	Row          int
	Server       string
	Began, Acked time.Duration
}

// An End is the end of a long session that its client did not close.
type End struct {
	Server string
	At     time.Duration
	Error  string
}

// A Step is a fault, a command or a recovery. It lasts until the next one begins.
type Step struct {
	Name  string
	Began time.Duration
	Moves bool // another server may become the writer, once
	Cuts  bool // the manual says that it ends sessions
}

// A History is what the clients of one run have seen.
type History struct {
	Steps  []Step // in order
	Writes []Write
	Ends   []End
	Stored map[int]string // the server that each row records, as read at the end
}

// A Verdict has the counts of a run. It has a finding for each step and promise that was broken.
type Verdict struct {
	Steps, Rows, Moves, Ends int // what happened

	Lost          int // acknowledged rows that are not stored as they were acknowledged
	Stale         int // writes to a former writer
	NeedlessMoves int
	NeedlessEnds  int
	Findings      []string
}

// Judge holds a history to the promises.
//
// The writer is the server that has most recently begun to acknowledge writes. A write is stale if it began after the
// successor of its server had acknowledged one: then two servers take writes at once. A former writer can be chosen
// again only in a later step that moves the role. A session ends without need if its server is the writer at the end of
// the step, unless the step cuts sessions.
func (h History) Judge() Verdict {
	v := Verdict{Steps: len(h.Steps), Rows: len(h.Writes), Ends: len(h.Ends)}
	writes := slices.SortedFunc(slices.Values(h.Writes), func(a, b Write) int { return cmp.Compare(a.Acked, b.Acked) })
	var writer Write // the first write of the present writer
	for i, step := range h.Steps {
		during := func(t time.Duration) bool { return t >= step.Began && (i == len(h.Steps)-1 || t < h.Steps[i+1].Began) }
		report := func(sum *int, cases []string, what string) {
			if *sum += len(cases); len(cases) > 0 {
				v.Findings = append(v.Findings, fmt.Sprintf("step %d, %s: %s: %d, first %s", i, step.Name, what, len(cases), cases[0]))
			}
		}
		var lost, stale, moves, ends, former []string
		for _, w := range writes {
			if !during(w.Acked) {
				continue
			}
			row := fmt.Sprintf("row %d on %s", w.Row, w.Server)
			if h.Stored[w.Row] != w.Server {
				lost = append(lost, row)
			}
			switch {
			case writer.Server == "":
				writer = w
			case w.Server == writer.Server:
			case slices.Contains(former, w.Server):
				if w.Began > writer.Acked {
					stale = append(stale, row)
				}
			default:
				if v.Moves++; !step.Moves || len(former) > 0 {
					moves = append(moves, row)
				}
				former, writer = append(former, writer.Server), w
			}
		}
		for _, e := range h.Ends {
			if during(e.At) && e.Server == writer.Server && !step.Cuts {
				ends = append(ends, fmt.Sprintf("with %s: %s", e.Server, e.Error))
			}
		}
		report(&v.Lost, lost, "lost rows")
		report(&v.Stale, stale, "writes to a former writer")
		report(&v.NeedlessMoves, moves, "needless changes of the writer")
		report(&v.NeedlessEnds, ends, "sessions with the writer that ended")
	}
	return v
}
