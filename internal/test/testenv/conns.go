package testenv

import (
	"errors"
	"net"
	"os"
	"sync/atomic"
	"testing"
	"time"
)

// DialFrom connects from one loopback address to another. The connection ends with the test.
func DialFrom(t testing.TB, from, to string) net.Conn {
	t.Helper()
	d := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}, Timeout: Patience}
	conn, err := d.Dial("tcp", to)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}

// HoldConns opens n connections that send first and then nothing. It returns a function that counts those which the
// server has not closed yet.
func HoldConns(t testing.TB, from, to string, n int, first []byte) (open func() int) {
	t.Helper()
	var count atomic.Int64
	for range n {
		conn := DialFrom(t, from, to)
		count.Add(1)
		go func() {
			defer count.Add(-1)
			_, err := conn.Write(first)
			for buf := make([]byte, 512); err == nil; {
				_, err = conn.Read(buf)
			}
		}()
	}
	return func() int { return int(count.Load()) }
}

// ClosedWithin reports whether the server closes conn within d.
func ClosedWithin(conn net.Conn, d time.Duration) bool {
	err := conn.SetReadDeadline(time.Now().Add(d))
	for buf := make([]byte, 512); err == nil; {
		_, err = conn.Read(buf)
	}
	return !errors.Is(err, os.ErrDeadlineExceeded)
}

// SendUnread writes more at one end of a connection than the other end's buffer takes, and returns how much. The rest
// waits in the sender's kernel until the receiver reads.
func SendUnread(t testing.TB, from, to *net.TCPConn) (sent int) {
	t.Helper()
	// The kernel doubles both sizes.
	err := errors.Join(to.SetReadBuffer(64<<10), from.SetWriteBuffer(200<<10), from.SetWriteDeadline(time.Now().Add(Patience)))
	if err == nil {
		sent, err = from.Write(make([]byte, 256<<10))
	}
	if err != nil {
		t.Fatal(err)
	}
	return sent
}
