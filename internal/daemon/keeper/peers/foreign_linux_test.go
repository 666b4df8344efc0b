package peers

import (
	"net/netip"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

func TestAnotherClusterOnTheSegmentIsNoPeer(t *testing.T) {
	addr := func(s string) netip.Addr { return netip.MustParseAddr(s) }
	at := func(s string) netip.AddrPort { return netip.AddrPortFrom(addr(s), 7947) }
	p := &Peers{
		Channel: &Channel{port: 7947}, trust: new(trust), vips: []netip.Addr{addr("10.0.0.42"), addr("2001:db8::42")},
		seeds: []netip.AddrPort{at("10.0.0.12")}, gossiped: []ipc.Balancer{{Node: "lb3", Addr: at("10.0.0.13")}},
	}
	for _, x := range []struct {
		what, from string
		vips       []netip.Addr // nil: an older version, whose adverts name no VIPs
		foreign    bool
	}{
		{"the same VIP", "10.0.0.14", []netip.Addr{addr("10.0.0.42")}, false},
		{"one VIP more", "10.0.0.14", []netip.Addr{addr("10.0.0.1"), addr("2001:db8::42")}, false},
		{"another VIP", "10.0.0.14", []netip.Addr{addr("10.0.0.43")}, true},
		{"another VIP, and it is in join", "10.0.0.12", []netip.Addr{addr("10.0.0.43")}, false},
		{"another VIP, and gossip knows it", "10.0.0.13", []netip.Addr{addr("10.0.0.43")}, false},
		{"an older version", "10.0.0.14", nil, false},
	} {
		a := election.Advert{Node: "lb9", Boot: 1, Seq: 1, Addr: addr(x.from), Interval: 20 * time.Millisecond, Groups: []election.GroupAdvert{{Name: "default"}}}
		if x.vips != nil {
			a.Groups = append(a.Groups, vipsGroup(x.vips))
		}
		datagram, err := election.AppendAdvert(nil, &a)
		if err != nil {
			t.Fatal(err)
		}
		heard, err := election.ParseAdvert(datagram)
		if err != nil {
			t.Fatal(err)
		}
		if got := p.foreign(&receivedAdvert{from: addr(x.from), a: heard}); got != x.foreign {
			t.Errorf("%s: foreign is %v", x.what, got)
		}
	}
}
