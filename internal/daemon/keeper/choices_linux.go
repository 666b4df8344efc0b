package keeper

import (
	"maps"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

// choicePatience is how long a server that was chosen earlier, or by a peer, has to pass a check of the local proxy. After
// a reboot the network or the server's name may come up late, and the first server to answer may be a stale one.
const choicePatience = 10 * time.Second

// guessedAt is the time of a choice that rests on nothing but the order of the servers. Every other choice is newer.
const guessedAt = 1

// choices remembers the present server of each pool with failback = "never", and settles which one counts when balancers
// disagree. The active balancer makes new choices, and the others copy the newest one. It does no I/O.
type choices struct {
	byPool  map[string]ipc.Choice
	imposed map[string]time.Time // by pool: until then, the local proxy may not choose another server
	unsaved bool                 // byPool has changed since it was last given to the file
}

// peerChoice is what one peer has reported about one pool.
type peerChoice struct {
	view   ipc.PoolView
	active bool
	// met says that both keepers have compared this pool before, and that neither has restarted since then.
	met bool
}

// update settles the choice of one pool. own is the report of the local serving proxy, and chooses says whether this
// balancer makes the choices.
func (c *choices) update(now time.Time, pool string, own ipc.PoolView, chooses bool, others []peerChoice) {
	for _, p := range others {
		c.compare(now, pool, own, chooses, p)
	}
	chosen, known := c.byPool[pool]
	followed := ipc.SameServer(own.Present, chosen.Server)
	if followed && own.SeesUp(chosen.Server) || own.Lacks(chosen.Server) || !now.Before(c.imposed[pool]) {
		delete(c.imposed, pool)
	}
	if _, imposed := c.imposed[pool]; imposed || !chooses || followed || !own.SeesUp(own.Present) {
		return
	}
	next := chosen.Next(own.Present, now)
	if !known && !own.OnBackup {
		next.At = guessedAt
	}
	c.set(pool, next)
}

// compare takes over a peer's choice if that is newer.
func (c *choices) compare(now time.Time, pool string, own ipc.PoolView, chooses bool, p peerChoice) {
	ours, theirs := c.byPool[pool], p.view.Choice
	leads := p.active && !chooses
	if theirs.Server == "" && leads && !ipc.SameServer(p.view.Present, ours.Server) {
		theirs = ours.Next(p.view.Present, now) // the active balancer's file may have failback = "all" just now
	}
	if theirs.Server == "" || theirs.At < ours.At || theirs.At == ours.At && !leads || theirs == ours {
		return
	}
	if ipc.SameServer(theirs.Server, ours.Server) {
		c.set(pool, theirs)
		return
	}
	// If both keepers have run all the time, the peer has chosen during a split, and the balancer that is still active is
	// the one with the clients. Nor are sessions ended for a server that is down.
	if chooses && own.SeesUp(ours.Server) && (p.met || !own.SeesUp(theirs.Server)) {
		c.set(pool, theirs.Next(ours.Server, now))
		return
	}
	c.set(pool, theirs)
	c.impose(now, pool)
}

func (c *choices) set(pool string, choice ipc.Choice) {
	if c.byPool == nil {
		c.byPool = map[string]ipc.Choice{}
	}
	c.byPool[pool], c.unsaved = choice, true
}

// impose makes the local proxy use the chosen server of a pool, until that has passed a check or has had its time.
func (c *choices) impose(now time.Time, pool string) {
	if c.imposed == nil {
		c.imposed = map[string]time.Time{}
	}
	c.imposed[pool] = now.Add(choicePatience)
}

// keepOnly forgets the pools that the proxy no longer has, or that have another failback now.
func (c *choices) keepOnly(pools map[string]ipc.PoolView) {
	for _, pool := range slices.Collect(maps.Keys(c.byPool)) {
		if !pools[pool].Stays {
			delete(c.byPool, pool)
			delete(c.imposed, pool)
			c.unsaved = true
		}
	}
}
