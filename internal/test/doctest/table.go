package doctest

import (
	"fmt"
	"os"
	"strings"
)

// A Row is a line of a table, below its head.
type Row struct {
	File  string   // as passed to Tables
	Line  int      // from 1
	Cells []string // without the spaces around them
}

// At returns the position of the row.
func (r Row) At() string { return fmt.Sprintf("%s:%d", r.File, r.Line) }

// Names returns the pieces of code in the first cell, without their backticks.
func (r Row) Names() (names []string) {
	for _, m := range code.FindAllStringSubmatch(r.Cells[0], -1) {
		names = append(names, m[1])
	}
	return names
}

// Tables returns the rows of a file's tables, by the heading above them. No cell may contain a vertical bar.
func Tables(file string) (map[string][]Row, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	tables := map[string][]Row{}
	heading, inBody := "", false
	for i, line := range strings.Split(string(text), "\n") {
		switch {
		case strings.HasPrefix(line, "#"):
			heading, inBody = strings.TrimSpace(strings.TrimLeft(line, "#")), false
		case !strings.HasPrefix(line, "|"):
			inBody = false
		case strings.HasPrefix(line, "|---"):
			inBody = true
		case inBody:
			row := Row{File: file, Line: i + 1}
			for cell := range strings.SplitSeq(strings.Trim(line, "|"), "|") {
				row.Cells = append(row.Cells, strings.TrimSpace(cell))
			}
			tables[heading] = append(tables[heading], row)
		}
	}
	return tables, nil
}

// Names returns the pieces of code in the first column of the table under a heading. It is an error if there are none.
func Names(file, heading string) ([]string, error) {
	tables, err := Tables(file)
	if err != nil {
		return nil, err
	}
	var names []string
	for _, row := range tables[heading] {
		names = append(names, row.Names()...)
	}
	if len(names) == 0 {
		return nil, fmt.Errorf("%s has no table of names under %q", file, heading)
	}
	return names, nil
}
