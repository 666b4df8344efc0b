package diagnose

import (
	"maps"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

// tracks reports those that succeed on no balancer. One that fails on only some does its job: it steers the VIP.
func (f *finder) tracks() {
	failsOn := map[string][]string{}
	reasons := map[string]string{}
	mayPass := map[string]bool{}
	for _, v := range f.fresh() {
		for _, t := range v.Status.Tracks {
			if t.State != status.TrackDown {
				mayPass[t.Name] = true
				continue
			}
			failsOn[t.Name] = append(failsOn[t.Name], v.Node)
			reasons[t.Name] = strings.TrimSuffix(t.Reason, ".")
		}
	}
	for _, name := range slices.Sorted(maps.Keys(failsOn)) {
		if !mayPass[name] {
			f.add("track-fails", true, "start the service that it watches; if that runs, try the track's command as the track's user",
				"The track %s fails on %s, and succeeds nowhere, so the VIP cannot follow its service: %s.", name, names(failsOn[name]), reasons[name])
		}
	}
}
