package keeper

import (
	"context"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/vip"
	"github.com/tandem-lb/tandem/vip/viptest"
)

// A backup that was killed had no VIP. Its next keeper finds that out, and protects the active's connections like any
// other backup.
func TestTheNextKeeperOfABackupInheritsNothing(t *testing.T) {
	station, vips := viptest.NewSegment().Station(), addrs("10.77.0.100")
	g := someGroup()
	g.adopting = true
	var err error
	if g.machine, err = election.New(election.Config{Group: "vip", Node: "lb1", Boot: 1, Addr: station.Interface().Addr.Addr()}, time.Now()); err != nil {
		t.Fatal(err)
	}
	if g.claimer, err = vip.NewClaimer(vip.Config{Addrs: vips, Adopt: true}, station.Link(), station.Wire(), nil); err != nil {
		t.Fatal(err)
	}
	if g.reportAdopted(); !g.adopting {
		t.Error("it does not look for VIPs")
	}
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- g.claimer.Run(ctx) }()
	testenv.Until(t, "the backup knows that there is no VIP", func() bool {
		g.reportAdopted()
		return !g.adopting
	})
	stop()
	if err := <-ended; err != nil {
		t.Error(err)
	}
}
