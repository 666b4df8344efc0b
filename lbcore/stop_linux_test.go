package lbcore_test

import (
	"errors"
	"io"
	"syscall"
	"testing"
)

func expectReset(t *testing.T, who string, c *rawConn) {
	t.Helper()
	if _, err := io.ReadAll(c.r); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("%s sees %v, want a reset", who, err)
	}
}

func TestTheEndOfRunResetsBothSidesOfATunnel(t *testing.T) {
	l, client, backend := tunnelled(t)
	l.stop()
	expectReset(t, "the client", client)
	expectReset(t, "the backend", backend)
}

func TestTheEndOfRunResetsAResponseWithoutALength(t *testing.T) {
	done := make(chan bool)
	defer close(done)
	l := newTestbed(t, one(rawBackend(t, "s1", func(_ int, c *rawConn) {
		if _, err := c.request(); err == nil {
			c.send("HTTP/1.0 200 OK\r\n\r\nthe first half")
			<-done
		}
	})))
	c := l.dial()
	c.send("GET / HTTP/1.0\r\nHost: x\r\n\r\n")
	expectBytes(t, c, "HTTP/1.")
	l.stop()
	expectReset(t, "the client", c)
}
