package status

import "time"

// Alert is the last that hooks were told of a trouble. The balancers copy it from each other and store it in their
// timelines, so that the cluster tells of each trouble once.
type Alert struct {
	Key     string    `json:"key"`     // the same for as long as the trouble lasts, whatever its sentence says
	Version int64     `json:"version"` // of two alerts with one key, that with the higher version is the later one
	Open    bool      `json:"open"`    // the trouble has begun, and has not ended
	By      string    `json:"by"`      // the balancer that has told the hooks
	Since   time.Time `json:"since"`   // when the trouble was first seen

	ID      string `json:"id,omitempty"` // of the trouble, when it began
	Subject string `json:"subject"`      // such as "pool web", "balancer lb1" or "cluster"
	Outage  bool   `json:"outage,omitempty"`
	Node    string `json:"node,omitempty"` // the balancer whose report shows the trouble, if only one does
	What    string `json:"what"`           // as sentences, when it began
}
