package display

import (
	"bufio"
	"cmp"
	"io"
	"strings"

	"github.com/tandem-lb/tandem/internal/tools/color"
)

// table aligns cells below a heading. Each column is as wide as its visible text. An empty cell is shown as a dash.
type table struct {
	w     io.Writer
	ink   color.Ink
	rows  [][]string // all of the same length
	width int        // at which lines are cut; 0: they are not
}

func newTable(w io.Writer, heading ...string) *table {
	t := &table{w: w, ink: color.To(w)}
	for i := range heading {
		heading[i] = t.ink.Bold(heading[i])
	}
	t.row(heading...)
	return t
}

func (t *table) row(cells ...string) {
	for i := range cells {
		cells[i] = cmp.Or(cells[i], "-")
	}
	t.rows = append(t.rows, cells)
}

// flush writes the table, without spaces after the last cell of a row.
func (t *table) flush() error {
	const gap = 2
	widths := make([]int, len(t.rows[0]))
	for _, r := range t.rows {
		for i, c := range r {
			widths[i] = max(widths[i], color.Width(c))
		}
	}
	b := bufio.NewWriter(t.w)
	for _, r := range t.rows {
		var cells strings.Builder
		for i, c := range r {
			cells.WriteString(c)
			if i < len(r)-1 {
				cells.WriteString(strings.Repeat(" ", widths[i]-color.Width(c)+gap))
			}
		}
		line := cells.String()
		if t.width > 0 {
			line = color.Cut(line, t.width)
		}
		b.WriteString(line + "\n")
	}
	return b.Flush()
}
