package draft

import (
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/tools/importer/report"
)

// Draft is the new configuration while it is being made, with the verdicts on the lines that it comes from.
type Draft struct {
	Options
	*report.Log
	Blocks []*Block
	Files  []string // names of the sources and their included files

	tables map[string]*Block // the first that was added with each head
	exempt int               // rules that declareGaps has named
}

// New returns an empty draft.
func New(o Options) *Draft {
	return &Draft{Options: o, Log: report.NewLog(), tables: map[string]*Block{}}
}

// Add appends a new block.
func (d *Draft) Add(head string, from report.Position) *Block {
	n := &Block{Head: head, From: from}
	d.Blocks = append(d.Blocks, n)
	if was := d.tables[head]; was == nil || was.Gone {
		d.tables[head] = n
	}
	return n
}

// Table returns the block with that head, and creates it if necessary.
func (d *Draft) Table(head string, from report.Position) *Block {
	if strings.HasPrefix(head, "[pool.") { // there may be thousands
		if x := d.tables[head]; x != nil && !x.Gone {
			return x
		}
	} else if i := slices.IndexFunc(d.Blocks, func(x *Block) bool { return x.Head == head }); i >= 0 {
		return d.Blocks[i]
	}
	return d.Add(head, from)
}

// Has reports whether there is a block with that head.
func (d *Draft) Has(head string) bool {
	return slices.ContainsFunc(d.Blocks, func(x *Block) bool { return x.Head == head })
}

// origin says where a line of the output comes from.
type origin struct {
	block *Block
	line  int // -1: the head of the block
	item  int // in a list; -1: the list itself
}

// Text writes the blocks. It also returns the origin of each line.
func (d *Draft) Text() (string, map[int]origin) {
	var w strings.Builder
	at, n := map[int]origin{}, 0
	put := func(s string, o origin) {
		n++
		at[n] = o
		w.WriteString(s + "\n")
	}
	for i, blk := range d.Blocks {
		if i > 0 {
			put("", origin{})
		}
		put(blk.Head, origin{blk, -1, -1})
		for j := range blk.Lines {
			l := &blk.Lines[j]
			text := l.Text()
			if len(l.Items) < 2 || !l.Apart && len(text) < 100 {
				put(text, origin{blk, j, 0})
				continue
			}
			l.Apart = true
			put(l.Key+" = [", origin{blk, j, -1})
			for k, x := range l.Items {
				put("  "+x.Value+",", origin{blk, j, k})
			}
			put("]", origin{blk, j, -1})
		}
	}
	return w.String(), at
}
