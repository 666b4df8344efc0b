package peers

import (
	"net/netip"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
)

func TestIdleConnectionsDoNotKeepOutThePeer(t *testing.T) {
	keys := [][]byte{channelKey}
	lb1, _, _ := runChannel(t, "lb1", 1, keys)
	_, addr, _ := runChannel(t, "lb2", 2, keys)
	testenv.HoldConns(t, "127.0.0.3", addr.String(), 2*channelMax, nil)
	if _, _, err := lb1.identify(testenv.DialFrom(t, "127.0.0.1", addr.String())); err != nil {
		t.Errorf("the peer was kept out: %v", err)
	}
}

func TestAnEstablishedChannelOutlivesIdleConnectionsFromItsOwnHost(t *testing.T) {
	keys := [][]byte{channelKey}
	lb1, _, _ := runChannel(t, "lb1", 1, keys)
	lb2, addr, _ := runChannel(t, "lb2", 2, keys)
	received := make(chan any, 1)
	lb2.mu.Lock() // orders the write before the accept loop's reads
	lb2.loop.Emit = func(ev any) { received <- ev }
	lb2.mu.Unlock()
	conn := testenv.DialFrom(t, "127.0.0.1", addr.String())
	peer, err := lb1.handshake(conn)
	if err != nil {
		t.Fatal(err)
	}
	send := func() {
		t.Helper()
		conn.Write(peer.frames.seal(appendMessage(nil, anElectionMessage())))
		select {
		case <-received:
		case <-time.After(testenv.Patience):
			t.Fatal("a message did not arrive")
		}
	}
	send()
	testenv.HoldConns(t, "127.0.0.1", addr.String(), 2*channelMax, nil)
	if _, _, err := lb1.identify(testenv.DialFrom(t, "127.0.0.1", addr.String())); err != nil { // all before it are accepted
		t.Fatal(err)
	}
	send()
}

func TestAVIPOffersNoStateChannelToStrangers(t *testing.T) {
	lb1, _, _ := runChannel(t, "lb1", 1, nil)
	lb2, addr, _ := runChannel(t, "lb2", 2, nil)
	conn := testenv.DialFrom(t, "127.0.0.3", netip.AddrPortFrom(channelVIP, addr.Port()).String())
	if node, _, err := lb1.identify(conn); err == nil || lb2.limiter.Dropped() != 1 {
		t.Errorf("%q answered, and %d connections were dropped", node, lb2.limiter.Dropped())
	}
}

func TestStrangersSendFewTLSConnectionsToTheLoop(t *testing.T) {
	c, addr, _ := runChannel(t, "lb1", 1, [][]byte{channelKey})
	var passed atomic.Int64
	c.mu.Lock() // orders the write before the accept loop's reads
	c.loop.Emit = func(ev any) { passed.Add(1); ev.(CertPeer).File.Close() }
	c.mu.Unlock()
	began := time.Now()
	for range 100 {
		conn := testenv.DialFrom(t, "127.0.0.3", addr.String())
		conn.Write(tlsRecordStart[:])
		if !testenv.ClosedWithin(conn, testenv.Patience) {
			t.Fatal("the connection stays open")
		}
	}
	if n, most := int(passed.Load()), strangerTLSPerSecond*(int(time.Since(began).Seconds())+1); n == 0 || n > most {
		t.Errorf("%d were passed on, want 1 to %d", n, most)
	}
}
