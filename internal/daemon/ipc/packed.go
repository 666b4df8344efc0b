package ipc

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

// PackedState is a [ProxyState] whose pools are sent in binary, since their JSON would be most of the work of a balancer
// with thousands of backends. It arrives as a ProxyState, in which neighbours may share a map.
//
// The form may change with each build, so it is only for a control process of the same build: see [Link].
type PackedState struct {
	ProxyState // without Pools

	packed          coder
	pools, backends int
	pool            status.Pool // the last one added
	backend         status.Backend
}

func (*PackedState) kind() Kind { return kindPackedState }

// Grow makes room for pools and backends of this size, such as the Size of the report before.
func (s *PackedState) Grow(size int) { s.packed.data = slices.Grow(s.packed.data, size) }

// Size returns the bytes that the pools and backends take.
func (s *PackedState) Size() int { return len(s.packed.data) }

// AddPool packs a pool without its backends, which the following calls of AddBackend add. Packed, they take about a
// fifth of their size, so a proxy never holds more than one of each.
func (s *PackedState) AddPool(p *status.Pool) {
	s.packed.is(true)
	s.packed.pool(p, &s.pool)
	s.pool = *p
	s.pools++
}

// AddBackend packs a backend of the last pool.
func (s *PackedState) AddBackend(b *status.Backend) {
	s.packed.is(false)
	s.packed.backend(b, &s.backend)
	s.backend = *b
	s.backends++
}

// Unpacked returns the state with its pools, for a control process of another build.
func (s *PackedState) Unpacked() *ProxyState {
	state := s.ProxyState
	state.Pools = (&coder{data: s.packed.data, reads: true}).readPools(s.pools, s.backends)
	return &state
}

// pack returns the body of the message: the pools and backends, their numbers, the JSON of the rest, and in four bytes
// the size of the first part. That part comes first so that it need not be copied.
func (s *PackedState) pack() ([]byte, error) {
	rest, err := json.Marshal(&s.ProxyState)
	if err != nil {
		return nil, err
	}
	c := s.packed
	c.length(s.pools)
	c.length(s.backends)
	return binary.BigEndian.AppendUint32(append(c.data, rest...), uint32(s.Size())), nil
}

var errDamagedPools = errors.New("its pools are damaged")

func unpackState(body []byte) (*ProxyState, error) {
	end := len(body) - 4
	if end < 0 || binary.BigEndian.Uint32(body[end:]) > uint32(end) {
		return nil, errDamagedPools
	}
	size := binary.BigEndian.Uint32(body[end:])
	c, rest := &coder{data: body[:size], reads: true}, &coder{data: body[size:end], reads: true}
	pools, backends := rest.number(0), rest.number(0)
	if max(pools, backends) > uint64(size) { // each takes a byte at least
		return nil, errDamagedPools
	}
	s := new(ProxyState)
	if err := json.Unmarshal(rest.data, s); err != nil {
		return nil, err
	}
	if s.Pools = c.readPools(int(pools), int(backends)); c.failed || len(c.data) > 0 {
		return nil, errDamagedPools
	}
	return s, nil
}

// coder writes values to data, or reads them from it. The same methods do both, so the two cannot disagree. Writing
// changes no value. A text or a map that equals that of the pool or backend before takes one byte, and no memory.
type coder struct {
	data   []byte
	reads  bool
	failed bool // data was damaged; all that is read from then on is zero
}

// readPools reads what AddPool and AddBackend have written.
func (c *coder) readPools(poolCount, backendCount int) []status.Pool {
	pools, backends := slices.Grow([]status.Pool(nil), poolCount), make([]status.Backend, backendCount)
	pool, backend := new(status.Pool), new(status.Backend) // the last ones read
	first, next := 0, 0                                    // pool has backends[first:next]
	for range poolCount + backendCount {
		switch isPool := c.is(false); {
		case isPool && len(pools) < poolCount:
			pools = pools[:len(pools)+1]
			c.pool(&pools[len(pools)-1], pool)
			pool, first = &pools[len(pools)-1], next
		case !isPool && next < backendCount:
			c.backend(&backends[next], backend)
			backend = &backends[next]
			next++
			pool.Backends = backends[first:next:next]
		default:
			c.failed = true
			return nil
		}
	}
	return pools
}

func (c *coder) pool(p, before *status.Pool) {
	c.text(&p.Name, before.Name)
	c.text(&p.Policy, before.Policy)
	c.text(&p.Check, before.Check)
	c.text(&p.Present, before.Present)
	c.flag(&p.OnBackup)
	c.flag(&p.Panic)
	numbers(c, &p.Requests, &p.NoBackend, &p.Retries, &p.Queued, &p.RetriesRefused, &p.EjectionsRefused)
	numbers(c, &p.Waiting)
	numbers(c, &p.LongestWait, &p.MaxWait)
	c.flag(&p.Overloaded)
	c.counts(&p.Status, before.Status)
	c.counts(&p.Sticky, before.Sticky)
	c.counts(&p.Queue, before.Queue)
	c.histogram(&p.Latency)
	c.outcomes(&p.Outcomes)
	c.text(&p.Mode, before.Mode)
	numbers(c, &p.Rise, &p.Fall)
	c.endings(&p.Endings)
	numbers(c, &p.Outages.Count)
	numbers(c, &p.Outages.Ended)
	c.flag(&p.Outages.Ongoing)
	c.times(&p.Outages.Since)
}

