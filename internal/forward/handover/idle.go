package handover

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/tandem-lb/tandem/internal/sys/cursor"
)

// Idle says that a connection holds no request, as long as Next is the next sequence number that its client would send.
type Idle struct {
	Flow
	Next uint32
}

// maxIdlePerCall bounds the reports that one call of sendIdle returns, so that they fit into the queue to a peer beside a
// full list.
const maxIdlePerCall = 2048

// setIdle notes that a connection is idle. One that no list has had yet is added, and the next list removes it if it has
// ended meanwhile.
func (l *differ) setIdle(c Idle) {
	l.add(c.Flow)
	if known, ok := l.known[c.Flow]; ok {
		known.idle, known.next = true, c.Next
		l.known[c.Flow] = known
		l.unsent[c.Flow] = true
	}
}

// setBusy notes that a connection is idle no more. The peer gets it as an added one, which replaces what it knew.
func (l *differ) setBusy(w Flow) {
	if known := l.known[w]; known.idle {
		l.known[w] = listed{round: known.round}
		l.added = append(l.added, w)
		delete(l.unsent, w)
	}
}

// takeAdded returns the changes that setIdle and setBusy have made to the list.
func (l *differ) takeAdded() Batch {
	b := Batch{Added: l.added}
	l.added = nil
	slices.SortFunc(b.Added, byServer)
	return b
}

// sendIdle returns reports that the peer lacks, and counts them as sent.
func (l *differ) sendIdle() (reports []Idle) {
	for w := range l.unsent {
		if len(reports) == maxIdlePerCall {
			break
		}
		reports = append(reports, Idle{w, l.known[w].next})
		delete(l.unsent, w)
	}
	return reports
}

// ApplyIdle takes in one message of [Collector.IdleReports], as Apply does. It ignores connections that the table lacks.
func (b *FlowTable) ApplyIdle(peer string, message []byte) error {
	reports, err := decodeIdle(message)
	if err != nil {
		return err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	flows := b.peers[peer]
	for _, c := range reports {
		if _, known := flows[c.Flow]; known {
			b.idleReports++
			flows[c.Flow] = idleMark{serial: b.idleReports, next: c.Next}
		}
	}
	return nil
}

// IdleReports returns how many reports ApplyIdle has taken in.
func (b *FlowTable) IdleReports() uint64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.idleReports
}

// idleMark is the last report on a peer's connection. Its zero value says that there is none.
type idleMark struct {
	serial uint64 // among all reports, from 1
	next   uint32
}

// Idle returns the connections that a peer has reported as idle. The most recently used ones come first, since their
// clients are the most likely to send again soon.
func (b *FlowTable) Idle(peer string) []Idle {
	b.mu.Lock()
	marks := maps.Clone(b.peers[peer])
	b.mu.Unlock()
	type marked struct {
		Flow
		idleMark
	}
	var all []marked
	for w, mark := range marks {
		if mark.serial != 0 {
			all = append(all, marked{w, mark})
		}
	}
	slices.SortFunc(all, func(a, b marked) int { return cmp.Compare(b.serial, a.serial) })
	idle := make([]Idle, len(all))
	for i, c := range all {
		idle[i] = Idle{c.Flow, c.next}
	}
	return idle
}

// Remove forgets connections of a peer whose clients have been reset.
func (b *FlowTable) Remove(peer string, flows []Flow) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, w := range flows {
		delete(b.peers[peer], w)
	}
}

// A message of idle connections has one record for each, with big-endian numbers:
//
//	1 byte   the length of an address: 4 or 16
//	4 or 16  the server's address, and 2 bytes its port
//	4 or 16  the client's address, and 2 bytes its port
//	4 bytes  the client's next sequence number
const maxIdleRecord = 1 + 2*(16+2) + 4

// encodeIdle returns messages of at most MaxBatch bytes.
func encodeIdle(reports []Idle) (messages [][]byte) {
	for part := range slices.Chunk(reports, MaxBatch/maxIdleRecord) {
		var out []byte
		for _, c := range part {
			out = append(out, byte(c.Server.Addr().BitLen()/8))
			out = binary.BigEndian.AppendUint32(appendAddrPort(appendAddrPort(out, c.Server), c.Client), c.Next)
		}
		messages = append(messages, out)
	}
	return messages
}

func decodeIdle(message []byte) (reports []Idle, err error) {
	if len(message) > MaxBatch {
		return nil, fmt.Errorf("%w: %d bytes", errBatch, len(message))
	}
	r := cursor.New(message, errBatch)
	end := func(length int) netip.AddrPort {
		addr, _ := netip.AddrFromSlice(r.Bytes(length)) // another length than 4 or 16 is not plausible
		return netip.AddrPortFrom(addr, r.Uint16())
	}
	for r.Len() > 0 {
		length := int(r.Byte())
		c := Idle{Flow{Server: end(length), Client: end(length)}, r.Uint32()}
		if r.Require(c.plausible(), errBatch); r.Err() != nil {
			return nil, r.Err()
		}
		reports = append(reports, c)
	}
	return reports, nil
}
