package kit

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
)

// The ports of a pair that is a gateway. It translates the source of what goes out to EchoPort, and forwards
// ForwardedPort of the VIP to EchoPort of a host inside.
const (
	EchoPort      = 7
	ForwardedPort = 2222
)

// GatewayRules returns the nftables rules of such a pair. Its firewall forwards only those two kinds of connection, and
// drops what connection tracking finds invalid.
func GatewayRules(vip, inside netip.Addr) string {
	family := "ip"
	if vip.Is6() {
		family = "ip6"
	}
	return fmt.Sprintf(`table %[1]s gateway {
	chain out {
		type nat hook postrouting priority 100
		%[1]s saddr %[3]v tcp dport %[4]d snat to %[2]v
	}
	chain in {
		type nat hook prerouting priority -100
		%[1]s daddr %[2]v tcp dport %[5]d dnat to %[6]v
	}
	chain forward {
		type filter hook forward priority 0; policy drop
		ct state established,related accept
		ct state invalid drop
		ct status dnat accept
		%[1]s saddr %[3]v tcp dport %[4]d accept
	}
}
`, family, vip, inside, EchoPort, ForwardedPort, netip.AddrPortFrom(inside, EchoPort))
}

// ServeEcho returns all that arrives at EchoPort of a host, until the result is closed.
func ServeEcho(host *lab.Host) (io.Closer, error) {
	l, err := host.Listen("tcp", netip.AddrPortFrom(netip.IPv6Unspecified(), EchoPort))
	if err != nil {
		return nil, err
	}
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer conn.Close()
				_, _ = io.Copy(conn, conn) // the client counts the failures
			}()
		}
	}()
	return l, nil
}

// A Crosser is a client whose packets cross a gateway, and meet no proxy. It opens a new connection again and again, and
// keeps two sessions: a busy one, and one that is silent until the client stops.
type Crosser struct {
	From *lab.Host
	To   netip.AddrPort // of an echo server

	running sync.WaitGroup

	mu       sync.Mutex
	passage  Passage
	servedAt time.Time // when a new connection was last served
}

const (
	crossingPause = 50 * time.Millisecond
	// A new connection is given up before TCP would repeat its SYN, since the next ones are under way by then.
	connectPatience = 900 * time.Millisecond
	sessionPatience = 15 * time.Second
)

// Start opens the sessions, and lets the client work until ctx ends.
func (c *Crosser) Start(ctx context.Context) error {
	for _, pause := range []time.Duration{crossingPause, time.Hour} {
		conn, err := c.open(ctx, sessionPatience)
		if err != nil {
			return fmt.Errorf("no session from %s to %v: %w", c.From.Name(), c.To, err)
		}
		c.running.Go(func() { c.hold(ctx, conn, pause) })
	}
	c.servedAt = time.Now()
	c.running.Go(func() {
		for sleep(ctx, crossingPause) == nil {
			c.running.Go(func() { c.connect(ctx) })
		}
		c.endGap()
	})
	return nil
}

// ServedAt returns when a new connection was last served.
func (c *Crosser) ServedAt() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.servedAt
}

// Wait returns what the client has suffered. The context of Start must have ended.
func (c *Crosser) Wait() Passage {
	c.running.Wait()
	return c.passage
}

// open returns a connection that has had its first echo.
func (c *Crosser) open(ctx context.Context, patience time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	conn, err := c.From.DialWith(ctx, net.Dialer{KeepAlive: -1}, "tcp", c.To)
	if err != nil {
		return nil, err
	}
	if err := echo(conn, patience); err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return conn, nil
}

func echo(conn net.Conn, patience time.Duration) error {
	conn.SetDeadline(time.Now().Add(patience))
	message := []byte{'x'}
	if _, err := conn.Write(message); err != nil {
		return err
	}
	_, err := conn.Read(message)
	return err
}

func (c *Crosser) connect(ctx context.Context) {
	if conn, err := c.open(ctx, connectPatience); err == nil {
		conn.Close()
		c.endGap()
	}
}

func (c *Crosser) endGap() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.passage.Gap = max(c.passage.Gap, time.Since(c.servedAt))
	c.servedAt = time.Now()
}

// hold uses a session after each pause, and once more when ctx has ended.
func (c *Crosser) hold(ctx context.Context, conn net.Conn, pause time.Duration) {
	defer conn.Close()
	for more := true; more; {
		more = sleep(ctx, pause) == nil
		began := time.Now()
		err := echo(conn, sessionPatience)
		c.mu.Lock()
		if err == nil {
			c.passage.Stall = max(c.passage.Stall, time.Since(began))
		} else {
			c.passage.Cut++
			more = false
		}
		c.mu.Unlock()
	}
}
