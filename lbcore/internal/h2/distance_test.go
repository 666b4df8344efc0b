package h2

import (
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/http2"
)

const (
	testRTT    = 100 * time.Millisecond
	testWindow = 256 << 10
	endless    = "Content-Length: 1000000000000\r\n\r\n"
)

// upload is an endless request to a server that is testRTT away.
type upload struct {
	*pair
	from, to *Stream
	allowed  int64 // Config.Growth
}

func newUpload(t *testing.T, change func(*Config)) *upload {
	u := &upload{allowed: 8 << 20}
	cfg := Config{Server: true, MaxStreams: 10, StreamWindow: testWindow, ConnWindow: 1 << 20, HeaderList: 1 << 10}
	cfg.Growth = func() int64 { return u.allowed }
	change(&cfg)
	u.pair = &pair{t: t, now: testRTT, server: New(cfg), client: New(Config{StreamWindow: 65535, ConnWindow: 65535})}
	u.from = u.client.Open()
	u.write(u.from, "POST / HTTP/1.1\r\nHost: x\r\n"+endless)
	u.exchange()
	u.to = u.changed[0]
	u.to.Widen()
	return u
}

// held lets the server read up to n bytes in each of some round trips. It returns how much the client can then send ahead.
func (u *upload) held(n int) int {
	buf := make([]byte, 16<<10)
	for range 20 {
		u.now += testRTT
		for range n / len(buf) {
			u.to.Read(u.now, buf)
		}
		for u.exchange(); u.from.Available() > 0; u.exchange() {
			u.from.Write(buf)
		}
	}
	return u.to.src.unread()
}

func TestAWindowGrowsWhileItsReaderKeepsUp(t *testing.T) {
	for name, tc := range map[string]struct {
		change     func(*Config)
		read, want int
	}{
		"a fast reader":             {func(*Config) {}, 8 << 20, testWindow + 4<<20},
		"a slow reader":             {func(*Config) {}, 32 << 10, testWindow},
		"no reader":                 {func(*Config) {}, 0, testWindow},
		"a fixed stream window":     {func(c *Config) { c.Growth = nil }, 8 << 20, testWindow},
		"a fixed connection window": {func(c *Config) { c.FixedConnWindow = true }, 8 << 20, testWindow + 512<<10},
	} {
		if got := newUpload(t, tc.change).held(tc.read); got > tc.want || got < tc.want/2 {
			t.Errorf("with %s, the client sends %d bytes ahead; want %d, or at least half of it", name, got, tc.want)
		}
	}
}

func TestAWindowShrinksAgain(t *testing.T) {
	u := newUpload(t, func(*Config) {})
	u.held(8 << 20)
	u.allowed = 0
	if got := u.held(8 << 20); got > testWindow || got == 0 {
		t.Errorf("while memory is low, the client sends %d bytes ahead; want up to %d", got, testWindow)
	}
	u.allowed = 8 << 20
	u.held(8 << 20)
	u.to.Close(http2.ErrCodeCancel)
	if c := u.server; c.growth != 0 || c.recvWindow+c.unreturned != int64(c.cfg.ConnWindow) {
		t.Errorf("after the stream: a growth of %d, and a window of %d; want 0 and %d", c.growth, c.recvWindow+c.unreturned, c.cfg.ConnWindow)
	}
}

func TestUrgentResponsesGoFirstAndNoneStarves(t *testing.T) {
	p := newPair(t)
	p.client = New(Config{StreamWindow: 1 << 30, ConnWindow: 1 << 30, HeaderList: 1 << 10})
	p.server = New(p.server.cfg)
	for _, priority := range []string{"i", "u=1, i"} {
		p.write(p.client.Open(), "GET / HTTP/1.1\r\nHost: x\r\nPriority: "+priority+"\r\n\r\n")
	}
	p.exchange()
	streams, piece := slices.Clone(p.changed), strings.Repeat("x", 2*MaxOut)
	for _, s := range streams {
		p.write(s, "HTTP/1.1 200 OK\r\n"+endless)
	}
	for _, s := range streams {
		p.write(s, piece)
	}
	turns := func() (got [2]int) {
		for range fairTurns {
			p.exchange()
			s := p.server.Writable()
			got[slices.Index(streams, s)]++
			p.write(s, piece)
		}
		return got
	}
	expect := func(when string, want [2]int) {
		t.Helper()
		if got := turns(); got != want {
			t.Errorf("%s: the streams got %v turns, want %v", when, got, want)
		}
	}
	expect("at first", [2]int{1, fairTurns - 1})
	turns()
	expect("when the urgent one has become a download", [2]int{fairTurns / 2, fairTurns / 2})
	_ = p.client.fr.WritePriorityUpdate(3, "u=7")
	expect("after PRIORITY_UPDATE", [2]int{fairTurns - 1, 1})
}

func FuzzUrgency(f *testing.F) {
	known := map[string]uint8{"": 3, "u=0": 0, "i, u=7;x=1": 7, "u=1,u=2": 2, "u=8": 3, "u=-1": 3, "u=10": 3, "u=": 3, "uu=1": 3}
	for value := range known {
		f.Add(value)
	}
	f.Fuzz(func(t *testing.T, value string) {
		want, isKnown := known[value]
		if got := parseUrgency(value); got > 7 || isKnown && got != want {
			t.Errorf("%q has the urgency %d, want %d", value, got, want)
		}
	})
}

func TestUnsentBytesFollowTheSpeedOfTheLine(t *testing.T) {
	p := newPair(t)
	for _, tc := range []struct{ bitsPerSecond, want int }{{0, 0}, {1e6, minAhead}, {100e6, 512 << 10}, {2e9, 1 << 20}, {1e6, minAhead}} {
		var got int
		for range 100 {
			p.now += 10 * time.Millisecond
			p.server.Sent += uint64(tc.bitsPerSecond / 800)
			got, _ = p.server.Pace(p.now, 1<<20)
		}
		if got != tc.want {
			t.Errorf("at %d bit/s, %d bytes may wait; want %d", tc.bitsPerSecond, got, tc.want)
		}
	}
}
