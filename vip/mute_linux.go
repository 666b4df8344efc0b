package vip

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mdlayher/arp"
	"github.com/tandem-lb/tandem/internal/sys/backoff"
	"github.com/tandem-lb/tandem/internal/sys/chans"
	"github.com/tandem-lb/tandem/internal/sys/nft"
	"golang.org/x/sync/errgroup"
)

// tablePrefix begins the name of every nftables table of ours.
const tablePrefix = "tandem_"

// Mute retries for ownerTimeout if another process owns the table. That process may already be dead: a child that it
// has forked keeps the owning netlink socket open until the child calls exec.
const (
	ownerTimeout = 500 * time.Millisecond
	ownerRetry   = 10 * time.Millisecond
)

// The first and the longest pause after a table could not be installed.
const (
	firstMuteRetry = 100 * time.Millisecond
	lastMuteRetry  = time.Minute
)

// kernelMuter mutes the kernel by nftables, with one table for each family.
type kernelMuter struct {
	table   string
	four    muteFamily
	six     muteFamily
	watch   *nft.Watcher // nil: nftables is not available
	ran     atomic.Bool
	recheck chan struct{} // tells restoreLoop that a table may be missing

	mu     sync.Mutex // protects what follows; held across system calls
	conn   *nft.Conn  // nil: nftables is not available
	closed bool
	wanted bool      // true between Mute and Unmute
	until  time.Time // when the muting ends by itself; zero means never; see MuteUntil
}

var _ Muter = (*kernelMuter)(nil)

// OpenMuter opens netlink sockets in the network namespace of the calling thread. group gives the table its name:
// tandem_ and the group's name, without unusual characters. Each group on a node needs its own name, and should keep
// it, so that a restarted process finds the table that it left in a crash. OpenMuter needs CAP_NET_ADMIN. If nftables
// is not available, it returns a Muter that mutes nothing, and whose State says why. It returns an error only for wrong
// arguments.
func OpenMuter(ifi Interface, group string, addrs ...netip.Addr) (Muter, error) {
	cfg, err := Config{Addrs: addrs}.withDefaults()
	if err != nil {
		return nil, err
	}
	m := newKernelMuter(ifi, group, cfg.Addrs)
	conn, err := nft.Open()
	if err == nil {
		if m.watch, err = nft.NewWatcher(); err != nil {
			conn.Close()
		}
	}
	if err != nil {
		m.four.set(Muting{Err: err})
		m.six.set(Muting{Err: err})
		return m, nil
	}
	m.conn = conn
	return m, nil
}

func newKernelMuter(ifi Interface, group string, addrs []netip.Addr) *kernelMuter {
	m := &kernelMuter{
		table:   tableName(group),
		four:    muteFamily{family: nft.ARP, hook: nft.HookARPOut, rules: arpRules},
		six:     muteFamily{family: nft.IPv6, hook: nft.HookOut, rules: ndpRules},
		recheck: make(chan struct{}, 1),
	}
	for _, a := range addrs {
		f := &m.six
		if a.Is4() {
			f = &m.four
		}
		f.vips = append(f.vips, mutedVIP{addr: a, own: ifi.ownFor(a)})
	}
	return m
}

// tableName returns the name of a group's nftables table. Of the group's name it keeps lower-case letters, digits and
// underscores. If it changes or cuts the name, it adds a hash of the whole name, so that two groups never share a
// table.
func tableName(group string) string {
	const most = 32
	clean := strings.Map(func(r rune) rune {
		if r >= 'a' && r <= 'z' || r >= '0' && r <= '9' {
			return r
		}
		return '_'
	}, group)
	if clean == group && group != "" && len(group) <= most {
		return tablePrefix + group
	}
	h := fnv.New32a()
	h.Write([]byte(group))
	return fmt.Sprintf("%s%.20s_%08x", tablePrefix, clean, h.Sum32())
}

