package loop

import (
	"testing"
	"time"
)

func TestWhenTimersRun(t *testing.T) {
	type round struct {
		ms         time.Duration
		full, want bool
	}
	for name, rounds := range map[string][]round{
		"in an idle loop":                  {{200, false, true}, {400, false, true}},
		"after a standstill":               {{1200, false, false}, {1201, false, false}, {1250, false, true}, {1251, false, true}},
		"in a loop that always stands":     {{1000, false, false}, {2000, false, true}, {3000, false, false}, {4000, false, true}},
		"while events wait":                {{1, true, false}, {2, false, true}},
		"in a loop that is always full":    {{1, true, false}, {2, true, false}, {3, true, true}, {4, true, false}},
		"when a standstill leaves a crowd": {{1000, true, false}, {1050, true, false}, {1060, true, false}, {1070, true, true}},
	} {
		var g timerGate
		for _, r := range rounds {
			if got := g.open(r.ms*time.Millisecond, r.full, 2); got != r.want {
				t.Errorf("%s: at %d ms they run: %v, want %v", name, r.ms, got, r.want)
			}
		}
	}
}
