package status

import "time"

// Orphan describes an app that is still in its pool, although its agent is gone.
type Orphan struct {
	Vanished     bool      `json:"vanished,omitempty"`      // the agent did not end in order
	Until        time.Time `json:"until,omitzero"`          // when the pool gives it up at the latest; zero: it counts as down already
	EndsSessions bool      `json:"ends_sessions,omitempty"` // the pool has close_on_down
}

// Explain says what has happened to the app, and what is coming.
func (o Orphan) Explain() string {
	cause := "Its agent has ended."
	if o.Vanished {
		cause = "Its agent vanished without leaving."
	}
	if o.Until.IsZero() {
		return cause + " So it counts as down, without a check."
	}
	end := "it leaves the pool."
	if o.EndsSessions {
		end = "it leaves the pool, and its sessions end."
	}
	return cause + " Unless the agent announces it again by " + o.Until.Format("15:04:05 MST") + ", " + end
}
