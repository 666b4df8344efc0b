package status

// The values here stand beside a sentence that says the same to people. Programs read only the values, so that a sentence
// can be reworded.

// CheckFailure says how a backend's last check has failed. Its words are those of check.Failure.
type CheckFailure struct {
	Stage  CheckStage `json:"stage"`
	Cause  CheckCause `json:"cause,omitempty"`
	Status int        `json:"status,omitempty"` // the unwanted status of an HTTP response
}

// CheckStage is how far a check has come.
type CheckStage string

// CheckCause is what has stopped it, if that has a name.
type CheckCause string

// The stages and causes.
const (
	CheckConnect   CheckStage = "connect"
	CheckHandshake CheckStage = "handshake"
	CheckResponse  CheckStage = "response"

	CauseTimeout          CheckCause = "timeout"
	CauseRefused          CheckCause = "refused"
	CauseCertificateDates CheckCause = "certificate-dates"
)

// Finding is something that is wrong, and its remedy if one is known. Both are clauses.
type Finding struct {
	What string `json:"what"`
	Do   string `json:"do,omitempty"`
}

// String returns both as one text.
func (f Finding) String() string {
	if f.Do == "" {
		return f.What
	}
	return f.What + "; " + f.Do
}

// Signal is something that a node has observed shortly before a change of state.
type Signal struct {
	Kind  SignalKind `json:"kind"`
	Value string     `json:"value"`
}

// SignalKind says what a Signal's value is.
type SignalKind string

// The kinds of signals.
const (
	SignalKeeperEnded SignalKind = "keeper-ended" // the peer whose keeper it was
	SignalPaused      SignalKind = "paused"       // for how long this node stood still
	SignalNotServing  SignalKind = "not-serving"  // why this node does not serve
	SignalRemark      SignalKind = "remark"       // a clause that is only shown
	SignalUndone      SignalKind = "undone"       // a clause: why this node has undone its handover
	SignalSplit       SignalKind = "split"        // a clause: a peer is heard only beside the VIP's network
)

// Clause returns the signal for people. node is what to call the node that has observed it.
func (s Signal) Clause(node string) string {
	switch s.Kind {
	case SignalKeeperEnded:
		return "the state channel says that the keeper of " + s.Value + " has ended"
	case SignalPaused:
		return node + " stood still for " + s.Value
	case SignalNotServing:
		return node + " does not serve: " + s.Value
	}
	return s.Value
}

// Observe adds a signal.
func (e *Evidence) Observe(s Signal) {
	e.Observed, e.Signals = append(e.Observed, s), append(e.Signals, s.Clause("this node"))
}

// SetProblem notes why clients do not get through to a backend.
func (f *Forward) SetProblem(backend string, problem Finding) {
	if f.Findings == nil {
		f.Findings = make(map[string]Finding)
	}
	f.Findings[backend], f.Problems[backend] = problem, problem.String()
}
