package control

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/membership"
)

// drained returns overrides for n backends. The first undone ones of them are ready again, and are the newest.
func drained(t *testing.T, n, undone int) overrides {
	t.Helper()
	hs, now := overrides{}, time.Now()
	for i := range n {
		h := override{Pool: "web", Backend: fmt.Sprintf("static 10.%d.%d.%d:8080", i>>16, i>>8&255, i&255), State: stateDrain, Who: "root", Node: "lb1"}
		if i < undone {
			h.State = ""
		}
		if err := hs.set(h, now.Add(-time.Duration(i))); err != nil {
			t.Fatalf("backend %d: %v", i+1, err)
		}
	}
	return hs
}

func TestOverridesAtTheLimitAreSentAndStored(t *testing.T) {
	const addressesInAFile = (1 << 20) / len(`"1.1.1.1:1",`)
	if maxOverrides < addressesInAFile+maxBackends {
		t.Errorf("a limit of %d is less than a configuration may have", maxOverrides)
	}
	hs := drained(t, maxOverrides, 0)
	err := hs.set(override{Pool: "web", Backend: "one more", State: stateDrain, Node: "lb1"}, time.Now())
	if err == nil || !strings.Contains(err.Error(), "131072") {
		t.Errorf("beyond the limit: %v", err)
	}
	peer := quietProcess()
	for _, part := range batches(hs.list()) {
		q, _ := json.Marshal(syncRequest{Overrides: part})
		if _, err := peer.handleSync(membership.Member{Name: "lb1"}, q); err != nil || len(syncPrefix)+len(q) > membership.MaxQuestion {
			t.Fatalf("a question of %d bytes: %v", len(q), err)
		}
	}
	_, peer.overrides.file = disks(t)
	if !peer.overrides.save() {
		t.Fatal(peer.overrides.writeErr)
	}
	next := quietProcess().overrides
	if next.open(peer.overrides.file); len(next.all) != len(hs) || next.all.digest() != hs.digest() {
		t.Errorf("%d of %d were sent, stored and read", len(next.all), len(hs))
	}
}

func TestAReleasedVersionGetsWhatIsInForceUpToItsLimit(t *testing.T) {
	for _, inForce := range []int{legacyMaxOverrides, legacyMaxOverrides + 1} {
		all := drained(t, 300+inForce, 300).list()
		_, body, _ := bytes.Cut(encodeOverrides(all), []byte("\n"))
		var stored []override // as a released version reads the file
		if err := json.Unmarshal(body, &stored); err != nil || len(stored) != legacyMaxOverrides || stored[legacyMaxOverrides-1].undone() {
			t.Errorf("after a rollback the file has %d entries, or undone ones: %v", len(stored), err)
		}
		lists, complete := legacyLists(all)
		if complete != (inForce == legacyMaxOverrides) || len(lists[0]) != legacyMaxOverrides || len(lists[1]) != legacyMaxOverrides || lists[1][legacyMaxOverrides-1].undone() {
			t.Errorf("%d in force: complete %v, lists of %d and %d", inForce, complete, len(lists[0]), len(lists[1]))
		}
	}
}

func FuzzHandleSync(f *testing.F) {
	f.Add([]byte(`{"overrides":[{"pool":"web","backend":"a","state":"drain","node":"lb1"}],"compare":true}`))
	f.Fuzz(func(t *testing.T, question []byte) {
		p := quietProcess()
		_, _ = p.handleSync(membership.Member{Name: "lb1"}, question)
		for _, h := range p.overrides.all {
			if !h.valid() {
				t.Errorf("taken over: %+v", h)
			}
		}
	})
}
