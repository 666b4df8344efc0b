package e2e

import (
	"errors"
	"net"
	"strings"
	"syscall"
	"testing"
	"time"
)

// While the active's machine stands still, an idle client is told to reconnect. Requests outlast the pause, and drain_time, too.
func TestAPauseEndsOnlyIdleConnections(t *testing.T) {
	s := newSite(t)
	s.conf = strings.Replace(briefly(pairConf("")), "[proxy]\n", "[proxy]\npause_time = '30s'\n", 1)
	active := s.pair()
	backup := other(active)
	s.untilLossless(backup)
	busy := s.wait(5, 15*time.Second)
	s.untilKnown(backup, 5)
	var idle []*conn
	for range 3 { // each takes a round of the list, in which the requests get older
		idle = append(idle, s.keepAlives(1)...)
		s.untilKnown(backup, 5+len(idle))
	}

	s.signalAll(active, syscall.SIGSTOP)
	s.must(s.hosts[active].Isolate())
	s.must(idle[0].Conn.(*net.TCPConn).SetKeepAlive(false))
	s.must(idle[0].SetDeadline(time.Now().Add(patience)))
	if _, err := idle[0].in.ReadByte(); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("reading from an idle connection: got %v, want a reset", err)
	}
	s.must(s.hosts[active].Unisolate())
	s.signalAll(active, syscall.SIGCONT)

	s.untilSays(backup, "status", "First: tandem handover") // waiting for the drain might take for ever
	busy.answered()
	s.untilSays(backup, "why", "The machine of "+active+", or its keeper, stood still for")
}
