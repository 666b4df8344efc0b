package timeline

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

// part returns a timeline of node, with an entry at each time. ms is in milliseconds after noon, by the node's clock.
func part(node string, clock, exact time.Duration, ms ...int) Part {
	p := Part{Clock: clock, Exact: exact}
	for i, at := range ms {
		p.Entries = append(p.Entries, status.Entry{Seq: uint64(i + 1), Node: node, Time: noon.Add(time.Duration(at) * time.Millisecond)})
	}
	return p
}

func TestTimelinesAreMergedByOneClock(t *testing.T) {
	for _, c := range []struct {
		name  string
		parts []Part
		want  string
	}{
		{"none", nil, ""},
		{"the same clock", []Part{part("lb1", 0, 0, 0, 20), part("lb2", 0, 0, 10, 30)}, "lb1+0 lb2+10 lb1+20 lb2+30"},
		{"a clock that is ahead", []Part{part("lb1", 0, 0, 0, 20), part("lb2", time.Second, time.Millisecond, 1010, 1030)}, "lb1+0 lb2+10 lb1+20 lb2+30"},
		{"a clock that may be the same", []Part{part("lb1", 0, 0, 0, 20), part("lb2", -4*time.Millisecond, 5*time.Millisecond, 10)}, "lb1+0 lb2+10 lb1+20"},
		{"one tells of something earlier", []Part{part("lb1", 0, 0, 10, 2, 20), part("lb2", 0, 0, 5, 15)}, "lb1+2 lb2+5 lb1+10 lb2+15 lb1+20"},
		{"a clock that was set back by an hour", []Part{part("lb1", 0, 0, 10, 10-3600_000, 20-3600_000), part("lb2", 0, 0, 5, 15)}, "lb1+10 lb1+-3599990 lb1+-3599980 lb2+5 lb2+15"},
	} {
		var got []string
		for _, e := range Merge(c.parts...) {
			got = append(got, fmt.Sprintf("%s+%d", e.Node, e.Time.Sub(noon).Milliseconds()))
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: %v, want %s", c.name, got, c.want)
		}
	}
}
