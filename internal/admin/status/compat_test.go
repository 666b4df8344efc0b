package status

import (
	"encoding/json"
	"slices"
	"testing"
)

func TestSentencesOfEarlierBuildsBecomeValues(t *testing.T) {
	var c Cluster
	err := json.Unmarshal([]byte(`{"nodes": [{}, {"newest": [
		{"kind": "process", "detail": "process 7, restarts so far 0"},
		{"kind": "process", "detail": "process 7, restarts so far 10"},
		{"kind": "member", "detail": "agent at 10.0.0.1"},
		{"kind": "backend", "detail": "not checked yet"},
		{"kind": "state", "evidence": {"signals": [
			"the state channel says that the keeper of lb2 has ended", "this node stood still for 2s", "this node does not serve: x", "y"]}}],
	"status": {
		"state_error": "manual settings cannot be stored: no space left on device",
		"outside": [{"why": "The pool does not take it: x."}, {"why": "It was announced just now."}],
		"groups": [{"reason": "isolated (x)", "cannot_serve": "it sees no backend up, but lb1 does",
			"peers": [{"cannot_serve": "it is in maintenance"}], "tracking": {"warnings": ["a; b; c"]}, "forwards": [{"nat": {}, "problems": {"db": "a; b"}}]}],
		"pools": [{"check": "http", "backends": [
			{"reason": "not checked yet"},
			{"checked_at": "2026-01-01T00:00:00Z", "reason": "GET /: status 503 Service Unavailable, want 200"},
			{"checked_at": "2026-01-01T00:00:00Z", "reason": "no connection: connection refused"},
			{"checked_at": "2026-01-01T00:00:00Z", "reason": "TLS handshake: timeout of 1s"}]}]}}]}`), &c)
	if err != nil {
		t.Fatal(err)
	}
	c.Upgrade()
	e, s := c.Nodes[1].Newest, c.Nodes[1].Status
	g, b := s.Groups[0], s.Pools[0].Backends
	for what, right := range map[string]bool{
		"restarts":    e[0].FirstRun && !e[1].FirstRun,
		"an agent":    e[2].Agent,
		"unchecked":   e[3].Unchecked && b[0].Failure == CheckFailure{},
		"signals":     slices.Equal(e[4].Evidence.Observed, []Signal{{SignalKeeperEnded, "lb2"}, {SignalPaused, "2s"}, {SignalNotServing, "x"}, {SignalRemark, "y"}}),
		"a full disk": s.StateRetried,
		"refusals":    s.Outside[0].Refused && !s.Outside[1].Refused,
		"the reason":  g.ReasonKind == "isolated",
		"no backends": g.LacksBackends && !g.Peers[0].LacksBackends,
		"remedies":    slices.Equal(g.Tracking.Findings, []Finding{{"a", "b; c"}}) && g.Forwards[0].Findings["db"] == Finding{"a", "b"},
		"a status":    b[1].Failure == CheckFailure{Stage: CheckResponse, Status: 503},
		"refused":     b[2].Failure == CheckFailure{Stage: CheckConnect, Cause: CauseRefused},
		"a timeout":   b[3].Failure == CheckFailure{Stage: CheckHandshake, Cause: CauseTimeout},
	} {
		if !right {
			t.Errorf("%s: %+v, %+v", what, e, s)
		}
	}
}
