package vip

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/internal/sys/chans"
)

// takenInterval is the pause between two probes for an address that another host has.
const takenInterval = time.Second

// Owners asks the segment for all addresses at the same time, and returns the hardware address of each host that
// answers within [ProbeTime]. [Wire.Run] must be running.
func Owners(ctx context.Context, wire Wire, addrs ...netip.Addr) (map[netip.Addr]net.HardwareAddr, error) {
	macs, errs := make([]net.HardwareAddr, len(addrs)), make([]error, len(addrs))
	var all sync.WaitGroup
	for i, a := range addrs {
		all.Go(func() { macs[i], errs[i] = wire.Probe(ctx, a) })
	}
	all.Wait()
	owners := make(map[netip.Addr]net.HardwareAddr)
	for i, mac := range macs {
		if mac != nil {
			owners[addrs[i]] = mac
		}
	}
	if err := errors.Join(errs...); err != nil {
		return owners, fmt.Errorf("vip: probe: %w", err)
	}
	return owners, nil
}

// watchesTaken reports whether Run probes for other hosts that have addresses of the group; see Config.SkipTaken.
func (c *Claimer) watchesTaken() bool { return c.cfg.SkipTaken && c.cfg.Mover == nil }

// skipsTaken reports whether addresses that other hosts have are left out of a Claim; see Config.SkipTaken.
func (c *Claimer) skipsTaken() bool { return c.watchesTaken() && len(c.cfg.Addrs) > 1 }

// refuseTaken keeps Claim from taking a group whose addresses all belong to strangers (hosts that are not peers). That
// can happen in a takeover, since the previous active peer may have been configured with other addresses. It probes the
// addresses, and returns an error if strangers still answer for all of them. So that an ordinary takeover does not
// wait, it does this only if strangers have answered for all of them before, and no peer was seen to hold the group.
// While no peer is known it refuses nothing, since the hosts that answered could be peers.
func (c *Claimer) refuseTaken(ctx context.Context) error {
	c.mu.Lock()
	doubt := len(c.strangers) == len(c.cfg.Addrs) && len(c.peers) > 0 && !c.peerHeld && !c.st.Held
	c.mu.Unlock()
	if !doubt {
		return nil
	}
	owners, err := Owners(ctx, c.wire, c.cfg.Addrs...)
	if err != nil {
		return err
	}
	if first := c.cfg.Addrs[0]; len(owners) == len(c.cfg.Addrs) && !c.isPeer(owners[first]) {
		return fmt.Errorf("%v belongs to another host (%v)", first, owners[first])
	}
	return c.noteOwners(ctx, c.cfg.Addrs, owners)
}

// notePeersClaim is called when the host with this MAC has claimed an address of the group. If that host is a peer, it
// records that a peer has held the group.
func (c *Claimer) notePeersClaim(mac net.HardwareAddr) {
	if c.isPeer(mac) {
		c.ExpectTakeover()
	}
}

// ExpectTakeover allows this node to take the group's addresses from a host that is not a peer, such as a VRRP router.
// With Config.SkipTaken, Claim then succeeds even if that host still answers for all of them.
func (c *Claimer) ExpectTakeover() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.peerHeld = true
}

// takenLocked returns the addresses that are left to other hosts. It returns nil if other hosts have the whole group;
// refuseTaken handles that case. The caller holds mu.
func (c *Claimer) takenLocked() map[netip.Addr]net.HardwareAddr {
	if len(c.strangers) == len(c.cfg.Addrs) {
		return nil
	}
	return c.strangers
}

// free returns the addresses of the group that are not left to other hosts.
func (c *Claimer) free() []netip.Addr {
	c.mu.Lock()
	defer c.mu.Unlock()
	taken := c.takenLocked()
	return slices.DeleteFunc(slices.Clone(c.cfg.Addrs), func(a netip.Addr) bool { return taken[a] != nil })
}

// probeEach implements Probe for Config.SkipTaken. It returns an owner only if that is a peer, or if other hosts have
// all addresses. Otherwise it records which addresses are taken.
func (c *Claimer) probeEach(ctx context.Context) (net.HardwareAddr, error) {
	owners, err := Owners(ctx, c.wire, c.cfg.Addrs...)
	for _, a := range c.cfg.Addrs {
		if mac := owners[a]; mac != nil && (len(owners) == len(c.cfg.Addrs) || c.isPeer(mac)) {
			return mac, nil
		}
	}
	if err != nil {
		return nil, err
	}
	return nil, c.noteOwners(ctx, c.cfg.Addrs, owners)
}

// watchTaken probes all addresses once, since a backup may later claim them without a Probe. Then it probes the
// addresses that other hosts have, every takenInterval, until ctx ends. While there is no such address, it sleeps.
func (c *Claimer) watchTaken(ctx context.Context) error {
	for asked := c.cfg.Addrs; ; {
		owners, err := Owners(ctx, c.wire, asked...)
		if err == nil {
			c.recordError(ctx, c.noteOwners(ctx, asked, owners))
		}
		if err == nil && len(asked) == 0 {
			select {
			case <-ctx.Done():
			case <-c.strangerSeen:
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(takenInterval):
		}
		if err == nil {
			c.mu.Lock()
			asked = slices.Collect(maps.Keys(c.strangers))
			c.mu.Unlock()
		}
	}
}

// noteOwners records the result of probing the addresses in asked. If the group is held, this node keeps every address
// that it has, whoever answered, and adds the addresses that have become free.
func (c *Claimer) noteOwners(ctx context.Context, asked []netip.Addr, owners map[netip.Addr]net.HardwareAddr) error {
	if len(asked) == 0 {
		return nil
	}
	if err := c.begin(ctx); err != nil {
		return err
	}
	defer c.end()
	had, held := c.free(), c.holds(time.Now())
	for _, a := range asked {
		mac := owners[a]
		stranger := mac != nil && !c.isPeer(mac) && !(held && slices.Contains(had, a))
		c.mu.Lock()
		if delete(c.strangers, a); stranger {
			c.strangers[a] = mac
			chans.Wake(c.strangerSeen)
		}
		c.mu.Unlock()
	}
	if !held || len(c.free()) == len(had) {
		return nil
	}
	c.log.Info("an address that another host had is free, and is held now", "vip", c.free())
	if now := time.Now(); c.announces(now) {
		c.restartSchedule(now)
		return errors.Join(c.addAll(ctx), c.announceAll(ctx, corrected))
	}
	return c.addAll(ctx)
}

// forgetPeersLocked removes from strangers the hosts that have turned out to be peers. It does nothing while the group
// is held: then the next probe of watchTaken removes the entry, and also adds the address to the interface. The caller
// holds mu.
func (c *Claimer) forgetPeersLocked() {
	maps.DeleteFunc(c.strangers, func(_ netip.Addr, mac net.HardwareAddr) bool {
		return !c.st.Held && slices.ContainsFunc(c.peers, func(p net.HardwareAddr) bool { return slices.Equal(p, mac) })
	})
}

// settleTaken decides which addresses a Claim leaves to other hosts, and logs them. If other hosts had all addresses,
// it forgets those hosts, so that the whole group is claimed.
func (c *Claimer) settleTaken() {
	c.mu.Lock()
	if c.takenLocked() == nil {
		clear(c.strangers)
	}
	taken := maps.Clone(c.strangers)
	c.mu.Unlock()
	for a, mac := range taken {
		c.log.Warn("another host has this address, so the group is held without it", "vip", a, "by", mac.String())
	}
}
