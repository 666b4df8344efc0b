package status

import (
	"encoding/json"
	"fmt"
	"strings"
)

// Earlier builds report and store some facts only as sentences. They are translated here, where they enter a process. The
// words below are those of these builds, so they stay as they are when a message is reworded.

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

// Upgrade upgrades the status of each node.
func (c *Cluster) Upgrade() {
	for _, v := range c.Nodes {
		if v.Status != nil {
			v.Status.Upgrade()
		}
	}
}

// Upgrade adds the values that the status of an earlier build lacks. It is not part of decoding, which would then pass
// over a large status three times.
func (s *Status) Upgrade() {
	s.StateRetried = s.StateRetried || strings.HasPrefix(s.StateError, "manual settings cannot be stored: ")
	for i, o := range s.Outside {
		s.Outside[i].Refused = o.Refused || strings.HasPrefix(o.Why, "The pool does not take it: ")
	}
	for i := range s.Groups {
		s.Groups[i].upgrade()
	}
	UpgradePools(s.Pools)
}

func (g *Group) upgrade() {
	if g.ReasonKind != "" {
		return
	}
	g.ReasonKind, _, _ = strings.Cut(g.Reason, " ")
	g.LacksBackends = strings.HasPrefix(g.CannotServe, "it sees ")
	for i, p := range g.Peers {
		g.Peers[i].LacksBackends = strings.HasPrefix(p.CannotServe, "it sees ")
	}
	for i, f := range g.Forwards {
		for backend, text := range f.Problems {
			problem := Finding{What: text}
			if f.NAT != nil {
				problem = findingOf(text)
			}
			g.Forwards[i].SetProblem(backend, problem)
		}
	}
	if t := g.Tracking; t != nil && t.Findings == nil {
		for _, text := range t.Warnings {
			t.Findings = append(t.Findings, findingOf(text))
		}
	}
}

func findingOf(text string) (f Finding) {
	f.What, f.Do, _ = strings.Cut(text, "; ")
	return f
}

// UpgradePools is [Status.Upgrade] for the report of a proxy.
func UpgradePools(pools []Pool) {
	for _, p := range pools {
		for i := range p.Backends {
			b := &p.Backends[i]
			if failed := b.Reason != "" && !b.CheckedAt.IsZero() && b.EjectedUntil.IsZero(); failed && b.Failure.Stage == "" {
				b.Failure = failureOf(b.Reason, p.Check)
			}
		}
	}
}

func failureOf(reason, check string) CheckFailure {
	f := CheckFailure{Stage: CheckResponse}
	switch _, status, hasStatus := strings.Cut(reason, ": status "); {
	case strings.HasPrefix(reason, "no connection"), strings.HasPrefix(reason, "a request's connection failed"):
		f.Stage = CheckConnect
	case strings.HasPrefix(reason, "TLS handshake"):
		f.Stage = CheckHandshake
	case hasStatus && check == "http":
		fmt.Sscanf(status, "%d", &f.Status) // after an error, the status is unknown
	}
	switch {
	case strings.Contains(reason, "timeout of"):
		f.Cause = CauseTimeout
	case strings.Contains(reason, "connection refused"):
		f.Cause = CauseRefused
	case strings.Contains(reason, "expired or is not yet valid"):
		f.Cause = CauseCertificateDates
	}
	return f
}
