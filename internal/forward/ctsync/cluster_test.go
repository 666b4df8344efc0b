package ctsync

import (
	"fmt"
	"io"
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/forward/conntrack"
)

// fakeKernel is a table with the habits of the real one: tuples are unique in both directions, a dump prepares each piece
// ahead, and events are dropped from an overrun until none waits.
type fakeKernel struct {
	now     *time.Time
	entries map[conntrack.Flow]*fakeEntry // by the flows of both directions
	order   []*fakeEntry                  // includes deleted ones
	limit   int                           // of entries; 0: none

	events             []conntrack.Event
	room               int
	congested, overrun bool
}

type fakeEntry struct {
	conntrack.Entry
	expires time.Time
	deleted bool
}

func (k *fakeKernel) view(e *fakeEntry) conntrack.Entry {
	v := e.Entry
	v.Timeout = e.expires.Sub(*k.now)
	return v
}

func (k *fakeKernel) Get(f conntrack.Flow) (conntrack.Entry, error) {
	if e := k.entries[f]; e != nil {
		return k.view(e), nil
	}
	return conntrack.Entry{}, conntrack.ErrNotFound
}

func (k *fakeKernel) Create(e conntrack.Entry) error {
	if k.entries[e.Flow] != nil || k.entries[answers(e)] != nil {
		return conntrack.ErrExists
	}
	if k.limit > 0 && len(k.entries) >= 2*k.limit {
		return fmt.Errorf("the table is full")
	}
	e.Liberal = !e.UDP
	made := &fakeEntry{Entry: e, expires: k.now.Add(e.Timeout)}
	k.entries[e.Flow], k.entries[answers(e)], k.order = made, made, append(k.order, made)
	return nil
}

func (k *fakeKernel) Update(e conntrack.Entry) error {
	have := k.entries[e.Flow]
	if have == nil {
		return conntrack.ErrNotFound
	}
	if have.Assured && !e.Assured {
		return fmt.Errorf("an entry stays assured")
	}
	have.State, have.Assured, have.Liberal, have.expires = e.State, e.Assured, !e.UDP, k.now.Add(e.Timeout)
	return nil
}

func (k *fakeKernel) SetLiberal(f conntrack.Flow) error {
	if k.entries[f] == nil {
		return conntrack.ErrNotFound
	}
	k.entries[f].Liberal = true
	return nil
}

func (k *fakeKernel) Delete(f conntrack.Flow) error {
	if e := k.entries[f]; e != nil {
		e.deleted = true
		delete(k.entries, e.Flow)
		delete(k.entries, answers(e.Entry))
	}
	return nil
}

func (k *fakeKernel) Events(limit int, f func(conntrack.Event)) (bool, error) {
	if k.overrun {
		k.overrun = false
		return true, conntrack.ErrOverrun
	}
	n := min(limit, len(k.events))
	for _, ev := range k.events[:n] {
		f(ev)
	}
	k.events = k.events[n:]
	k.congested = k.congested && len(k.events) > 0
	return n == limit, nil
}

func (k *fakeKernel) report(f conntrack.Flow, gone bool) {
	if !k.congested && len(k.events) >= k.room {
		k.congested, k.overrun = true, true
	}
	if !k.congested {
		k.events = append(k.events, conntrack.Event{Entry: k.view(k.entries[f]), Gone: gone})
	}
}

// open, handshake, change and destroy are what packets and time do.
func (k *fakeKernel) open(e conntrack.Entry) {
	if k.Create(e) == nil {
		k.entries[e.Flow].Liberal = false
		k.report(e.Flow, false)
	}
}

func (k *fakeKernel) handshake(e conntrack.Entry) {
	e.State = conntrack.SynSent
	if k.open(e); k.entries[e.Flow] != nil {
		k.change(e.Flow, conntrack.Established)
	}
}

func (k *fakeKernel) change(f conntrack.Flow, to conntrack.State) {
	k.entries[f].State = to
	k.report(f, false)
}

func (k *fakeKernel) destroy(f conntrack.Flow) {
	k.report(f, true)
	k.Delete(f)
}

func (k *fakeKernel) expire() {
	for _, e := range k.order {
		if !e.deleted && k.now.After(e.expires) {
			k.destroy(e.Flow)
		}
	}
}

// live returns the entries that a follower must have, without what may differ there.
func (k *fakeKernel) live() map[conntrack.Entry]bool {
	all := make(map[conntrack.Entry]bool)
	for _, e := range k.entries {
		if !e.State.Closed() {
			all[conntrack.Entry{Flow: e.Flow, Backend: e.Backend, Source: e.Source, State: e.State}] = true
		}
	}
	return all
}

type fakeDump struct {
	k     *fakeKernel
	left  []*fakeEntry
	piece []conntrack.Entry
}

