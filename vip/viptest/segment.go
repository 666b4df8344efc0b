package viptest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/internal/sys/chans"
	"github.com/tandem-lb/tandem/vip"
)

// maxSent bounds the frames a Segment remembers; the oldest go first.
const maxSent = 4096

// locktime is how long Linux refuses to replace a neighbour entry that was just
// updated, unless by a gratuitous request (net.ipv4.neigh.*.locktime, 1 s).
const locktime = time.Second

// resolveTime is how long a station waits for the answer to its request.
const resolveTime = 100 * time.Millisecond

// Segment is a simulated Ethernet segment. It is safe for concurrent use and starts
// no goroutine. It uses package time, so that synctest can fake the clock.
type Segment struct {
	mu       sync.Mutex // protects everything of the segment, its stations, links and wires
	stations []*Station
	sent     []Sent
}

// Sent is a frame that a wire put on the segment.
type Sent struct {
	vip.Frame
	By *Station
}

var _ Net = (*Segment)(nil)

// NewSegment returns a segment without stations.
func NewSegment() *Segment { return &Segment{} }

// Sent returns the frames that wires have sent, oldest first, at most 4096.
func (s *Segment) Sent() []Sent {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.sent)
}

// Station adds a station to the segment. The n-th station has the addresses 10.77.0.n/24 and fd77::n/64, MAC 02:…:n.
func (s *Segment) Station() *Station {
	s.mu.Lock()
	defer s.mu.Unlock()
	n := byte(len(s.stations) + 1)
	st := &Station{
		seg: s,
		ifi: vip.Interface{
			Name:  "fake0",
			Index: int(n),
			MAC:   net.HardwareAddr{2, 'f', 'a', 'k', 'e', n},
			Addr:  netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 77, 0, n}), 24),
		},
		carrier: true,
		addrs:   make(map[netip.Prefix]time.Time),
		cache:   make(map[netip.Addr]neighbour),
	}
	st.addrs[st.ifi.Addr] = time.Time{}
	six := netip.MustParsePrefix(fmt.Sprintf("fd77::%d/64", n))
	st.addrs[six], st.own6 = time.Time{}, six.Addr()
	s.stations = append(s.stations, st)
	return st
}

// Host implements Net.
func (s *Segment) Host() Host { return s.Station() }

// Station is one machine on a Segment.
type Station struct {
	seg     *Segment
	ifi     vip.Interface
	carrier bool
	addrs   map[netip.Prefix]time.Time // when the lease of each address ends; zero if it is permanent
	cache   map[netip.Addr]neighbour
	links   []*Link
	wires   []*Wire
	refuse  map[netip.Addr]error // the error that Link.Add returns for each address; see Refuse
	silent  bool                 // see Unnoticed
	gone    bool                 // see RemoveInterface
	ignores bool                 // see IgnoreAnnouncements
	own6    netip.Addr
	mutes   map[string]*muteTable // by group

	refuseMute4, refuseMute6 error
}

type neighbour struct {
	mac     net.HardwareAddr
	updated time.Time
}

var _ Host = (*Station)(nil)

// Interface implements Host.
func (s *Station) Interface() vip.Interface { return s.ifi }

// OpenLink implements Host.
func (s *Station) OpenLink() (vip.Link, error) { return s.Link(), nil }

// OpenWire implements Host.
func (s *Station) OpenWire() (vip.Wire, error) { return s.Wire(), nil }

// Addrs implements Host.
func (s *Station) Addrs() ([]netip.Prefix, error) {
	s.seg.mu.Lock()
	defer s.seg.mu.Unlock()
	var have []netip.Prefix
	for p := range s.addrs {
		if s.has(p.Addr()) {
			have = append(have, p)
		}
	}
	return have, nil
}

// AddAddr implements Host.
func (s *Station) AddAddr(p netip.Prefix) error {
	s.seg.mu.Lock()
	defer s.seg.mu.Unlock()
	s.addrs[p] = time.Time{}
	return nil
}

// DelAddr implements Host.
func (s *Station) DelAddr(p netip.Prefix) error {
	s.seg.mu.Lock()
	defer s.seg.mu.Unlock()
	s.del(p)
	return nil
}

