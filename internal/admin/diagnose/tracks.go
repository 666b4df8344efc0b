package diagnose

import (
	"maps"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

// tracks reports those that fail. One with one_host must only succeed somewhere.
func (f *finder) tracks() {
	failsOn := map[string][]string{}
	reasons := map[string]string{}
	mayPass := map[string]bool{}
	oneHost := map[string]bool{}
	for _, v := range f.fresh() {
		for _, t := range v.Status.Tracks {
			oneHost[t.Name] = oneHost[t.Name] || t.OneHost
			if t.State != status.TrackDown {
				mayPass[t.Name] = true
				continue
			}
			failsOn[t.Name] = append(failsOn[t.Name], v.Node)
			reasons[t.Name] = strings.TrimSuffix(t.Reason, ".")
		}
	}
	for _, name := range slices.Sorted(maps.Keys(failsOn)) {
		switch {
		case !mayPass[name]:
			f.add("track-fails", true, "start the service that it watches; if that runs, try the track's command as the track's user",
				"The track %s fails on %s, and succeeds nowhere, so the VIP cannot follow its service: %s.", name, names(failsOn[name]), reasons[name])
		case !oneHost[name]:
			f.add("track-down", true, mendTrack(f.c, name), "The track %s fails on %s: %s.", name, names(failsOn[name]), reasons[name])
		}
	}
}

func mendTrack(c status.Cluster, name string) string {
	return "start the service that it watches; if it should pass on only one host, " + change(c, "set one_host = true in [track."+name+"]", "track")
}

// awaitsRole describes a balancer on which a track with one_host fails.
func awaitsRole(node, reason string) obstacle {
	o := newObstacle(node, "cannot serve: "+reason, "give "+node+" the role that this track asks for, as by a switchover of the database; the VIP follows")
	o.role = true
	return o
}

// failsOnlyAt returns a track of a group that should pass on both balancers, and fails only on the first.
func failsOnlyAt(s, other *status.Status, group string) (status.Track, bool) {
	for _, t := range s.Tracks {
		counts := !t.OneHost && (len(t.Groups) == 0 || slices.Contains(t.Groups, group))
		passes := func(o status.Track) bool { return o.Name == t.Name && o.State == status.TrackUp }
		if counts && t.State == status.TrackDown && slices.ContainsFunc(other.Tracks, passes) {
			return t, true
		}
	}
	return status.Track{}, false
}
