package membership

import (
	"net/netip"
	"testing"
)

func TestAFailingAppKeepsItsAddressOnTheWire(t *testing.T) {
	want := Meta{Role: RoleAgent, Apps: []App{
		{Pool: "a"}, {Pool: "b", Failing: netip.MustParseAddrPort("[2001:db8::1]:80"), Reason: "its check fails"},
	}}.withDefaults()
	b, err := announcement{meta: want}.encode()
	if err != nil {
		t.Fatal(err)
	}
	if got, err := decodeAnnouncement(b); err != nil || !got.meta.Equal(want) {
		t.Errorf("decoding: got %+v and %v, want %+v", got.meta, err, want)
	}
}
