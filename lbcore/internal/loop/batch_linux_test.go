package loop

import (
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"golang.org/x/sys/unix"
)

// batching makes the loops of a test use batches in every round.
func batching(t *testing.T) {
	t.Helper()
	needRing(t, batch).close()
	was := FewEvents
	FewEvents = 0
	t.Cleanup(func() { FewEvents = was })
}

// echo sends back what it gets, in a random order of reads, writes and waits.
type echo struct {
	loop  *Loop
	fd    int
	token Token
	rnd   *rand.Rand
	pipe  *Pipe
	held  []byte
	ended bool // the peer's stream
	shut  bool // ours
}

func (e *echo) Ready(ev Events) {
	if ev&Broken != 0 && ev&Readable == 0 {
		e.loop.Close(e.token)
		return
	}
	for range 1 + e.rnd.IntN(4) {
		switch chance := e.rnd.IntN(8); {
		case chance == 0: // another time
		case chance == 1 && len(e.held) == 0 && !e.loop.Holds(e.fd) && !e.ended:
			n, errno := e.pipe.Fill(e.fd, int64(1+e.rnd.IntN(10000)))
			e.ended = n == 0 && errno == 0
			for e.pipe.Held() > 0 { // the peer reads
				e.loop.Drain(e.pipe, e.fd)
			}
		case chance < 5 && !e.ended && len(e.held) < 100000:
			buf := make([]byte, 1+e.rnd.IntN(3*pieceSize))
			n, errno := e.loop.Receive(e.fd, buf)
			if errno != 0 && errno != unix.EAGAIN {
				panic(errno)
			}
			e.held = append(e.held, buf[:n]...)
			e.ended = n == 0 && errno == 0
		case len(e.held) > 0:
			n, errno := e.loop.Write(e.fd, e.held[:1+e.rnd.IntN(min(len(e.held), 2*pieceSize))])
			if errno != 0 && errno != unix.EAGAIN {
				panic(errno)
			}
			e.held = e.held[n:]
		}
	}
	if !e.ended || len(e.held) > 0 {
		e.loop.Again(e.token)
		return
	}
	if !e.shut && e.rnd.IntN(2) == 0 {
		e.loop.CloseWrite(e.fd)
	}
	e.loop.Close(e.token)
}

