package status

import "time"

// Applied says how a balancer stands with the versions of 'tandem apply'.
type Applied struct {
	Version   int       `json:"version"`             // the newest that is confirmed; 0: there is none yet
	Busy      bool      `json:"busy,omitempty"`      // a version is being applied or undone, or waits for its confirmation
	ConfirmBy time.Time `json:"confirm_by,omitzero"` // the configuration in effect is undone then, unless it is confirmed
	Trouble   string    `json:"trouble,omitempty"`   // what needs an operator, as a clause
}
