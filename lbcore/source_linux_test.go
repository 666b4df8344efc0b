package lbcore

import (
	"net/netip"
	"testing"
)

func TestAClientWhoseSocketIsGoneStillHasItsAddress(t *testing.T) {
	want := netip.MustParseAddrPort("192.0.2.1:4711")
	c := &client{via: new(transport), fd: -1, peer: want.Addr().As16(), port: want.Port()}
	if got := c.source(); got != want {
		t.Errorf("%v, want %v", got, want)
	}
}
