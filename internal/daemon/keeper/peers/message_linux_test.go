package peers

import (
	"bytes"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/arrival"
	"github.com/tandem-lb/tandem/internal/forward"
	"github.com/tandem-lb/tandem/internal/forward/dsr"
	"github.com/tandem-lb/tandem/internal/forward/handover"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

var aMessage = election.Message{
	Kind: election.MsgOffer, Nonce: 7, Epoch: 8, For: 5 * time.Minute, Left: 9, Lossy: true, To: "lb2", Text: "why",
}

func anElectionMessage() Message { return Message{Group: "vip", Election: &aMessage} }

func somePeerAddrs() Message {
	return Message{Group: "vip", Addrs: &PeerAddrs{
		MACs:  []net.HardwareAddr{{2, 0, 0, 0, 0, 1}},
		Addrs: []netip.Addr{netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("2001:db8::1")},
	}}
}

func someClients() Message { return Message{Group: "vip", Clients: handover.NoClients()} }

// aProbe returns a question of a self-test, an answer, or a refusal.
func aProbe(kind int) Message {
	p := &Probe{Nonce: 7}
	switch kind {
	case 1:
		p.Request = &handover.ProbeRequest{From: netip.MustParseAddr("192.0.2.1"), To: netip.MustParseAddr("192.0.2.2"), Port: 4000}
	case 2:
		p.Reply = &handover.ProbeReply{Forwarded: 3, Obstacles: []string{"LRO"}}
	case 3:
		p.Failed = "no nftables"
	}
	return Message{Group: "vip", Probe: p}
}

var compareMessages = cmpopts.EquateComparable(netip.Addr{}, netip.AddrPort{})

func TestTalkRoundTrip(t *testing.T) {
	for _, want := range []Message{anElectionMessage(), somePeerAddrs(), someClients(), {Group: "web", Idle: []byte{4}}, aProbe(1), aProbe(2), aProbe(3), aSpread(), aReadiness(), aVerdict(), {Group: "web", Readiness: &Readiness{Empty: true}}, {Group: "web", Readiness: &Readiness{VRRPSources: "fe80::1 10.0.0.1"}}, {Group: "web", Readiness: &Readiness{Probes: true}}, {Group: "web", Readiness: &Readiness{SharedPort: 256}}, {Group: "web", Reach: []byte("{}")}, someFlows(), someCopies()} {
		got, err := parseMessage(appendMessage(nil, want))
		if diff := cmp.Diff(want, got, compareMessages); err != nil || diff != "" {
			t.Errorf("%v\n%s", err, diff)
		}
	}
}

func TestFramesAreWholeInOrderAndOfOneConnection(t *testing.T) {
	send, body := newFrames(channelKey, []byte("a"), []byte("b")), appendMessage(nil, anElectionMessage())
	first, second := send.seal(body), send.seal(body)
	altered := bytes.Clone(first)
	altered[5] ^= 1
	for name, tc := range map[string]struct {
		stream []byte
		frames *frames
		read   int // number of readable ones
	}{
		"in order":         {append(bytes.Clone(first), second...), newFrames(channelKey, []byte("a"), []byte("b")), 2},
		"repeated":         {append(bytes.Clone(first), first...), newFrames(channelKey, []byte("a"), []byte("b")), 1},
		"left out":         {second, newFrames(channelKey, []byte("a"), []byte("b")), 0},
		"altered":          {altered, newFrames(channelKey, []byte("a"), []byte("b")), 0},
		"cut":              {first[:len(first)-1], newFrames(channelKey, []byte("a"), []byte("b")), 0},
		"too long":         {[]byte{255, 255, 0}, newFrames(channelKey, []byte("a"), []byte("b")), 0},
		"another's":        {first, newFrames(channelKey, []byte("a"), []byte("c")), 0},
		"with a wrong key": {first, newFrames([]byte("other"), []byte("a"), []byte("b")), 0},
	} {
		r, read := bytes.NewReader(tc.stream), 0
		var err error
		for {
			var got []byte
			if got, err = tc.frames.read(r); err != nil {
				break
			}
			if !bytes.Equal(got, body) {
				t.Errorf("%s: read %x", name, got)
			}
			read++
		}
		if read != tc.read || name != "in order" && !errors.Is(err, ErrMalformed) || name == "in order" && !errors.Is(err, io.EOF) {
			t.Errorf("%s: %d frames read, want %d; then %v", name, read, tc.read, err)
		}
	}
}

func FuzzParseTalk(f *testing.F) {
	f.Add(appendMessage(nil, anElectionMessage()))
	f.Add(appendMessage(nil, somePeerAddrs()))
	f.Add(appendMessage(nil, someClients()))
	f.Add(appendMessage(nil, Message{Group: "web", Idle: []byte{4}}))
	f.Add(appendMessage(nil, aSpread()))
	f.Add(appendMessage(nil, aReadiness()))
	f.Add(appendMessage(nil, someFlows()))
	f.Add(appendMessage(nil, someCopies()))
	f.Add(appendMessage(nil, Message{Group: "g", Flows: []dsr.Flow{}}))
	for i := range 3 {
		f.Add(appendMessage(nil, aProbe(i+1)))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		got, err := parseMessage(b)
		if err != nil {
			return
		}
		again, err := parseMessage(appendMessage(nil, got))
		if diff := cmp.Diff(got, again, compareMessages); err != nil || diff != "" {
			t.Errorf("%x: %v\n%s", b, err, diff)
		}
	})
}