// Whatever handlers do in whatever order, and however slowly the other side reads, no byte is lost, doubled or
// moved.
func TestABatchKeepsAllBytesInOrder(t *testing.T) {
	batching(t)
	l, do, _ := running(t, nil)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	seed := uint64(time.Now().UnixNano())
	t.Logf("seed %d", seed)
	var all sync.WaitGroup
	for i := range 200 {
		if i%20 == 0 {
			all.Wait() // so that numbers of descriptors are used again
		}
		c, err := net.Dial("tcp", listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		accepted, err := listener.Accept()
		if err != nil {
			t.Fatal(err)
		}
		fd := dup(t, accepted)
		rnd := rand.New(rand.NewPCG(seed, uint64(i)))
		do(func() {
			SetInt(fd, unix.SOL_SOCKET, unix.SO_SNDBUF, 1+rnd.IntN(50000))
			pipe, errno := NewPipe()
			if errno != 0 {
				t.Error(errno)
			}
			e := &echo{loop: l, fd: fd, rnd: rnd, pipe: pipe}
			if e.token, err = l.Register(fd, e, Edge); err != nil {
				t.Error(err)
			}
		})
		all.Go(func() {
			defer c.Close()
			if err := converse(c, rand.New(rand.NewPCG(seed, uint64(i)<<32))); err != nil {
				t.Errorf("connection %d of seed %d: %v", i, seed, err)
			}
		})
	}
	all.Wait()
}

// converse sends noise in pieces, and wants it back.
func converse(c net.Conn, rnd *rand.Rand) error {
	sent := make([]byte, rnd.IntN(300000))
	for i := range sent {
		sent[i] = byte(rnd.Uint32())
	}
	pieces := rnd.IntN(8000) + 1
	go func() {
		for rest := sent; len(rest) > 0; {
			n := min(len(rest), pieces)
			if _, err := c.Write(rest[:n]); err != nil {
				return // what comes back tells
			}
			rest = rest[n:]
		}
		_ = c.(*net.TCPConn).CloseWrite()
	}()
	_ = c.SetReadDeadline(time.Now().Add(time.Minute))
	got, err := io.ReadAll(c)
	if err != nil {
		return err
	}
	if !bytes.Equal(got, sent) {
		at := 0
		for at < min(len(got), len(sent)) && got[at] == sent[at] {
			at++
		}
		return fmt.Errorf("%d bytes came back of %d; they differ from byte %d on", len(got), len(sent), at)
	}
	return nil
}

// dup takes the descriptor out of a connection, which it closes.
func dup(t *testing.T, c net.Conn) int {
	t.Helper()
	defer c.Close()
	raw, err := c.(*net.TCPConn).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	var fd int
	var failed error
	if err := raw.Control(func(old uintptr) { fd, failed = unix.FcntlInt(old, unix.F_DUPFD_CLOEXEC, 0) }); err != nil || failed != nil {
		t.Fatal(err, failed)
	}
	return fd
}

// The last bytes of a connection are written, and it is closed, while the client reads nothing.
func TestWhatAFullSocketDidNotTakeIsSentAfterItWasClosed(t *testing.T) {
	batching(t)
	for _, how := range []string{"closed", "shut"} {
		t.Run(how, func(t *testing.T) {
			l, do, _ := running(t, nil)
			a, b := pair(t)
			defer Close(b)
			written := 0
			do(func() {
				token, err := l.Register(a, handler(func(Events) {}), Edge)
				if err != nil {
					t.Error(err)
					return
				}
				l.batches.on = true // as in a round with events
				for {
					n, errno := l.Write(a, bytes.Repeat([]byte{'x'}, 1000))
					if written += n; errno == unix.EAGAIN {
						break
					}
				}
				if l.batches.socket(a).leftover == nil {
					t.Error("the socket took everything: this shows nothing")
				}
				if how == "shut" {
					l.CloseWrite(a)
				} else {
					l.Close(token)
				}
			})
			read := 0
			buf := make([]byte, 10000)
			testenv.Until(t, "the end of the stream", func() bool {
				for {
					n, errno := Receive(b, buf)
					if read += n; errno != 0 || n == 0 {
						return errno == 0
					}
				}
			})
			if read != written {
				t.Errorf("%d bytes came of %d", read, written)
			}
		})
	}
}

func TestAResetThatAWriteHasMetIsNoOrderlyEnd(t *testing.T) {
	for _, batched := range []bool{false, true} {
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer ln.Close()
		ours, err := net.Dial("tcp", ln.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		fd := dup(t, ours)
		defer Close(fd)
		peer, err := ln.Accept()
		if err != nil {
			t.Fatal(err)
		}
		_ = peer.(*net.TCPConn).SetLinger(0)
		peer.Close()
		testenv.Until(t, "the reset has come", func() bool {
			n, _ := unix.Poll([]unix.PollFd{{Fd: int32(fd)}}, 0)
			return n > 0
		})

		batching(t)
		l, do, _ := running(t, nil)
		do(func() {
			l.batches.on, l.batches.socket(fd).registered = batched, true
			l.Write(fd, []byte("x"))
			l.Push(fd)
			if _, errno := l.Receive(fd, make([]byte, 1)); errno != unix.ECONNRESET {
				t.Errorf("batched: %v; the read finds %d, want a reset", batched, errno)
			}
		})
	}
}

// An error that is found while reading ahead comes after the bytes before it.
func TestAnErrorBehindBytesIsToldAfterThem(t *testing.T) {
	for _, size := range []int{1, pieceSize, pieceSize + 1} {
		s := &Loop{}
		s.batches.socket(5).leftover = &leftover{in: prefetched{data: make([]byte, size), errno: unix.ECONNRESET}}
		var got []syscall.Errno
		total := 0
		for range 3 {
			n, errno := s.Receive(5, make([]byte, pieceSize))
			total += n
			if got = append(got, errno); errno != 0 {
				break
			}
		}
		if total != size || got[len(got)-1] != unix.ECONNRESET {
			t.Errorf("%d of %d bytes, then %v", total, size, got)
		}
	}
}

// A handler that got less than it asked for waits for the next event. So there must be nothing left.
func TestAShortReadMeansThatTheSocketIsEmpty(t *testing.T) {
	batching(t)
	l, do, _ := running(t, nil)
	a, b := pair(t)
	defer Close(b)
	read := make(chan int, 100)
	do(func() {
		if _, err := l.Register(a, handler(func(ev Events) {
			buf := make([]byte, 10*pieceSize)
			for n := len(buf); n == len(buf); {
				if n, _ = l.Receive(a, buf); n > 0 {
					read <- n
				}
			}
		}), Edge); err != nil {
			t.Error(err)
		}
	})
	for _, size := range []int{10, pieceSize, 20, 2*pieceSize + 1, 30} {
		if n, errno := Write(b, make([]byte, size)); n != size {
			t.Fatal(n, errno)
		}
		for size > 0 {
			select {
			case n := <-read:
				size -= n
			case <-time.After(testenv.Patience):
				t.Fatalf("%d bytes stayed in the socket", size)
			}
		}
	}
}
