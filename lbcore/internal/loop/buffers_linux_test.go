package loop

import (
	"net"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"golang.org/x/sys/unix"
)

func TestAReceiveBufferShrinksWhenFullAndGrowsAgain(t *testing.T) {
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	const small, large = 8 << 10, 2 << 20
	fd, _ := Connect(l.Addr().(*net.TCPAddr).AddrPort(), 0, small)
	defer Close(fd)
	if !setAutotuning(fd, true) {
		testenv.Missing(t, "SO_BUF_LOCK; use Linux 5.14 or later")
	}
	peer, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer peer.Close()
	buffer := func() ReceiveBuffer { b, _ := ReceiveBufferOf(fd); return b }
	if b := buffer(); b.size > 2*small {
		t.Errorf("at the start: %+v", b)
	}
	go peer.Write(make([]byte, 64<<20))
	for range 2 {
		buffer().Fit(large)
		testenv.Until(t, "the peer fills the large window", func() bool {
			Receive(fd, make([]byte, small))
			return buffer().queued > large/2
		})
		testenv.Until(t, "the buffer shrinks", func() bool {
			buffer().Fit(small)
			return buffer().size < large/4
		})
		for n, buf := 0, make([]byte, large); n < 4*large; {
			if ready, _ := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, int(testenv.Patience.Milliseconds())); ready == 0 {
				t.Fatalf("nothing comes: %+v", buffer())
			}
			k, _ := Receive(fd, buf)
			n += k
		}
		if b := buffer(); b.size >= large/4 {
			t.Fatalf("the kernel has grown a fixed buffer: %+v", b)
		}
	}
}
