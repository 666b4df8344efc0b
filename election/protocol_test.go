package election

import "testing"

func TestARefusalTravelsInTheWordsOfReleasedBalancers(t *testing.T) {
	for text, r := range map[string]Refusal{
		"clients would not be served: b has no frontend :443": {RefusedUnsuited, "", "b has no frontend :443"},
		"b cannot serve":                                         {RefusedUnfit, "b", ""},
		"b cannot serve: track db: timeout":                      {RefusedUnfit, "b", "track db: timeout"},
		"b cannot take over: it is fault, priority 0, fitness 0": {RefusedNoCandidate, "b", "it is fault, priority 0, fitness 0"},
		"b is fault and cannot take over any more":               {Detail: "b is fault and cannot take over any more"},
		"": {},
	} {
		if got := r.encode(); got != text {
			t.Errorf("%#v is sent as %q, want %q", r, got, text)
		}
		if got := decodeRefusal(text); got != r || got.result().NeedsForce() != (r.Kind == RefusedUnsuited) {
			t.Errorf("%q is read as %#v, want %#v", text, got, r)
		}
	}
}
