package keeper

import (
	"context"
	"log/slog"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tandem-lb/tandem/internal/daemon/keeper/backendprobe"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/peers"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/viproutes"
	"github.com/tandem-lb/tandem/internal/forward"
	"github.com/tandem-lb/tandem/internal/forward/handover"
	"github.com/tandem-lb/tandem/vip"
)

// aBatch contains one connection to 192.0.2.80, port 80, from 192.0.2.7, port 1000.
var aBatch = []byte{1, 0, 0, 192, 0, 2, 80, 0, 80, 0, 1, 192, 0, 2, 7, 3, 232}

func someGroup() *group {
	g := &group{
		host: new(Keeper).linux(), name: "vip", log: slog.New(slog.DiscardHandler),
		work: make(chan func(context.Context) event, workQueue),
	}
	g.clients = newClients(g, []netip.Addr{netip.MustParseAddr("192.0.2.80")})
	g.layer4.probe = backendprobe.New(nil, g.log, nil)
	g.routes = viproutes.New(g.log)
	return g
}

func TestOnlyClientsOfALostIncarnationAreResetAndOnlyOnce(t *testing.T) {
	for lost, want := range map[forward.Loss]int{
		{Node: "lb2"}: 1, {Node: "lb3"}: 0, {Node: "lb2", ExceptBoot: 2}: 0, {Node: "lb2", ExceptBoot: 3}: 1,
	} {
		c := someGroup().clients
		if err := c.handleList(peers.ID{Node: "lb2", Boot: 2}, peers.Message{Clients: aBatch}); err != nil {
			t.Fatal(err)
		}
		reset := 0
		for range 2 {
			if c.resetClientsOf(lost); len(c.gone) > 0 {
				reset += len(<-c.gone)
			}
		}
		if reset != want {
			t.Errorf("%+v: %d clients are reset, want %d", lost, reset, want)
		}
	}
}

func TestClientsOfAnEarlierLifeAreForgotten(t *testing.T) {
	c := someGroup().clients
	for boot, batch := range [][]byte{aBatch, handover.NoClients()} {
		if err := c.handleList(peers.ID{Node: "lb2", Boot: uint64(boot + 1)}, peers.Message{Clients: batch}); err != nil {
			t.Fatal(err)
		}
		if got, want := c.state().Known, 1-boot; got != want {
			t.Errorf("%d known after life %d, want %d", got, boot+1, want)
		}
	}
	if err := c.handleList(peers.ID{Node: "lb2", Boot: 2}, peers.Message{Clients: []byte("nonsense")}); err == nil {
		t.Error("nonsense was taken for a batch")
	}
}

// After a pause of this process, the gate is shut until the loop has caught up.
func TestTheClientsOfALostNodeAreToldOnceThisNodeMaySpeak(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := someGroup().clients
		c.gate = vip.NewGate(time.Hour, time.Hour)
		c.holds.Store(true)
		began := time.Now()
		if c.mayTickle(t.Context()) || time.Since(began) < tickleWait || time.Since(began) > 2*tickleWait {
			t.Errorf("behind a shut gate it waits for %v, want about %v", time.Since(began), tickleWait)
		}
		answer := make(chan bool)
		ask := func() { answer <- c.mayTickle(t.Context()) }
		go ask()
		synctest.Wait()
		c.holds.Store(false)
		if <-answer {
			t.Error("it speaks for VIPs that it has lost")
		}
		c.holds.Store(true)
		go ask()
		synctest.Wait()
		c.gate.Stamp()
		if !<-answer {
			t.Error("the gate opens, and nothing is sent")
		}
	})
}

func TestTheEndOfADrainHasTimeToResetThousandsOfClients(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, reset := someGroup(), 0
		g.forwarding.cfg.Ports = []uint16{80}
		g.host.abortConnections = func(_ context.Context, _ []netip.Addr, which func(handover.Flow) bool) (int, error) {
			for ; which(handover.Flow{Server: netip.MustParseAddrPort("192.0.2.80:80")}); reset++ {
				time.Sleep(100 * time.Microsecond)
			}
			return reset, nil
		}
		began := time.Now()
		new(loop).abortBeforeRelease(g)
		(<-g.work)(t.Context())
		if took := time.Since(began); reset < 10_000 || took > 2*time.Second {
			t.Errorf("got %d resets in %v, want 10,000 or more, and time left for the release", reset, took)
		}
	})
}