// Mute implements Muter.
func (m *kernelMuter) Mute(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closed {
		return fmt.Errorf("muting: %w", ErrClosed)
	}
	if m.conn == nil {
		return nil
	}
	for end := time.Now().Add(ownerTimeout); ; {
		err := m.installAll()
		if err == nil {
			m.wanted = true
			m.requestCheck() // in case the kernel has refused a table
			return nil
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(ownerRetry):
			if time.Now().After(end) {
				return err
			}
		}
	}
}

// installAll installs both tables. It returns an error only if they belong to another process.
func (m *kernelMuter) installAll() error {
	for _, f := range m.families() {
		if err := m.install(f); errors.Is(err, ErrNotOurs) {
			return err
		}
	}
	return nil
}

func (m *kernelMuter) families() []*muteFamily { return []*muteFamily{&m.four, &m.six} }

// install installs the family's table, or replaces an existing one, in one transaction. The caller
// holds mu.
func (m *kernelMuter) install(f *muteFamily) error {
	if len(f.vips) == 0 {
		return m.conn.Remove(f.family, m.table) // an earlier process may have had VIPs of this family
	}
	protection, err := m.conn.Protection()
	if err == nil {
		err = m.replace(f)
	}
	old := f.get()
	state := Muting{Restored: old.Restored, Err: err}
	if err == nil {
		f.muted = true
		state.InForce, state.Owned, state.Persistent = true, protection != nft.Unprotected, true
		if !state.Owned {
			state.Err = errPlainTable
		}
	}
	f.set(state)
	return err
}

var errPlainTable = errors.New("this kernel has no owned nftables tables (Linux 5.12): " +
	"a flush of the ruleset unmutes it for some milliseconds")

// replace installs the family's table, unless it belongs to another process.
func (m *kernelMuter) replace(f *muteFamily) error {
	old, err := m.find(f)
	if err != nil {
		return err
	}
	if old != nil && old.Owner != 0 && !m.conn.Owns(*old) {
		return fmt.Errorf("%w: the nftables table %s is owned by another process (netlink port %d); is another tandem lb running here?",
			ErrNotOurs, m.table, old.Owner)
	}
	err = m.fill(f, old != nil)
	if errors.Is(err, nft.ErrForbidden) && !f.noRewrite {
		f.noRewrite = true
		if err = m.fill(f, old != nil); err != nil {
			f.noRewrite = false // the error had another cause
		}
	}
	return err
}

// fill does the work of replace. It keeps an existing table and its chain, and replaces only the rules. Replacing the
// chain can let a packet through unfiltered, as was seen once in thousands of packets. A new chain runs before the old
// one on their hook. So a packet could pass the new chain just before the commit activates it, and reach the old chain
// just after the commit has deleted it.
func (m *kernelMuter) fill(f *muteFamily, exists bool) error {
	commit := func(b *nft.Batch) error {
		b.Keep(f.family, m.table, nil)
		b.Flush(f.family, m.table)
		b.Chain(f.family, m.table, nft.Chain{Name: chainOut, Hook: f.hook})
		m.leaseRule(b, f)
		f.rules(b, m.table, f.vips, f.noRewrite)
		return m.commit(f, b)
	}
	err := commit(new(nft.Batch))
	if err != nil && exists { // the existing table cannot be reused, so delete it in the same transaction
		b := new(nft.Batch)
		b.Delete(f.family, m.table)
		err = commit(b)
	}
	if err != nil {
		return fmt.Errorf("muting the kernel: %w", err)
	}
	return nil
}

// commit sends the transaction to the kernel, or to a test.
func (m *kernelMuter) commit(f *muteFamily, b *nft.Batch) error {
	if f.commit != nil {
		return f.commit(b)
	}
	return m.conn.Commit(b)
}

// find returns the family's table as it is now, or nil.
func (m *kernelMuter) find(f *muteFamily) (*nft.Table, error) {
	tables, err := m.conn.Tables()
	if err != nil {
		return nil, err
	}
	for _, t := range tables {
		if t.Family == f.family && t.Name == m.table {
			return &t, nil
		}
	}
	return nil, nil
}

