package membership

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// udp listens on loopback.
func udp(t *testing.T) (*net.UDPConn, netip.AddrPort) {
	t.Helper()
	conn, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn, conn.LocalAddr().(*net.UDPAddr).AddrPort()
}

// answerWith receives one datagram on from, and answers it with each of what, sent from by.
func answerWith(t *testing.T, from, by *net.UDPConn, what ...[]byte) {
	t.Helper()
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		buf := make([]byte, 2048)
		_, asker, err := from.ReadFromUDPAddrPort(buf)
		if err != nil {
			return
		}
		for _, b := range what {
			by.WriteToUDPAddrPort(b, asker)
		}
	}()
	t.Cleanup(func() { from.Close(); <-ended })
}

func TestOnASocketTheAnswerOfTheTargetAloneCounts(t *testing.T) {
	target, to := udp(t)
	answerWith(t, target, target, []byte("yes"), []byte("again"))
	got, err := exchange(t.Context(), to, []byte("question"))
	if err != nil || string(got) != "yes" {
		t.Errorf("got %q, %v", got, err)
	}

	target, to = udp(t)
	other, _ := udp(t)
	answerWith(t, target, other, []byte("forged"))
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if got, err := exchange(ctx, to, []byte("question")); err == nil {
		t.Errorf("an answer from another port counted: %q", got)
	}
}

func TestOnASocketAnAnswerThatIsTooLargeIsNone(t *testing.T) {
	for size, good := range map[int]bool{MaxRelay: true, MaxRelay + 1: false, MaxRelay + 500: false} {
		target, to := udp(t)
		answerWith(t, target, target, make([]byte, size))
		got, err := exchange(t.Context(), to, []byte("question"))
		if (err == nil) != good || good && len(got) != size {
			t.Errorf("%d bytes: got %d, %v", size, len(got), err)
		}
	}
}

func TestOnASocketTheWaitEndsWithItsContext(t *testing.T) {
	_, to := udp(t) // silent
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() {
		_, err := exchange(ctx, to, []byte("question"))
		done <- err
	}()
	cancel()
	select {
	case err := <-done:
		if !errors.Is(err, net.ErrClosed) && !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("ended with %v", err)
		}
	case <-time.After(testenv.Patience):
		t.Fatal("still waiting")
	}
}

func TestRelayingIsBoundedInTotalAndPerMember(t *testing.T) {
	r := newRelayServer()
	if r.relay("early", func(context.Context) {}) {
		t.Error("carried before Run")
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() { defer close(ended); r.serve(ctx) }()
	waiting := func(ctx context.Context) { <-ctx.Done() }
	for !r.relay("a", waiting) { // until serve has begun
		time.Sleep(time.Millisecond)
	}
	count := func(wire string) (n int) {
		for range 2 * maxRelaying {
			if r.relay(wire, waiting) {
				n++
			}
		}
		return n
	}
	a, b, c := count("a")+1, count("b"), count("c")
	if a != maxRelayingPerMember || b != maxRelayingPerMember || c != maxRelaying-2*maxRelayingPerMember {
		t.Errorf("carried %d, %d and %d at once", a, b, c)
	}
	cancel()
	<-ended
	if r.relay("a", waiting) || r.total != 0 || len(r.active) != 0 {
		t.Errorf("after the end %d are under way: %v", r.total, r.active)
	}
}

func TestRequestsAreBoundedInRateInAllAndForEach(t *testing.T) {
	r := newRelayServer()
	now := time.Unix(1000, 0)
	for range 3 { // windows
		admitted := map[string]int{}
		all := 0
		for i := range 10 * maxRelayRate {
			for _, wire := range []string{"loud", "quiet" + strconv.Itoa(i)} {
				if r.admit(wire, now) {
					admitted[wire]++
					all++
				}
			}
		}
		if admitted["loud"] != maxRelayRatePerMember || admitted["quiet0"] != 1 || all != maxRelayRate {
			t.Errorf("admitted %d in all, %d of the loud one, %d of a quiet one", all, admitted["loud"], admitted["quiet0"])
		}
		if len(r.requests) > maxRelayRate {
			t.Errorf("%d names are kept", len(r.requests))
		}
		now = now.Add(relayWindow)
	}
}

func TestOnlyThoseWhoWereAskedCanAnswerAndOnlyOnce(t *testing.T) {
	q := newRelayRequests()
	to := netip.MustParseAddrPort("10.0.0.12:7947")
	var got []string
	id, err := q.add(to, []*memberlist.Node{{Name: "s1#1-A"}, {Name: "s2#1-A"}}, func(a RelayAnswer) {
		got = append(got, a.Via+" "+string(a.Datagram))
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct {
		wire string
		id   uint64
		want bool
	}{
		{"s1#1-A", id + 1, false},
		{"s3#1-A", id, false},
		{"s1#2-A", id, false}, // another run of that name
		{"s1#1-A", id, true},
		{"s1#1-A", id, false},
		{"s2#1-A", id, true},
		{"s2#1-A", id, false},
	} {
		if ok := q.answer(tc.wire, tc.id, []byte("yes")); ok != tc.want {
			t.Errorf("%s to question %d of %d: taken %v, want %v", tc.wire, tc.id, id, ok, tc.want)
		}
	}
	if all := strings.Join(got, ", "); all != "s1 yes, s2 yes" {
		t.Errorf("delivered %q", all)
	}
	if len(q.waiting) != 0 || q.lastGood(to) != "s2#1-A" {
		t.Errorf("%d questions left, the last good one is %q", len(q.waiting), q.lastGood(to))
	}
}
