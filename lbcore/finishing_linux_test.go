package lbcore_test

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
)

// echoAt returns a listener whose connections echo, also after it is closed.
func echoAt(t *testing.T, addr string) net.Listener {
	t.Helper()
	ln, err := net.Listen("tcp", addr)
	must(t, err)
	t.Cleanup(func() { ln.Close() })
	go func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			go func() {
				defer c.Close()
				_, _ = io.Copy(c, c)
			}()
		}
	}()
	return ln
}

// writerScene is a pool of a first server and a backup, with a session at the first server.
type writerScene struct {
	t              *testing.T
	l              *testbed
	backends       []lbcore.BackendConfig
	port, sidePort net.Listener // the first server's port for clients, and another port of it
	ask            func() error // on the session
}

func newWriterScene(t *testing.T, keepPresent, checksSidePort bool) *writerScene {
	listen := func() net.Listener { return echoAt(t, fmt.Sprint("127.0.0.1:", testenv.FreePort(t))) }
	s := &writerScene{t: t, port: listen(), sidePort: listen()}
	s.backends = []lbcore.BackendConfig{backendAt("first", s.port.Addr()), backendAt("backup", listen().Addr())}
	s.backends[1].Backup = true
	if checksSidePort {
		s.backends[0].CheckPort = uint16(s.sidePort.Addr().(*net.TCPAddr).Port)
	}
	s.l = newTestbed(t, nil, tcpMode, func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
		p.Failback, p.KeepPresent = lbcore.FailbackAll, keepPresent
	})
	must(t, s.l.Pool("web").Set(s.backends))
	testenv.Until(t, "the first server is up", func() bool { return s.l.Snapshot().Pools[0].Backends[0].State == lbcore.StateUp })
	s.untilPresent("first")
	s.ask = s.openSession()
	return s
}

func (s *writerScene) openSession() (ask func() error) {
	c := s.l.dial()
	ask = func() error {
		if _, err := c.Write([]byte("x")); err != nil {
			return err
		}
		_, err := c.r.ReadByte()
		return err
	}
	must(s.t, ask())
	return ask
}

// untilPresent waits until a backend is selected, and then for two more checks of the backup.
func (s *writerScene) untilPresent(id string) {
	s.t.Helper()
	pool := func() lbcore.PoolSnapshot { return s.l.Snapshot().Pools[0] }
	testenv.Until(s.t, id+" is selected", func() (bool, string) { return pool().Present == id, pool().Present })
	before := pool().Backends[1].Checks
	testenv.Until(s.t, "two checks have ended", func() (bool, string) { return pool().Backends[1].Checks >= before+2, "fewer" })
}

func (s *writerScene) untilEnded(ask func() error) {
	s.t.Helper()
	testenv.Until(s.t, "the session has ended", func() (bool, string) {
		err := ask()
		return err != nil && !errors.Is(err, os.ErrDeadlineExceeded), fmt.Sprint(err)
	})
}

func TestWhichReplacedServerFinishesItsSessions(t *testing.T) {
	for name, tc := range map[string]struct{ keepPresent, checksSidePort, closesPort, finishes bool }{
		"it closes its port":                    {true, false, true, true},
		"it closes the check's port too":        {true, true, true, true},
		"it closes only the check's port":       {true, true, false, false},
		"the pool does not keep the connection": {false, false, true, false},
	} {
		t.Run(name, func(t *testing.T) {
			s := newWriterScene(t, tc.keepPresent, tc.checksSidePort)
			if tc.closesPort {
				s.port.Close()
			}
			s.sidePort.Close()
			if s.untilPresent("backup"); tc.finishes {
				must(t, s.ask())
			} else {
				s.untilEnded(s.ask)
			}
		})
	}
}

func TestAFinishingServerThatReturnsIsTheOnlyWriter(t *testing.T) {
	s := newWriterScene(t, true, false)
	s.port.Close()
	s.untilPresent("backup")
	askBackup := s.openSession()
	echoAt(t, s.port.Addr().String())
	s.untilPresent("first")
	s.untilEnded(askBackup)
	must(t, s.ask())

	s.backends[0].Drain = true // its port is open, so it is no longer finishing
	must(t, s.l.Pool("web").Set(s.backends))
	s.untilEnded(s.ask)
}

func TestAFinishingServerLosesItsSessionsWhenItFailsInAnotherWay(t *testing.T) {
	s := newWriterScene(t, true, false)
	s.port.Close()
	s.untilPresent("backup")
	must(t, s.ask())
	s.backends[0].Unreachable = true
	must(t, s.l.Pool("web").Set(s.backends))
	s.untilEnded(s.ask)
}

func TestAServerThatHasReturnedAndServesIsNotFinishing(t *testing.T) {
	port := echoAt(t, fmt.Sprint("127.0.0.1:", testenv.FreePort(t)))
	port.Close()
	l := newTestbed(t, nil, tcpMode, func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
		p.Failback, p.KeepPresent = lbcore.FailbackAll, true
		p.Check = lbcore.CheckConfig{Interval: time.Hour, DownInterval: 50 * time.Millisecond, FastInterval: 50 * time.Millisecond}
	})
	must(t, l.Pool("web").Set(one(backendAt("first", port.Addr()))))
	testenv.Until(t, "a check has failed", func() bool { return l.poolState().Backends[0].BadChecks > 0 })
	echoAt(t, port.Addr().String())
	if l.waitUp(1); l.poolState().Backends[0].Finishing {
		t.Error("it would keep its new sessions beside another writer")
	}
}

// With mode = "nat", a database's firewall may admit only the VIP.
func TestAPortThatAlwaysRefusesTheProbeIsNotClosed(t *testing.T) {
	refusing, _ := stoppable(t, "first")
	refusing.Addr = netip.AddrPortFrom(netip.MustParseAddr("127.0.0.2"), refusing.Addr.Port())
	var checker switchable
	l := newTestbed(t, one(refusing), tcpMode, func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
		p.Failback, p.KeepPresent, p.Check.Checker = lbcore.FailbackAll, true, &checker
	})
	checker.down.Store(&refusing.Addr)
	if l.waitUp(0); l.poolState().Backends[0].Finishing {
		t.Error("it would keep its sessions beside another writer")
	}
}
