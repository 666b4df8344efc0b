package keeper

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tandem-lb/tandem/vip"
)

// A group is elected on the segment of its first VIP. It may have more VIPs on other interfaces, such as the address on a
// back network to which backends send their answers. These follow the first ones.

// secondaryRetry is the pause after the VIPs of a secondary interface could not follow.
const secondaryRetry = time.Second

// secondaryInterface is the part of a group's VIPs on one other interface. The group's runActions calls follow.
type secondaryInterface struct {
	vips    []netip.Addr
	found   vip.Interface // at the start
	link    vip.Link
	wire    vip.Wire
	muter   vip.Muter
	claimer *vip.Claimer
	failure atomic.Pointer[string] // why the VIPs are not as the group's; nil: they are
}

// subnetOf returns the subnet of an interface in which an address lies; invalid if there is none.
func subnetOf(ifi vip.Interface, a netip.Addr) netip.Prefix {
	for _, p := range ifi.Own {
		if p.Addr() != a && p.Contains(a) {
			return p.Masked()
		}
	}
	return netip.Prefix{}
}

// splitByInterface returns the VIPs that belong on a group's own interface, and the others by interface: those that lie only in
// a subnet of another one.
func splitByInterface(own vip.Interface, vips []netip.Addr, find interfaceFinder) (here []netip.Addr, secondaries []*secondaryInterface) {
	for i, a := range vips {
		ifi, err := find(a, "")
		if i == 0 || err != nil || ifi.Index == own.Index || subnetOf(own, a).IsValid() {
			here = append(here, a)
			continue
		}
		secondaries = withSecondary(secondaries, ifi, a)
	}
	return here, secondaries
}

// place does the same for some VIPs of a group, by the interfaces that they name if they do.
func (c *groupConfig) place(own vip.Interface, vips []netip.Addr, find interfaceFinder) (here []netip.Addr, secondaries []*secondaryInterface, _ error) {
	if !c.fixedIfaces {
		here, secondaries = splitByInterface(own, vips, find)
		return here, secondaries, nil
	}
	for _, a := range vips {
		if c.elsewhere[a] == "" {
			here = append(here, a)
			continue
		}
		ifi, err := find(a, c.elsewhere[a])
		if err != nil {
			return nil, nil, err
		}
		secondaries = withSecondary(secondaries, ifi, a)
	}
	return here, secondaries, nil
}

// withSecondary adds a VIP to its interface.
func withSecondary(all []*secondaryInterface, ifi vip.Interface, a netip.Addr) []*secondaryInterface {
	at := slices.IndexFunc(all, func(s *secondaryInterface) bool { return s.found.Index == ifi.Index })
	if at < 0 {
		at, all = len(all), append(all, &secondaryInterface{found: ifi})
	}
	all[at].vips = append(all[at].vips, a)
	return all
}

// withAddrs returns the configuration for some of its addresses.
func withAddrs(cfg vip.Config, addrs []netip.Addr) vip.Config {
	forms := make(map[netip.Addr]vip.Form)
	for _, a := range addrs {
		if form, ok := cfg.Forms[a]; ok {
			forms[a] = form
		}
	}
	cfg.Addrs, cfg.Forms = addrs, forms
	return cfg
}

// open creates the claimer. cfg is that of the group, with its gate.
func (s *secondaryInterface) open(group string, cfg vip.Config, budget *vip.Budget, log *slog.Logger) (err error) {
	if s.link, err = vip.OpenLink(s.found); err != nil {
		return err
	}
	if s.wire, err = vip.OpenWire(s.found); err != nil {
		return err
	}
	if s.muter, err = vip.OpenMuter(s.found, group+"@"+s.found.Name, s.vips...); err != nil {
		return err
	}
	cfg = withAddrs(cfg, s.vips)
	cfg.Budget = budget
	cfg.Muter, cfg.SkipTaken = s.muter, false // it could not tell a peer from another host
	s.claimer, err = vip.NewClaimer(cfg, s.link, s.wire, log)
	return err
}

