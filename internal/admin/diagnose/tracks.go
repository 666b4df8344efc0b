package diagnose

import (
	"maps"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

// trackResults is what the balancers that answer say of one track.
type trackResults struct {
	up, down []string // balancers
	pending  bool     // one has no result yet
	oneHost  bool
	reason   string // of a failure
}

func (f *finder) trackResults() map[string]trackResults {
	all := map[string]trackResults{}
	for _, v := range f.fresh() {
		for _, t := range v.Status.Tracks {
			r := all[t.Name]
			r.oneHost = r.oneHost || t.OneHost
			switch t.State {
			case status.TrackUp:
				r.up = append(r.up, v.Node)
			case status.TrackDown:
				r.down, r.reason = append(r.down, v.Node), strings.TrimSuffix(t.Reason, ".")
			default:
				r.pending = true
			}
			all[t.Name] = r
		}
	}
	return all
}

const mendTrack = "mend what the track checks, such as a service or a link; if that works, try the track's command as the track's user"

// tracks reports those that fail. One with one_host must succeed on exactly one balancer.
func (f *finder) tracks() {
	all, silent := f.trackResults(), silentBalancers(f.c)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		r := all[name]
		allFail := len(r.up) == 0 && !r.pending
		switch {
		case allFail && len(silent) > 0:
			f.add("track-fails", true, mendTrack, "The track %s fails on %s, and its result on %s is unknown: %s.", name, names(r.down), names(silent), r.reason)
		case allFail:
			f.add("track-fails", true, mendTrack,
				"The track %s fails on %s, and succeeds nowhere, so the VIP cannot follow its service: %s.", name, names(r.down), r.reason)
		case r.oneHost && len(r.up) > 1:
			f.add("track-on-several", true, "if a database has several primaries, demote all but one; otherwise correct the track",
				"The track %s should succeed on only one host, but does on %s.", name, names(r.up))
		case !r.oneHost && len(r.down) > 0:
			f.add("track-down", true, mendTrack, "The track %s fails on %s: %s.", name, names(r.down), r.reason)
		}
	}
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
