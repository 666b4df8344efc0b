package connlimit

import (
	"bytes"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// fakeConn has any number of bytes to read.
type fakeConn struct {
	net.Conn
	from   netip.Addr
	closed bool
}

func (c *fakeConn) Read(b []byte) (int, error) { return len(b), nil }
func (c *fakeConn) Close() error               { c.closed = true; return nil }
func (c *fakeConn) RemoteAddr() net.Addr {
	return net.TCPAddrFromAddrPort(netip.AddrPortFrom(c.from, 1))
}

func from(addr string) *fakeConn { return &fakeConn{from: netip.MustParseAddr(addr)} }

func isKnown(a netip.Addr) bool { return a.IsPrivate() }

func TestTheSourceWithTheMostConnectionsLosesItsOldest(t *testing.T) {
	for _, c := range []struct {
		name, sources string // the last one is one too many
		want          int
	}{
		{"one source", "192.0.2.1 192.0.2.1 192.0.2.1", 0},
		{"the larger source", "192.0.2.1 192.0.2.2 192.0.2.2 192.0.2.3", 1},
		{"equal sources", "192.0.2.1 192.0.2.2 192.0.2.3", 0},
		{"a stranger before a known source", "10.0.0.1 10.0.0.1 192.0.2.1 10.0.0.1", 2},
		{"a new stranger", "10.0.0.1 10.0.0.1 192.0.2.1", 2},
		{"a known source that takes everything", strings.Repeat("10.0.0.1 ", strangerWeight) + "192.0.2.1", 0},
		{"a /64 is one stranger", "2001:db8:1::1 2001:db8::1 2001:db8::2", 1},
		{"known hosts of a /64 are several", "fd00:1::1 fd00::1 fd00::2", 0},
		{"a mapped address", "192.0.2.1 192.0.2.2 ::ffff:192.0.2.2", 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			sources := strings.Fields(c.sources)
			l := New(Config{Conns: len(sources) - 1, Known: isKnown})
			var conns []*fakeConn
			for i, s := range sources {
				conns = append(conns, from(s))
				if admitted := l.Admit(conns[i]) != nil; admitted == conns[i].closed {
					t.Errorf("connection %d: admitted and closed are both %v", i, admitted)
				}
			}
			for i, conn := range conns {
				if conn.closed != (i == c.want) {
					t.Errorf("connection %d: closed is %v", i, conn.closed)
				}
			}
		})
	}
}

func TestTheSourceWithTheMostBytesLosesItsLargestConnection(t *testing.T) {
	l := New(Config{Conns: 10, Bytes: 100 * strangerByteCost})
	conns := []*fakeConn{from("192.0.2.1"), from("192.0.2.2"), from("192.0.2.2"), from("192.0.2.3")}
	for i, n := range []int{40, 20, 30, 11} {
		l.Admit(conns[i]).Read(make([]byte, n))
	}
	for i, conn := range conns {
		if conn.closed != (i == 2) {
			t.Errorf("connection %d: closed is %v", i, conn.closed)
		}
	}
}

func TestAnAuthenticatedConnectionStays(t *testing.T) {
	l := New(Config{Conns: 1, Bytes: 10})
	conn := from("192.0.2.1")
	c := l.Admit(conn)
	c.SetAuthenticated()
	c.Read(make([]byte, 100))
	if l.Admit(from("192.0.2.2")) != nil || conn.closed {
		t.Error("it lost its place")
	}
	c.Close()
	if l.Admit(from("192.0.2.2")) == nil {
		t.Error("its place was not freed")
	}
}

func TestRefusalsAreCountedAndLoggedOnceAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		l := New(Config{Name: "port", Conns: 1, Known: isKnown, Refuse: func(net.Conn) bool { return true }, Log: slog.New(slog.NewTextHandler(&log, nil))})
		for range 100 {
			l.Admit(from("192.0.2.1"))
			time.Sleep(time.Second)
		}
		if l.Admit(from("10.0.0.1")) == nil {
			t.Error("a known source was refused")
		}
		if l.Dropped() != 100 || strings.Count(log.String(), "\n") != 2 || !strings.Contains(log.String(), "from=192.0.2.1 total=61") {
			t.Errorf("%d dropped, and the log:\n%s", l.Dropped(), &log)
		}
	})
}

func TestEvictedConnectionsThatAreStillServedAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := New(Config{Conns: 1})
		evicted := l.Admit(from("192.0.2.1"))
		l.Admit(from("192.0.2.1"))
		admitted := make(chan *Conn, 1)
		go func() { admitted <- l.Admit(from("192.0.2.1")) }()
		synctest.Wait()
		if len(admitted) > 0 {
			t.Fatal("a third connection is served")
		}
		evicted.Close()
		<-admitted
	})
}

func TestTheTableKeepsItsLimitsAndForgetsEverything(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	tb := &New(Config{Conns: 8, Bytes: 1000}).table
	var all []*entry
	for range 20000 {
		e := new(entry)
		tb.add(e, sourceOf(netip.MustParseAddr(fmt.Sprint("192.0.2.", r.IntN(5))), r.IntN(2) == 0))
		all = append(all, e)
		recent := func() *entry { return all[max(0, len(all)-1-r.IntN(12))] }
		tb.read(recent(), r.IntN(600))
		if r.IntN(2) == 0 {
			tb.remove(recent())
		}
		if r.IntN(10) == 0 {
			tb.authenticate(recent())
		}
		if len(all) > 50 {
			tb.remove(all[0])
			all = all[1:]
		}
		if len(tb.entries) > 8 || tb.bytes > 1000 {
			t.Fatalf("%d connections with %d bytes", len(tb.entries), tb.bytes)
		}
	}
	for _, e := range slices.Clone(tb.entries) {
		tb.remove(e)
	}
	if tb.bytes != 0 || len(tb.sources) != 0 {
		t.Errorf("%d bytes and %d sources are left", tb.bytes, len(tb.sources))
	}
}

func TestARateBeginsAnewEachSecond(t *testing.T) {
	r, now := Rate{PerSecond: 2}, time.Now()
	got := []bool{r.Allow(now), r.Allow(now), r.Allow(now.Add(999 * time.Millisecond)), r.Allow(now.Add(time.Second))}
	if !slices.Equal(got, []bool{true, true, false, true}) {
		t.Error(got)
	}
}
