package vip

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tandem-lb/tandem/internal/sys/alarm"
)

// Run keeps the claimed addresses until ctx ends, and then returns nil. Call it once. It first mutes the kernel
// (Config.Muter), and then removes the addresses that an earlier process left on the interface, or adopts them
// (Config.Adopt). It does not release the addresses when it returns. To stop cleanly, call Release and Unmute;
// otherwise the addresses stay until their lease ends.
//
// While the interface is missing, Run waits until one of that name is back. It returns [ErrRenamed]
// if an interface of another name has replaced it, [ErrNotOurs] if another program has put an
// address of the group on the interface and the kernel cannot be kept silent about it, and
// [ErrClosed] if link or wire were closed.
func (c *Claimer) Run(ctx context.Context) error {
	if c.ran.Swap(true) {
		return errors.New("vip: Run was called twice")
	}
	defer close(c.events)
	err := c.cleanUpAtStart(ctx)
	if err == nil {
		err = c.maintain(ctx)
	}
	if err == nil || ctx.Err() != nil {
		return nil
	}
	return fmt.Errorf("vip: run: %w", err)
}

// maintain runs the parts of Run until ctx ends or one of them fails.
func (c *Claimer) maintain(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	changes, err := c.link.Watch(ctx)
	if err != nil {
		return err
	}
	g.Go(func() error { return c.wire.Run(ctx) })
	if c.cfg.Muter != nil {
		g.Go(func() error { return c.cfg.Muter.Run(ctx) })
	}
	if c.watchesTaken() {
		g.Go(func() error { return c.watchTaken(ctx) })
	}
	l := &listener{Claimer: c, claims: make(chan Frame, claimsQueue)}
	g.Go(func() error { return l.listen(ctx) })
	k := &runner{Claimer: c, claims: l.claims, carrier: true, defended: make(map[netip.Addr]time.Time), nextDefence: make(map[netip.Addr]time.Time)}
	g.Go(func() error { return k.loop(ctx, changes) })
	err = g.Wait()
	for range changes { // wait until the goroutine of link.Watch has ended too
	}
	return err
}

// cleanUpAtStart mutes the kernel, and then removes or adopts the addresses that a killed process left behind.
func (c *Claimer) cleanUpAtStart(ctx context.Context) error {
	if err := c.begin(ctx); err != nil {
		return err
	}
	defer c.end()
	if _, held := c.heldSince(); held {
		return nil // Claim was called before Run, so the addresses are not leftovers
	}
	if err := c.muteKernel(ctx); err != nil {
		return err
	}
	asked := time.Now()
	st, err := c.link.State(ctx)
	if errors.Is(err, ErrNoInterface) {
		return nil // a missing interface has no leftover addresses; runner.loop waits until it is back
	}
	if err != nil {
		return err
	}
	if err := c.follow(st); err != nil {
		return err
	}
	there := c.findAddrs(st)
	stale := there.ours
	if there.err != nil || len(stale) == 0 {
		return there.err
	}
	if c.cfg.Adopt && len(stale) == len(c.cfg.Addrs) {
		if err := errors.Join(c.removeOtherPrefixes(ctx, st), c.addAll(ctx)); err != nil {
			return err
		}
		c.becomeAdopted(asked)
		c.log.Info("adopted the addresses of an earlier run", "vip", stale)
		return nil
	}
	c.log.Warn("removing the addresses of an earlier run", "vip", stale)
	return c.del(ctx, stale)
}

// runner is the state of one Run; its goroutine owns it.
type runner struct {
	*Claimer
	claims      <-chan Frame // frames in which other hosts claim our addresses
	carrier     bool
	at          Interface                // the interface at the last reading, to detect a new index or MAC
	reconcileAt time.Time                // when reconcile is due next
	restored    time.Time                // when a deleted address was last restored
	defended    map[netip.Addr]time.Time // when each address of the group was last defended
	nextDefence map[netip.Addr]time.Time // when a postponed defence of each address is due
	tentative   []netip.Addr             // this node's own addresses that announceOwn has yet to announce
	pending     eventQueue
	allowed     permission
	intro       introduction
}

// loop waits for what happens next and handles it, one thing at a time.
func (k *runner) loop(ctx context.Context, changes <-chan LinkEvent) error {
	timer := alarm.NewTimer(0)
	defer timer.Close()
	for {
		var out chan<- Event
		var oldest Event
		if len(k.pending) > 0 {
			out, oldest = k.events, k.pending[0]
		}
		var err error
		select {
		case <-ctx.Done():
			return nil
		case out <- oldest:
			k.pending.pop()
		case change, ok := <-changes:
			if !ok && ctx.Err() == nil {
				return fmt.Errorf("watching the interface: %w", ErrClosed)
			}
			err = k.exclusive(ctx, func() error { return k.linkChanged(ctx, change) })
		case f := <-k.claims:
			k.handleClaim(ctx, f)
		case <-k.wake:
		case <-timer.C:
			err = k.exclusive(ctx, func() error { return k.onTimer(ctx) })
		}
		if err != nil {
			return err
		}
		if err := k.introduce(ctx); err != nil {
			return err
		}
		timer.Reset(time.Until(k.nextDue(append(slices.Collect(maps.Values(k.nextDefence)), k.reconcileAt, k.intro.at)...)))
	}
}

