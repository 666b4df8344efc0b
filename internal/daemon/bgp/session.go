// Package bgp tells routers where a balancer's VIPs are: it announces routes (RFC 4271) and learns none.
//
// The balancer that holds a VIP announces it. So BGP follows the election and never decides anything. Each
// claim of a VIP has a higher epoch than the one before, and routers prefer the newest: by MED, or by
// LOCAL_PREF within one AS. So they use the new balancer as soon as it has announced itself, even while they
// still hold the route of a balancer that has crashed. A balancer that hands over marks its routes first (RFC
// 8326) and withdraws them at the end.
//
// [Run] is the process that speaks BGP, a child of the keeper without any rights. It connects to the routers
// and accepts no connections. [Speaker] keeps a session with each neighbour. message.go has the five kinds of
// message that this takes.
//
// GoBGP could do all this and much more. But its server adds 9 MB to the binary, and 9 MB to the memory of
// every process of that binary, whether it speaks BGP or not.
package bgp

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/sys/backoff"
	"github.com/tandem-lb/tandem/internal/sys/chans"
)

const (
	connectTime = 5 * time.Second // for a connection, and for each step of the handshake
	writeTime   = 5 * time.Second
	firstRetry  = time.Second
	lastRetry   = 10 * time.Second
)

// Speaker keeps a session with each neighbour.
type Speaker struct {
	cfg     settings.BGP
	log     *slog.Logger
	changed func() // called when a session has changed, from any goroutine

	notifying sync.Mutex // held while changed runs, so that an older report cannot overtake a newer one

	mu       sync.Mutex // protects what follows
	routes   []ipc.Route
	sessions []status.Neighbour
	wake     []chan struct{} // one for each neighbour, capacity 1: the routes have changed
}

// NewSpeaker returns a speaker that announces nothing yet. It calls changed when a session has changed.
func NewSpeaker(cfg settings.BGP, log *slog.Logger, changed func()) *Speaker {
	s := &Speaker{cfg: cfg, log: log, changed: changed}
	for _, n := range cfg.Neighbours {
		s.sessions = append(s.sessions, status.Neighbour{Addr: n.Addr.Addr(), AS: n.AS, Since: time.Now(), Error: "connecting"})
		s.wake = append(s.wake, make(chan struct{}, 1))
	}
	return s
}

// Set replaces the routes that are announced.
func (s *Speaker) Set(routes []ipc.Route) {
	s.mu.Lock()
	s.routes = slices.Clone(routes)
	s.mu.Unlock()
	for _, wake := range s.wake {
		chans.Wake(wake)
	}
}

// Sessions returns the state of all sessions.
func (s *Speaker) Sessions() []status.Neighbour {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.sessions)
}

// Run speaks BGP until ctx ends. Then it ends each session, and the neighbours forget the routes.
func (s *Speaker) Run(ctx context.Context) {
	var wg sync.WaitGroup
	for i := range s.cfg.Neighbours {
		wg.Go(func() { s.maintain(ctx, i) })
	}
	wg.Wait()
}

func (s *Speaker) updateSession(i int, change func(*status.Neighbour)) {
	s.notifying.Lock()
	defer s.notifying.Unlock()
	s.mu.Lock()
	change(&s.sessions[i])
	s.mu.Unlock()
	s.changed()
}

// maintain opens a session with neighbour i, and a new one each time the session has ended.
func (s *Speaker) maintain(ctx context.Context, i int) {
	log := s.log.With("neighbour", s.cfg.Neighbours[i].Addr.Addr())
	retry, last := backoff.Backoff{Min: firstRetry, Max: lastRetry}, ""
	for ctx.Err() == nil {
		established, err := s.runSession(ctx, i, log)
		if ctx.Err() != nil {
			return
		}
		if established {
			retry.Reset()
			last = ""
		}
		if err.Error() != last { // a repeated error is logged once
			last = err.Error()
			log.Warn("no BGP session", "err", err)
		}
		s.updateSession(i, func(state *status.Neighbour) {
			if state.Up {
				state.Since = time.Now()
			}
			state.Up, state.Error, state.Routes = false, err.Error(), 0
		})
		select {
		case <-time.After(retry.Next()):
		case <-ctx.Done():
		}
	}
}

