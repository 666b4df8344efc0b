package pinned

import (
	"encoding/json"
	"testing"
)

func TestALostFieldIsFound(t *testing.T) {
	want := map[string]any{"a": 1.0, "b": []any{map[string]any{"c": "x"}}, "d": nil}
	for text, lost := range map[string]int{
		`{"a":1,"b":[{"c":"x"}],"d":null,"new":1}`: 0,
		`{"a":1,"b":[{"c":"x"}]}`:                  1,
		`{"a":2,"b":[{"C":"x"}],"d":null}`:         2,
		`{"a":1,"b":[],"d":null}`:                  1,
		`[]`:                                       1,
	} {
		var got any
		if err := json.Unmarshal([]byte(text), &got); err != nil {
			t.Fatal(err)
		}
		if found := missing("", want, got); len(found) != lost {
			t.Errorf("%s lacks %q, want %d", text, found, lost)
		}
	}
}
