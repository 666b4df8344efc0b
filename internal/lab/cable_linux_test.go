package lab_test

import (
	"errors"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/test/labtest"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

const cabledServer = "10.0.0.2:80"

// cabledPair returns a client, and an echo server with a cable that has been laid twice.
func cabledPair(t *testing.T) (client, server *lab.Host) {
	t.Helper()
	labtest.Need(t)
	l, err := lab.New(lab.Config{Cabled: []string{"b"}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := l.Close(); err != nil {
			t.Error(err)
		}
	})
	a, b := newHost(t, l, "a", "10.0.0.1/24"), newHost(t, l, "b", "10.0.0.2/24")
	if err := errors.Join(b.PowerOff(), b.PowerOn()); err != nil {
		t.Fatal(err)
	}
	echo(t, b, cabledServer)
	return a, b
}

func TestACableCarriesHoldsAndLosesFrames(t *testing.T) {
	t.Parallel()
	client, server := cabledPair(t)
	cable := server.Cable()
	mustAsk(t, client, cabledServer)
	must(t, cable.Hold())
	mustNotReach(t, client, cabledServer)
	must(t, cable.Release())
	awaitReach(t, client, cabledServer)
	must(t, cable.Set(lab.Quality{Delay: time.Millisecond}))
	mustAsk(t, client, cabledServer)
	must(t, cable.Set(lab.Quality{Loss: 1}))
	mustNotReach(t, client, cabledServer)
}

func TestACableThatDelaysNothingDoesNotWaitForThisProcess(t *testing.T) {
	t.Parallel()
	client, server := cabledPair(t)
	cable := server.Cable()
	askStarved := func() {
		defer cable.Starve()()
		mustAsk(t, client, cabledServer)
	}
	askStarved()
	must(t, errors.Join(cable.Hold(), cable.Release()))
	askStarved()
	must(t, errors.Join(cable.Set(lab.Quality{Delay: time.Second}), cable.Set(lab.Quality{Loss: 0.001})))
	askStarved()
}

func TestACableLosesItsShare(t *testing.T) {
	t.Parallel()
	client, server := cabledPair(t)
	mustAsk(t, client, cabledServer) // so that no ARP can be lost
	var in net.PacketConn
	must(t, server.Do(func() (err error) { in, err = net.ListenPacket("udp4", cabledServer); return err }))
	defer in.Close()
	out, err := client.Dial(t.Context(), "udp", netip.MustParseAddrPort(cabledServer))
	must(t, err)
	defer out.Close()

	// The datagrams of one round fit the socket's buffer, and the last one is not lost.
	const rounds, each = 100, 100
	lost := rounds * each
	for round := range uint64(rounds) {
		must(t, server.Cable().Set(lab.Quality{Loss: 0.05, Seed: round}))
		for range each {
			out.Write([]byte{0})
		}
		must(t, server.Cable().Set(lab.Quality{}))
		out.Write([]byte{1})
		in.SetDeadline(time.Now().Add(testenv.Patience))
		for got := []byte{0}; ; lost-- {
			_, _, err := in.ReadFrom(got)
			must(t, err)
			if got[0] == 1 {
				break
			}
		}
	}
	if lost < 400 || lost > 600 {
		t.Errorf("at 5 %% loss: got %d of %d frames lost, want about 500", lost, rounds*each)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
