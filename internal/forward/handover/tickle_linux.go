package handover

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"time"

	"github.com/tandem-lb/tandem/internal/sys/hostnet"
	"golang.org/x/sys/unix"
)

// TicklerConfig says where a Tickler sends, and how fast.
type TicklerConfig struct {
	Device string // the VIPs' interface, needed for clients with link-local addresses
	Rate   int    // connections per second after the first 256; 0: see DefaultTickleRate; at most 1,000,000

	// SYNOnly leaves out the bare ACK, unless this host refuses to send the SYN-ACK. This host's connection tracking takes
	// a bare ACK for a new connection, and its firewall may then drop a client that reconnects from the same port.
	SYNOnly bool
}

// Tickler makes the clients of a dead node check their connections.
type Tickler struct {
	synOnly bool
	rate    int
	index   int // of the device
	raw     *rawIP
}

// NewTickler opens raw sockets in the calling thread's network namespace. It needs
// CAP_NET_RAW.
func NewTickler(cfg TicklerConfig) (*Tickler, error) {
	if cfg.Rate == 0 {
		cfg.Rate = DefaultTickleRate
		if !cfg.SYNOnly { // each client gets three segments, not two
			cfg.Rate = DefaultTickleRate * 2 / 3
		}
	}
	if cfg.Rate < 1 || cfg.Rate > 1_000_000 {
		return nil, fmt.Errorf("handover: %d tickles in a second; 1 to 1,000,000 are allowed", cfg.Rate)
	}
	ifi, err := hostnet.LinkByName(cfg.Device)
	if err != nil {
		return nil, fmt.Errorf("handover: device %s: %w", cfg.Device, err)
	}
	raw, err := openRawIP()
	if err != nil {
		return nil, err
	}
	return &Tickler{synOnly: cfg.SYNOnly, rate: cfg.Rate, index: ifi.Index, raw: raw}, nil
}

// Fire sends one tickle for each connection, in the name of its VIP. Some node must have claimed the VIP,
// since its kernel must answer the clients' replies. Fire calls gate immediately before each tickle. If gate
// returns false, it stops with ErrGateShut. It returns when all tickles are sent, or ctx has ended. The first 256
// go out at once, the others at the configured rate. While the connections may still live on another node,
// a [Table] must forward the clients' replies to it.
func (t *Tickler) Fire(ctx context.Context, flows []Flow, gate func() bool) (done Tickled, err error) {
	began := time.Now()
	for i, w := range flows {
		if err := sleepUntil(ctx, began.Add(dueAfter(i, t.rate))); err != nil {
			return done, err
		}
		if !w.plausible() {
			done.Failed++
			continue
		}
		if !gate() {
			return done, fmt.Errorf("handover: tickle: %w", ErrGateShut)
		}
		if err := t.tickle(w); errors.Is(err, ErrClosed) {
			return done, err
		} else if err != nil {
			done.Failed++
			continue
		}
		done.Sent++
	}
	return done, nil
}

// tickle fails only if no segment could be sent. This host's own firewall may refuse the SYN-ACK as invalid.
func (t *Tickler) tickle(w Flow) error {
	send := func(flags byte) error {
		return t.raw.send(toClient(w, flags, rand.Uint32(), rand.Uint32()), w.Client.Addr(), t.index)
	}
	if t.synOnly && send(synACK) == nil {
		return nil
	}
	err := send(bareACK)
	if !t.synOnly && send(synACK) == nil {
		return nil
	}
	return err
}

func sleepUntil(ctx context.Context, due time.Time) error {
	wait := time.Until(due)
	if wait <= 0 {
		return ctx.Err()
	}
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(wait):
		return nil
	}
}

// Close closes the sockets, after which Fire fails. Do not call it while Fire runs.
func (t *Tickler) Close() error { return t.raw.close() }

// rawIP sends whole IP packets. Its sockets receive nothing, because of IPPROTO_RAW, so no queue fills.
type rawIP struct{ four, six int } // -1: there is none

func openRawIP() (*rawIP, error) {
	r := &rawIP{-1, -1}
	var err error
	if r.four, err = unix.Socket(unix.AF_INET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.IPPROTO_RAW); err != nil {
		return nil, fmt.Errorf("handover: raw socket (this needs CAP_NET_RAW): %w", err)
	}
	r.six, err = unix.Socket(unix.AF_INET6, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.IPPROTO_RAW)
	if errors.Is(err, unix.EAFNOSUPPORT) {
		r.six = -1 // a kernel without IPv6 has no IPv6 VIPs either
	} else if err != nil {
		r.close()
		return nil, fmt.Errorf("handover: raw IPv6 socket: %w", err)
	}
	return r, nil
}

// sendTries is how often send waits for a millisecond when the send queue is full.
const sendTries = 20

// send sends one packet. index is the interface of link-local addresses.
func (r *rawIP) send(packet []byte, to netip.Addr, index int) error {
	fd, sa := r.four, unix.Sockaddr(nil)
	if to.Is4() {
		sa = &unix.SockaddrInet4{Addr: to.As4()}
	} else {
		dest := &unix.SockaddrInet6{Addr: to.As16()}
		if to.IsLinkLocalUnicast() {
			dest.ZoneId = uint32(index)
		}
		fd, sa = r.six, dest
	}
	if fd < 0 {
		return fmt.Errorf("handover: raw socket: %w", ErrClosed)
	}
	for try := 0; ; try++ {
		err := unix.Sendto(fd, packet, unix.MSG_DONTWAIT, sa)
		full := errors.Is(err, unix.EAGAIN) || errors.Is(err, unix.ENOBUFS)
		if !full || try == sendTries {
			return err
		}
		time.Sleep(time.Millisecond)
	}
}

// close closes both sockets. A second call does nothing.
func (r *rawIP) close() error {
	var errs []error
	for _, fd := range []*int{&r.four, &r.six} {
		if *fd >= 0 {
			errs = append(errs, unix.Close(*fd))
			*fd = -1
		}
	}
	return errors.Join(errs...)
}