// Run implements Muter.
func (m *kernelMuter) Run(ctx context.Context) error {
	if m.ran.Swap(true) {
		return errors.New("vip: the muter runs already")
	}
	if m.watch == nil {
		<-ctx.Done()
		return nil
	}
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error {
		err := m.watch.Run(ctx, func(_ nft.Family, table string) {
			if table == m.table || table == "" { // "" means that notifications were lost
				m.requestCheck()
			}
		})
		m.mu.Lock()
		defer m.mu.Unlock()
		if m.closed && err != nil {
			return fmt.Errorf("watching the mute table: %w", ErrClosed)
		}
		return err
	})
	g.Go(func() error { return m.restoreLoop(ctx) })
	return g.Wait()
}

// requestCheck makes restoreLoop check the tables.
func (m *kernelMuter) requestCheck() {
	chans.Wake(m.recheck)
}

// restoreLoop installs tables that the kernel has refused, or that something else has removed.
func (m *kernelMuter) restoreLoop(ctx context.Context) error {
	retry := backoff.Backoff{Min: firstMuteRetry, Max: lastMuteRetry}
	for next := (<-chan time.Time)(nil); ; {
		select {
		case <-ctx.Done():
			return nil
		case <-m.recheck:
		case <-next:
		}
		if next = nil; m.restore() {
			retry.Reset()
		} else {
			next = time.After(retry.Next())
		}
	}
}

// restore checks the tables and installs missing ones. It reports whether all are there.
func (m *kernelMuter) restore() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closed || !m.wanted {
		return true
	}
	ok := true
	for _, f := range m.families() {
		if !f.muted { // muting has not worked for this family so far
			ok = (len(f.vips) == 0 || m.install(f) == nil) && ok
			continue
		}
		if m.conn.Intact(f.family, m.table) {
			continue
		}
		state := f.get()
		// If the table is Owned, a second copy of it still mutes the kernel; see nft.ByTwin.
		state.InForce = state.Owned
		state.Restored++
		f.set(state)
		ok = m.install(f) == nil && ok
	}
	return ok
}

// Follow reinstalls the nftables rules that mute the kernel if this node's own IP address has changed, because the
// rules contain that address.
func (m *kernelMuter) Follow(now Interface) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	var errs []error
	for _, f := range m.families() {
		changed := false
		for i, v := range f.vips {
			if own := now.ownFor(v.addr); own.IsValid() && own != v.own {
				f.vips[i].own, changed = own, true
			}
		}
		if changed && f.muted && m.wanted && !m.closed {
			errs = append(errs, m.install(f))
		}
	}
	return errors.Join(errs...)
}

// Unmute implements Muter.
func (m *kernelMuter) Unmute(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closed {
		return ErrClosed
	}
	if !m.wanted {
		return nil
	}
	m.wanted, m.until = false, time.Time{}
	var errs []error
	for _, f := range m.families() {
		if f.muted {
			errs = append(errs, m.conn.Remove(f.family, m.table))
			f.set(Muting{})
		}
	}
	return errors.Join(errs...)
}

// Close implements Muter.
func (m *kernelMuter) Close() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closed {
		return nil
	}
	m.closed = true
	if m.conn == nil {
		return nil
	}
	return errors.Join(m.conn.Close(), m.watch.Close())
}

// State implements Muter.
func (m *kernelMuter) State() MuteState {
	return MuteState{IPv4: m.four.get(), IPv6: m.six.get()}
}

// muteFamily is one family's table.
type muteFamily struct {
	family nft.Family
	hook   uint32
	vips   []mutedVIP
	rules  func(b *nft.Batch, table string, vips []mutedVIP, noRewrite bool)
	// noRewrite is set if the kernel forbids rules that change packets, as it does in user namespaces since Linux
	// 6.18.44. The kernel's ARP and NDP requests then keep a VIP as their sender. Dropping them is no option, since the
	// active balancer could not resolve its clients. The cost is that a draining node's request may point a neighbour
	// at that node until the VIP is next announced.
	noRewrite bool
	commit    func(*nft.Batch) error // replaces the commit to the kernel; set only by tests
	muted     bool                   // the table was installed at least once; kernelMuter.mu protects this field

	mu    sync.Mutex // protects state; never held across system calls
	state Muting
}

