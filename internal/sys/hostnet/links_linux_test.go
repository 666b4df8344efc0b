package hostnet

import (
	"testing"

	"github.com/vishvananda/netlink"
)

// Not every kernel on which the tests run has bonds.
func TestABondHasItsMode(t *testing.T) {
	if l, err := linkOf(&netlink.Bond{Mode: netlink.BOND_MODE_BALANCE_ALB}, nil); err != nil || l.Kind != "bond" || l.BondMode != 6 {
		t.Errorf("%+v, %v", l, err)
	}
}
