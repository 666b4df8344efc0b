package peers

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// runChannel opens a channel on a free port of loopback. stop ends it like the death of a process: listener and
// connections close.
func runChannel(t *testing.T, node string, boot uint64, keys [][]byte) (c *Channel, addr netip.AddrPort, stop func()) {
	t.Helper()
	cfg := Config{Node: node, Boot: boot, Port: testenv.FreePort(t), Keys: keys, VIPs: []netip.Addr{channelVIP}}
	c, err := openChannel(Kernel{}, cfg, deaf(), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	c.timeouts = timeouts{dial: testenv.Patience, hello: testenv.Patience, refusal: testenv.Patience}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- c.run(ctx) }()
	stop = func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("run returned %v after its context ended", err)
		}
		done <- nil
	}
	t.Cleanup(stop)
	return c, netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), c.port), stop
}

// deaf returns a loop that ignores all events.
func deaf() Loop {
	return Loop{
		Advert: func(Datagram) {}, Relay: func(netip.AddrPort, []byte) {}, Emit: func(any) {}, Go: func(func(context.Context)) {},
		FirstMessages: func() []Message { return nil }, Bulk: func(ID, Message) error { return nil },
	}
}

// following makes from connect to peer, and returns what it reports.
func following(t *testing.T, from *Channel, peer netip.AddrPort) <-chan any {
	t.Helper()
	news := make(chan any, 16)
	from.loop.Emit = func(ev any) {
		if _, linked := ev.(election.Linked); !linked {
			news <- ev
		}
	}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	from.loop.Go = func(f func(context.Context)) { running.Go(func() { f(ctx) }) }
	from.follow(map[netip.AddrPort]string{peer: ""})
	t.Cleanup(func() { cancel(); running.Wait() })
	return news
}

// untilConnected waits until the channel to peer is established.
func untilConnected(t *testing.T, from *Channel, peer netip.AddrPort) {
	t.Helper()
	testenv.Until(t, "there is a state channel", func() bool { return from.connectedAt(peer) })
}

var channelVIP = netip.MustParseAddr("127.0.0.42")

var channelKey = bytes.Repeat([]byte{7}, 32)

func TestE7AKeeperThatDiesIsReportedWithItsBoot(t *testing.T) {
	for name, keys := range map[string][][]byte{"with a key": {channelKey}, "without": nil} {
		t.Run(name, func(t *testing.T) {
			lb1, _, _ := runChannel(t, "lb1", 1, keys)
			lb2, addr, die := runChannel(t, "lb2", 2222, keys)
			news := following(t, lb1, addr)
			untilConnected(t, lb1, addr)
			die()
			select {
			case ev := <-news:
				if gone, ok := ev.(election.Gone); !ok || gone.Node != "lb2" || gone.Boot != lb2.boot {
					t.Errorf("reported %#v, want lb2 with its boot", ev)
				}
			case <-time.After(testenv.Patience):
				t.Error("nothing was reported")
			}
		})
	}
}

func TestE7APeerWithAnotherKeyIsNobody(t *testing.T) {
	lb1, _, _ := runChannel(t, "lb1", 1, [][]byte{channelKey})
	_, addr, die := runChannel(t, "lb2", 2, [][]byte{bytes.Repeat([]byte{8}, 32)})
	conn, err := net.Dial("tcp", addr.String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, _, err := lb1.identify(conn); err == nil {
		t.Error("a peer with another key was believed")
	}
	synctest.Test(t, func(t *testing.T) { // its time passes only between the attempts to connect
		news := following(t, lb1, addr)
		synctest.Wait()
		die()
		time.Sleep(3 * channelRedial)
		if len(news) > 0 {
			t.Errorf("reported %#v of a peer that proved nothing", <-news)
		}
	})
}

func TestE7ARotatedKeyIsAccepted(t *testing.T) {
	old, young := channelKey, bytes.Repeat([]byte{9}, 32)
	lb1, _, _ := runChannel(t, "lb1", 1, [][]byte{young, old})
	_, addr, _ := runChannel(t, "lb2", 2, [][]byte{old})
	conn, err := net.Dial("tcp", addr.String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if node, boot, err := lb1.identify(conn); err != nil || node != "lb2" || boot != 2 {
		t.Errorf("greeted by %q, boot %d, %v; want lb2, which still has the old key first", node, boot, err)
	}
}

// The list of balancers also contains this node's own address.
func TestAKeeperDoesNotFollowItself(t *testing.T) {
	c, own, _ := runChannel(t, "lb1", 1, nil)
	if _, _, err := c.connect(t.Context(), own); !errors.Is(err, errSelf) {
		t.Errorf("attends itself: %v", err)
	}
}
