package matrix

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/lab/fault"
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// serveEcho sends back what it gets, on a backend's layer4Port.
func (c *cluster) serveEcho(host string) {
	listener, err := c.Hosts[host].Listen("tcp", netip.AddrPortFrom(netip.IPv6Unspecified(), layer4Port))
	c.Must(err)
	c.T.Cleanup(func() { listener.Close() })
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			conn.(*net.TCPConn).SetKeepAlive(false)
			stop := context.AfterFunc(c.T.Context(), func() { conn.Close() })
			go func() {
				defer stop()
				defer conn.Close()
				io.Copy(struct{ io.Writer }{conn}, conn)
			}()
		}
	}()
}

// heldConnections to an echo stay open through faults.
type heldConnections struct {
	t       testing.TB
	conns   []net.Conn
	checks  []func() error // by connection
	talkers sync.WaitGroup
}

func (h *heldConnections) addSilent(conn net.Conn) {
	h.conns = append(h.conns, conn)
	h.checks = append(h.checks, func() error { return roundTrip(conn, 100) })
}

// keepBusy lets connection i send every 20 ms, until it breaks or is closed. Its check waits for three more echoes.
func (h *heldConnections) keepBusy(i int) {
	conn := h.conns[i]
	echoes := make(chan struct{})
	var broken error
	h.talkers.Go(func() {
		defer close(echoes)
		for tick := time.Tick(20 * time.Millisecond); ; <-tick {
			if broken = roundTrip(conn, 100); broken != nil {
				return
			}
			select {
			case echoes <- struct{}{}:
			default:
			}
		}
	})
	h.checks[i] = func() error {
		for range 3 {
			if _, open := <-echoes; !open {
				return fmt.Errorf("busy: %w", broken)
			}
		}
		return nil
	}
}

// roundTrip sends n bytes, and waits until they are back.
func roundTrip(conn net.Conn, n int) error {
	sent, got := bytes.Repeat([]byte{'x'}, n), make([]byte, n)
	conn.SetDeadline(time.Now().Add(testenv.Patience))
	if _, err := conn.Write(sent); err != nil {
		return err
	}
	_, err := io.ReadFull(conn, got)
	return err
}

// hold opens the connections that must outlive something of that cost: one from each client to each of their ports. Each
// first moves more than an unscaled TCP window. Every second one is busy, and the others are silent.
func (c *cluster) hold(through fault.Cost) *heldConnections {
	c.T.Helper()
	var ports []netip.AddrPort
	for _, vip := range c.vips {
		if through == fault.Free {
			ports = append(ports, netip.AddrPortFrom(vip, proxiedPort))
		}
	}
	if c.layer4 != "" && through <= fault.Proxied {
		ports = append(ports, netip.AddrPortFrom(c.vip, layer4Port))
	}
	h := &heldConnections{t: c.T}
	for _, to := range ports {
		for _, source := range c.sources {
			c.Until(fmt.Sprintf("%v is served at %v", source, to), func() (bool, string) {
				dialer := net.Dialer{LocalAddr: net.TCPAddrFromAddrPort(netip.AddrPortFrom(source, 0)), KeepAlive: -1, Timeout: rig.Unacknowledged}
				conn, err := c.Client.DialWith(c.T.Context(), dialer, "tcp", to)
				if err != nil {
					return false, err.Error()
				}
				for i := 0; i < 8 && err == nil; i++ {
					err = roundTrip(conn, 16<<10)
				}
				if err != nil {
					conn.Close()
					return false, err.Error()
				}
				h.addSilent(conn)
				return true, ""
			})
		}
	}
	if len(c.faults) == 0 {
		c.untilCopied(h.conns)
	}
	for i := 0; i < len(h.conns); i += 2 {
		h.keepBusy(i)
	}
	return h
}

// wantAlive ends the test unless all connections still work.
func (h *heldConnections) wantAlive(after string) {
	h.t.Helper()
	if err := h.check(); err != nil {
		h.t.Fatalf("after %s, %v", after, err)
	}
}

// check returns an error unless all connections still work.
func (h *heldConnections) check() error {
	var checking sync.WaitGroup
	lost := make([]error, len(h.checks))
	for i, check := range h.checks {
		checking.Go(func() { lost[i] = check() })
	}
	checking.Wait()
	lost = slices.DeleteFunc(lost, func(err error) bool { return err == nil })
	if len(lost) > 0 {
		return fmt.Errorf("%d of %d connections are lost:\n%w", len(lost), len(h.conns), errors.Join(lost...))
	}
	return nil
}

func (h *heldConnections) close() {
	for _, conn := range h.conns {
		conn.Close()
	}
	h.talkers.Wait()
}

// auditStatus makes new connections and reads the status, until end is called. That says whether the two disagreed.
func (c *cluster) auditStatus() (end func() error) {
	var running sync.WaitGroup
	audit := &c.audit
	ctx, stop := context.WithCancel(c.T.Context())
	request := func() {
		attempt, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		conn, err := c.Client.Dial(attempt, "tcp", netip.AddrPortFrom(c.vip, proxiedPort))
		if err == nil {
			context.AfterFunc(attempt, func() { conn.Close() })
			err = roundTrip(conn, 100)
		}
		audit.Request(err == nil)
	}
	addrs := []netip.Addr{c.vip}
	for _, lb := range c.balancers {
		addrs = append(addrs, rig.Place(lb).Addrs[0].Addr())
	}
	c.Must(c.eventually(func() error { return audit.Read(ctx, c.Client.Dial, addrs...) }))
	running.Go(func() { audit.Watch(ctx, c.Client.Dial, addrs...) })
	running.Go(func() {
		for tick := time.Tick(250 * time.Millisecond); ctx.Err() == nil; <-tick {
			running.Go(request)
		}
	})
	return func() error {
		stop()
		running.Wait()
		v := audit.Verdict()
		c.T.Logf("the status was read %d times while clients were served, and %d times while they failed", v.Serving, v.Failing)
		if len(v.Wrong) > 0 {
			return errors.New(v.Wrong[0])
		}
		return nil
	}
}
