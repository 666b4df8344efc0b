package keeper

import (
	"errors"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/daemon/keeper/peers"
	"github.com/tandem-lb/tandem/vip"
)

func TestStatusSaysWhoAnswersAndWhyNotTheKeeper(t *testing.T) {
	keeper := vip.FamilyStatus{Mode: vip.ModeKeeper, InForce: true}
	for _, tc := range []struct {
		name       string
		four, six  vip.FamilyStatus
		want, note string
	}{
		{"keeper", keeper, vip.FamilyStatus{}, "keeper none", ""},
		{"the table is gone for a moment", keeper, vip.FamilyStatus{Mode: vip.ModeKeeper}, "keeper keeper", "unmuted"},
		{"no nftables", vip.FamilyStatus{Mode: vip.ModeLease, Err: errors.New("no arp family")}, vip.FamilyStatus{}, "lease-only none", "no arp family"},
		{"a hook", vip.FamilyStatus{Mode: vip.ModeHook}, vip.FamilyStatus{}, "hook none", ""},
	} {
		got := answers(vip.Status{IPv4: tc.four, IPv6: tc.six})
		if got.IPv4+" "+got.IPv6 != tc.want || !strings.Contains(got.Note, tc.note) || (tc.note == "") != (got.Note == "") {
			t.Errorf("%s: %+v, want %s and a note about %q", tc.name, got, tc.want, tc.note)
		}
	}
}

func TestAgesStayRightWhenTheClockIsPutRight(t *testing.T) {
	then := time.Date(2026, 11, 22, 12, 0, 0, 0, time.UTC)
	for step, want := range map[time.Duration]time.Duration{0: 0, time.Millisecond: 0, 5 * time.Hour: 5 * time.Hour, -time.Minute: -time.Minute} {
		now := then.Add(10*time.Second + step)
		if got := shiftedByClockStep(then, now, 10*time.Second).Sub(then); got != want {
			t.Errorf("a step of %v moves the moment by %v, want %v", step, got, want)
		}
	}
}

func TestAPeerIsKnownByTheMACThatItAnswersWithOrNames(t *testing.T) {
	g := someGroup()
	g.segment.macs = map[netip.Addr]net.HardwareAddr{netip.MustParseAddr("192.0.2.2"): {2, 0, 0, 0, 0, 2}}
	g.peerAddrs = map[peers.ID]*peers.PeerAddrs{{Node: "lb3"}: {MACs: []net.HardwareAddr{{2, 0, 0, 0, 0, 3}}}}
	for mac, want := range map[string]bool{"02:00:00:00:00:02": true, "02:00:00:00:00:03": true, "02:00:00:00:00:07": false, "": false} {
		if got := g.isBalancerMAC(mac); got != want {
			t.Errorf("%q: %v, want %v", mac, got, want)
		}
	}
}
