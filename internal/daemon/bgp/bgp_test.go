package bgp

import (
	"bytes"
	"context"
	"encoding/hex"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// The bytes are those of RFC 4271, 4.3, RFC 4760, 3, and RFC 8326, 4.
func TestRoutesAsTheyStandInTheRFCs(t *testing.T) {
	four, six := netip.MustParseAddr("192.168.42.42"), netip.MustParseAddr("fd42::42")
	outer := path{next: netip.MustParseAddr("192.168.42.11"), as: 65001, fourByte: true}
	inner := path{next: netip.MustParseAddr("fd42::b"), as: 65001, internal: true, fourByte: true}
	short := outer
	short.fourByte = false
	for _, tc := range []struct {
		name      string
		got, want string
	}{
		{
			"to another AS", hex.EncodeToString(outer.announce(ipc.Route{VIP: four, Epoch: 6})),
			"0037 02 0000 001b 40010100 400206 0201 0000fde9 400304 c0a82a0b 800404 fffffff8 20 c0a82a2a",
		},
		{
			"to an old router", hex.EncodeToString(short.announce(ipc.Route{VIP: four, Epoch: 6})),
			"0035 02 0000 0019 40010100 400204 0201 fde9 400304 c0a82a0b 800404 fffffff8 20 c0a82a2a",
		},
		{
			"that is being handed over", hex.EncodeToString(outer.announce(ipc.Route{VIP: four, Epoch: 6, Leave: true})),
			"003e 02 0000 0022 40010100 400206 0201 0000fde9 400304 c0a82a0b 800404 ffffffff c00804 ffff0000 20 c0a82a2a",
		},
		{
			"IPv6 within the AS", hex.EncodeToString(inner.announce(ipc.Route{VIP: six, Epoch: 6})),
			"004e 02 0000 0037 40010100 400200 400504 00000007 800e26 0002 01 10 fd42000000000000000000000000000b 00 80 fd420000000000000000000000000042",
		},
		{"taken back", hex.EncodeToString(withdraw(four)), "001c 02 0005 20 c0a82a2a 0000"},
		{"IPv6 taken back", hex.EncodeToString(withdraw(six)), "002e 02 0000 0017 800f14 0002 01 80 fd420000000000000000000000000042"},
	} {
		if want := strings.Repeat("ff", 16) + strings.ReplaceAll(tc.want, " ", ""); tc.got != want {
			t.Errorf("%s:\n%s, want\n%s", tc.name, tc.got, want)
		}
	}
}

func FuzzMessages(f *testing.F) {
	f.Add(open{as: 65001, hold: 9, id: 1}.encode())
	f.Add(open{as: 4200000000, hold: 9, id: 1}.encode())
	f.Add(shutdown.encode())
	f.Fuzz(func(t *testing.T, data []byte) {
		kind, body, err := readMessage(bytes.NewReader(data))
		if err != nil {
			return
		}
		if o, err := parseOpen(body); err == nil && kind == kindOpen {
			again, err := parseOpen(o.encode()[headerSize:])
			if want := o.as; err != nil || again.as != want && o.fourByte {
				t.Errorf("%+v becomes %+v, %v", o, again, err)
			}
		}
		if explainNotification(body, 65001) == nil {
			t.Error("an end without a reason")
		}
	})
}

// router is a neighbour that does as told.
func router(t *testing.T, serve func(net.Conn)) netip.AddrPort {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go func() { defer c.Close(); serve(c) }()
		}
	}()
	return l.Addr().(*net.TCPAddr).AddrPort()
}

// runSpeaker runs a speaker with one neighbour of AS 65000, and returns its changes.
func runSpeaker(t *testing.T, at netip.AddrPort) (*Speaker, <-chan status.Neighbour) {
	changes := make(chan status.Neighbour, 100)
	var s *Speaker
	s = NewSpeaker(settings.BGP{Node: "lb1", AS: 65001, HoldTime: 3 * time.Second, Neighbours: []settings.Neighbour{{Addr: at, AS: 65000}}},
		slog.New(slog.DiscardHandler), func() { changes <- s.Sessions()[0] })
	ctx, stop := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() { defer close(done); s.Run(ctx) }()
	t.Cleanup(func() { stop(); <-done })
	return s, changes
}

