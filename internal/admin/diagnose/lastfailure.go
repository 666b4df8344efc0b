package diagnose

import (
	"fmt"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

// lastFailure is how the newest of some attempts to reach backends has failed. The zero value knows of none.
type lastFailure struct {
	at      time.Time
	backend string
	how     string // completes a sentence about the backend
}

// observe records the last failure of b, if it is newer than the recorded one. A status with very many backends leaves
// their failures out.
func (f *lastFailure) observe(name string, b *status.Backend) {
	if b.LastError != "" && b.LastAt.After(f.at) {
		*f = lastFailure{b.LastAt, name, b.LastError}
	}
}

// sentence begins with a space, or is empty if no failure is known.
func (f lastFailure) sentence() string {
	if f.how == "" {
		return ""
	}
	return fmt.Sprintf(" The last failure was at %s: %s %s.", f.at.Format("2006-01-02 15:04:05 MST"), f.backend, f.how)
}
