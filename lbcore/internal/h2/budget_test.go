package h2

import (
	"bytes"
	"testing"
	"time"

	"golang.org/x/net/http2"
)

// cancelling lets a client open streams at a rate for ten seconds, and reset each after its life. It returns how many
// streams the server has passed on and refused, and the error that has ended the connection.
func cancelling(rate int, life time.Duration, answered bool) (passed, refused uint64, err *Error) {
	c := New(Config{Server: true, MaxStreams: 1000, StreamWindow: 65535, ConnWindow: 65535, HeaderList: 16 << 10})
	var in bytes.Buffer
	in.WriteString(http2.ClientPreface)
	f, head := http2.NewFramer(&in, nil), encode(get)
	_ = f.WriteSettings()
	at := func(i int) time.Duration { return time.Minute + time.Duration(i)*time.Second/time.Duration(rate) }
	for opened, reset := 0, 0; opened < 10*rate && err == nil; {
		now := min(at(opened), at(reset)+life)
		if reset < opened && now == at(reset)+life {
			_ = f.WriteRSTStream(uint32(2*reset+1), http2.ErrCodeCancel)
			reset++
		} else {
			_ = f.WriteHeaders(http2.HeadersFrameParam{StreamID: uint32(2*opened + 1), BlockFragment: head, EndHeaders: true, EndStream: true})
			opened++
		}
		for in.Len() > 0 && err == nil {
			var n int
			var s *Stream
			n, s, err = c.Next(now, in.Bytes())
			if in.Next(n); s != nil && !s.wasReset {
				if passed++; answered {
					s.Write([]byte("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"))
				}
			}
			c.Out = c.Out[:0]
		}
	}
	return passed, c.Stats.Refused, err
}

func TestCancelledStreamsCauseBoundedWork(t *testing.T) {
	for _, tc := range []struct {
		why      string
		rate     int
		life     time.Duration
		answered bool
		most     uint64 // that may be passed on; 0: all must be
		flood    bool
	}{
		{why: "deadlines pass", rate: 150, life: 50 * time.Millisecond},
		{why: "short deadlines pass", rate: 900, life: time.Millisecond},
		{why: "many streams have lived long enough", rate: 5000, life: minLife},
		{why: "the client leaves responses", rate: 5000, life: time.Millisecond, answered: true},
		{why: "the client cancels too much", rate: 5000, most: 10_501},
		{why: "the client waits a little before it cancels", rate: 5000, life: 10 * time.Millisecond, most: 11_800},
		{why: "a flood", rate: 200_000, most: 520, flood: true},
	} {
		passed, refused, err := cancelling(tc.rate, tc.life, tc.answered)
		if (err != nil) != tc.flood || tc.flood && err.Flood != "resets" {
			t.Errorf("%s: the connection ends with %v", tc.why, err)
		}
		if tc.most == 0 && refused > 0 || tc.most > 0 && (passed > tc.most || passed < tc.most*9/10) {
			t.Errorf("%s: %d streams are passed on, and %d refused", tc.why, passed, refused)
		}
	}
}

// gRPC's C library gives a call its number before it sends the head, and may send the reset instead.
func TestTheResetOfACallThatNeverBeganEndsNoOther(t *testing.T) {
	p := newPair(t)
	call := p.client.Open()
	p.write(call, "GET / HTTP/1.1\r\nHost: a\r\n\r\n")
	_ = p.client.fr.WriteRSTStream(5, http2.ErrCodeCancel)
	p.write(p.client.Open(), "GET / HTTP/1.1\r\nHost: a\r\n\r\n")
	p.exchange()
	if n := p.server.Streams(); n != 2 {
		t.Errorf("%d streams are open, want 2", n)
	}
}
