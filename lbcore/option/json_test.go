package option

import (
	"encoding/json"
	"testing"
)

func TestBothNamesOfAFieldAreRead(t *testing.T) {
	for text, body := range map[string]int64{
		`{"Body":1000}`: 1000, `{"body":1000}`: 1000, `{"max_body":1000}`: 1000, `{"max_body":0,"Body":1000}`: 0, `{"other":1}`: 5, `null`: 5,
	} {
		got := Limits{Head: 2048, Body: 5}
		if err := json.Unmarshal([]byte(text), &got); err != nil || got != (Limits{Head: 2048, Body: body}) {
			t.Errorf("%s gives %+v, %v", text, got, err)
		}
	}
	for _, text := range []string{`{"Body":"1k"}`, `{"max_body":"1k"}`, `7`} {
		if json.Unmarshal([]byte(text), new(Limits)) == nil {
			t.Errorf("%s is no error", text)
		}
	}
}

func TestTheTimeoutOfTheHandshakeIsStored(t *testing.T) {
	var got FrontendTimeouts
	text, _ := json.Marshal(FrontendTimeouts{Handshake: 7})
	if err := json.Unmarshal(text, &got); err != nil || got.Handshake != 7 {
		t.Errorf("%s gives %+v, %v", text, got, err)
	}
}
