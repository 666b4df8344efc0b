package overrides

import (
	"bytes"
	"crypto/ed25519"
	"encoding/json"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/membership"
)

func TestOnlyABalancerThatMayBeOfAReleasedVersionSendsUnsignedOverrides(t *testing.T) {
	addr := netip.MustParseAddr("192.0.2.12")
	for name, c := range map[string]struct {
		peer status.Peer
		want bool
	}{
		"it has shown nothing":   {status.Peer{Node: "lb2", Addr: addr}, true},
		"it signs its commands":  {status.Peer{Node: "lb2", Addr: addr, SignsCommands: true}, false},
		"it has another address": {status.Peer{Node: "lb2", Addr: addr.Next()}, false},
		"it is silent":           {status.Peer{Node: "lb2", Addr: addr, HeardAgo: time.Hour}, false},
	} {
		if got := mayBeLegacy([]status.Group{{Peers: []status.Peer{c.peer}}}, membership.Member{Name: "lb2", Addr: addr}); got != c.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}

// An app has the gossip key, and could send a list as if it were a balancer.
func TestOnlyBalancersCanMoveABackend(t *testing.T) {
	public, key, err := ed25519.GenerateKey(nil)
	if err != nil {
		t.Fatal(err)
	}
	there := netip.MustParseAddrPort("192.0.2.66:80")
	ours := []Override{{Pool: "web", Backend: "a", Addr: there, At: overrideTime}, {Pool: "web", Backend: "b", Weight: 7, At: overrideTime}}
	signAddrs(ours, key)
	got, dropped := verifyAddrs(ours, []ed25519.PublicKey{public})
	if dropped != 0 || got[0].Addr != there || got[0].Proof != nil || got[1].Weight != 7 {
		t.Errorf("of a balancer's list: %+v", got)
	}
	forged := slices.Clone(ours)
	forged[0].Addr = netip.MustParseAddrPort("192.0.2.67:80")
	for what, list := range map[string][]Override{"a changed address": forged, "no proof": {{Pool: "web", Backend: "a", Addr: there, Weight: 7, At: overrideTime}}} {
		if got, dropped := verifyAddrs(list, []ed25519.PublicKey{public}); dropped != 1 || got[0].Addr.IsValid() || got[0].Weight != list[0].Weight {
			t.Errorf("%s: %+v", what, got)
		}
	}
	if got, dropped := verifyAddrs(forged, nil); dropped != 0 || !got[0].Addr.IsValid() {
		t.Errorf("without balancer keys: %+v", got)
	}
}

// Released versions do not know the field Failed. Without it, a mark must be a valid setting that has no effect.
func TestOlderVersionsReadAMarkAsNothing(t *testing.T) {
	now, hs := time.Unix(1e9, 0), table{}
	if err := hs.set(Override{Pool: "web", Backend: "web2", Weight: 7, Node: "lb1"}, now); err != nil {
		t.Fatal(err)
	}
	hs.markFailures([]Override{{Pool: "web", Backend: failedPrefix + "web2", Failed: &failure{}}}, nil, "lb1", now)
	list, err := decodeOverrides(encodeOverrides(hs.list()))
	if err != nil || len(list) != 2 {
		t.Fatalf("%+v, %v", list, err)
	}
	for i := range list {
		list[i].Failed = nil
	}
	old := table{}
	old.merge(list, now)
	if mark, ok := old[overrideKey{"web", failedPrefix + "web2"}]; !ok || !mark.undone() || old.of("web", "web2").Weight != 7 {
		t.Errorf("%+v", old)
	}
}

func TestAReleasedVersionGetsWhatIsInForceUpToItsLimit(t *testing.T) {
	for _, inForce := range []int{legacyMaxOverrides, legacyMaxOverrides + 1} {
		all := drained(t, 300+inForce, 300).list()
		_, body, _ := bytes.Cut(encodeOverrides(all), []byte("\n"))
		var stored []Override // as a released version reads the file
		if err := json.Unmarshal(body, &stored); err != nil || len(stored) != legacyMaxOverrides || stored[legacyMaxOverrides-1].undone() {
			t.Errorf("after a rollback the file has %d entries, or undone ones: %v", len(stored), err)
		}
		lists, complete := legacyLists(all)
		if complete != (inForce == legacyMaxOverrides) || len(lists[0]) != legacyMaxOverrides || len(lists[1]) != legacyMaxOverrides || lists[1][legacyMaxOverrides-1].undone() {
			t.Errorf("%d in force: complete %v, lists of %d and %d", inForce, complete, len(lists[0]), len(lists[1]))
		}
	}
}
