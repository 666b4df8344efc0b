package draft

import (
	"fmt"
	"slices"

	"github.com/tandem-lb/tandem/internal/config"
)

// declareGaps writes that the gaps in the protections are meant, since the source had them, too. A gap that comes from a
// line that is left out is reported with that line.
func (d *Draft) declareGaps(gaps config.Errors, at map[int]origin) {
	for _, e := range gaps {
		switch blk := at[e.Line].block; e.Gap {
		case config.HidingRule:
			if d.exempt++; d.exempt == 1 {
				d.Remark(fmt.Sprintf("a rule named %sN takes its requests past a password, limit or refusal of "+
					"the rules below it, as the order of the old lines did", config.ExemptPrefix))
			}
			blk.Set("name", Quote(fmt.Sprint(config.ExemptPrefix, d.exempt)), blk.From)
			blk.Lines = slices.Concat(blk.Lines[len(blk.Lines)-1:], blk.Lines[:len(blk.Lines)-1])
		case config.PlainFrontend: // it has no allow, or it would have no gap
			d.Remark(e.Msg + "; its allow says that this is meant")
			blk.AllowAll(blk.From)
		}
	}
}
