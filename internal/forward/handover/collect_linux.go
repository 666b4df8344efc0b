package handover

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"syscall"
	"time"
	"unsafe"

	"github.com/tandem-lb/tandem/internal/sys/sockdiag"
	"golang.org/x/sys/unix"
)

// DefaultMaxCollected is the default limit of connections that a Collector reports.
const DefaultMaxCollected = 32 << 10

// CollectorConfig is what a Collector lists.
type CollectorConfig struct {
	VIPs []netip.Addr // 1 to 64
	Max  int          // the limit of connections that it reports; 0: 32,768. Each takes some 200 bytes.
}

// Collector tells a peer which connections clients have to this node's VIPs. Only one goroutine at a time may
// use it.
type Collector struct {
	vips   []netip.Addr
	diag   *sockdiag.Conn
	differ *differ

	snmp   *os.File   // the kernel's counters; nil: it has none
	text   [4096]byte // for reading them
	counts tcpCounts  // at the time of the last list
	listed time.Time  // when the connections were last listed
}

// tcpCounts change when a connection to this host begins or ends.
type tcpCounts struct{ accepted, established uint64 }

// maxListInterval is the longest time without a list while the counts stay the same. Equal counts are no proof,
// since as many connections may have ended as this host has opened.
const maxListInterval = 10 * time.Second

// NewCollector opens a socket in the calling thread's network namespace. It needs no rights.
func NewCollector(cfg CollectorConfig) (*Collector, error) {
	if cfg.Max == 0 {
		cfg.Max = DefaultMaxCollected
	}
	switch {
	case len(cfg.VIPs) == 0 || len(cfg.VIPs) > maxVIPs:
		return nil, fmt.Errorf("handover: collect for %d VIPs; 1 to %d are allowed", len(cfg.VIPs), maxVIPs)
	case cfg.Max < 1 || cfg.Max > 1<<20:
		return nil, fmt.Errorf("handover: collect %d connections; 1 to 2^20 are allowed", cfg.Max)
	}
	d, err := sockdiag.Open()
	if err != nil {
		return nil, explainDiag(err)
	}
	c := &Collector{vips: unmapped(cfg.VIPs), diag: d, differ: newDiffer(cfg.Max)}
	if c.snmp, err = os.Open("/proc/thread-self/net/snmp"); err != nil {
		c.snmp = nil // then every list is made
	}
	return c, nil
}

// Unchanged says that a list can wait, because no connection has begun or ended since the last one. This check
// costs the kernel a hundredth of a list.
func (c *Collector) Unchanged(now time.Time) bool {
	counts, ok := c.count()
	began := counts.accepted != c.counts.accepted
	if len(c.differ.known) == 0 { // a lasting one also raises the established count; the others do not matter
		began = false
	}
	same := ok && !began && counts.established == c.counts.established && !c.differ.needFull && now.Sub(c.listed) < maxListInterval
	if !same {
		c.counts, c.listed = counts, now // set before the list, so that a change during the list causes another one
	}
	return same
}

// count reads PassiveOpens and CurrEstab of the network namespace's TCP counters.
func (c *Collector) count() (n tcpCounts, ok bool) {
	const passiveOpens, currEstab = 5, 8 // their positions in the line
	if c.snmp == nil {
		return n, false
	}
	buf, size := c.text[:], uintptr(0)
	if raw, err := c.snmp.SyscallConn(); err == nil {
		raw.Control(func(fd uintptr) { // a raw call: this runs four times a second, and an ordinary call wakes the runtime's monitor
			var errno syscall.Errno
			if size, _, errno = unix.RawSyscall6(unix.SYS_PREAD64, fd, uintptr(unsafe.Pointer(&buf[0])), uintptr(len(buf)), 0, 0, 0); errno != 0 {
				size = 0
			}
		})
	}
	_, rest, _ := bytes.Cut(buf[:size], []byte("\nTcp: ")) // the first of the two lines has the names
	_, line, found := bytes.Cut(rest, []byte("\nTcp: "))
	fields := slices.AppendSeq(make([][]byte, 0, 2*currEstab), bytes.FieldsSeq(line[:max(0, bytes.IndexByte(line, '\n'))]))
	if !found || len(fields) <= currEstab {
		return n, false
	}
	var err, err2 error
	n.accepted, err = strconv.ParseUint(string(fields[passiveOpens]), 10, 64)
	n.established, err2 = strconv.ParseUint(string(fields[currEstab]), 10, 64)
	return n, err == nil && err2 == nil
}

// Collect lists the connections and returns what has changed since the last call. The first call returns
// everything. The result is encoded for FlowTable.Apply, in messages of at most MaxBatch bytes, to be sent in order;
// there are none if nothing has changed. A list takes the kernel some 2 ms, and about a microsecond for each
// connection. So call Collect no more often than every 250 ms, and ask Unchanged before. Most connections that
// are shorter than that are never reported.
func (c *Collector) Collect(ctx context.Context) ([][]byte, error) {
	if c.diag == nil {
		return nil, fmt.Errorf("handover: collect: %w", ErrClosed)
	}
	c.differ.begin()
	err := c.diag.Each(ctx, c.vips, waitingStates|sockdiag.ClosedHere, func(s sockdiag.Socket) error {
		if s.State&waitingStates != 0 || s.Undelivered() {
			c.differ.add(flowOf(s))
		}
		return nil
	})
	if err != nil {
		c.Reset() // half a list does not show which connections are gone
		return nil, explainDiag(err)
	}
	return c.differ.end(time.Now()).encode(), nil
}

// SetIdle notes a proxy's report that a connection is idle. Then send Added and IdleReports, in this order.
func (c *Collector) SetIdle(idle Idle) { c.differ.setIdle(idle) }

// SetBusy withdraws such a report.
func (c *Collector) SetBusy(flow Flow) { c.differ.setBusy(flow) }

// Added returns what SetIdle and SetBusy have changed in the list, encoded as by Collect.
func (c *Collector) Added() [][]byte { return c.differ.takeAdded().encode() }

// IdleReports returns reports that the peer lacks, encoded for FlowTable.ApplyIdle. After a full list, it takes several
// calls to return them all.
func (c *Collector) IdleReports() [][]byte { return encodeIdle(c.differ.sendIdle()) }

// Reset makes a coming Collect return everything. Call it after a new peer came, or after messages were dropped
// because the peer did not take them. There are at least 5 s between two full lists.
func (c *Collector) Reset() { c.differ.needFull = true }

// ResetNow is Reset for a peer that has just begun to listen. It does not wait until the next full list is
// allowed.
func (c *Collector) ResetNow() {
	c.Reset()
	c.differ.full = time.Time{}
}

// Known returns how many connections the peer was told of, and how many of the last list were left out for lack
// of room.
func (c *Collector) Known() (told, leftOut int) { return len(c.differ.known), c.differ.leftOut }

// Close closes the socket. A second call does nothing.
func (c *Collector) Close() error {
	if c.diag == nil {
		return nil
	}
	err := c.diag.Close()
	c.diag = nil
	if c.snmp != nil {
		err = errors.Join(err, c.snmp.Close())
	}
	return err
}