// exclusive runs f while no other operation uses link and wire.
func (k *runner) exclusive(ctx context.Context, f func() error) error {
	if err := k.begin(ctx); err != nil {
		return err
	}
	defer k.end()
	return f()
}

// onTimer does what is due. It renews the lease first. So if the lease has expired during a pause of the process, that
// is noticed before anything is announced.
func (k *runner) onTimer(ctx context.Context) error {
	if !time.Now().Before(k.reconcileAt) {
		if err := k.reconcile(ctx); err != nil {
			return err
		}
	}
	if now := time.Now(); k.announceDue(now) && k.announces(now) {
		k.announceNow(ctx, repeated)
	}
	for a, due := range k.nextDefence {
		if now := time.Now(); !now.Before(due) {
			delete(k.nextDefence, a)
			if !k.announces(now) {
				continue
			}
			err := k.defend(ctx, a, time.Time{})
			if errors.Is(err, ErrGateShut) {
				k.nextDefence[a] = now.Add(gateRetry)
				continue
			}
			k.recordError(ctx, err)
		}
	}
	return nil
}

// announceNow announces the addresses. If the gate is closed, it restarts the schedule a moment later: by then the gate
// may be open, and the neighbours may have cached another MAC address meanwhile.
func (k *runner) announceNow(ctx context.Context, why occasion) {
	err := k.announceAll(ctx, why)
	if errors.Is(err, ErrGateShut) {
		k.postponeAnnouncements(time.Now().Add(gateRetry))
		return
	}
	k.recordError(ctx, err)
}

// linkChanged handles an event of netlink.
func (k *runner) linkChanged(ctx context.Context, change LinkEvent) error {
	k.allowed = permission{} // check again whether the kernel would accept the addresses
	switch change.Change {
	case CarrierLost:
		k.setCarrier(ctx, false)
		return nil
	case EventsMissed:
		k.log.Warn("netlink events were lost; the state of the interface is read again")
		k.restartAnnouncements(ctx) // the carrier may have changed unnoticed
	case AddrGone:
		if earliest := k.restored.Add(restoreInterval); time.Now().Before(earliest) {
			k.reconcileAt = earliest
			return nil
		}
	}
	return k.reconcile(ctx)
}

// reconcile compares the interface with its intended state: it extends the lease of addresses that
// are there, and adds missing ones.
func (k *runner) reconcile(ctx context.Context) error {
	asked := time.Now()
	k.reconcileAt = asked.Add(min(k.renewal(), reconcileInterval))
	due := k.renewalDue(k.reconcileAt)          // renew now if the next reconcile would be too late
	k.renewMuting(k.reconcileAt.Add(k.lease())) // renewed in advance, so that a Claim need not wait for nftables
	k.restore(ctx, asked)
	if k.expired(asked) {
		k.expire(ctx, asked)
	}
	st, stErr := k.link.State(ctx)
	switch {
	case stErr == nil:
		stErr = k.updateInterface(ctx, st)
	case errors.Is(stErr, ErrRenamed):
		return stErr
	case errors.Is(stErr, ErrNoInterface):
		k.setCarrier(ctx, false)
	}
	k.updateBlocked(ctx, st, stErr)
	if !k.holds(time.Now()) { // read the clock again, since reading the state may have taken long
		return k.fatalError(ctx, stErr)
	}
	missing := k.missingIn(st)
	if stErr != nil || len(missing) > 0 || due {
		// The lease cannot wait until the state can be read again.
		if err := errors.Join(k.removeOtherPrefixes(ctx, st), k.addAll(ctx)); err != nil {
			return k.fatalError(ctx, errors.Join(stErr, err))
		}
		k.renewed(asked)
	}
	if stErr != nil {
		return k.fatalError(ctx, stErr)
	}
	if len(missing) > 0 {
		k.restored = asked
		k.log.Warn("something else deleted addresses; they are back", "vip", missing)
		for _, a := range missing {
			k.pending.push(Event{Kind: Lost, At: asked, Addr: a})
		}
		k.restartAnnouncements(ctx)
	}
	return nil
}

func (k *runner) missingIn(st LinkState) []netip.Addr {
	var missing []netip.Addr
	for _, a := range k.free() {
		same := func(on Address) bool { return on.Prefix == k.form(a) }
		if !slices.ContainsFunc(st.Addrs, same) {
			missing = append(missing, a)
		}
	}
	return missing
}

