package overrides

import (
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/api"
)

// served says which clients the only backend gets.
func served(s *Store) string {
	switch backends := s.Apply(backendA.Lists).Pools[0].Backends; {
	case len(backends) == 0, backends[0].Drain && !backends[0].KeepSticky:
		return "none"
	case backends[0].Drain, backends[0].StickyOnly:
		return "sticky"
	}
	return "all"
}

func TestStateAndWeightZeroAreIndependentAndStoredAsADrain(t *testing.T) {
	commands := map[string]api.BackendCommand{
		"0": {ZeroWeight: true}, "5": {Weight: new(5)}, "own": {Weight: new(0)}, "close": {Close: true},
		"drain": {State: stateDrain}, "sticky": {State: api.StickyDrain}, "maint": {State: stateMaint}, "ready": {State: stateReady},
		"briefly": {State: stateDrain, For: time.Minute},
	}
	for steps, want := range map[string]string{
		"0": "sticky", "0 5": "all", "0 own": "all", "0 close": "sticky", "0 ready": "sticky", "0 drain": "none", "drain 0": "none",
		"0 drain ready": "sticky", "0 drain 5": "none", "0 maint ready": "sticky", "maint 0 5 ready": "all", "0 briefly": "sticky",
		"sticky": "sticky", "sticky 5": "sticky", "sticky 0 5": "sticky", "sticky close": "sticky", "sticky drain": "none",
		"drain sticky": "sticky", "sticky ready": "all", "sticky 0 ready": "sticky", "briefly": "all",
	} {
		for _, who := range []string{"root", strings.Repeat("ä", maxNameLen/2)} {
			s := quietStore()
			for step := range strings.FieldsSeq(steps) {
				if _, err := s.Change(commands[step], who, backendA); err != nil {
					t.Fatal(err)
				}
			}
			s.Prune(time.Now().Add(time.Hour), backendA.Lists, true)
			stored, err := decodeOverrides(encodeOverrides(s.snapshot().list()))
			again := quietStore()
			again.merge(stored)
			if err != nil || served(again) != want || (stored[0].State == "") != (want == "all") {
				t.Errorf("%s: stored as %+v, %v, it serves %s; want %s", steps, stored, err, served(again), want)
			}
		}
	}
}

func TestTheRuntimeSocketsSettingsAreWrittenAsRelease16Does(t *testing.T) {
	for who, want := range map[string]service{
		"HAProxy's runtime socket":                   {api.StickyDrain, false, api.RuntimeSocket},
		"HAProxy's runtime socket, by weight 0":      {"", true, api.RuntimeSocket},
		"HAProxy's runtime socket, also by weight 0": {api.StickyDrain, true, api.RuntimeSocket},
		"root": {stateDrain, false, "root"},
	} {
		var written Override
		written.setService(want)
		if old := (Override{State: stateDrain, Who: who}); old.service() != want || written != old {
			t.Errorf("%s is read as %+v, and written as %+v", who, old.service(), written)
		}
	}
}

func TestTheWeightZeroKeepsOnlyAShareThatTheBackendHad(t *testing.T) {
	var h Override
	h.setService(service{ZeroWeight: true, Who: "root"})
	for _, zeroInFile := range []bool{false, true} {
		b := backend("a", false)
		b.StickyOnly = zeroInFile
		if b = h.applyTo(b); !b.StickyOnly || b.KeepShare == zeroInFile {
			t.Errorf("weight=0 in the file: %v: %+v", zeroInFile, b)
		}
	}
}

func TestAnAgentsDrainAlsoMovesStickyClients(t *testing.T) {
	var h Override
	h.setService(service{State: api.StickyDrain, Who: "root"})
	if b := h.applyTo(backend("a", true)); !b.Drain || b.KeepSticky {
		t.Errorf("%+v", b)
	}
}

func TestACommandSaysWhenItTakesTheLastBackend(t *testing.T) {
	for other, last := range map[string]bool{"up": false, "down": true, "weight 0": true, "leaving": true} {
		for _, o := range []api.BackendCommand{{State: stateDrain}, {State: api.StickyDrain}, {State: stateMaint}, {ZeroWeight: true}} {
			b, target, lists := backend("b", other == "leaving"), backendA, *backendA.Lists
			b.StickyOnly = other == "weight 0"
			lists.Pools = append(lists.Pools[:0:0], lists.Pools...)
			lists.Pools[0].Backends = append(lists.Pools[0].Backends[:1:1], b)
			target.Lists, target.Down = &lists, map[string]bool{"b": other == "down"}
			if c, err := quietStore().Change(o, "root", target); err != nil || strings.Contains(c.did, "no backend of this pool is left") != last {
				t.Errorf("beside one that is %s: %q, %v", other, c.did, err)
			}
		}
	}
}
