package ipc

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/test/testenv"
	"golang.org/x/sys/unix"
)

func pair(t *testing.T) (*Conn, *Conn) {
	t.Helper()
	fa, fb, err := Pair()
	if err != nil {
		t.Fatal(err)
	}
	a, err := New(fa)
	if err != nil {
		t.Fatal(err)
	}
	b, err := New(fb)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { a.Close(); b.Close() })
	return a, b
}

type received struct {
	m     Message
	files []*os.File
}

func run(t *testing.T, c *Conn) (<-chan received, <-chan error) {
	t.Helper()
	got, done := make(chan received, queueLen), make(chan error, 1)
	ctx, cancel := context.WithCancel(context.Background())
	t.Cleanup(cancel)
	go func() {
		done <- c.Run(ctx, func(m Message, files []*os.File) { got <- received{m, files} })
	}()
	return got, done
}

func next[T any](t *testing.T, ch <-chan T) T {
	t.Helper()
	select {
	case v := <-ch:
		return v
	case <-time.After(testenv.Patience):
		t.Fatal("nothing came")
		panic("unreachable")
	}
}

func TestMessagesArriveWholeAndInOrder(t *testing.T) {
	a, b := pair(t)
	run(t, a)
	got, _ := run(t, b)

	big := &Pools{Pools: []PoolBackends{{Name: "web"}}}
	for i := range 5000 {
		ip := netip.AddrFrom4([4]byte{10, 0, byte(i >> 8), byte(i)})
		big.Pools[0].Backends = append(big.Pools[0].Backends, Backend{ID: ip.String(), Addr: netip.AddrPortFrom(ip, 3000), Weight: 100})
	}
	want := []Message{&Ready{}, big, &Stop{Grace: time.Second}}
	for _, m := range want {
		if err := a.Send(m); err != nil {
			t.Fatal(err)
		}
	}
	for _, w := range want {
		if diff := cmp.Diff(w, next(t, got).m, cmp.Comparer(func(a, b netip.AddrPort) bool { return a == b })); diff != "" {
			t.Fatalf("message changed on its way (-sent +received):\n%s", diff)
		}
	}
}

func TestDescriptorsArriveWithTheirMessage(t *testing.T) {
	a, b := pair(t)
	run(t, a)
	got, _ := run(t, b)

	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	if err := a.Send(&Ready{}); err != nil {
		t.Fatal(err)
	}
	const copies = 2*frameFiles + 1
	if err := a.Send(&Link{}, slices.Repeat([]*os.File{w}, copies)...); err != nil {
		t.Fatal(err)
	}
	if err := a.Send(&Ready{}); err != nil {
		t.Fatal(err)
	}
	w.Close() // Send has made its copies

	if m := next(t, got); len(m.files) != 0 {
		t.Fatalf("Ready brought %d descriptors, want none", len(m.files))
	}
	m := next(t, got)
	if _, link := m.m.(*Link); !link || len(m.files) != copies {
		t.Fatalf("%T brought %d descriptors, want Link and %d", m.m, len(m.files), copies)
	}
	if m := next(t, got); len(m.files) != 0 {
		t.Fatalf("the next message brought %d descriptors, want none", len(m.files))
	}
	for _, f := range m.files {
		if _, err := f.WriteString("x"); err != nil {
			t.Fatal(err)
		}
		f.Close()
	}
	if all, err := io.ReadAll(r); err != nil || string(all) != strings.Repeat("x", copies) {
		t.Fatalf("read %q, %v from the pipe, want %d x: a descriptor is wrong or leaked", all, err, copies)
	}
}

// Blocking mode belongs to the socket, not to the descriptor. If sending the descriptor made the socket blocking, the
// event loop of the serving process would hang in accept.
func TestAReceivedFileKeepsItsName(t *testing.T) {
	a, b := pair(t)
	run(t, a)
	got, _ := run(t, b)
	f, err := os.Create(t.TempDir() + "/timeline")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if err := a.Send(&Link{}, f); err != nil {
		t.Fatal(err)
	}
	files := next(t, got).files
	defer CloseFiles(files)
	if name := files[0].Name(); !strings.HasSuffix(name, "/timeline") {
		t.Errorf("errors would call it %q, want %q", name, f.Name())
	}
}

