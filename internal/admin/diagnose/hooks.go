package diagnose

import (
	"fmt"
	"time"

	"github.com/tandem-lb/tandem/internal/sys/plural"
)

const (
	// slowHook is the default timeout of a hook. One that runs for longer gets a note, or is trouble if events wait for it.
	slowHook = 30 * time.Second
	// hangingHook is when it is trouble in any case.
	hangingHook = 5 * time.Minute
)

// hangingHooks reports programs that do not end.
func (f *finder) hangingHooks() {
	for _, v := range f.fresh() {
		for _, h := range v.Status.Hooks {
			took := v.Status.At.Sub(h.RunningSince).Round(time.Second)
			if h.RunningSince.IsZero() || took <= slowHook {
				continue
			}
			what := fmt.Sprintf("The hook %s on %s has been running for %v", h.Name, v.Node, took)
			if h.Waiting > 0 {
				what += ", and " + plural.Count(h.Waiting, "event waits", "events wait") + " for it"
			}
			do := "see what it waits for, with 'ps axf' on " + v.Node + ", and end that"
			if v.Status.Systemd {
				do += ". The unit lets no program send local mail: run such a hook as root, by 'systemd-run --wait'"
			}
			f.addOn(v.Node, "hook-hangs", h.Waiting > 0 || took > hangingHook, do, "%s.", what)
		}
	}
}
