package agent

import (
	"log/slog"
	"net/netip"
	"sync"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/membership"
)

func TestTheLastAnnouncementReachesABalancerThatIsStillBeingJoined(t *testing.T) {
	log := slog.New(slog.DiscardHandler)
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	run := func(name string, role membership.Role, seeds ...string) *membership.Cluster {
		c, err := membership.Open(membership.Config{
			Name: name, Bind: netip.MustParseAddrPort("127.0.0.1:0"), Meta: membership.Meta{Role: role}, Seeds: seeds, Log: log,
		})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		running.Go(func() { _ = c.Run(t.Context()) })
		return c
	}
	balancer := run("lb1", membership.RoleBalancer)
	member := run("web1", membership.RoleAgent, netip.AddrPortFrom(balancer.Self().Addr, balancer.Self().Port).String())
	a := newAnnouncer(member, log)
	running.Go(func() { a.loop(t.Context()) })
	a.finish(membership.Meta{Role: membership.RoleAgent, Unattended: true})
	member.Close()
	for timeout := time.After(30 * time.Second); ; {
		select {
		case ev := <-balancer.Events():
			if ev.Member.Meta.Unattended {
				return
			}
		case <-timeout:
			t.Fatalf("the balancer knows %+v", balancer.Members())
		}
	}
}