func TestADescriptorStaysNonBlockingOnItsWay(t *testing.T) {
	a, b := pair(t)
	run(t, a)
	got, _ := run(t, b)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	f, err := l.(*net.TCPListener).File()
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	serving, err := Copy(f)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(serving)
	blocks := func() bool {
		flags, err := unix.FcntlInt(uintptr(serving), unix.F_GETFL, 0)
		if err != nil {
			t.Fatal(err)
		}
		return flags&unix.O_NONBLOCK == 0
	}
	if blocks() {
		t.Fatal("it blocks before it is sent")
	}
	if err := a.Send(&Link{}, f); err != nil {
		t.Fatal(err)
	}
	m := next(t, got)
	if len(m.files) != 1 {
		t.Fatalf("%d descriptors arrived, want 1", len(m.files))
	}
	if _, err := Copy(m.files[0]); err != nil {
		t.Fatal(err)
	}
	if blocks() {
		t.Error("it blocks after it was sent")
	}
	m.files[0].Close()
}

func TestADeadProcessIsEOF(t *testing.T) {
	a, b := pair(t)
	_, done := run(t, b)
	a.Close()
	if err := next(t, done); !errors.Is(err, io.EOF) {
		t.Fatalf("Run returned %v, want io.EOF", err)
	}
}

func TestSendNeverBlocks(t *testing.T) {
	a, _ := pair(t) // Run is not called for a, so its queue fills up
	for range queueLen {
		if err := a.Send(&Ready{}); err != nil {
			t.Fatal(err)
		}
	}
	if err := a.Send(&Ready{}); !errors.Is(err, ErrBacklog) {
		t.Fatalf("Send into a full queue returned %v, want ErrBacklog", err)
	}
}

// A process was stopped for a while, or the machine was busy. The socket is full, and more messages are sent than the
// queue can hold.
func TestAProcessThatStoodStillIsUpToDateWhenItReadsAgain(t *testing.T) {
	a, b := pair(t)
	_, done := run(t, a)
	last := 0
	for a.Stuck() == 0 || last < 3*queueLen { // b is not read
		last++
		state := &ProxyState{Total: last, Pools: make([]status.Pool, 1000)}
		if err := a.Send(state); err != nil {
			t.Fatalf("state %d was refused: %v", last, err)
		}
	}
	if err := a.Send(&Stop{}); err != nil {
		t.Fatal(err)
	}
	got, _ := run(t, b)
	newest, states := 0, 0
	for {
		m := next(t, got).m
		if state, ok := m.(*ProxyState); ok {
			newest, states = state.Total, states+1
			continue
		}
		break // the Stop, sent after all states
	}
	if newest != last || states > 100 {
		t.Errorf("of %d states %d arrived, the last of them was number %d; want few, and the newest", last, states, newest)
	}
	select {
	case err := <-done:
		t.Errorf("the connection has ended: %v", err)
	default:
	}
}

func TestBadFramesAreRefusedByName(t *testing.T) {
	header := func(kind Kind, files int, size uint32) []byte {
		b := binary.BigEndian.AppendUint16(nil, uint16(kind))
		b = binary.BigEndian.AppendUint16(b, uint16(files))
		return binary.BigEndian.AppendUint32(b, size)
	}
	for _, tc := range []struct {
		name  string
		frame []byte
		want  error
	}{
		{"unknown kind", header(999, 0, 0), ErrKind},
		{"zero kind", header(0, 0, 0), ErrKind},
		{"body over the bound", header(kindReady, 0, MaxBody+1), ErrTooLarge},
		{"descriptor missing", header(kindLink, 1, 2), ErrFiles},
		{"cut between its frames", append(header(kindMoreFiles, 0, 2), "{}"...), io.ErrUnexpectedEOF},
		{"cut in the header", header(kindReady, 0, 2)[:5], io.ErrUnexpectedEOF},
		{"cut in the body", append(header(kindReady, 0, 9), '{'), io.ErrUnexpectedEOF},
	} {
		t.Run(tc.name, func(t *testing.T) {
			fa, fb, err := Pair()
			if err != nil {
				t.Fatal(err)
			}
			b, err := New(fb)
			if err != nil {
				t.Fatal(err)
			}
			_, done := run(t, b)
			raw, err := net.FileConn(fa)
			fa.Close()
			if err != nil {
				t.Fatal(err)
			}
			raw.Write(tc.frame)
			raw.Close()
			if err := next(t, done); !errors.Is(err, tc.want) {
				t.Fatalf("Run returned %v, want %v", err, tc.want)
			}
		})
	}
}