// Messages on a channel arrive with the sender's name. Without the right key they do not.
func TestPeersAreTold(t *testing.T) {
	for name, keys := range map[string][][]byte{"with a key": {channelKey}, "without": nil} {
		t.Run(name, func(t *testing.T) {
			lb1, _, _ := runChannel(t, "lb1", 1, keys)
			lb2, addr, _ := runChannel(t, "lb2", 2, keys)
			heard := make(chan any, 16)
			lb2.loop.Emit = func(ev any) { heard <- ev }
			lb1.loop.FirstMessages = func() []Message { return []Message{somePeerAddrs()} }
			following(t, lb1, addr)
			untilConnected(t, lb1, addr)
			lb1.Send(ID{"lb2", 3}, Message{Group: "of another boot", Election: &aMessage})
			lb1.Send(ID{"lb2", 2}, anElectionMessage())
			for _, want := range []Message{somePeerAddrs(), anElectionMessage()} {
				select {
				case ev := <-heard:
					said, ok := ev.(Received)
					if diff := cmp.Diff(want, said.Message, compareMessages); !ok || said.From != (ID{"lb1", 1}) || diff != "" {
						t.Errorf("heard %#v\n%s", ev, diff)
					}
				case <-time.After(testenv.Patience):
					t.Fatal("nothing was heard")
				}
			}
		})
	}
}

// A peer that lost power leaves a connection that still looks open. Its next run gets a new greeting.
func TestE7AConnectionToAnEarlierLifeIsRenewed(t *testing.T) {
	lb1, _, _ := runChannel(t, "lb1", 1, nil)
	_, addr, _ := runChannel(t, "lb2", 2, nil)
	following(t, lb1, addr)
	untilConnected(t, lb1, addr)
	connection := func() *peerConn {
		lb1.mu.Lock()
		defer lb1.mu.Unlock()
		return lb1.up[addr]
	}
	first := connection()
	lb1.renew("lb2", 2)
	if connection() != first {
		t.Fatal("a connection to the life that is there was ended")
	}
	lb1.renew("lb2", 3)
	testenv.Until(t, "another connection has replaced the one to the earlier life", func() bool {
		now := connection()
		return now != nil && now != first
	})
}

// Messages to a peer with a new address use the connection to that address. The previous connection still looks open
// for minutes.
func TestAPeerIsToldByTheYoungestConnection(t *testing.T) {
	c := &Channel{up: map[netip.AddrPort]*peerConn{}}
	var last *peerConn
	for i := range 8 {
		last = &peerConn{node: "lb2", boot: 2, out: make(chan []byte, messageQueue)}
		c.setConnected(netip.AddrPortFrom(netip.AddrFrom4([4]byte{192, 0, 2, byte(9 - i)}), 7947), last)
	}
	for range messageQueue {
		c.Send(ID{"lb2", 2}, anElectionMessage())
	}
	if len(last.out) != messageQueue {
		t.Errorf("%d of %d messages took the youngest connection", len(last.out), messageQueue)
	}
}

// Lists of clients that a slow channel has no room for are lost and counted. They must not delay the machines'
// messages.
func TestClientsNeverWaitForASlowPeer(t *testing.T) {
	c := &Channel{up: map[netip.AddrPort]*peerConn{}}
	l := &peerConn{node: "lb2", boot: 2, out: make(chan []byte, messageQueue), bulk: make(chan []byte, bulkQueue)}
	c.setConnected(netip.MustParseAddrPort("192.0.2.2:7947"), l)
	if now, ever := c.Listeners(); now != 1 || ever != 1 {
		t.Errorf("%d listen, %d ever did", now, ever)
	}
	for i := range bulkQueue + 3 {
		lost := c.Broadcast(someClients())
		if want := i / bulkQueue; (lost > 0) != (want > 0) {
			t.Errorf("message %d: lost for %d", i, lost)
		}
	}
	c.Send(ID{"lb2", 2}, anElectionMessage())
	if got, err := parseMessage(l.next(nil)); err != nil || got.Election == nil {
		t.Errorf("first comes %+v, %v; want what the machine said", got, err)
	}
}

