package status

import (
	"encoding/json"
	"slices"
	"testing"
)

func TestStoredSentencesBecomeValues(t *testing.T) {
	var e []Entry
	err := json.Unmarshal([]byte(`[
		{"kind": "process", "detail": "process 7, restarts so far 0"},
		{"kind": "process", "detail": "process 7, restarts so far 10"},
		{"kind": "member", "detail": "agent at 10.0.0.1"},
		{"kind": "backend", "detail": "not checked yet"},
		{"kind": "state", "evidence": {"signals": [
			"the state channel says that the keeper of lb2 has ended", "this node stood still for 2s", "this node does not serve: x", "y"]}}]`), &e)
	if err != nil {
		t.Fatal(err)
	}
	for what, right := range map[string]bool{
		"restarts":  e[0].FirstRun && !e[1].FirstRun,
		"an agent":  e[2].Agent,
		"unchecked": e[3].Unchecked,
		"signals":   slices.Equal(e[4].Evidence.Observed, []Signal{{SignalKeeperEnded, "lb2"}, {SignalPaused, "2s"}, {SignalNotServing, "x"}, {SignalRemark, "y"}}),
	} {
		if !right {
			t.Errorf("%s: %+v", what, e)
		}
	}
}
