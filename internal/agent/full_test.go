package agent

import (
	"errors"
	"testing"

	"github.com/tandem-lb/tandem/lbcore/check"
)

func TestAFullDatabaseStaysAsItIs(t *testing.T) {
	h, refusal := health{rise: 1, fall: 1}, errors.New("access denied")
	for i, step := range []struct {
		err  error
		well bool
	}{{nil, true}, {check.ErrFull, true}, {refusal, false}, {check.ErrFull, false}, {nil, true}} {
		if well := h.observe(h.passes(step.err)); well != step.well {
			t.Errorf("step %d, %v: well is %v", i, step.err, well)
		}
	}
}