// runSession runs one session, and returns why it ended.
func (s *Speaker) runSession(ctx context.Context, i int, log *slog.Logger) (established bool, err error) {
	n := s.cfg.Neighbours[i]
	dialer := net.Dialer{Timeout: connectTime, Control: func(_, _ string, c syscall.RawConn) error {
		var err error
		return errors.Join(c.Control(func(fd uintptr) { err = prepare(int(fd), n) }), err)
	}}
	conn, err := dialer.DialContext(ctx, "tcp", n.Addr.String())
	if err != nil {
		return false, explainDialError(err, n)
	}
	defer conn.Close()
	own := conn.LocalAddr().(*net.TCPAddr).AddrPort().Addr().Unmap()
	remote, err := s.handshake(conn, n, own)
	if err != nil {
		return false, err
	}
	p := path{next: own, as: s.cfg.AS, internal: n.AS == s.cfg.AS, fourByte: remote.fourByte}
	hold := min(s.cfg.HoldTime, time.Duration(remote.hold)*time.Second)
	log.Info("BGP session established", "as", n.AS, "hold_time", hold)
	s.updateSession(i, func(state *status.Neighbour) {
		state.Up, state.Since, state.Error, state.Sessions = true, time.Now(), "", state.Sessions+1
	})
	readErr := make(chan error, 1)
	go func() { readErr <- s.readLoop(conn, hold) }()
	err = s.writeLoop(ctx, i, conn, p, hold, readErr)
	conn.Close()
	return true, err
}

// explainDialError explains why there is no connection.
func explainDialError(err error, n settings.Neighbour) error {
	var refused syscall.Errno
	switch {
	case errors.As(err, &refused) && refused == syscall.ECONNREFUSED:
		return fmt.Errorf("it refuses the connection: no BGP listens there, or it has no neighbour of this address")
	case errors.Is(err, os.ErrDeadlineExceeded) || errors.Is(err, context.DeadlineExceeded) || errors.As(err, &refused) && refused == syscall.ETIMEDOUT:
		if n.Password != "" {
			return errors.New("it does not answer: check its address and the password; a router ignores packets with a wrong one")
		}
		return errors.New("it does not answer: check its address; does it want a password?")
	}
	return err
}

// handshake exchanges the first messages.
func (s *Speaker) handshake(conn net.Conn, n settings.Neighbour, own netip.Addr) (remote open, err error) {
	if err := conn.SetDeadline(time.Now().Add(connectTime)); err != nil {
		return remote, err
	}
	first := open{as: s.cfg.AS, hold: uint16(s.cfg.HoldTime / time.Second), id: routerID(own, s.cfg.Node)}
	if _, err := conn.Write(first.encode()); err != nil {
		return remote, err
	}
	for opened := false; ; {
		kind, body, err := readMessage(conn)
		switch {
		case err != nil:
			return remote, fmt.Errorf("it closed the connection during the handshake (%w): is this balancer configured as its neighbour?", err)
		case kind == kindNotification:
			return remote, explainNotification(body, s.cfg.AS)
		case kind == kindOpen && !opened:
			if remote, err = parseOpen(body); err != nil {
				return remote, err
			}
			if remote.as != n.AS {
				_, _ = conn.Write(badPeerAS.encode())
				return remote, fmt.Errorf("it is in AS %d, and the configuration says %d", remote.as, n.AS)
			}
			if !remote.fourByte && s.cfg.AS > 0xFFFF {
				return remote, fmt.Errorf("it does not support AS numbers of four bytes, such as %d", s.cfg.AS)
			}
			if own.Is4() && !remote.ipv4 || own.Is6() && !remote.ipv6 {
				_, _ = conn.Write(rejected.encode())
				family := map[bool]string{true: "IPv4", false: "IPv6"}[own.Is4()]
				return remote, fmt.Errorf("it does not accept %s routes: enable %[1]s unicast for this neighbour on the router", family)
			}
			opened = true
			if _, err := conn.Write(message(kindKeepalive, nil)); err != nil {
				return remote, err
			}
		case kind == kindKeepalive && opened:
			return remote, conn.SetDeadline(time.Time{})
		default:
			return remote, fmt.Errorf("it sent an unexpected message (type %d) during the handshake", kind)
		}
	}
}

