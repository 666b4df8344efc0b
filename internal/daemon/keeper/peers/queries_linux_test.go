package peers

import (
	"fmt"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/test/testenv"
	"golang.org/x/sys/unix"
)

// A stateful firewall, such as ufw, lets an answer pass only if it comes from the address that was asked. So does a
// connected socket. 127.0.0.42 stands for the VIP: by itself the kernel would answer from 127.0.0.1.
func TestAQuestionIsAnsweredByTheAddressThatWasAsked(t *testing.T) {
	s, err := openAdverts(Kernel{}, "active", 0, trustOf(t, "active"))
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	s.answer = func(string, uint64) []byte { return []byte("alive") }
	var port int
	s.Socket.(*udpSocket).control(func(fd uintptr) {
		switch bound, _ := unix.Getsockname(int(fd)); bound := bound.(type) {
		case *unix.SockaddrInet4:
			port = bound.Port
		case *unix.SockaddrInet6:
			port = bound.Port
		}
	})
	question, err := trustOf(t, "backup").sealQuestion("active", &election.Question{Node: "backup", Boot: 1, Nonce: 7, Target: "active"})
	if err != nil {
		t.Fatal(err)
	}
	for _, asked := range []string{"127.0.0.42", "127.0.0.1"} {
		c, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(netip.MustParseAddr(asked), uint16(port))))
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		answer, n := make([]byte, 16), 0
		testenv.Until(t, asked+" answers", func() (bool, string) {
			c.Write(question)
			s.receive(func(news) {})
			c.SetReadDeadline(time.Now().Add(10 * time.Millisecond))
			n, _ = c.Read(answer)
			return n > 0, fmt.Sprint("refused: ", s.refused)
		})
		if string(answer[:n]) != "alive" {
			t.Errorf("%s has answered %q (refused: %v)", asked, answer[:n], s.refused)
		}
	}
}
