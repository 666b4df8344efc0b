package peers

import (
	"bytes"
	"errors"
	"io"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/handover"
	"github.com/tandem-lb/tandem/internal/layer4"
)

var aMessage = election.Message{
	Kind: election.MsgOffer, Nonce: 7, Epoch: 8, For: 5 * time.Minute, Left: 9, Lossy: true, To: "lb2", Text: "why",
}

func aTalk() Talk { return Talk{Group: "vip", Message: &aMessage} }

func aWhere() Talk {
	return Talk{Group: "vip", Where: &Where{
		MACs:  []net.HardwareAddr{{2, 0, 0, 0, 0, 1}},
		Addrs: []netip.Addr{netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("2001:db8::1")},
	}}
}

func someClients() Talk { return Talk{Group: "vip", Clients: handover.NoClients()} }

// aProbe returns a question of a self-test, an answer, or a refusal.
func aProbe(kind int) Talk {
	p := &Probe{Nonce: 7}
	switch kind {
	case 1:
		p.Request = &handover.ProbeRequest{From: netip.MustParseAddr("192.0.2.1"), To: netip.MustParseAddr("192.0.2.2"), Port: 4000}
	case 2:
		p.Reply = &handover.ProbeReply{Forwarded: 3, Obstacles: []string{"LRO"}}
	case 3:
		p.Failed = "no nftables"
	}
	return Talk{Group: "vip", Probe: p}
}

var compareTalk = cmpopts.EquateComparable(netip.Addr{}, netip.AddrPort{})

func TestTalkRoundTrip(t *testing.T) {
	for _, want := range []Talk{aTalk(), aWhere(), someClients(), aProbe(1), aProbe(2), aProbe(3), aSpread(), someFlows()} {
		got, err := parseTalk(appendTalk(nil, want))
		if diff := cmp.Diff(want, got, compareTalk); err != nil || diff != "" {
			t.Errorf("%v\n%s", err, diff)
		}
	}
}

func TestFramesAreWholeInOrderAndOfOneConnection(t *testing.T) {
	send, body := newFrames(channelKey, []byte("a"), []byte("b")), appendTalk(nil, aTalk())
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
		if read != tc.read || name != "in order" && !errors.Is(err, ErrTalk) || name == "in order" && !errors.Is(err, io.EOF) {
			t.Errorf("%s: %d frames read, want %d; then %v", name, read, tc.read, err)
		}
	}
}

