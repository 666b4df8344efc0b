package simulation

import (
	"io"
	"net/netip"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/forward/conntrack"
	"github.com/tandem-lb/tandem/internal/forward/ctsync"
	"github.com/tandem-lb/tandem/internal/forward/nat"
)

// tracker is a kernel's connection tracking: a balancer's forward.Translator and its ctsync.Kernel.
type tracker struct {
	k       *kernel
	plan    *nat.Plan
	active  bool
	entries map[netip.AddrPort]*tracked // by client
	events  []conntrack.Event
}

type tracked struct {
	conntrack.Entry
	expires time.Time
	renewal time.Duration // what a packet gives it
}

// hostTimeouts are what a packet gives a copy: that of an established connection, or that of one with data that the kernel
// takes for unacknowledged.
var hostTimeouts = []time.Duration{5 * 24 * time.Hour, 5 * time.Minute}

func (t *tracker) now() time.Time { return t.k.n.w.now }

func (t *tracker) Apply(p *nat.Plan, active bool) error {
	err := t.k.err()
	if err == nil {
		t.plan, t.active = p, active
	}
	return err
}

// find returns a client's entry, or nil. It removes one that has expired.
func (t *tracker) find(client netip.AddrPort) *tracked {
	e := t.entries[client]
	if e != nil && !e.expires.After(t.now()) {
		t.remove(e)
		return nil
	}
	return e
}

// has reports whether the entry of a session is there.
func (t *tracker) has(s *session) bool {
	e := t.find(s.addr)
	return e != nil && e.Backend == s.backend
}

func (t *tracker) Get(f conntrack.Flow) (conntrack.Entry, error) {
	e := t.find(f.Client)
	if e == nil {
		return conntrack.Entry{}, conntrack.ErrNotFound
	}
	e.Timeout = e.expires.Sub(t.now()).Truncate(time.Second)
	return e.Entry, nil
}

func (t *tracker) Create(e conntrack.Entry) error {
	if t.find(e.Client) != nil {
		return conntrack.ErrExists
	}
	e.Liberal, t.k.n.w.changed = true, true
	t.entries[e.Client] = &tracked{e, t.now().Add(e.Timeout), hostTimeouts[int(e.Client.Port()/4)%len(hostTimeouts)]}
	return nil
}

func (t *tracker) Update(e conntrack.Entry) error {
	have := t.find(e.Client)
	if have == nil {
		return conntrack.ErrNotFound
	}
	have.State, have.Assured, have.Liberal, have.expires = e.State, e.Assured, true, t.now().Add(e.Timeout)
	return nil
}

func (t *tracker) SetLiberal(f conntrack.Flow) error {
	have := t.find(f.Client)
	if have == nil {
		return conntrack.ErrNotFound
	}
	have.Liberal = true
	return nil
}

func (t *tracker) Delete(f conntrack.Flow) error {
	delete(t.entries, f.Client)
	t.k.n.w.changed = true
	return nil
}

func (t *tracker) Events(limit int, f func(conntrack.Event)) (more bool, _ error) {
	n := min(limit, len(t.events))
	for _, ev := range t.events[:n] {
		f(ev)
	}
	t.events = t.events[n:]
	return len(t.events) > 0, nil
}

func (t *tracker) Dump() (ctsync.Dump, error) { return t.list(), nil }

func (t *tracker) list() dump {
	all := make(dump, 0, len(t.entries))
	for _, e := range t.entries {
		if got, err := t.Get(e.Flow); err == nil {
			all = append(all, got)
		}
	}
	slices.SortFunc(all, func(a, b conntrack.Entry) int { return a.Client.Compare(b.Client) })
	return all
}

// dump is a table in one piece.
type dump []conntrack.Entry

func (d dump) Next(f func(conntrack.Entry)) error {
	for _, e := range d {
		f(e)
	}
	return io.EOF
}

func (dump) Close() error { return nil }

// report tells the replica what a packet, the time or another program has changed.
func (t *tracker) report(ev conntrack.Event) {
	n := t.k.n
	t.events, n.copyAt = append(t.events, ev), earlier(n.copyAt, t.now().Add(copyPause))
}

func (t *tracker) remove(e *tracked) {
	delete(t.entries, e.Client)
	t.report(conntrack.Event{Entry: e.Entry, Gone: true})
}

func (t *tracker) flush() {
	for _, e := range t.list() {
		t.remove(t.entries[e.Client])
	}
}

// translate returns the entry for a client's packet. One without an entry is translated as if it were the first.
func (t *tracker) translate(client netip.AddrPort, syn bool) *tracked {
	e := t.find(client)
	if e == nil {
		e = &tracked{
			renewal: service.TCP + nat.IdleMargin,
			Client:  client, Service: service.Addr, Backend: t.plan.Backends["db"][0].Addr,
			Source: netip.AddrPortFrom(service.Addr.Addr(), client.Port()), State: conntrack.Established, Assured: syn, Timeout: service.TCP,
		}
		t.entries[client] = e
		t.report(conntrack.Event{Entry: e.Entry})
	}
	e.expires = t.now().Add(e.renewal)
	return e
}
