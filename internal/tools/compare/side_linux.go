package compare

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/tools/importer/haproxy"
)

// side is one of the two programs with its servers.
type side struct {
	name        string
	host        *lab.Host
	process     *lab.Process
	output      tailBuffer
	mock        *mock
	authorities *authorities
	asked       atomic.Int64
}

// tailBuffer keeps the end of a program's output.
type tailBuffer struct {
	mu   sync.Mutex
	text []byte
}

func (l *tailBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.text = append(l.text, p...)
	if extra := len(l.text) - 4096; extra > 0 {
		l.text = l.text[extra:]
	}
	return len(p), nil
}

func (l *tailBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.TrimSpace(string(l.text))
}

// start starts the program in a host of its own.
func (s *side) start(l *lab.Lab, addr netip.Prefix, plan *haproxy.TestPlan, socket func(int) string, c lab.Command) (err error) {
	if s.host, err = l.Host(strings.ToLower(s.name), addr); err != nil {
		return err
	}
	if err := s.host.OwnEveryAddress(); err != nil {
		return err
	}
	if s.mock, err = newMock(s.host, plan, s.authorities, socket); err != nil {
		return err
	}
	c.Stdout, c.Stderr = &s.output, &s.output
	s.process, err = s.host.Start(c)
	return err
}

func (s *side) close() {
	if s.mock != nil {
		s.mock.close()
	}
}

// startTime is how long a program may take to start.
const startTime = time.Minute

// waitFor waits until the program has made a socket, which it does when it has bound its addresses.
func (s *side) waitFor(ctx context.Context, socket string) error {
	for began := time.Now(); time.Since(began) < startTime; {
		select {
		case <-s.process.Done():
			return fmt.Errorf("%s does not start:\n%s", s.name, &s.output)
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(50 * time.Millisecond):
		}
		if _, err := os.Stat(socket); err == nil {
			return nil
		}
	}
	return fmt.Errorf("%s does not listen:\n%s", s.name, &s.output)
}

// listening returns the addresses at which the program listens for TCP.
func (s *side) listening() (all []netip.AddrPort) {
	for _, file := range []string{"tcp", "tcp6"} {
		var table []byte
		_ = s.host.Do(func() (err error) { // a kernel without IPv6 has no such file
			table, err = os.ReadFile("/proc/thread-self/net/" + file)
			return err
		})
		for line := range strings.Lines(string(table)) {
			const listen = "0A"
			if w := strings.Fields(line); len(w) > 3 && w[3] == listen {
				if at := kernelAddress(w[1]); s.mock.plan.Servers[at] == nil {
					all = append(all, at)
				}
			}
		}
	}
	slices.SortFunc(all, netip.AddrPort.Compare)
	return slices.Compact(all)
}

// kernelAddress parses an address of /proc/net/tcp, which consists of words in the host's byte order.
func kernelAddress(s string) netip.AddrPort {
	host, port, _ := strings.Cut(s, ":")
	b, _ := hex.DecodeString(host)
	for i := 0; i+4 <= len(b); i += 4 {
		binary.NativeEndian.PutUint32(b[i:], binary.BigEndian.Uint32(b[i:]))
	}
	addr, _ := netip.AddrFromSlice(b)
	n, _ := strconv.ParseUint(port, 16, 16)
	return netip.AddrPortFrom(addr.Unmap(), uint16(n))
}

// covers reports whether a socket that listens at l may get the connections to an address.
func covers(l, to netip.AddrPort) bool {
	return l == to || l.Port() == to.Port() && l.Addr().IsUnspecified() && (l.Addr().Is6() || to.Addr().Is4())
}