// SetCarrier implements Host.
func (s *Station) SetCarrier(up bool) error {
	s.seg.mu.Lock()
	defer s.seg.mu.Unlock()
	s.carrier = up
	change := vip.CarrierLost
	if up {
		change = vip.CarrierFound
	}
	s.notify(change)
	return nil
}

// Resolve implements Host.
func (s *Station) Resolve(addr netip.Addr) (net.HardwareAddr, error) {
	ask := func(send bool) net.HardwareAddr {
		s.seg.mu.Lock()
		defer s.seg.mu.Unlock()
		n, known := s.cache[addr]
		if !known && send {
			s.cache[addr] = neighbour{} // an incomplete entry, which the answer fills in
			s.request(addr)
			n = s.cache[addr]
		}
		return n.mac
	}
	mac := ask(true)
	for end := time.Now().Add(resolveTime); mac == nil && time.Now().Before(end); mac = ask(false) {
		time.Sleep(time.Millisecond)
	}
	if mac == nil {
		return nil, s.Forget(addr)
	}
	return mac, nil
}

// Forget implements Host.
func (s *Station) Forget(addr netip.Addr) error {
	s.seg.mu.Lock()
	defer s.seg.mu.Unlock()
	delete(s.cache, addr)
	return nil
}

// Refuse makes every later Add of addr fail with err; nil undoes it.
func (s *Station) Refuse(addr netip.Addr, err error) {
	s.seg.mu.Lock()
	defer s.seg.mu.Unlock()
	if s.refuse == nil {
		s.refuse = make(map[netip.Addr]error)
	}
	s.refuse[addr] = err
}

// Unnoticed lets f change the station without notifying its links. If told is set, the links get one EventsMissed
// afterwards.
func (s *Station) Unnoticed(told bool, f func()) {
	set := func(silent bool) {
		s.seg.mu.Lock()
		defer s.seg.mu.Unlock()
		s.silent = silent
		if !silent && told {
			s.notify(vip.EventsMissed)
		}
	}
	set(true)
	f()
	set(false)
}

// RemoveInterface deletes the interface with all its addresses, until MakeInterface.
func (s *Station) RemoveInterface() {
	s.seg.mu.Lock()
	defer s.seg.mu.Unlock()
	s.gone, s.carrier = true, false
	clear(s.addrs)
	s.notify(vip.CarrierLost)
}

// MakeInterface makes the interface again: with its own addresses, but another index and MAC.
func (s *Station) MakeInterface() {
	s.seg.mu.Lock()
	defer s.seg.mu.Unlock()
	s.gone, s.carrier = false, true
	s.ifi.Index += 100
	s.ifi.MAC = slices.Clone(s.ifi.MAC)
	s.ifi.MAC[1]++
	s.addrs[s.ifi.Addr] = time.Time{}
	s.addrs[netip.PrefixFrom(s.own6, 64)] = time.Time{}
	s.notify(vip.CarrierFound)
}

// IgnoreAnnouncements makes the station's neighbour cache ignore what it did not ask for.
func (s *Station) IgnoreAnnouncements() error {
	s.seg.mu.Lock()
	defer s.seg.mu.Unlock()
	s.ignores = true
	return nil
}

// The callers of the following methods hold seg.mu.

// has reports whether the station has addr now.
func (s *Station) has(addr netip.Addr) bool {
	for p, until := range s.addrs {
		if p.Addr() == addr && (until.IsZero() || time.Now().Before(until)) {
			return true
		}
	}
	return false
}

// del removes p, if it is there, and tells the links.
func (s *Station) del(p netip.Prefix) {
	if _, ok := s.addrs[p]; ok {
		delete(s.addrs, p)
		s.notify(vip.AddrGone)
	}
}

func (s *Station) notify(change vip.LinkChange) {
	if s.silent {
		return
	}
	for _, l := range s.links {
		l.notify(change)
	}
}

// request broadcasts an ARP or NDP request for addr, with the station's own address as the sender.
func (s *Station) request(addr netip.Addr) {
	f := vip.Frame{Kind: vip.ARPRequest, Target: addr, Owner: s.ifi.Addr.Addr()}
	if addr.Is6() {
		f.Kind, f.Owner = vip.Solicitation, s.own6
	}
	s.broadcast(f)
}

