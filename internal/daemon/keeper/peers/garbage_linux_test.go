package peers

import (
	"log/slog"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/election"
)

// A keeper collects garbage only every two minutes, so what each advert allocates adds up to its memory.
func TestAnAdvertIsSentWithoutGarbage(t *testing.T) {
	peer, err := net.ListenUDP("udp4", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer peer.Close()
	sock, err := openAdverts(Kernel{}, "lb1", 0, trustOf(t, "lb1"))
	if err != nil {
		t.Fatal(err)
	}
	defer sock.Close()
	s := newSender(sock, time.Second, func(time.Time) bool { return true }, slog.New(slog.DiscardHandler))
	s.to.Store(&[]target{{peer.LocalAddr().(*net.UDPAddr).AddrPort(), "lb2"}})
	s.advert.Store(&election.Advert{
		Node: "lb1", Boot: 1, Addr: netip.MustParseAddr("192.0.2.1"), Interval: time.Second, Groups: []election.GroupAdvert{{Name: "web"}},
	})
	allocs := testing.AllocsPerRun(100, func() {
		sock.receive(func(news) {})
		s.sendNow()
	})
	if allocs > 0 {
		t.Errorf("a round makes %v allocations, want none", allocs)
	}
	peer.SetReadDeadline(time.Now().Add(time.Minute))
	if n, err := peer.Read(make([]byte, election.MaxDatagram)); n == 0 || s.sent.Load() < 100 {
		t.Errorf("%d adverts were sent, the first with %d bytes: %v", s.sent.Load(), n, err)
	}
}