// routerID returns this balancer's BGP identifier: its IPv4 address, or a number made from its name.
func routerID(own netip.Addr, node string) uint32 {
	if own.Is4() {
		a := own.As4()
		return uint32(a[0])<<24 | uint32(a[1])<<16 | uint32(a[2])<<8 | uint32(a[3])
	}
	h := fnv.New32a()
	h.Write([]byte(node))
	return cmp.Or(h.Sum32(), 1)
}

// readLoop reads the neighbour's messages until it ends the session, or is silent for hold. Its routes are
// ignored.
func (s *Speaker) readLoop(conn net.Conn, hold time.Duration) error {
	for {
		if hold > 0 {
			if err := conn.SetReadDeadline(time.Now().Add(hold)); err != nil {
				return err
			}
		}
		kind, body, err := readMessage(conn)
		switch {
		case errors.Is(err, os.ErrDeadlineExceeded):
			return fmt.Errorf("it was silent for the hold time of %v", hold)
		case err != nil:
			return fmt.Errorf("the connection ended: %w", err)
		case kind == kindNotification:
			return explainNotification(body, s.cfg.AS)
		}
	}
}

// writeLoop keeps the neighbour informed of the routes, until the session ends.
func (s *Speaker) writeLoop(ctx context.Context, i int, conn net.Conn, p path, hold time.Duration, readErr <-chan error) error {
	every := time.Hour
	if hold > 0 {
		every = hold / 3
	}
	alive := time.NewTicker(every)
	defer alive.Stop()
	write := func(b []byte) error {
		if err := conn.SetWriteDeadline(time.Now().Add(writeTime)); err != nil {
			return err
		}
		_, err := conn.Write(b)
		return err
	}
	sent := map[netip.Addr]ipc.Route{}
	for {
		s.mu.Lock()
		wanted := slices.Clone(s.routes)
		s.mu.Unlock()
		messages := diffRoutes(sent, wanted, p)
		for _, m := range messages {
			if err := write(m); err != nil {
				return err
			}
		}
		if len(messages) > 0 {
			s.updateSession(i, func(state *status.Neighbour) {
				state.Routes, state.Updates = len(sent), state.Updates+uint64(len(messages))
			})
		}
		select {
		case <-s.wake[i]:
		case <-alive.C:
			if err := write(message(kindKeepalive, nil)); err != nil {
				return err
			}
		case err := <-readErr:
			return err
		case <-ctx.Done():
			return errors.Join(ctx.Err(), write(shutdown.encode()))
		}
	}
}

// diffRoutes returns the messages that bring the neighbour from the known routes to the wanted ones, and
// updates known. It leaves out VIPs whose address family is not the session's, since they have no next hop
// there.
func diffRoutes(sent map[netip.Addr]ipc.Route, wanted []ipc.Route, p path) (messages [][]byte) {
	for _, r := range wanted {
		if r.VIP.Is4() == p.next.Is4() && sent[r.VIP] != r {
			sent[r.VIP] = r
			messages = append(messages, p.announce(r))
		}
	}
	for vip := range sent {
		if !slices.ContainsFunc(wanted, func(r ipc.Route) bool { return r.VIP == vip }) {
			delete(sent, vip)
			messages = append(messages, withdraw(vip))
		}
	}
	return messages
}