func FuzzParseTalk(f *testing.F) {
	f.Add(appendTalk(nil, aTalk()))
	f.Add(appendTalk(nil, aWhere()))
	f.Add(appendTalk(nil, someClients()))
	f.Add(appendTalk(nil, aSpread()))
	f.Add(appendTalk(nil, someFlows()))
	f.Add(appendTalk(nil, Talk{Group: "g", Flows: []layer4.Exception{}}))
	for i := range 3 {
		f.Add(appendTalk(nil, aProbe(i+1)))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		got, err := parseTalk(b)
		if err != nil {
			return
		}
		again, err := parseTalk(appendTalk(nil, got))
		if diff := cmp.Diff(got, again, compareTalk); err != nil || diff != "" {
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
			lb1.loop.Introduce = func() []Talk { return []Talk{aWhere()} }
			following(t, lb1, addr)
			untilConnected(t, lb1, addr)
			lb1.Tell(Key{"lb2", 3}, Talk{Group: "of another boot", Message: &aMessage})
			lb1.Tell(Key{"lb2", 2}, aTalk())
			for _, want := range []Talk{aWhere(), aTalk()} {
				select {
				case ev := <-heard:
					said, ok := ev.(Said)
					if diff := cmp.Diff(want, said.Talk, compareTalk); !ok || said.From != (Key{"lb1", 1}) || diff != "" {
						t.Errorf("heard %#v\n%s", ev, diff)
					}
				case <-time.After(10 * time.Second):
					t.Fatal("nothing was heard within 10 s")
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
	lb1.renew("lb2", 2)
	if !lb1.connected(addr) {
		t.Fatal("a connection to the life that is there was ended")
	}
	lb1.renew("lb2", 3)
	for end := time.Now().Add(10 * time.Second); lb1.connected(addr); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("the connection to an earlier life still stands")
		}
	}
	untilConnected(t, lb1, addr)
}

// Messages to a peer with a new address use the connection to that address. The previous connection still looks open
// for minutes.
func TestAPeerIsToldByTheYoungestConnection(t *testing.T) {
	c := &Channel{up: map[netip.AddrPort]*line{}}
	var last *line
	for i := range 8 {
		last = &line{node: "lb2", boot: 2, out: make(chan []byte, talkQueue)}
		c.setConnected(netip.AddrPortFrom(netip.AddrFrom4([4]byte{192, 0, 2, byte(9 - i)}), 7947), last)
	}
	for range talkQueue {
		c.Tell(Key{"lb2", 2}, aTalk())
	}
	if len(last.out) != talkQueue {
		t.Errorf("%d of %d messages took the youngest connection", len(last.out), talkQueue)
	}
}

// Lists of clients that a slow channel has no room for are lost and counted. They must not delay the machines'
// messages.
func TestClientsNeverWaitForASlowPeer(t *testing.T) {
	c := &Channel{up: map[netip.AddrPort]*line{}}
	l := &line{node: "lb2", boot: 2, out: make(chan []byte, talkQueue), bulk: make(chan []byte, talkBatches)}
	c.setConnected(netip.MustParseAddrPort("192.0.2.2:7947"), l)
	if now, ever := c.Listeners(); now != 1 || ever != 1 {
		t.Errorf("%d listen, %d ever did", now, ever)
	}
	for i := range talkBatches + 3 {
		lost := c.TellAll(someClients())
		if want := i / talkBatches; (lost > 0) != (want > 0) {
			t.Errorf("message %d: lost for %d", i, lost)
		}
	}
	c.Tell(Key{"lb2", 2}, aTalk())
	if got, err := parseTalk(l.next(nil)); err != nil || got.Message == nil {
		t.Errorf("first comes %+v, %v; want what the machine said", got, err)
	}
}

func aSpread() Talk {
	return Talk{Group: "web", Spread: &Spread{
		Wants: true, Not: "it is in maintenance", Weight: 250, Slots: 498, Left: 70_000, Up: 3,
		Shares: "lb1 8 lb2 16 lb3 8", Worth: 9, Gone: "lb3",
	}}
}

func someFlows() Talk {
	return Talk{Group: "web", Flows: []layer4.Exception{
		{Port: 443, Client: netip.MustParseAddrPort("192.0.2.7:1000"), VIP: netip.MustParseAddr("192.0.2.80"), Backend: netip.MustParseAddr("192.0.2.21")},
		{UDP: true, Port: 53, Client: netip.MustParseAddrPort("[2001:db8::7]:1000"), VIP: netip.MustParseAddr("2001:db8::80"), Backend: netip.MustParseAddr("2001:db8::21")},
	}}
}

// Earlier versions cannot read these messages. They must treat them as clients of a group that they do not have.
func TestEarlierVersionsIgnoreWhatIsNew(t *testing.T) {
	for group, said := range map[string]Talk{spreadGroup: aSpread(), layer4Group: someFlows()} {
		r := talkReader{b: appendTalk(nil, said)}
		if version, what, name := r.byte(), r.byte(), r.text(63); version != talkVersion || what != talkClients || name != group {
			t.Errorf("version %d, kind %d, group %q", version, what, name)
		}
		if group[0] != '*' {
			t.Errorf("a group can be called %q", group)
		}
	}
}

func TestWhatBalancersSayOfSpreadingArrives(t *testing.T) {
	for _, want := range []Talk{aSpread(), {Group: "default", Spread: new(Spread)}, {Group: strings.Repeat("g", 63), Spread: &Spread{Wants: true, Weight: 1000}}} {
		b := want.Spread.append(nil, want.Group)
		for what, b := range map[string][]byte{"of this version": b, "with what a later version adds": append(b, 1, 2, 3)} {
			if got, err := parseSpread(b); err != nil || !cmp.Equal(got, want, compareTalk) {
				t.Errorf("%s: %+v, %v; want %+v", what, got.Spread, err, want.Spread)
			}
		}
	}
}

// The first version ended before the shares, the second one before the worth, the third one before gone.
func TestWhatOlderVersionsSayOfSpreadingArrives(t *testing.T) {
	want := aSpread()
	want.Spread.Gone = ""
	b := want.Spread.append(nil, want.Group)
	arrives := func(b []byte) {
		t.Helper()
		if got, err := parseSpread(b); err != nil || !cmp.Equal(got, want, compareTalk) {
			t.Errorf("%+v, %v; want %+v", got.Spread, err, want.Spread)
		}
	}
	third := b[:len(b)-1]
	arrives(third)
	second := third[:len(third)-4]
	want.Spread.Worth = 0
	arrives(second)
	first := second[:len(second)-2-len(want.Spread.Shares)]
	want.Spread.Shares = ""
	arrives(first)
}

func FuzzParseLater(f *testing.F) {
	for _, t := range []Talk{aSpread(), someFlows(), {Group: "g", Flows: []layer4.Exception{}}} {
		f.Add(appendTalk(nil, t)[2:])
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		got, err := parseTalk(append([]byte{talkVersion, talkClients}, b...))
		if err != nil {
			return
		}
		if again, err := parseTalk(appendTalk(nil, got)); err != nil || !cmp.Equal(again, got, compareTalk) {
			t.Errorf("%+v becomes %+v, %v", got, again, err)
		}
	})
}
