package handover

import (
	"context"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/mdlayher/packet"
	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/forward/segment"
)

const (
	// repeatPause is the time between two rounds of tickles. Linux answers one for each connection in 500 ms.
	repeatPause = 550 * time.Millisecond
	// maxSilentRounds is after how many rounds in a row without any answer the remaining clients are given up.
	maxSilentRounds = 4
	// maxRounds bounds the rounds for a host that limits its challenge ACKs, as older kernels do to 1,000 a second.
	maxRounds = 30

	headersLength = 80      // bytes of a packet that are read
	answersBuffer = 8 << 20 // bytes, for some ten thousand packets
)

// Answers notes which clients know that their connection is lost: this host has sent them a reset, or they connect again
// from the same port. These must get no further tickle. A SYN-ACK that meets a new handshake can make a router's
// connection tracking expect the wrong sequence numbers.
type Answers struct {
	conn    *packet.Conn
	reading sync.WaitGroup

	mu       sync.Mutex
	missing  map[Flow]bool
	answered []Flow
}

// WatchAnswers watches all interfaces of the calling thread's network namespace until Close. It needs CAP_NET_RAW.
func WatchAnswers(lost []Flow) (*Answers, error) {
	filter, err := bpf.Assemble(synOrReset)
	if err != nil {
		return nil, err
	}
	conn, err := packet.Listen(new(net.Interface), packet.Datagram, unix.ETH_P_ALL, &packet.Config{Filter: filter})
	if err != nil {
		return nil, fmt.Errorf("handover: watch for answers: %w", err)
	}
	if raw, err := conn.SyscallConn(); err == nil {
		raw.Control(func(fd uintptr) { // if both fail, some clients get a needless tickle
			_ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_RCVBUF, answersBuffer)
			_ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, answersBuffer)
		})
	}
	a := &Answers{conn: conn, missing: make(map[Flow]bool, len(lost))}
	for _, f := range lost {
		a.missing[f] = true
	}
	a.reading.Go(a.read)
	return a, nil
}

// synOrReset selects the TCP segments with SYN or RST, and without ACK. A reset that answers an ACK has none.
var synOrReset = []bpf.Instruction{
	bpf.LoadConstant{Dst: bpf.RegX, Val: segment.Header6},
	bpf.LoadExtension{Num: bpf.ExtProto},
	bpf.JumpIf{Cond: bpf.JumpEqual, Val: unix.ETH_P_IPV6, SkipFalse: 2},
	bpf.LoadAbsolute{Off: 6, Size: 1}, // IPv6's next header
	bpf.Jump{Skip: 2},
	bpf.LoadMemShift{Off: 0},          // the length of IPv4's header
	bpf.LoadAbsolute{Off: 9, Size: 1}, // its protocol
	bpf.JumpIf{Cond: bpf.JumpEqual, Val: unix.IPPROTO_TCP, SkipFalse: 4},
	bpf.LoadIndirect{Off: 13, Size: 1}, // the flags
	bpf.JumpIf{Cond: bpf.JumpBitsSet, Val: segment.ACK, SkipTrue: 2},
	bpf.JumpIf{Cond: bpf.JumpBitsSet, Val: segment.SYN | segment.RST, SkipFalse: 1},
	bpf.RetConstant{Val: headersLength},
	bpf.RetConstant{},
}

func (a *Answers) read() {
	buf := make([]byte, headersLength)
	for {
		n, _, err := a.conn.ReadFrom(buf)
		if err != nil {
			return
		}
		from, to, flags, _ := segment.Parse(buf[:n])
		flow := Flow{Client: from, Server: to}
		if flags&segment.RST != 0 { // a reset from the client's side proves nothing, since its router may have sent it
			flow = Flow{Client: to, Server: from}
		}
		a.mu.Lock()
		if a.missing[flow] {
			delete(a.missing, flow)
			a.answered = append(a.answered, flow)
		}
		a.mu.Unlock()
	}
}

// Missing returns the connections whose clients have not answered.
func (a *Answers) Missing() []Flow {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Collect(maps.Keys(a.missing))
}

// Answered returns the other connections.
func (a *Answers) Answered() []Flow {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Clone(a.answered)
}

// Repeat follows a first round of tickles. It calls tickle with the missing connections, round after round, until none is
// left, the answers have stopped, ctx ends, or tickle returns false.
func (a *Answers) Repeat(ctx context.Context, tickle func([]Flow) bool) {
	missing, silentRounds := a.Missing(), 0
	for round := 1; round < maxRounds && len(missing) > 0; round++ {
		if sleepUntil(ctx, time.Now().Add(repeatPause)) != nil {
			return
		}
		before := len(missing)
		missing = a.Missing()
		silentRounds++
		if len(missing) < before {
			silentRounds = 0
		}
		if silentRounds == maxSilentRounds || !tickle(missing) {
			return
		}
	}
}

// Close ends the watch.
func (a *Answers) Close() error {
	defer a.reading.Wait()
	return a.conn.Close()
}