// broadcast delivers a frame from this station to all other stations.
func (s *Station) broadcast(f vip.Frame) {
	s.send(f, func(*Station) bool { return true })
}

// reply delivers a frame from this station to the station with the given MAC address.
func (s *Station) reply(to net.HardwareAddr, f vip.Frame) {
	f.Direct = true
	s.send(f, func(other *Station) bool { return slices.Equal(other.ifi.MAC, to) })
}

func (s *Station) send(f vip.Frame, to func(*Station) bool) {
	f.At, f.Source, f.MAC = time.Now(), s.ifi.MAC, s.ifi.MAC
	s.seg.sent = append(s.seg.sent, Sent{f, s})
	if len(s.seg.sent) > maxSent {
		s.seg.sent = slices.Clone(s.seg.sent[1:])
	}
	for _, other := range s.seg.stations {
		if other != s && s.carrier && other.carrier && to(other) {
			other.receive(s, f)
		}
	}
}

// receive does what a station's kernel and its wires do with a frame.
func (s *Station) receive(from *Station, f vip.Frame) {
	for _, w := range s.wires {
		w.receive(f)
	}
	s.learn(f)
	// A kernel answers a request for an address that it has, unless it is muted. In IPv4 it also answers another
	// station's announcement of that address, since an announcement is an ARP request.
	if !f.Target.IsValid() || !s.has(f.Target) || s.muted(f.Target) {
		return
	}
	answer := vip.Frame{Kind: vip.ARPReply, At: f.At, Source: s.ifi.MAC, Owner: f.Target, MAC: s.ifi.MAC, Direct: true}
	if f.Kind == vip.Solicitation {
		answer.Kind = vip.Advertisement
	}
	for _, w := range from.wires {
		w.receive(answer)
	}
	from.learn(answer)
}

// learn updates the neighbour cache from a frame, as Linux does.
func (s *Station) learn(f vip.Frame) {
	if !f.Owner.IsValid() {
		return
	}
	n, known := s.cache[f.Owner]
	announced := f.Target == f.Owner || f.Kind == vip.Advertisement
	// A host that is asked for one of its addresses always learns the sender's MAC, since it needs that to answer.
	asked := f.Target != f.Owner && f.Target.IsValid() && s.has(f.Target)
	if s.ignores && !asked && n.mac != nil {
		return
	}
	replacesEntry := known && (announced || f.At.Sub(n.updated) > locktime)
	if asked || replacesEntry {
		s.cache[f.Owner] = neighbour{f.MAC, f.At}
	}
}

// linkQueue is how many changes are queued for a slow Watch. On overflow one EventsMissed replaces them, as with a
// netlink socket.
const linkQueue = 64

// Link is the fake of vip.Link on one Station.
type Link struct {
	st      *Station
	changes []vip.LinkEvent // bounded by linkQueue
	more    chan struct{}   // wakes watch when changes is not empty
	watched bool
	closed  bool
	done    chan struct{} // closed with the link
}

var _ vip.Link = (*Link)(nil)

// Link opens a fake link.
func (s *Station) Link() *Link {
	s.seg.mu.Lock()
	defer s.seg.mu.Unlock()
	l := &Link{st: s, more: make(chan struct{}, 1), done: make(chan struct{})}
	s.links = append(s.links, l)
	return l
}

// State implements vip.Link.
func (l *Link) State(ctx context.Context) (vip.LinkState, error) {
	l.st.seg.mu.Lock()
	defer l.st.seg.mu.Unlock()
	if err := l.usable(ctx); err != nil {
		return vip.LinkState{}, err
	}
	ifi := l.st.ifi
	st := vip.LinkState{Carrier: l.st.carrier, Interface: vip.Interface{Name: ifi.Name, Index: ifi.Index, MAC: ifi.MAC}}
	for p, until := range l.st.addrs {
		a := vip.Address{Prefix: p}
		if !until.IsZero() {
			if a.Lease = time.Until(until); a.Lease <= 0 {
				continue
			}
		}
		st.Addrs = append(st.Addrs, a)
	}
	return st, nil
}

