package handover_test

import (
	"context"
	"net/netip"
	"testing"

	"github.com/tandem-lb/tandem/internal/forward/handover"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// A table with everything at its limit is far larger than one message to the kernel.
func TestTheLargestTableForwards(t *testing.T) {
	bed := newTestbed(t)
	a, b, c := bed.a, bed.b, bed.third()
	bed.point(c)
	conns := []*clientConn{bed.dial(web4), bed.dial(web6)}
	pins := func(port uint16, owner int) (all []handover.Pin) {
		for i := range handover.MaxPins - 1 {
			hi, lo := byte(i>>8), byte(i)
			all = append(all,
				handover.Pin{Flow: handover.Flow{Client: netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 9, hi, lo}), port), Server: web4}},
				handover.Pin{Flow: handover.Flow{Client: netip.AddrPortFrom(netip.AddrFrom16([16]byte{0: 0xfd, 14: hi, 15: lo}), port), Server: web6}})
		}
		for _, k := range conns {
			k.wantServer(c)
			all = append(all, handover.Pin{Flow: handover.Flow{Client: addrPort(k.LocalAddr()), Server: addrPort(k.RemoteAddr())}, Peer: owner})
		}
		return all
	}
	cfg := bed.config(b)
	cfg.PeerMACs = append(cfg.PeerMACs, c.MAC())
	cfg.HTTP3, cfg.VIPs = new(handover.HTTP3), nil
	for i := range byte(61) {
		cfg.VIPs = append(cfg.VIPs, netip.AddrFrom16([16]byte{0: 0xfd, 1: 8, 15: i + 1}))
	}
	cfg.VIPs = append(cfg.VIPs, vips...)
	cfg.Spread = &handover.Spread{Peers: []handover.SpreadPeer{{Addrs: b.own, Slots: allSlots()}, {Addrs: c.own}}, Pins: pins(1, 0)}
	for i := range uint16(512) {
		cfg.Spread.Ports = append(cfg.Spread.Ports, 80+i)
	}
	cfg.HTTP3.Ports = cfg.Spread.Ports[:16]
	var table *handover.Table
	check(t, a.Do(func() (err error) { table, err = handover.Open(context.Background(), cfg); return err }))
	defer table.Close()
	check(t, table.Share(cfg.Spread.Peers, pins(2, 0))) // all pins but two are replaced
	check(t, table.Share(cfg.Spread.Peers, pins(3, 1))) // again, and those two change their owner
	bed.point(a)
	for _, k := range conns {
		k.wantServer(c)
	}
	check(t, table.Share([]handover.SpreadPeer{{Addrs: b.own}, {Addrs: c.own, Slots: allSlots()}}, nil))
	for _, k := range conns {
		k.wantServer(c)
	}
}

// A router's "too big" reaches the balancer that has the connection, however that balancer is found.
func TestTooBigReachesTheOwnerOfASpreadConnection(t *testing.T) {
	for _, by := range []string{"pair", "recent connection", "slot", "pin"} {
		t.Run(by, func(t *testing.T) {
			bed := newTestbed(t)
			a, b, c := bed.a, bed.b, bed.third()
			for _, web := range webs {
				bed.point(c)
				k := bed.dial(web)
				k.wantServer(c)
				cfg := bed.config(b)
				cfg.Spread = &handover.Spread{Ports: []uint16{80}, Peers: []handover.SpreadPeer{{Addrs: b.own}, {Addrs: c.own, Slots: allSlots()}}}
				switch by {
				case "pair":
					cfg = bed.config(c)
					cfg.Spread = &handover.Spread{Ports: []uint16{80}}
				case "pin":
					cfg.Spread.Peers = []handover.SpreadPeer{{Addrs: b.own, Slots: allSlots()}, {Addrs: c.own}}
					cfg.Spread.Pins = []handover.Pin{{Flow: handover.Flow{Client: addrPort(k.LocalAddr()), Server: web}, Peer: 1}}
				}
				var table *handover.Table
				check(t, a.Do(func() (err error) { table, err = handover.Open(context.Background(), cfg); return err }))
				bed.point(a)
				if by == "recent connection" {
					k = bed.dial(web)
					k.wantServer(c)
					check(t, table.Share([]handover.SpreadPeer{{Addrs: b.own, Slots: allSlots()}, {Addrs: c.own}}, nil))
				}
				const mtu = 1290
				from := addrPort(k.LocalAddr())
				bed.frame(a.MAC(), tooBig(web, from, nextSeq(t, k.TCPConn), mtu))
				testenv.Until(t, "c sends smaller segments to "+from.String(), func() bool { return pathMTU(t, bed.accepted(c, from)) == mtu })
				check(t, table.Close())
			}
		})
	}
}
