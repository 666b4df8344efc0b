package syslog

import (
	"context"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// A syslog daemon that restarts makes a new socket at the same path.
func TestALocalSocketGetsTheOlderFormAlsoAfterARestart(t *testing.T) {
	dir, err := os.MkdirTemp("", "syslog") // the path of a socket must be short
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	path := filepath.Join(dir, "log")
	s := New(Config{Network: "unixgram", Address: path, Facility: 16, Buffer: 1 << 16, BSD: true, Log: slog.New(slog.DiscardHandler)})
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() { s.Run(ctx, 0); close(ended) }()
	defer func() { stop(); <-ended }()
	for _, text := range []string{"before", "after"} {
		c, err := net.ListenPacket("unixgram", path)
		if err != nil {
			t.Fatal(err)
		}
		s.Send(Message{Time: time.Date(2026, 3, 4, 5, 6, 7, 0, time.UTC), App: "lb", PID: 7, Text: text})
		_ = c.SetDeadline(time.Now().Add(time.Minute))
		buf := make([]byte, 100)
		n, _, err := c.ReadFrom(buf)
		if want := "<134>Mar  4 05:06:07 lb[7]: " + text + "\n"; err != nil || string(buf[:n]) != want {
			t.Errorf("%q, %v; want %q", buf[:n], err, want)
		}
		c.Close()
		os.Remove(path)
	}
}