func aReadiness() Message {
	return Message{Group: "web", Readiness: &Readiness{LivePools: 70_000, Reason: "no host answers it on eth0"}}
}

func TestAMessageOfAnUnknownKindIsSkipped(t *testing.T) {
	here, there := net.Pipe()
	go func() {
		defer there.Close()
		f := newFrames(nil, nil, nil)
		there.Write(f.seal(append(appendText([]byte{messageVersion, 200}, "web"), "of a later version"...)))
		there.Write(f.seal(appendMessage(nil, anElectionMessage())))
	}()
	var got []any
	c := &Channel{loop: Loop{Emit: func(ev any) { got = append(got, ev) }}, log: slog.New(slog.DiscardHandler)}
	if c.readLoop(here, "lb2", 2, newFrames(nil, nil, nil)); len(got) != 1 {
		t.Errorf("%d messages arrive, want the one after the unknown one", len(got))
	}
	here.Close()
}

func aSpread() Message {
	return Message{Group: "web", Spread: &forward.Report{
		Spreads: true, Excluded: "it is in maintenance", Weight: 250, SlotsGiven: 498, Connections: 70_000, BackendsUp: 3,
		Shares: "lb1 8 lb2 16 lb3 8", Metric: 9, Lost: "lb3",
	}}
}

func someCopies() Message { return Message{Group: "web", Copies: []byte{1, 2, 3}} }

func someFlows() Message {
	return Message{Group: "web", Flows: []dsr.Flow{
		{Port: 443, Client: netip.MustParseAddrPort("192.0.2.7:1000"), VIP: netip.MustParseAddr("192.0.2.80"), Backend: netip.MustParseAddr("192.0.2.21")},
		{UDP: true, Port: 53, Client: netip.MustParseAddrPort("[2001:db8::7]:1000"), VIP: netip.MustParseAddr("2001:db8::80"), Backend: netip.MustParseAddr("2001:db8::21")},
	}}
}

// Earlier versions cannot read these messages. They must treat them as clients of a group that they do not have.
func TestEarlierVersionsIgnoreWhatIsNew(t *testing.T) {
	for group, said := range map[string]Message{spreadGroup: aSpread(), layer4Group: someFlows(), readinessGroup: aReadiness(), copiesGroup: someCopies()} {
		r := newMessageReader(appendMessage(nil, said))
		if version, what, name := r.Byte(), r.Byte(), r.text(63); version != messageVersion || what != kindClients || name != group {
			t.Errorf("version %d, kind %d, group %q", version, what, name)
		}
		if group[0] != '*' {
			t.Errorf("a group can be called %q", group)
		}
	}
}

func TestWhatBalancersSayOfSpreadingArrives(t *testing.T) {
	for _, want := range []Message{aSpread(), {Group: "default", Spread: new(forward.Report)}, {Group: strings.Repeat("g", 63), Spread: &forward.Report{Spreads: true, Weight: 1000}}} {
		b := appendSpread(nil, want.Group, want.Spread)
		for what, b := range map[string][]byte{"of this version": b, "with what a later version adds": append(b, 1, 2, 3)} {
			if got, err := parseSpread(b); err != nil || !cmp.Equal(got, want, compareMessages) {
				t.Errorf("%s: %+v, %v; want %+v", what, got.Spread, err, want.Spread)
			}
		}
	}
}

func FuzzParseLater(f *testing.F) {
	for _, t := range []Message{aSpread(), aReadiness(), someFlows(), {Group: "g", Flows: []dsr.Flow{}}, {Pools: []byte("{}")}} {
		f.Add(appendMessage(nil, t)[2:])
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		got, err := parseMessage(append([]byte{messageVersion, kindClients}, b...))
		if err != nil {
			return
		}
		if again, err := parseMessage(appendMessage(nil, got)); err != nil || !cmp.Equal(again, got, compareMessages) {
			t.Errorf("%+v becomes %+v, %v", got, again, err)
		}
	})
}

func aVerdict() Message {
	return Message{Group: "web", Readiness: &Readiness{
		NoDefaultRoute: ipv6, Misses: "lb1 lb3", WatchesClients: true, AwaitsRole: true, Rechecking: true,
		LastReset: Reset{Boot: 7, Count: 2}, Rehearses: true, Sighting: arrival.Sighting{Epoch: 6, Sees: arrival.Unserved},
		Verdict: arrival.Verdict{Epoch: 7, Outcome: arrival.Undone, Wants: arrival.Detours, Why: "lb2 served nobody"},
	}}
}
