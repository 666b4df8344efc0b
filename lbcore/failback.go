package lbcore

import (
	"reflect"
	"slices"
	"time"
)

// Failback says what happens when a preferred backend comes back up while another backend is in use.
type Failback string

// With FailbackAll and FailbackNever one backend at a time has all connections: the selected one. It is chosen in the
// order of Pool.Set, backups last. Both imply PoolConfig.CloseOnDown.
const (
	FailbackNew   Failback = "new"   // the returning backend gets the new connections (the default)
	FailbackAll   Failback = "all"   // the returning backend is selected immediately
	FailbackNever Failback = "never" // the selected backend stays until it fails
)

func (f Failback) single() bool { return f == FailbackAll || f == FailbackNever }

// PeerView is what other proxies know of a pool with CloseOnDown.
type PeerView struct {
	// Up has the IDs of the backends that are up for another balancer, one that could take over from this proxy. If
	// such a backend does not answer this proxy, the fault may be this host's. So the backend keeps its connections,
	// and stays selected.
	Up []string
	// Present is the ID of the backend that the other proxies have selected: see Failback. Unless Follow is set, it is
	// used only while this pool has not selected a backend itself.
	Present string
	Follow  bool // another proxy decides, so Present overrides this pool's own selection

	// UpAt and PresentAt have the addresses or sockets of the backends in Up and Present, where they are known. They
	// identify a server that has another ID in this proxy.
	UpAt      []string `json:",omitempty"`
	PresentAt string   `json:",omitempty"`
}

// SetPeerView replaces what the pool knows from other proxies.
func (p *Pool) SetPeerView(v PeerView) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if reflect.DeepEqual(p.peers, v) {
		return
	}
	p.peers = v
	p.publish()
	p.proxy.notifyChange()
}

// candidate is a backend as choosePresent sees it.
type candidate struct {
	id        string
	usable    bool // up, and not draining
	undecided bool // not checked yet, or silent here but up at another balancer
	name      candidateName
}

// candidateName groups the backends whose addresses come from the same host name. Within a group no backend is
// preferred, so connections do not move when the name resolves to a further address. A backend without a host name has
// the zero value.
type candidateName struct {
	host   string
	port   uint16
	backup bool
}

func (b *Backend) candidateName() candidateName {
	if b.host == "" {
		return candidateName{}
	}
	return candidateName{b.host, b.addr.Port(), b.backup.Load()}
}

// choosePresent returns the ID of the backend to select, which is to get all connections. present is the ID of the
// backend that is selected now, and all lists the candidates in order of preference. While no backend is usable, the
// selection does not change.
func choosePresent(f Failback, present string, peers PeerView, all []candidate) string {
	if peers.Follow && peers.Present != "" {
		return peers.Present
	}
	if present == "" {
		present = peers.Present
	}
	i := slices.IndexFunc(all, func(c candidate) bool { return c.id == present && (c.usable || c.undecided) })
	if f == FailbackNever && i >= 0 {
		return present
	}
	for _, c := range all {
		switch {
		case i >= 0 && c.name != candidateName{} && c.name == all[i].name:
			return present
		case c.usable:
			return c.id
		case c.undecided && (present == "" || c.id == present):
			return c.id
		}
	}
	return present
}

// fault is a period in which a backend that had been up did not pass its checks.
type fault struct {
	begin time.Time
	end   time.Time // zero while the fault lasts
}

// sharedFaultSpread is how far apart the checks of two backends may notice a fault that they share, or its end.
const sharedFaultSpread = 5 * time.Second

// holdDown returns how long after the end of the fault the backend may not yet take over. One missed check must not
// delay a takeover for long.
func (f fault) holdDown() time.Duration { return min(f.end.Sub(f.begin), sharedFaultSpread) }

// passes reports whether the backend is up, and has passed its last check.
func (st *healthStatus) passes() bool { return st.up && st.reason == "" }

// holdsBack reports whether a backend that is up must not take over yet, in a pool with KeepPresent. present is the last
// fault of the selected backend.
//
// Backends that share a fault, such as a reboot of their switch, go down and come up at slightly different times. A
// takeover in between would end the sessions for nothing. So a backend whose fault began together with that of the
// selected one is held back until shortly after its recovery. Any other backend takes over at once.
func holdsBack(st *healthStatus, present fault, now time.Time) bool {
	own := st.lastFault
	shared := !present.begin.IsZero() && present.end.IsZero() && own.begin.Sub(present.begin).Abs() < sharedFaultSpread
	return shared && (own.end.IsZero() || now.Sub(own.end) < own.holdDown())
}

