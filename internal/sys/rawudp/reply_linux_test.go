package rawudp

import (
	"net"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"golang.org/x/sys/unix"
)

func TestAReplyComesFromTheAddressThatWasAsked(t *testing.T) {
	for _, tc := range []struct{ network, asked string }{{"udp4", "127.0.0.42"}, {"udp", "127.0.0.42"}, {"udp", "::1"}} {
		t.Run(tc.network+" "+tc.asked, func(t *testing.T) {
			server, err := net.ListenUDP(tc.network, nil)
			if err != nil {
				t.Fatal(err)
			}
			defer server.Close()
			bound := server.LocalAddr().(*net.UDPAddr)
			client, err := net.DialUDP("udp", nil, &net.UDPAddr{IP: net.ParseIP(tc.asked), Port: bound.Port}) // hears only that address
			if err != nil {
				testenv.Missing(t, "the address %s: %v", tc.asked, err)
			}
			defer client.Close()
			server.SetDeadline(time.Now().Add(time.Minute))
			client.SetDeadline(time.Now().Add(time.Minute))
			raw, err := server.SyscallConn()
			if err != nil {
				t.Fatal(err)
			}
			raw.Control(func(fd uintptr) { err = ReportDestinations(fd, bound.IP.To4() != nil) })
			if err != nil {
				t.Fatal(err)
			}
			client.Write([]byte("hello"))
			b := make([]byte, 16)
			raw.Read(func(fd uintptr) bool {
				var (
					from Sender
					at   Destination
				)
				n, errno := ReceiveAt(fd, b, &from, &at)
				if errno != 0 {
					return errno != unix.EAGAIN
				}
				if errno := Reply(fd, b[:n], from, Destination{}); errno == 0 {
					t.Error("a reply was sent from nowhere")
				}
				if errno := Reply(fd, b[:n], from, at); errno != 0 {
					t.Error(errno)
				}
				return true
			})
			if n, err := client.Read(b); err != nil || string(b[:n]) != "hello" {
				t.Errorf("the client got %q, %v", b[:n], err)
			}
		})
	}
}