// acceptHandshake does the router's part until the session stands.
func acceptHandshake(c net.Conn, as uint32) {
	_, _ = c.Write(open{as: as, hold: 90, id: 1}.encode())
	_, _ = c.Write(message(kindKeepalive, nil))
}

// openWith is the body of an OPEN of AS 65000 with these capabilities.
func openWith(capabilities ...byte) []byte {
	n := byte(len(capabilities))
	return append([]byte{4, 0xfd, 0xe8, 0, 90, 0, 0, 0, 1, n + 2, 2, n}, capabilities...)
}

// A router accepts the families that it names, and IPv4 alone if it names none (RFC 4760, section 8).
func TestARouterAcceptsTheFamiliesThatItOffers(t *testing.T) {
	for _, tc := range []struct {
		name         string
		capabilities []byte
		ipv4, ipv6   bool
	}{
		{"none", nil, true, false},
		{"IPv4", []byte{1, 4, 0, 1, 0, 1}, true, false},
		{"IPv6", []byte{1, 4, 0, 2, 0, 1}, false, true},
		{"both", []byte{1, 4, 0, 1, 0, 1, 1, 4, 0, 2, 0, 1}, true, true},
		{"only multicast", []byte{1, 4, 0, 1, 0, 2}, false, false},
	} {
		if o, err := parseOpen(openWith(tc.capabilities...)); err != nil || o.ipv4 != tc.ipv4 || o.ipv6 != tc.ipv6 {
			t.Errorf("%s: %+v, %v", tc.name, o, err)
		}
	}
}

func TestHandshakeFailuresAreExplained(t *testing.T) {
	for _, tc := range []struct {
		name  string
		serve func(net.Conn)
		want  string
	}{
		{"it is no router", func(c net.Conn) { _, _ = io.WriteString(c, "SSH-2.0-OpenSSH_9.2p1 Debian-2\r\n") }, "does not speak BGP"},
		{"it hangs up", func(net.Conn) {}, "is this balancer configured as its neighbour?"},
		{"its AS is another", func(c net.Conn) { acceptHandshake(c, 65009); _, _ = io.Copy(io.Discard, c) }, "it is in AS 65009, and the configuration says 65000"},
		{"ours is another", func(c net.Conn) { _, _ = c.Write(badPeerAS.encode()) }, "it does not expect AS 65001 here"},
		{"it offers only IPv6", func(c net.Conn) {
			_, _ = c.Write(message(kindOpen, openWith(1, 4, 0, 2, 0, 1)))
			_, _ = c.Write(message(kindKeepalive, nil))
			_, _ = io.Copy(io.Discard, c)
		}, "does not accept IPv4 routes"},
		{"it is shut down", func(c net.Conn) {
			_, _ = c.Write(message(kindNotification, append([]byte{6, 2, 9}, "new cable"...)))
		}, `it was shut down: "new cable"`},
	} {
		t.Run(tc.name, func(t *testing.T) {
			_, changes := runSpeaker(t, router(t, tc.serve))
			if got := <-changes; got.Up || !strings.Contains(got.Error, tc.want) {
				t.Errorf("%+v, want %q", got, tc.want)
			}
		})
	}
}

func TestARouterThatFallsSilentIsLeft(t *testing.T) {
	testenv.ForCI(t)
	_, changes := runSpeaker(t, router(t, func(c net.Conn) { acceptHandshake(c, 65000); _, _ = io.Copy(io.Discard, c) }))
	if got := <-changes; !got.Up {
		t.Fatalf("%+v", got)
	}
	if got := <-changes; got.Up || !strings.Contains(got.Error, "it was silent for the hold time of 3s") {
		t.Errorf("%+v", got)
	}
}