func (c *coder) backend(b, before *status.Backend) {
	c.text(&b.ID, before.ID)
	c.address(&b.Addr)
	c.text(&b.Socket, before.Socket)
	c.text((*string)(&b.State), string(before.State))
	c.text(&b.Reason, before.Reason)
	c.text((*string)(&b.Failure.Stage), string(before.Failure.Stage))
	c.text((*string)(&b.Failure.Cause), string(before.Failure.Cause))
	c.text(&b.LastError, before.LastError)
	c.flag(&b.Backup)
	c.flag(&b.Spared)
	c.flag(&b.Full)
	c.flag(&b.SentSurplus)
	c.flag(&b.Loops)
	c.flag(&b.Suspect)
	c.flag(&b.Avoided)
	c.flag(&b.Busy)
	c.times(&b.Since, &b.EjectedUntil, &b.CheckedAt, &b.LastAt)
	numbers(c, &b.Weight, &b.Share, &b.MaxConn, &b.FoundLimit, &b.Failure.Status)
	numbers(c, &b.Current, &b.Conns)
	numbers(c, &b.Ejections, &b.Requests, &b.Errors, &b.Connects, &b.Reused, &b.BytesIn, &b.BytesOut, &b.Checks, &b.BadChecks)
	numbers(c, &b.CheckTook)
	c.counts(&b.Status, before.Status)
	c.counts(&b.ErrorsBy, before.ErrorsBy)
	c.histogram(&b.Latency)
	c.outcomes(&b.Outcomes)
	numbers(c, &b.Falls, &b.BadChecksWhenUp)
	c.endings(&b.Endings)
}

func (c *coder) endings(e *status.Endings) {
	if c.is(*e == status.Endings{}) {
		return
	}
	numbers(c, &e.NotConnected, &e.OwnErrors, &e.ClientAborts, &e.ServerAborts, &e.Repeated, &e.Moved)
	for _, t := range []*status.Times{&e.Mean, &e.Max} {
		numbers(c, &t.Queue, &t.Connect, &t.Response, &t.Total)
	}
}

func (c *coder) outcomes(o *status.Outcomes) {
	if !c.is(*o == status.Outcomes{}) {
		numbers(c, &o.Served, &o.AppError, &o.BadGateway, &o.Timeout, &o.GaveUp, &o.NoBackend, &o.QueueLimit, &o.ProxyError, &o.NotAccepted)
	}
}

// number writes n, or ignores it and reads one. Either way it returns the number that data has.
func (c *coder) number(n uint64) uint64 {
	if !c.reads {
		c.data = binary.AppendUvarint(c.data, n)
		return n
	}
	n, size := binary.Uvarint(c.data)
	if size <= 0 {
		c.data, c.failed = nil, true
		return 0
	}
	c.data = c.data[size:]
	return n
}

// length is number for the count of things that follow, each with a byte at least.
func (c *coder) length(n int) int {
	got := c.number(uint64(n))
	if c.reads && got > uint64(len(c.data)) {
		c.data, c.failed = nil, true
		return 0
	}
	return int(got)
}

// is is number for a truth value.
func (c *coder) is(b bool) bool {
	if b {
		return c.number(1) == 1
	}
	return c.number(0) == 1
}

// take reads as many bytes as length has returned.
func (c *coder) take(n int) (b []byte) {
	b, c.data = c.data[:n], c.data[n:]
	return b
}

func numbers[T ~int | ~int64 | ~uint64](c *coder, all ...*T) {
	for _, n := range all {
		if got := c.number(uint64(*n)); c.reads {
			*n = T(got)
		}
	}
}

// list codes the length of a slice. The caller codes its elements.
func list[T any](c *coder, s *[]T) {
	if n := c.length(len(*s)); c.reads && n > 0 {
		*s = make([]T, n)
	}
}

func (c *coder) flag(b *bool) {
	if got := c.is(*b); c.reads {
		*b = got
	}
}

func (c *coder) text(s *string, before string) {
	switch same := c.is(*s == before); {
	case same && c.reads:
		*s = before
	case same:
	case c.reads:
		*s = strings.ToValidUTF8(string(c.take(c.length(0))), "\uFFFD") // as in JSON; a reason may quote a backend
	default:
		c.length(len(*s))
		c.data = append(c.data, *s...)
	}
}

func (c *coder) times(all ...*time.Time) {
	for _, t := range all {
		if c.is(t.IsZero()) {
			continue
		}
		if s, ns := c.number(uint64(t.Unix())), c.number(uint64(t.Nanosecond())); c.reads {
			*t = time.Unix(int64(s), int64(ns))
		}
	}
}

func (c *coder) address(a *netip.AddrPort) {
	if c.reads {
		c.failed = a.UnmarshalBinary(c.take(c.length(0))) != nil || c.failed
		return
	}
	var room [18]byte
	b, _ := a.AppendBinary(room[:0]) // never fails
	c.length(len(b))
	c.data = append(c.data, b...)
}

// counts takes a map as equal to the one before only if it is the very same.
func (c *coder) counts(m *map[string]uint64, before map[string]uint64) {
	switch same := c.is(reflect.ValueOf(*m).UnsafePointer() == reflect.ValueOf(before).UnsafePointer()); {
	case same && c.reads:
		*m = before
	case same:
	case c.reads:
		for range c.length(0) {
			if *m == nil {
				*m = map[string]uint64{}
			}
			var key string
			c.text(&key, "")
			(*m)[key] = c.number(0)
		}
	default:
		c.length(len(*m))
		for key, n := range *m {
			c.text(&key, "")
			c.number(n)
		}
	}
}

func (c *coder) histogram(h *status.Histogram) {
	numbers(c, &h.From)
	numbers(c, &h.Sum)
	list(c, &h.Counts)
	for i := range h.Counts {
		numbers(c, &h.Counts[i])
	}
}
