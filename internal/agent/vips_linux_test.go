package agent

import (
	"io"
	"net"
	"net/netip"
	"testing"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// An app has closed a connection, and its slow client has yet to get the rest. The VIP must stay until then.
func TestAClosedConnectionCountsUntilItsDataIsSent(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	l, err := net.Listen("tcp", "127.0.0.2:0")
	must(err)
	defer l.Close()
	at := l.Addr().(*net.TCPAddr).AddrPort()
	client, err := (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)}}).Dial("tcp", at.String())
	must(err)
	defer client.Close()
	server, err := l.Accept()
	must(err)
	testenv.SendUnread(t, server.(*net.TCPConn), client.(*net.TCPConn))
	must(server.Close())
	open := func() bool { return connected([]netip.Addr{at.Addr()}, []config.App{{Port: at.Port()}}) }
	if !open() {
		t.Error("the connection does not count, although the client lacks data")
	}
	_, err = io.Copy(io.Discard, client)
	must(err)
	testenv.Until(t, "the connection no longer counts", func() bool { return !open() })
}
