// Package collect gathers what the doctor examines: from the configuration, from a running balancer, and from Docker.
package collect

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/sys/hostnet"
	"github.com/tandem-lb/tandem/internal/tools/doctor"
)

// Wanted translates the configuration for package doctor.
func Wanted(ctx context.Context, c *config.Config) doctor.Wanted {
	w := doctor.Wanted{
		Node: c.Node.Name, Misnamed: c.Misnamed(), Interface: c.Node.Interface, GossipPort: c.Cluster.Gossip.Port(), AdvertPort: c.Cluster.AdvertPort, StatusPort: c.Control.Status.Port(),
	}
	w.Voters = len(c.Cluster.Voters) > 0
	for i, v := range c.VIPs {
		w.VIPs = append(w.VIPs, v.Address)
		if v.Interface == "" && v.Hook == nil && slices.ContainsFunc(c.VIPs[:i], func(first config.VIP) bool { return first.Group == v.Group }) {
			w.Following = append(w.Following, v.Address)
		}
		if slices.ContainsFunc(c.VIPs[:i], func(first config.VIP) bool { return first.Group == v.Group && first.Interface != v.Interface }) {
			w.Following = append(w.Following, v.Address)
			continue
		}
		w.Interface, w.Hook = cmp.Or(v.Interface, w.Interface), w.Hook || v.Hook != nil
	}
	for _, v := range c.VRRP {
		r := doctor.Router{ID: int(v.ID), Version: v.Version, Addrs: v.Addrs}
		for _, vip := range c.VIPs {
			if vip.Group == v.Group {
				r.VIPs = append(r.VIPs, vip.Address)
			}
		}
		w.Routers = append(w.Routers, r)
	}
	for _, f := range c.Frontends {
		w.NAT, w.Forward = w.NAT || f.NAT(), w.Forward || f.Forwards() && !f.NAT()
		if f.Connects() { // other frontends use other kinds of ports
			w.Frontends = append(w.Frontends, f.Addr())
		}
	}
	own := hostnet.OwnAddrs()
	ctx, cancel := context.WithTimeout(ctx, namesTime)
	defer cancel()
	for _, seed := range c.Cluster.Join {
		host, _, err := net.SplitHostPort(seed)
		if err != nil {
			host = seed
		}
		addrs, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host) // also accepts an address
		if err != nil {
			w.NoAddress = append(w.NoAddress, host)
		}
		if addr := peerOf(addrs, append(own, w.VIPs...)); addr.IsValid() && !slices.Contains(w.Peers, addr) {
			w.Peers = append(w.Peers, addr)
		}
	}
	return w
}

// peerOf returns one address of a seed, since each balancer is tried only once: an IPv4 address if there is one. It is
// invalid if the seed is this host, whose name often leads to 127.0.1.1.
func peerOf(addrs, own []netip.Addr) (peer netip.Addr) {
	for _, a := range addrs {
		a = a.Unmap()
		if a.IsLoopback() || slices.Contains(own, a) {
			return netip.Addr{}
		}
		if !peer.IsValid() || a.Is4() && !peer.Is4() {
			peer = a
		}
	}
	return peer
}

// namesTime limits the lookup of all seeds' addresses.
const namesTime = 3 * time.Second

// Running asks the balancer on this host; nil: there is none.
func Running(ctx context.Context, socket string) (*doctor.Running, error) {
	client := api.NewClient(socket)
	c, err := client.Cluster(ctx)
	v, _ := c.Find(c.Node)
	if err == nil && v.Status == nil {
		err = fmt.Errorf("the balancer on %s reported no status", socket)
	}
	switch {
	case errors.Is(err, os.ErrPermission):
		return nil, err
	case errors.Is(err, api.ErrUnreachable):
		return nil, nil
	case err != nil:
		return nil, err
	}
	r, s := &doctor.Running{Cluster: c}, v.Status
	if s.Encrypted {
		r.KeysDiffer = keysDiffer(ctx, client, s.Node)
	}
	return r, nil
}

// keysDiffer returns the members with other gossip keys than this node.
func keysDiffer(ctx context.Context, client *api.Client, own string) (names []string) {
	k, err := client.Keys(ctx, api.KeyCommand{Do: "list"})
	if err != nil {
		return nil
	}
	var mine []string
	for _, h := range k.Holders {
		if h.Name == own {
			mine = h.Keys
		}
	}
	for _, h := range k.Holders {
		if h.Error == "" && !slices.Equal(h.Keys, mine) {
			names = append(names, h.Name)
		}
	}
	return names
}
