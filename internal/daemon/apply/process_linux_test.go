package apply

import (
	"io"
	"log/slog"
	"net"
	"os"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

func TestAPeerThatConnectsBeforeTheStartIsTurnedAway(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	near, far, err := ipc.Pair()
	check(err)
	keeper, err := ipc.New(near)
	check(err)
	go keeper.Run(t.Context(), func(ipc.Message, []*os.File) {})
	ended := make(chan error, 1)
	go func() { ended <- Run(far, nil, slog.New(slog.DiscardHandler)) }()

	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	check(err)
	defer l.Close()
	peer, err := net.Dial("tcp", l.Addr().String())
	check(err)
	defer peer.Close()
	accepted, err := l.AcceptTCP()
	check(err)
	file, err := accepted.File()
	check(err)
	check(keeper.Send(new(ipc.ApplyPeer), file))
	file.Close()
	accepted.Close()

	peer.SetDeadline(time.Now().Add(testenv.Patience))
	if _, err := peer.Read(make([]byte, 1)); err != io.EOF {
		t.Errorf("the peer reads %v, want the end", err)
	}
	check(keeper.Send(&ipc.Stop{}))
	check(<-ended)
}
