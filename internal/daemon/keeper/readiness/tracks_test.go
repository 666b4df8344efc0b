package readiness

import (
	"testing"
	"time"
)

func TestWithoutAFrontendTheTracksAreTheService(t *testing.T) {
	for weight, want := range map[int]uint8{1: 127, 63: 65, 64: TracksFail, 124: TracksFail, 125: NoBackend, 254: NoBackend, 255: Unable} {
		v := new(Evaluator).Evaluate(time.Unix(1, 0), Facts{
			NoFrontend: true, FailingTracks: []Track{{Name: "dns", Weight: weight}},
			ProxyFault: "that of other groups", Backends: Backends{Up: 1, Total: 1},
		})
		if v.Fitness != want || (v.Reason == "its track dns fails") != (weight >= 64) || v.Down || v.AwaitsRole {
			t.Errorf("weight %d: %+v, want the fitness %d", weight, v, want)
		}
	}
}

func TestATrackForOneHostHidesNoOtherFault(t *testing.T) {
	primary := Track{Name: "primary", Weight: 255, OneHost: true}
	for name, f := range map[string]Facts{
		"none": {}, "maintenance": {Maintenance: true}, "link": {SilentInterface: "eth0"}, "track": {FailingTracks: []Track{{Name: "disk", Weight: 200}}},
	} {
		f.FailingTracks = append(f.FailingTracks, primary)
		if v := new(Evaluator).Evaluate(time.Unix(1, 0), f); v.AwaitsRole != (name == "none") || v.Fitness != Unable {
			t.Errorf("%s: %+v", name, v)
		}
	}
}