// spared reports whether b keeps its connections although it is down. It does if another balancer sees it up, unless it
// has given this proxy's check a bad answer. The result is computed from st rather than stored, so that a snapshot can
// never show b as down before it shows b as spared.
func (b *Backend) spared(st *healthStatus) bool {
	return !st.up && !st.refused && b.upElsewhere.Load()
}

// markUpElsewhere records in each backend whether another balancer sees it up. p.mu is held.
func (p *Pool) markUpElsewhere() {
	for _, b := range p.backends {
		b.upElsewhere.Store(p.cfg.CloseOnDown && (slices.Contains(p.peers.Up, b.id) || slices.Contains(p.peers.UpAt, b.address())))
	}
}

// presentTiers updates the selected backend (p.present), and returns tiers in which only that backend gets requests.
// p.mu is held.
func (p *Pool) presentTiers(t tiers) tiers {
	was, theirs := p.find(p.present), p.find(server{p.peers.Present, p.peers.PresentAt})
	var presentFault fault
	if i := slices.IndexFunc(p.backends, func(b *Backend) bool { return b.id == was.id }); i >= 0 {
		presentFault = p.backends[i].status.Load().lastFault
	}
	var all []candidate
	wait := p.cfg.KeepPresent
	for _, backups := range []bool{false, true} {
		for _, b := range p.backends {
			if b.backup.Load() == backups && !b.drain.Load() && !b.stickOnly.Load() {
				st := b.status.Load()
				c := candidate{b.id, st.up && b.ejection.Load() == nil, st.checked.IsZero() || b.spared(st), b.candidateName()}
				all = append(all, c)
				if c.usable && (b.id == was.id || !holdsBack(st, presentFault, time.Now())) {
					wait = false
				}
			}
		}
	}
	if wait { // only backends that share the fault are up
		all = slices.DeleteFunc(all, func(c candidate) bool { return c.usable })
	}
	switch id := choosePresent(p.cfg.Failback, was.id, PeerView{Present: theirs.id, Follow: p.peers.Follow}, all); id {
	case was.id:
		p.present = was
	case theirs.id:
		p.present = theirs
	default:
		p.present = p.find(server{id: id})
	}
	if was.id != "" && was.id != p.present.id {
		attrs := []any{"pool", p.name, "backend", p.present.id}
		if i := slices.IndexFunc(p.backends, func(b *Backend) bool { return b.id == p.present.id }); i >= 0 {
			attrs = p.backends[i].logAttrs()
		}
		p.proxy.log.Warn("another backend gets all connections", append(attrs, "before", was.id)...)
	}
	// A sticky cookie, too, leads only to the selected backend.
	t = tiers{unchecked: t.unchecked, stickOnly: slices.DeleteFunc(t.stickOnly, func(b *Backend) bool { return b.id != p.present.id })}
	for _, b := range p.backends {
		if b.id == p.present.id && b.available() && !b.stickOnly.Load() {
			t.avail, t.onBackups = []*Backend{b}, b.backup.Load()
			if st := b.status.Load(); st.passes() {
				b.selectedWith.Store(st)
			}
		}
	}
	return t
}

// closeLost closes the connections of the backends that have just gone down in a pool with CloseOnDown, or have just
// been replaced as the selected backend. With KeepPresent, only the latter counts, and not for a backend that is
// finishing. p.mu is held.
func (p *Pool) closeLost() {
	for _, b := range p.backends {
		st := b.status.Load()
		failed := !st.up && !st.checked.IsZero() && !b.spared(st)
		lost := p.cfg.CloseOnDown && !p.cfg.KeepPresent && failed || p.replaced(b.address) && !b.finishing(st)
		if was := b.lost.Swap(lost); lost && !was {
			p.proxy.engine.closeBackend(b)
		}
	}
	p.closeLingering()
}

// replaced reports whether the pool has selected a server other than the one at address. Most pools select no server,
// so address is a function, which is called only when needed. p.mu is held.
func (p *Pool) replaced(address func() string) bool {
	return p.present.id != "" && address() != p.present.at
}
