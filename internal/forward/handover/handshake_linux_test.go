package handover_test

import (
	"errors"
	"net/netip"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/forward/segment"
	"github.com/tandem-lb/tandem/internal/sys/nft"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

func needEgressHook(t *testing.T, on node) {
	t.Helper()
	err := on.Do(func() error {
		c, err := nft.Open()
		if err != nil {
			return err
		}
		defer c.Close()
		var b nft.Batch
		b.Table(nft.Netdev, "test", 0)
		b.Chain(nft.Netdev, "test", nft.Chain{Name: "out", Hook: unix.NF_NETDEV_EGRESS, Device: "eth0"})
		return c.Check(&b)
	})
	if errors.Is(err, nft.ErrUnsupported) {
		testenv.Missing(t, "the egress hook; it needs Linux 5.16")
	}
	check(t, err)
}

func TestAClientThatBothNodesAnswerStaysWithTheFirst(t *testing.T) {
	bed := newTestbed(t)
	needEgressHook(t, bed.b)
	table := bed.forward(bed.b, bed.a)
	for _, web := range webs {
		bed.point(bed.a)
		k := bed.dial(web)
		bed.point(bed.b)
		resets := counter(t, bed.b, "snmp", "Tcp", "OutRsts")
		bed.frame(bed.b.MAC(), segment.Build(addrPort(k.LocalAddr()), web, segment.SYN, 1, 0))
		testenv.Until(t, "B's kernel refuses the client's ACK", func() bool {
			return counter(t, bed.b, "snmp", "Tcp", "OutRsts") > resets
		})
		k.wantServer(bed.a)

		// B's kernel still waits for the ACK, so the next table finds the connection among B's own.
		next := bed.forward(bed.b, bed.a)
		check(t, table.Close())
		table = next
		k.wantServer(bed.a)
	}
}

func TestTheResetsOfThisNodesOwnConnectionsPass(t *testing.T) {
	bed := newTestbed(t)
	table := bed.forward(bed.b, bed.a)
	bed.point(bed.b)
	for _, web := range webs {
		if _, err := bed.client.Dial(t.Context(), "tcp", netip.AddrPortFrom(web.Addr(), 81)); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("%v: a closed port: got %v, want a refusal", web.Addr(), err)
		}
		k := bed.dial(web)
		k.wantServer(bed.b)
		check(t, bed.accepted(bed.b, addrPort(k.LocalAddr())).Close())
		testenv.Until(t, "the client learns that the connection is closed", func() bool {
			_, err := k.Write([]byte("hello"))
			return err != nil
		})
	}
	if st := stats(t, table); st.Forwarded != 0 {
		t.Errorf("%d packets went to the peer, want none", st.Forwarded)
	}
}

func TestARepeatedSYNStaysHereAlthoughItsSlotHasMoved(t *testing.T) {
	bed := newTestbed(t)
	bed.spreading(bed.b, bed.a, nil)
	for i, web := range webs {
		table := bed.spreading(bed.a, bed.b, nil)
		syn := segment.Build(netip.AddrPortFrom(bed.client.own[i], 12345), web, segment.SYN, 1, 0)
		bed.frame(bed.a.MAC(), syn)
		bed.dial(web).wantServer(bed.a)
		check(t, table.AssignSlots(allSlots()))
		bed.frame(bed.a.MAC(), syn)
		bed.dial(web).wantServer(bed.b)
		if st := stats(t, table); st.Assigned != 1 {
			t.Errorf("%v: %d SYNs went to the peer, want only that of the new connection", web, st.Assigned)
		}
		check(t, table.Close())
	}
}
