package membership

import (
	"context"
	"errors"
	"net/netip"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/tandem-lb/tandem/internal/sys/siteid"
)

// A site is one installation of a cluster. Members try addresses that nobody has configured: addresses from the
// snapshot file, and addresses of failed members. On a cloned machine, or once an address is reused, such an address
// can lead to another site that has the same keys. So balancers announce an ID of their site (see package siteid), and
// both ends of a join compare the IDs of the balancers that they know.

// maxCompared limits the balancers of each side that are compared.
const maxCompared = 64

var errOtherSite = errors.New("the other side belongs to another site with the same gossip key")

// NotifyMerge refuses to merge with the members of another site. An agent makes an exception if its seeds name that
// other site, so that an operator can move the agent there.
func (d delegate) NotifyMerge(nodes []*memberlist.Node) error {
	ours, theirs := d.c.presentSites(), sitesOf(nodes)
	if !siteid.Apart(ours, theirs) || d.c.cfg.Meta.Role == RoleAgent && siteid.Wanted(*d.c.seedNames.Load(), ours, theirs) {
		return nil
	}
	d.c.metOtherSite.Store(true)
	return errOtherSite
}

// sitesOf returns the sites of the live balancers in another member's state.
func sitesOf(nodes []*memberlist.Node) (all []siteid.ID) {
	for _, n := range nodes {
		if n.State == memberlist.StateDead || n.State == memberlist.StateLeft || len(all) == maxCompared {
			continue
		}
		if a, err := decodeAnnouncement(n.Meta); err == nil && !a.leaving && !a.site.IsZero() {
			all = append(all, a.site)
		}
	}
	return all
}

// presentSites returns the sites of the live balancers, including this node.
func (c *Cluster) presentSites() (all []siteid.ID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range c.table.incarnations {
		if r.present() && !r.announced.site.IsZero() && len(all) < maxCompared {
			all = append(all, r.announced.site)
		}
	}
	return all
}

// ownSite computes this node's site ID, which tells its cluster from clones. self is this node's gossip address.
func (c *Cluster) ownSite(self netip.Addr) siteid.ID {
	var peers []netip.Addr
	for _, m := range c.Members() {
		if m.Meta.Role == RoleBalancer && !m.Self {
			peers = append(peers, m.Addr)
		}
	}
	return siteid.New(self, c.cfg.VIPs, *c.seedNames.Load(), peers)
}

// keepSite announces this node's site ID again whenever a change of the seeds or of the other balancers has changed the
// ID. It returns when ctx ends.
func (c *Cluster) keepSite(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-c.siteSignal:
			c.announceSite(ctx)
		}
	}
}

func (c *Cluster) announceSite(ctx context.Context) {
	c.announcing <- struct{}{}
	defer func() { <-c.announcing }()
	next := c.ownStatement
	next.site, next.seq = c.ownSite(c.addr.Addr()), next.seq+1
	if c.hasLeft || next.site.Equal(c.ownStatement.site) {
		return
	}
	// If Meta leaves no room for the new site ID, encode fails, and the former ID stays announced.
	if b, err := next.encode(); err == nil {
		// Leave needs c.announcing, so do not hold it for long while waiting for a balancer that is off.
		ctx, cancel := context.WithTimeout(ctx, leaveGossip)
		defer cancel()
		_ = c.announce(ctx, next, b, time.Nanosecond) // gossip informs the balancers that were not reached
	}
}