func (k *fakeKernel) Dump() (Dump, error) {
	d := &fakeDump{k: k, left: slices.DeleteFunc(slices.Clone(k.order), func(e *fakeEntry) bool { return e.deleted })}
	d.prepare()
	return d, nil
}

func (d *fakeDump) prepare() {
	for d.piece = nil; len(d.left) > 0 && len(d.piece) < 8; d.left = d.left[1:] {
		if !d.left[0].deleted {
			d.piece = append(d.piece, d.k.view(d.left[0]))
		}
	}
}

func (d *fakeDump) Next(f func(conntrack.Entry)) error {
	piece := d.piece
	d.prepare()
	for _, e := range piece {
		f(e)
	}
	if len(d.piece) == 0 {
		return io.EOF
	}
	return nil
}

func (d *fakeDump) Close() error { return nil }

var services = []Service{
	{netip.MustParseAddrPort("192.0.2.42:5432"), time.Hour, 10 * time.Minute},
	{netip.MustParseAddrPort("[fd42::42]:5432"), time.Hour, 10 * time.Minute},
}

// connection returns an entry. Its protocol and address family follow from the client.
func connection(client, backend, sourcePort int) conntrack.Entry {
	s := services[client%2]
	at := func(port int) netip.AddrPort { return netip.AddrPortFrom(s.Addr.Addr().Next(), uint16(port)) }
	e := conntrack.Entry{
		UDP: client%3 == 2, Client: at(10000 + client), Service: s.Addr,
		Backend: at(1 + backend), Source: netip.AddrPortFrom(s.Addr.Addr(), uint16(10000+sourcePort)), Timeout: s.UDP,
	}
	if !e.UDP {
		e.State, e.Timeout = conntrack.Established, s.TCP
	}
	return e
}

type node struct {
	*Replica
	name   string
	table  *fakeKernel
	inbox  []datagram
	knows  string // who is active
	frozen bool
}

type datagram struct {
	from string
	body []byte
}

// cluster is three balancers in fake time. At first none is active.
type cluster struct {
	*testing.T
	rand  *rand.Rand
	now   time.Time
	nodes []*node
	lose  func() bool // asked for each message and receiver
	drops int         // by a full inbox
}

func newCluster(t *testing.T, seed uint64) *cluster {
	c := &cluster{T: t, rand: rand.New(rand.NewPCG(seed, 0)), now: time.Unix(1e9, 0), lose: func() bool { return false }}
	for i := range 3 {
		n := &node{name: fmt.Sprint("lb", i+1)}
		c.nodes = append(c.nodes, n)
		c.reboot(n)
	}
	return c
}

func (c *cluster) reboot(n *node) {
	n.table = &fakeKernel{now: &c.now, entries: make(map[conntrack.Flow]*fakeEntry), room: 1 << 20}
	c.restart(n)
}

// restart gives a node a new keeper, and keeps its kernel's entries.
func (c *cluster) restart(n *node) {
	n.inbox, n.table.events, n.table.congested, n.table.overrun = nil, nil, false, false
	n.Replica = New(n.table, func(b []byte) {
		for _, to := range c.nodes {
			switch {
			case to == n || c.lose():
			case len(to.inbox) >= 4*window:
				c.drops++
			default:
				to.inbox = append(to.inbox, datagram{n.name, slices.Clone(b)})
			}
		}
	}, c.rand.Uint64())
}

func (c *cluster) elect(active *node) {
	for _, n := range c.nodes {
		n.knows = active.name
	}
}

// tick lets time pass, and gives each node a step as the runner would.
func (c *cluster) tick(d time.Duration) {
	c.now = c.now.Add(d)
	for _, n := range c.nodes {
		if n.frozen {
			continue
		}
		n.Configure(c.now, Settings{Node: n.name, Active: n.knows, Services: services})
		for work := 0; work < maxChanges && len(n.inbox) > 0; n.inbox = n.inbox[1:] {
			work += 1 + n.Receive(c.now, n.inbox[0].from, n.inbox[0].body)
		}
		n.Step(c.now)
	}
}

func (c *cluster) run(d time.Duration) {
	const step = 5 * time.Millisecond
	for range d / step {
		c.tick(step)
	}
}

// wantCopies checks that the others have the active's entries and no more, and that all say so.
func (c *cluster) wantCopies(active *node) {
	c.Helper()
	want := active.table.live()
	peers := active.Status().Peers
	for _, n := range c.nodes {
		if n == active {
			continue
		}
		got := n.table.live()
		for e := range want {
			if !got[e] {
				c.Fatalf("%s lacks %+v", n.name, e)
			}
		}
		if s := n.Status(); len(got) != len(want) || !s.InStep || n.Lacks() {
			c.Fatalf("%s has %d entries, and the active %d; it says %+v", n.name, len(got), len(want), s)
		}
		if len(peers) != 2 || !peers[0].InStep || !peers[1].InStep {
			c.Fatalf("the active says %+v", peers)
		}
	}
}