func (f *muteFamily) get() Muting {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.state
}

func (f *muteFamily) set(state Muting) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.state = state
}

// mutedVIP is a VIP, and this node's own address on the VIP's interface.
type mutedVIP struct {
	addr netip.Addr
	own  netip.Addr // invalid if this node has no address of the VIP's family
}

// chainOut is the only chain of both tables. It filters what the kernel sends, not what it
// receives. So the kernel still learns addresses from requests, and need not ask before it sends a
// packet; and announcements of other nodes reach its cache.
const chainOut = "output"

// Offsets in an ARP packet for IPv4 over Ethernet, RFC 826.
const (
	arpOperation = 6
	arpSenderIP  = 14
	arpTargetIP  = 24
)

// arpRules keeps the kernel from answering ARP for the VIPs:
//
//	table arp tandem_GROUP {
//		chain output {
//			type filter hook output priority 0
//			arp operation reply arp saddr ip VIP drop
//			arp saddr ip VIP arp saddr ip set OWN
//		}
//	}
//
// The second rule is for requests that the kernel sends for connections of the VIP. With the VIP as
// the sender, they would change the neighbours' caches, even if this node no longer owns the VIP.
// If they were dropped, the kernel could not find the hosts that it asks for.
func arpRules(b *nft.Batch, table string, vips []mutedVIP, noRewrite bool) {
	reply := binary.BigEndian.AppendUint16(nil, uint16(arp.OperationReply))
	for _, v := range vips {
		own := v.own
		if !own.IsValid() {
			own = netip.IPv4Unspecified() // the request becomes an ARP probe, which hosts answer too
		}
		fromVIP := nft.Equal(nft.NetworkHeader, arpSenderIP, v.addr.AsSlice())
		b.Rule(nft.ARP, table, chainOut, nft.Equal(nft.NetworkHeader, arpOperation, reply), fromVIP, nft.Drop)
		if noRewrite {
			b.Rule(nft.ARP, table, chainOut, fromVIP, nft.Equal(nft.NetworkHeader, arpTargetIP, v.addr.AsSlice()), nft.Drop)
			continue
		}
		b.Rule(nft.ARP, table, chainOut, fromVIP, nft.Set(nft.NetworkHeader, arpSenderIP, own.AsSlice()))
	}
}

// Offsets in an IPv6 header, and in a solicitation or advertisement.
const (
	ip6Source = 8
	ndpType   = 0
	ndpTarget = 8
)

// ndpRules keeps the kernel from answering NDP for the VIPs. The reasons for the rules are explained at arpRules:
//
//	table ip6 tandem_GROUP {
//		chain output {
//			type filter hook output priority 0
//			icmpv6 type nd-neighbor-advert icmpv6 taddr VIP drop
//			icmpv6 type nd-neighbor-solicit ip6 saddr VIP ip6 saddr set OWN
//		}
//	}
func ndpRules(b *nft.Batch, table string, vips []mutedVIP, noRewrite bool) {
	kind := func(t byte) nft.Part {
		return append(nft.Protocol(protoICMPv6), nft.Equal(nft.TransportHeader, ndpType, []byte{t})...)
	}
	for _, v := range vips {
		addr := v.addr.AsSlice()
		rewrite := nft.Drop // the node has no own address of this family to ask with
		switch {
		case noRewrite:
			rewrite = nft.Accept
		case v.own.IsValid():
			rewrite = nft.SetPseudo(ip6Source, v.own.AsSlice())
		}
		b.Rule(nft.IPv6, table, chainOut, kind(typeNA), nft.Equal(nft.TransportHeader, ndpTarget, addr), nft.Drop)
		b.Rule(nft.IPv6, table, chainOut, kind(typeNS), nft.Equal(nft.NetworkHeader, ip6Source, addr), rewrite)
	}
}