// Add implements vip.Link.
func (l *Link) Add(ctx context.Context, p netip.Prefix, lease time.Duration) error {
	l.st.seg.mu.Lock()
	defer l.st.seg.mu.Unlock()
	if err := l.usable(ctx); err != nil {
		return err
	}
	if err := l.st.refuse[p.Addr()]; err != nil {
		return err
	}
	if lease < time.Second || lease%time.Second != 0 {
		return errors.New("viptest: a lease is whole seconds, at least one")
	}
	until := time.Now().Add(lease)
	l.st.addrs[p] = until
	time.AfterFunc(lease, func() {
		l.st.seg.mu.Lock()
		defer l.st.seg.mu.Unlock()
		if l.st.addrs[p].Equal(until) { // not renewed since
			l.st.del(p)
		}
	})
	return nil
}

// Del implements vip.Link.
func (l *Link) Del(ctx context.Context, p netip.Prefix) error {
	l.st.seg.mu.Lock()
	defer l.st.seg.mu.Unlock()
	if err := l.usable(ctx); err != nil {
		return err
	}
	l.st.del(p)
	return nil
}

// Check returns the error that Add would return.
func (l *Link) Check(ctx context.Context, addr netip.Addr) error {
	l.st.seg.mu.Lock()
	defer l.st.seg.mu.Unlock()
	if err := l.usable(ctx); err != nil {
		return err
	}
	return l.st.refuse[addr]
}

// Watch implements vip.Link.
func (l *Link) Watch(ctx context.Context) (<-chan vip.LinkEvent, error) {
	l.st.seg.mu.Lock()
	defer l.st.seg.mu.Unlock()
	if err := l.usable(ctx); err != nil {
		return nil, err
	}
	if l.watched {
		return nil, errors.New("viptest: watched already")
	}
	l.watched = true
	events := make(chan vip.LinkEvent)
	go l.watch(ctx, events)
	return events, nil
}

// watch delivers the events that notify has queued.
func (l *Link) watch(ctx context.Context, events chan<- vip.LinkEvent) {
	defer close(events)
	for {
		select {
		case <-l.more:
		case <-l.done:
			return
		case <-ctx.Done():
			return
		}
		l.st.seg.mu.Lock()
		changes := l.changes
		l.changes = nil
		l.st.seg.mu.Unlock()
		for _, ev := range changes {
			select {
			case events <- ev:
			case <-ctx.Done():
				return
			}
		}
	}
}

// Close implements vip.Link.
func (l *Link) Close() error {
	l.st.seg.mu.Lock()
	defer l.st.seg.mu.Unlock()
	if !l.closed {
		l.closed = true
		close(l.done)
	}
	return nil
}

// The callers of the following methods hold seg.mu.

func (l *Link) usable(ctx context.Context) error {
	if l.closed {
		return vip.ErrClosed
	}
	if l.st.gone {
		return vip.ErrNoInterface
	}
	return ctx.Err()
}

func (l *Link) notify(change vip.LinkChange) {
	if len(l.changes) == linkQueue {
		l.changes = nil
		change = vip.EventsMissed
	}
	l.changes = append(l.changes, vip.LinkEvent{Change: change})
	chans.Wake(l.more)
}

// probeTries is how many probes a Wire sends within vip.ProbeTime.
const probeTries = 3

// Wire is the fake of vip.Wire on one Station.
type Wire struct {
	st      *Station
	heard   chan vip.Frame
	missed  uint64
	probes  map[chan net.HardwareAddr]netip.Addr // for each waiting Probe, its answer channel and the probed address
	ran     bool
	running chan struct{} // closed when Run begins
	ended   chan struct{} // closed when Run has ended
	closed  bool
	done    chan struct{} // closed with the wire
}

var _ vip.Wire = (*Wire)(nil)

// Wire opens a fake wire.
func (s *Station) Wire() *Wire {
	s.seg.mu.Lock()
	defer s.seg.mu.Unlock()
	w := &Wire{
		st:      s,
		heard:   make(chan vip.Frame, vip.HeardQueue),
		probes:  make(map[chan net.HardwareAddr]netip.Addr),
		running: make(chan struct{}),
		ended:   make(chan struct{}),
		done:    make(chan struct{}),
	}
	s.wires = append(s.wires, w)
	return w
}

