package slots

import "testing"

func TestWhoCannotCarryGetsNothingAndTheFitterGetsMore(t *testing.T) {
	for name, tc := range map[string]struct {
		a, b Carrier
		want int // slots of b, to a few
	}{
		"alike":              {Carrier{"a", 1, 255, ""}, Carrier{"b", 1, 255, ""}, Slots / 2},
		"nearly as fit":      {Carrier{"a", 1, 255, ""}, Carrier{"b", 1, 230, ""}, Slots / 2},
		"half as fit":        {Carrier{"a", 1, 255, ""}, Carrier{"b", 1, 128, ""}, Slots / 3},
		"three times heavy":  {Carrier{"a", 1, 255, ""}, Carrier{"b", 3, 255, ""}, Slots * 3 / 4},
		"no weight":          {Carrier{"a", 1, 255, ""}, Carrier{"b", 0, 255, ""}, 0},
		"unfit":              {Carrier{"a", 1, 255, ""}, Carrier{"b", 1, 0, ""}, 0},
		"in maintenance":     {Carrier{"a", 1, 255, ""}, Carrier{"b", 1, 255, "maintenance"}, 0},
		"the other is alone": {Carrier{"a", 1, 255, "it ends"}, Carrier{"b", 1, 255, ""}, Slots},
	} {
		if got := len(New(Members(tc.a, tc.b)).Of("b")); got < tc.want-3 || got > tc.want+3 {
			t.Errorf("%s: b has %d slots, want about %d", name, got, tc.want)
		}
	}
}