// expire ends the claim because its lease has ended. Another node may hold the addresses by now, so
// the election must decide again.
func (k *runner) expire(ctx context.Context, now time.Time) {
	k.becomeIdle()
	k.pending.push(Event{Kind: Expired, At: now})
	k.log.Error("the lease expired before it was renewed; released", "vip", k.cfg.Addrs, "err", k.delAll(ctx))
}

// updateInterface notes the carrier and other changes of the interface. If the interface was
// deleted and created again between two readings, that counts as a loss of the carrier.
func (k *runner) updateInterface(ctx context.Context, st LinkState) error {
	if err := k.follow(st); err != nil {
		return err
	}
	k.announceOwn(ctx, st)
	was, now := k.at, k.interfaceNow()
	k.at = now
	if was.Index != 0 && was.Index != now.Index {
		k.allowed = permission{}
		k.log.Warn("the interface was deleted and created again", "interface", now.Name, "index", now.Index, "mac", now.MAC.String())
		k.setCarrier(ctx, false)
	}
	back := st.Carrier && !k.carrier
	k.setCarrier(ctx, st.Carrier)
	if was.Index != 0 && !back && !bytes.Equal(was.MAC, now.MAC) {
		k.log.Warn("the interface has another MAC; announcing the addresses again", "interface", now.Name, "mac", now.MAC.String())
		k.restartAnnouncements(ctx)
	}
	return nil
}

// setCarrier notes the carrier. When the carrier is back, setCarrier announces the addresses, since the switch may have
// forgotten them, or the cable may lead to another switch now.
func (k *runner) setCarrier(ctx context.Context, up bool) {
	k.mu.Lock()
	k.st.Carrier = up
	k.mu.Unlock()
	if up == k.carrier {
		return
	}
	k.carrier = up
	ev := Event{Kind: LinkDown, At: time.Now()}
	if up {
		ev.Kind = LinkUp
	}
	k.pending.push(ev)
	k.log.Warn("carrier changed", "event", ev.Kind)
	if up {
		k.restartAnnouncements(ctx)
	}
}

// restartAnnouncements announces now, if the group is held, and restarts the schedule.
func (k *runner) restartAnnouncements(ctx context.Context) {
	now := time.Now()
	if !k.announces(now) {
		return
	}
	k.restartSchedule(now)
	k.announceNow(ctx, corrected)
}

// handleClaim handles a frame in which another host claims an address of the group. If this node holds the address, it
// reports a Conflict. Unless the host is a peer, it also defends the address by announcing it, at most once per
// defendInterval (RFC 5227, 2.4 (c)). A claim within that interval is answered when the interval ends; otherwise the
// neighbours would keep the other host's hardware address.
func (k *runner) handleClaim(ctx context.Context, f Frame) {
	since, ours := k.announcesSince()
	// A frame that arrived before this node claimed the group is no conflict.
	spokeForGroup := ours && k.cfg.Mover == nil && !f.At.Before(since)
	if !spokeForGroup || !slices.Contains(k.free(), f.Owner) {
		return
	}
	peer := k.isPeer(f.MAC)
	k.pending.push(Event{Kind: Conflict, At: f.At, Addr: f.Owner, By: f.MAC, Peer: peer})
	now := time.Now()
	if peer {
		return
	}
	if due := k.defended[f.Owner].Add(defendInterval); now.Before(due) {
		k.nextDefence[f.Owner] = due
		return
	}
	err := k.exclusive(ctx, func() error {
		if !k.announces(now) {
			return nil
		}
		return k.defend(ctx, f.Owner, f.At)
	})
	if errors.Is(err, ErrGateShut) {
		return // nothing was sent; the other host's next claim triggers a new attempt
	}
	k.log.Warn("another host claims an address held here; defended it", "vip", f.Owner, "by", f.MAC.String())
	k.recordError(ctx, err)
}

// defend announces an address that a stranger (a host that is not a peer) has claimed, and then asks the segment for
// the address. A stranger that still has it answers, and that counts as a new claim. So the address is defended until
// the stranger is gone.
func (k *runner) defend(ctx context.Context, addr netip.Addr, triggered time.Time) error {
	err := k.announce(ctx, addr, corrected, triggered)
	if errors.Is(err, ErrGateShut) {
		return err
	}
	k.defended[addr] = time.Now()
	if !k.cfg.Budget.Take(Prompt) {
		k.nextDefence[addr] = k.defended[addr].Add(defendInterval)
		return err
	}
	return errors.Join(err, k.wire.Ask(ctx, addr))
}

// fatalError returns err if it is ErrClosed, which ends Run. Any other error may be temporary, so fatalError records it
// for Status and returns nil.
func (k *runner) fatalError(ctx context.Context, err error) error {
	if errors.Is(err, ErrClosed) {
		return err
	}
	k.recordError(ctx, err)
	return nil
}
