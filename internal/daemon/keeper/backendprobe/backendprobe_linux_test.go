package backendprobe

import (
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/forward/dsr"
)

func TestABackendIsReportedOnlyWhileHandshakesFail(t *testing.T) {
	var w handshakeWatch
	now := time.Unix(1e9, 0)
	for _, step := range []struct {
		what         string
		after        time.Duration
		syns, others uint64
		stalled      bool
	}{
		{"no clients", handshakeInterval, 0, 0, false},
		{"a burst whose handshakes are under way", handshakeInterval, 50, 0, false},
		{"they have completed", handshakeInterval, 50, 200, false},
		{"idle", handshakeInterval, 50, 200, false},
		{"a stray SYN", handshakeInterval, 51, 200, false},
		{"it stays alone", handshakeInterval, 51, 200, false},
		{"more SYNs", handshakeInterval, 55, 200, false},
		{"none of them went on", handshakeInterval, 55, 200, true},
		{"one client got through", handshakeInterval, 60, 201, false},
		{"only SYNs again", handshakeInterval, 70, 201, false},
		{"and again", handshakeInterval, 80, 201, true},
		{"clients no longer come here", stalledFor + time.Second, 80, 201, false},
		{"a new table", handshakeInterval, 0, 0, false},
	} {
		now = now.Add(step.after)
		if w = w.observe(now, dsr.Traffic{SYNs: step.syns, Others: step.others}); w.stalled != step.stalled {
			t.Errorf("%s: stalled is %v", step.what, w.stalled)
		}
	}
}
