package alerts

import (
	"fmt"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/admin/timeline"
	"github.com/tandem-lb/tandem/internal/hook"
	"github.com/tandem-lb/tandem/internal/sys/phrase"
)

func state(a status.Alert) string { return phrase.Either(a.Open, "began", "ended") }

// Event returns the message as hooks get it. Its text is one line, so that it cannot add a header to a mail.
func (m Message) Event() hook.Event {
	kind := phrase.Either(m.Outage, "Outage", "Trouble")
	text := fmt.Sprintf("%s: %s Next: %s.", kind, m.What, m.Do)
	if !m.Open {
		text = fmt.Sprintf("%s ended after about %v. It began with: %s", kind, m.Lasted.Round(time.Second), m.What)
	}
	return hook.Event{Name: hook.Trouble, Trouble: &hook.TroubleChange{
		State: state(m.Alert), ID: m.ID, Key: m.Key, Subject: m.Subject, Outage: m.Outage, Since: m.Since,
		Message: strings.Join(strings.Fields(text), " "),
	}}
}

// Entry returns an alert as an entry of the timeline, from which [Stored] reads it again.
func Entry(a status.Alert) status.Entry {
	return status.Entry{
		Kind: timeline.KindTrouble, Subject: a.Subject, To: state(a), Reason: phrase.Either(a.Outage, "outage", ""), Peer: a.By,
		Detail: phrase.Either(a.Open, a.What, ""), Alert: &a,
	}
}

// Stored returns the alerts in the entries of a timeline.
func Stored(entries []status.Entry) (all []status.Alert) {
	for _, e := range entries {
		if e.Alert != nil {
			all = append(all, *e.Alert)
		}
	}
	return all
}
