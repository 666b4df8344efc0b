package keeper

import (
	"context"
	"net/netip"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/vip"
	"github.com/tandem-lb/tandem/vip/viptest"
)

// Package peers uses such names for its wrapped messages.
func TestNoGroupHasAStarInItsName(t *testing.T) {
	if _, err := config.FromFlags(config.Flags{VIPs: []string{"192.0.2.1"}, Pool: "*spread"}); err == nil {
		t.Error("it can have one")
	}
}

// loopback is a link that calls del for each address that it loses.
type loopback struct {
	vip.Link
	del func()
}

func (l loopback) Del(context.Context, netip.Prefix) error { l.del(); return nil }
func (l loopback) Close() error                            { return nil }

// The kernel answers for an address on any interface, also on the loopback interface.
func TestABalancerThatSharesIsSilentAboutTheVIPUntilItHasGone(t *testing.T) {
	station, vips := viptest.NewSegment().Station(), addrs("10.77.0.100")
	muter, err := station.OpenMuter("vip", vips...)
	if err != nil {
		t.Fatal(err)
	}
	g := someGroup()
	g.bound, g.muter, g.link, g.wire = actionTimeout, muter, station.Link(), station.Wire()
	if g.claimer, err = vip.NewClaimer(vip.Config{Addrs: vips, Muter: muter}, g.link, g.wire, nil); err != nil {
		t.Fatal(err)
	}
	if err := g.claimer.Claim(t.Context()); err != nil {
		t.Fatal(err)
	}
	left := 0
	g.forwarding.kernel = &kernel{vips: vips, loopback: loopback{del: func() {
		if left++; !muter.State().IPv4.InForce {
			t.Error("the kernel may answer for a VIP that is still there")
		}
	}}}
	if err := g.close(); err != nil || left != len(vips) {
		t.Errorf("%d VIPs have left the loopback interface, want %d; %v", left, len(vips), err)
	}
}

func TestGroupsEndSideBySide(t *testing.T) {
	c, _ := newFixture(t)
	l := c.l
	l.groups = []*group{{bound: actionTimeout}}
	plain := l.shutdownTimeout()
	l.groups = []*group{{bound: actionTimeout + time.Minute}, {bound: actionTimeout + time.Hour}, {bound: actionTimeout}}
	if got := l.shutdownTimeout() - plain; got != time.Hour {
		t.Errorf("hooks of a minute and an hour add %v", got)
	}
}
