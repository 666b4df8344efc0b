package viptest_test

import (
	"net/netip"
	"testing"

	"github.com/tandem-lb/tandem/vip/viptest"
)

// What release 140785cc exports beyond the earlier releases, with its type. Programs depend on it, so no line may change.
// A constant with another value makes a duplicate key, which does not compile.
var _ = func() {
	var _ func(*testing.T, viptest.Host, netip.Addr, viptest.Host) bool = viptest.Finds
}
