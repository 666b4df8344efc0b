package lbcore

import (
	"reflect"
	"slices"
)

// Failback says what happens when a backend returns that comes before the one in use.
type Failback string

// With FailbackAll and FailbackNever one backend at a time has all connections: the selected one. It is chosen in the
// order of Pool.Set, backups last. Both imply PoolConfig.CloseOnDown.
const (
	FailbackNew   Failback = "new"   // it gets the new connections (the default)
	FailbackAll   Failback = "all"   // it is selected at once
	FailbackNever Failback = "never" // the selected backend stays until it fails
)

func (f Failback) single() bool { return f == FailbackAll || f == FailbackNever }

// PeerView is what other proxies know of a pool with CloseOnDown.
type PeerView struct {
	// Up has the IDs of the backends that pass the checks of a balancer that could take over. If one of them is silent
	// here, the fault may be this host's. So it keeps its connections, and stays selected.
	Up []string
	// Present is the ID of the selected backend: see Failback. Without Follow it counts only for a pool that has none yet.
	Present string
	Follow  bool // another proxy selects the backend

	// UpAt and PresentAt have the addresses or sockets of these backends, where they are known. They find a server that has
	// another ID here.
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
	undecided bool // not checked yet, or silent only here
	name      candidateName
}

// candidateName is equal for the addresses of one host name. None of them is preferred to another, so a name that gains an
// address does not move the connections. It is the zero value for a backend without a name.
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

// choosePresent returns the ID of the backend that is to have all connections. all is in the order of preference. It is
// pure. While no backend is usable, the choice stays as it is.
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

// spared reports whether b is down, but without a refusal of its own, and up at another balancer. It is derived from
// st, so that no snapshot has a backend that is down and not yet spared.
func (b *Backend) spared(st *healthStatus) bool {
	return !st.up && !st.refused && b.upElsewhere.Load()
}

// markUpElsewhere passes the peers' view on to the backends. p.mu is held.
func (p *Pool) markUpElsewhere() {
	for _, b := range p.backends {
		b.upElsewhere.Store(p.cfg.CloseOnDown && (slices.Contains(p.peers.Up, b.id) || slices.Contains(p.peers.UpAt, b.address())))
	}
}

// presentTiers updates the present backend, and returns tiers in which no other gets requests. p.mu is held.
func (p *Pool) presentTiers(t tiers) tiers {
	var all []candidate
	for _, backups := range []bool{false, true} {
		for _, b := range p.backends {
			if b.backup.Load() == backups && !b.drain.Load() && !b.stickOnly.Load() {
				st := b.status.Load()
				all = append(all, candidate{b.id, st.up && b.ejection.Load() == nil, st.checked.IsZero() || b.spared(st), b.candidateName()})
			}
		}
	}
	was, theirs := p.find(p.present), p.find(server{p.peers.Present, p.peers.PresentAt})
	switch id := choosePresent(p.cfg.Failback, was.id, PeerView{Present: theirs.id, Follow: p.peers.Follow}, all); id {
	case was.id:
		p.present = was
	case theirs.id:
		p.present = theirs
	default:
		p.present = p.find(server{id: id})
	}
	if was.id != "" && was.id != p.present.id {
		p.proxy.log.Warn("another backend gets all connections", "pool", p.name, "backend", p.present.id, "before", was.id)
	}
	t = tiers{unchecked: t.unchecked}
	for _, b := range p.backends {
		if b.id == p.present.id && b.available() {
			t.avail, t.onBackups = []*Backend{b}, b.backup.Load()
		}
	}
	return t
}

// closeLost closes the connections of backends that have just ceased to be the right ones. p.mu is held.
func (p *Pool) closeLost() {
	for _, b := range p.backends {
		st := b.status.Load()
		failed := !st.up && !st.checked.IsZero() && !b.spared(st)
		lost := p.cfg.CloseOnDown && failed || p.replaced(b.address)
		if was := b.lost.Swap(lost); lost && !was {
			p.proxy.engine.closeBackend(b)
		}
	}
	p.closeLingering()
}

// replaced reports whether another server than this one has all connections. Most pools have no present server, so the
// address is formatted only if there is one. p.mu is held.
func (p *Pool) replaced(address func() string) bool {
	return p.present.id != "" && address() != p.present.at
}
