package status

import (
	"encoding/json"
	"strings"
)

// Earlier releases have stored some facts of the timeline only as sentences. The words below are those of these releases,
// so they stay as they are when a message is reworded.

// UnmarshalJSON reads an entry of any version.
func (e *Entry) UnmarshalJSON(b []byte) error {
	type plain Entry
	if err := json.Unmarshal(b, (*plain)(e)); err != nil {
		return err
	}
	switch e.Kind {
	case "process":
		e.FirstRun = e.FirstRun || strings.HasSuffix(e.Detail, "restarts so far 0")
	case "member":
		e.Agent = e.Agent || strings.HasPrefix(e.Detail, "agent ")
	case "backend":
		e.Unchecked = e.Unchecked || e.Detail == "not checked yet"
	}
	if ev := e.Evidence; ev != nil && len(ev.Observed) == 0 {
		for _, text := range ev.Signals {
			ev.Observed = append(ev.Observed, signalOf(text))
		}
	}
	return nil
}

func signalOf(text string) Signal {
	if rest, ok := strings.CutPrefix(text, "the state channel says that the keeper of "); ok {
		return Signal{SignalKeeperEnded, strings.TrimSuffix(rest, " has ended")}
	}
	if rest, ok := strings.CutPrefix(text, "this node stood still for "); ok {
		return Signal{SignalPaused, rest}
	}
	if rest, ok := strings.CutPrefix(text, "this node does not serve: "); ok {
		return Signal{SignalNotServing, rest}
	}
	return Signal{SignalRemark, text}
}