// logEvents logs what happens to the VIPs, until the claimer has ended.
func (s *secondaryInterface) logEvents(log *slog.Logger) {
	for ev := range s.claimer.Events() {
		log.Warn("vip "+ev.Kind.String(), "vip", ev.Addr, "interface", s.found.Name, "by", ev.By.String(), "count", ev.Count)
	}
}

// secondaryVIPs returns the VIPs of all secondary interfaces, and those that this node has.
func (g *group) secondaryVIPs() (all, held []netip.Addr) {
	for _, s := range g.secondaries {
		if all = append(all, s.vips...); s.claimer.Summary().Held {
			held = append(held, s.vips...)
		}
	}
	return all, held
}

// iface returns the present interface.
func (s *secondaryInterface) iface() vip.Interface {
	if ifi := s.claimer.Summary().Interface; ifi.Index != 0 {
		return ifi
	}
	return s.found
}

// follow holds, mutes or releases the VIPs as the group does with its first ones. It announces them when the group has
// announced those since the last call.
func (s *secondaryInterface) follow(ctx context.Context, group vip.Status, announced bool) (err error) {
	switch st := s.claimer.Status(); {
	case !group.Held && st.Held:
		err = s.claimer.Release(ctx)
	case !group.Held:
	case group.Quiet && st.Held && !st.Quiet:
		if s.claimer.Mute(ctx) != nil { // the kernel answers for them
			err = s.claimer.Release(ctx)
		}
	case group.Quiet:
	case !st.Held || st.Quiet:
		err = s.claimer.Claim(ctx)
	case announced:
		err = s.claimer.Announce(ctx)
	}
	if err == nil {
		s.failure.Store(nil)
	} else {
		s.failure.Store(new(fmt.Sprintf("%v on %s cannot follow the other VIPs: %v", s.vips, s.found.Name, err)))
	}
	return err
}

// followSecondaries makes all secondary interfaces follow. It returns a channel that says when to call it again; nil:
// the group has none.
func (g *group) followSecondaries(ctx context.Context, announced bool) <-chan time.Time {
	if len(g.secondaries) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, actionTimeout)
	defer cancel()
	for _, s := range g.secondaries {
		failed := s.failure.Load() != nil
		if err := s.follow(ctx, g.claimer.Status(), announced); err != nil && !failed {
			g.log.Error("VIPs on another interface cannot follow the group; trying again", "vip", s.vips, "err", err)
		}
	}
	return time.After(secondaryRetry)
}

// findLateSecondaries notices VIPs that belong on an interface which was not set up yet at the start.
func (g *group) findLateSecondaries() {
	if g.lateSecondary = ""; g.fixedIfaces || len(g.vips) == 1 {
		return
	}
	if _, late := splitByInterface(g.iface.current(), g.vips, vip.Find); len(late) > 0 {
		g.lateSecondary = fmt.Sprintf("%v should be on %s, which was not set up when this balancer started; restart it", late[0].vips, late[0].found.Name)
	}
}

// secondaryError says why some VIPs do not follow the group; "" if all do.
func (g *group) secondaryError() string {
	for _, s := range g.secondaries {
		if why := s.failure.Load(); why != nil {
			return *why
		}
	}
	return g.lateSecondary
}

// close releases the VIPs, and closes what open has opened.
func (s *secondaryInterface) close() error {
	var errs []error
	if s.claimer != nil {
		ctx, cancel := context.WithTimeout(context.Background(), actionTimeout)
		defer cancel()
		errs = append(errs, s.claimer.Release(ctx), s.claimer.Unmute(ctx))
	}
	for _, c := range []interface{ Close() error }{s.muter, s.wire, s.link} {
		if c != nil {
			errs = append(errs, c.Close())
		}
	}
	return errors.Join(errs...)
}