// Run implements vip.Wire.
func (w *Wire) Run(ctx context.Context) error {
	w.st.seg.mu.Lock()
	ran := w.ran
	w.ran = true
	w.st.seg.mu.Unlock()
	if ran {
		return errors.New("viptest: the wire runs already")
	}
	close(w.running)
	defer close(w.ended)
	select {
	case <-ctx.Done():
		return nil
	case <-w.done:
		return vip.ErrClosed
	}
}

// Probe implements vip.Wire.
func (w *Wire) Probe(ctx context.Context, addr netip.Addr) (net.HardwareAddr, error) {
	select {
	case <-w.running:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	answer := make(chan net.HardwareAddr, 1)
	defer func() {
		w.st.seg.mu.Lock()
		defer w.st.seg.mu.Unlock()
		delete(w.probes, answer)
	}()
	ticker := time.NewTicker(vip.ProbeTime / probeTries)
	defer ticker.Stop()
	for range probeTries {
		if err := w.ask(addr, answer); err != nil {
			return nil, err
		}
		select {
		case owner := <-answer:
			return owner, nil
		case <-ticker.C:
		case <-w.ended:
			return nil, vip.ErrClosed
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return nil, nil
}

func (w *Wire) ask(addr netip.Addr, answer chan net.HardwareAddr) error {
	w.st.seg.mu.Lock()
	defer w.st.seg.mu.Unlock()
	if w.closed {
		return vip.ErrClosed
	}
	w.probes[answer] = addr
	f := vip.Frame{Kind: vip.ARPRequest, Target: addr}
	if addr.Is6() {
		f.Kind = vip.Solicitation
	}
	w.st.broadcast(f)
	return nil
}

// Announce implements vip.Wire.
func (w *Wire) Announce(ctx context.Context, addr netip.Addr) error {
	w.st.seg.mu.Lock()
	defer w.st.seg.mu.Unlock()
	if w.closed {
		return vip.ErrClosed
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	f := vip.Frame{Kind: vip.ARPRequest, Owner: addr, Target: addr}
	if addr.Is6() {
		f = vip.Frame{Kind: vip.Advertisement, Owner: addr}
	}
	w.st.broadcast(f)
	return nil
}

// Answer implements vip.Wire.
func (w *Wire) Answer(ctx context.Context, q vip.Frame) error {
	w.st.seg.mu.Lock()
	defer w.st.seg.mu.Unlock()
	if w.closed {
		return vip.ErrClosed
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	f := vip.Frame{Kind: vip.ARPReply, Owner: q.Target}
	if q.Target.Is6() {
		f.Kind = vip.Advertisement
	}
	w.st.reply(q.MAC, f)
	return nil
}

// Ask implements vip.Wire.
func (w *Wire) Ask(ctx context.Context, addr netip.Addr) error {
	w.st.seg.mu.Lock()
	defer w.st.seg.mu.Unlock()
	if w.closed {
		return vip.ErrClosed
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	w.st.request(addr)
	return nil
}

// AskAs sends one station an ARP or NDP request with addr as the sender.
func (w *Wire) AskAs(ctx context.Context, addr netip.Addr, to vip.Station) error {
	w.st.seg.mu.Lock()
	defer w.st.seg.mu.Unlock()
	if w.closed {
		return vip.ErrClosed
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	f := vip.Frame{Kind: vip.ARPRequest, Owner: addr, Target: to.Addr}
	if addr.Is6() {
		f.Kind = vip.Solicitation
	}
	w.st.reply(to.MAC[:], f)
	return nil
}

// Heard implements vip.Wire.
func (w *Wire) Heard() <-chan vip.Frame { return w.heard }

// Close implements vip.Wire.
func (w *Wire) Close() error {
	w.st.seg.mu.Lock()
	defer w.st.seg.mu.Unlock()
	if !w.closed {
		w.closed = true
		close(w.done)
	}
	return nil
}

// receive passes a frame to the waiting probes and to Heard. The caller holds seg.mu.
func (w *Wire) receive(f vip.Frame) {
	if w.closed {
		return
	}
	for answer, addr := range w.probes {
		if addr == f.Owner {
			select {
			case answer <- f.MAC:
			default:
			}
		}
	}
	f.Missed = w.missed
	select {
	case w.heard <- f:
		w.missed = 0
	default:
		w.missed++
	}
}

// Muter is the fake of vip.Muter on one Station.
type Muter struct {
	st     *Station
	group  string
	addrs  []netip.Addr
	state  vip.MuteState
	ran    bool
	closed bool
	done   chan struct{} // closed with the muter
}

// muteTable simulates an nftables table. While it exists, the station's kernel does not answer for addrs.
type muteTable struct {
	addrs []netip.Addr
	owner *Muter // nil after the owning Muter was closed, as if its process had ended
}

var _ vip.Muter = (*Muter)(nil)

// OpenMuter implements Host.
func (s *Station) OpenMuter(group string, addrs ...netip.Addr) (vip.Muter, error) {
	return &Muter{st: s, group: group, addrs: addrs, done: make(chan struct{})}, nil
}

// RefuseMuting makes every later Mute fail, for the families whose error is not nil.
func (s *Station) RefuseMuting(four, six error) {
	s.seg.mu.Lock()
	defer s.seg.mu.Unlock()
	s.refuseMute4, s.refuseMute6 = four, six
}

// Mute implements vip.Muter.
func (m *Muter) Mute(ctx context.Context) error {
	m.st.seg.mu.Lock()
	defer m.st.seg.mu.Unlock()
	if err := m.usable(ctx); err != nil {
		return err
	}
	if t := m.st.mutes[m.group]; t != nil && t.owner != nil && t.owner != m {
		return fmt.Errorf("viptest: group %s is muted by another process: %w", m.group, vip.ErrNotOurs)
	}
	m.state = vip.MuteState{IPv4: muting(m.st.refuseMute4), IPv6: muting(m.st.refuseMute6)}
	t := &muteTable{owner: m}
	for _, a := range m.addrs {
		if a.Is4() && m.state.IPv4.InForce || a.Is6() && m.state.IPv6.InForce {
			t.addrs = append(t.addrs, a)
		}
	}
	if m.st.mutes == nil {
		m.st.mutes = make(map[string]*muteTable)
	}
	m.st.mutes[m.group] = t
	return nil
}

func muting(err error) vip.Muting {
	return vip.Muting{InForce: err == nil, Owned: err == nil, Persistent: err == nil, Err: err}
}

// State implements vip.Muter.
func (m *Muter) State() vip.MuteState {
	m.st.seg.mu.Lock()
	defer m.st.seg.mu.Unlock()
	return m.state
}

// Run implements vip.Muter. Nothing removes a fake table.
func (m *Muter) Run(ctx context.Context) error {
	m.st.seg.mu.Lock()
	ran := m.ran
	m.ran = true
	m.st.seg.mu.Unlock()
	if ran {
		return errors.New("viptest: the muter runs already")
	}
	select {
	case <-ctx.Done():
		return nil
	case <-m.done:
		return vip.ErrClosed
	}
}

// Unmute implements vip.Muter.
func (m *Muter) Unmute(ctx context.Context) error {
	m.st.seg.mu.Lock()
	defer m.st.seg.mu.Unlock()
	if err := m.usable(ctx); err != nil {
		return err
	}
	if t := m.st.mutes[m.group]; t != nil && t.owner == m {
		delete(m.st.mutes, m.group)
	}
	m.state = vip.MuteState{}
	return nil
}

// Close implements vip.Muter.
func (m *Muter) Close() error {
	m.st.seg.mu.Lock()
	defer m.st.seg.mu.Unlock()
	if m.closed {
		return nil
	}
	m.closed = true
	close(m.done)
	if t := m.st.mutes[m.group]; t != nil && t.owner == m {
		t.owner = nil
	}
	return nil
}

// The callers of the following methods hold seg.mu.

func (m *Muter) usable(ctx context.Context) error {
	if m.closed {
		return vip.ErrClosed
	}
	return ctx.Err()
}

// muted reports whether the station's kernel is silent about addr.
func (s *Station) muted(addr netip.Addr) bool {
	for _, t := range s.mutes {
		if slices.Contains(t.addrs, addr) {
			return true
		}
	}
	return false
}
