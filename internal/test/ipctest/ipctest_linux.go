package ipctest

import (
	"context"
	"os"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// Ends returns both ends of a new connection. Neither runs yet.
func Ends(t *testing.T) (keeper, child *ipc.Conn) {
	t.Helper()
	a, b, err := ipc.Pair()
	if err != nil {
		t.Fatal(err)
	}
	ends := make([]*ipc.Conn, 2)
	for i, f := range []*os.File{a, b} {
		if ends[i], err = ipc.New(f); err != nil {
			t.Fatal(err)
		}
	}
	return ends[0], ends[1]
}

// Pair returns the keeper's end of a connection, and the messages sent over it.
func Pair(t *testing.T) (*ipc.Conn, chan ipc.Message) {
	t.Helper()
	keeper, child := Ends(t)
	received := make(chan ipc.Message, 64)
	ctx, stop := context.WithCancel(context.Background())
	t.Cleanup(stop)
	go keeper.Run(ctx, func(ipc.Message, []*os.File) {})
	go func() {
		defer close(received)
		child.Run(ctx, func(m ipc.Message, files []*os.File) {
			for _, f := range files {
				f.Close()
			}
			received <- m
		})
	}()
	return keeper, received
}

// Encode returns the encoded form of a message.
func Encode(t *testing.T, m ipc.Message) *ipc.Encoded {
	t.Helper()
	e, err := ipc.Encode(m)
	if err != nil {
		t.Fatal(err)
	}
	return e
}

// Next returns the next message of this type, and skips others.
func Next[M ipc.Message](t *testing.T, from chan ipc.Message) M {
	t.Helper()
	limit := time.After(testenv.Patience)
	for {
		select {
		case m, ok := <-from:
			if !ok {
				t.Fatalf("the connection has ended without a %T", *new(M))
			}
			if m, ok := m.(M); ok {
				return m
			}
		case <-limit:
			t.Fatalf("no %T came", *new(M))
		}
	}
}

// Listen returns files that stand for the listening sockets of a frontend.
func Listen(_ *settings.Frontend, loops int) (files []*os.File, err error) {
	for range loops {
		f, err := os.Open(os.DevNull)
		if err != nil {
			return nil, err
		}
		files = append(files, f)
	}
	return files, nil
}
