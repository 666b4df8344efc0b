package lbcore

import "slices"

// A server gets a new Backend when its ID changes, or when its pool is renamed. This file recognizes such a server by
// its address, so that it stays the selected backend (Pool.present) and its connections end at the right time.

// server is the ID of a backend, and its address or socket if that is known.
type server struct{ id, at string }

func (c *BackendConfig) address() string {
	if c.Socket != "" {
		return c.Socket
	}
	return c.Addr.String()
}

// find returns the pool's backend that matches s by ID or by address, or s itself if there is no match. A server may be
// listed under two IDs for a while; the entry that does not drain is then preferred. p.mu is held.
func (p *Pool) find(s server) server {
	found, best := s, 0
	consider := func(c server, serves bool) {
		var rank int
		switch {
		case c.id == s.id && serves:
			rank = 4
		case c.at == s.at && serves:
			rank = 3
		case c.id == s.id:
			rank = 2
		case c.at == s.at:
			rank = 1
		}
		if rank > best {
			found, best = c, rank
		}
	}
	for _, b := range p.backends {
		consider(server{b.id, b.address()}, !b.drain.Load())
	}
	return found
}

// Succeed makes p the successor of old, a pool that is about to be removed, as when a pool is renamed. p takes over
// old's selected backend, and p's CloseOnDown also closes the connections to old's backends. Call it after Set, and
// before a frontend uses p.
func (p *Pool) Succeed(old *Pool) {
	old.mu.Lock()
	present, peers, backends := old.present, old.peers, slices.Concat(old.backends, old.lingering)
	old.lingering = nil
	old.mu.Unlock()

	p.mu.Lock()
	defer p.mu.Unlock()
	p.present, p.peers, p.lingering = present, peers, append(p.lingering, backends...)
	p.publish()
	p.proxy.notifyChange()
}

// linger adds the backends that have just left the pool to p.lingering, and removes earlier entries that have no
// connections any more. p.mu is held.
func (p *Pool) linger(left map[string]*Backend) {
	p.lingering = slices.DeleteFunc(p.lingering, func(b *Backend) bool { return b.retired.Load() && b.inFlight() == 0 })
	for _, b := range left {
		p.lingering = append(p.lingering, b)
	}
}

// lingeringSessions counts the open connections of former backends, by the server's address. It returns nil if there
// are no former backends. p.mu is held.
func (p *Pool) lingeringSessions() map[string]int64 {
	if len(p.lingering) == 0 {
		return nil
	}
	open := map[string]int64{}
	for _, b := range p.lingering {
		open[b.address()] += b.inFlight()
	}
	return open
}

// closeLingering closes the connections of former backends whose server is gone, down or replaced. p.mu is held.
func (p *Pool) closeLingering() {
	if !p.cfg.CloseOnDown || p.closed || len(p.lingering) == 0 {
		p.lingering = nil
		return
	}
	stays := map[string]bool{}
	for _, b := range p.backends {
		if !b.lost.Load() {
			stays[b.address()] = true
		}
	}
	p.lingering = slices.DeleteFunc(p.lingering, func(b *Backend) bool {
		if stays[b.address()] {
			return false
		}
		if b.retired.Load() {
			b.lost.Store(true)
		}
		p.proxy.engine.closeBackend(b)
		// A backend that is not retired stays in the list, since its old pool (see Succeed) may still give it
		// connections.
		return b.retired.Load()
	})
}

// closeServer closes the connections of b, and those of former backends for the same server. p.mu is held.
func (p *Pool) closeServer(b *Backend) {
	p.proxy.engine.closeBackend(b)
	for _, former := range p.lingering {
		if former.address() == b.address() {
			p.proxy.engine.closeBackend(former)
		}
	}
}
