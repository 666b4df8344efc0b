package doctor

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/admin/diagnose"
	"github.com/tandem-lb/tandem/internal/admin/status"
)

// Running is what a running balancer on this host reports.
type Running struct {
	Cluster    status.Cluster // includes that balancer's own status
	KeysDiffer []string       // members with other gossip keys than this one
}

// running returns the findings about a running balancer.
func running(f Facts) []Finding {
	if f.Running == nil {
		return nil
	}
	f.Running.nameListeners(f.Listeners)
	all := diagnose.Findings(f.Running.Cluster)
	if differ := f.Running.KeysDiffer; len(differ) > 0 {
		all = append(all, Finding{
			ID: "gossip-keys-differ", Level: Warning, What: "these members hold other gossip keys than this one: " + strings.Join(differ, ", "),
			Why: "a rotation is not finished", Fix: "'tandem keys list' shows who holds which; finish it with 'tandem keys'",
		})
	}
	return all
}

// nameListeners names the processes that share a port with the balancer, which has no right to find them itself.
func (r *Running) nameListeners(here []Listener) {
	for i := range r.own().ForeignListeners {
		foreign := &r.own().ForeignListeners[i]
		for _, l := range here {
			if l.Inode == uint64(foreign.Inode) && l.Process != "" {
				foreign.Program = l.Process
			}
		}
	}
}

func (r *Running) own() *status.Status {
	v, _ := r.Cluster.Find(r.Cluster.Node)
	return v.Status
}

// Complete takes the VIPs and the peers from a balancer that was started with flags only.
func (r *Running) Complete(w *Wanted) {
	for _, g := range r.own().Groups {
		w.VIPs, w.Interface = append(w.VIPs, g.VIPs...), g.Interface
	}
	w.Following, w.Peers = w.VIPs[min(1, len(w.VIPs)):], nil
	var gossiping []string
	for addr, node := range r.balancers() {
		w.Peers, gossiping = append(w.Peers, addr), append(gossiping, node)
	}
	for addr, node := range r.advertisers() {
		if !slices.Contains(gossiping, node) {
			w.Peers = append(w.Peers, addr)
		}
	}
	slices.SortFunc(w.Peers, netip.Addr.Compare)
}

// balancers returns the names of the other balancers that are alive according to gossip, by address.
func (r *Running) balancers() map[netip.Addr]string {
	all := map[netip.Addr]string{}
	for _, v := range r.Cluster.Nodes {
		if v.Member == status.MemberAlive && v.Node != r.Cluster.Node {
			all[v.Addr.Addr().Unmap()] = v.Node
		}
	}
	return all
}

// advertisers returns the names of the balancers whose adverts have arrived, by their source address.
func (r *Running) advertisers() map[netip.Addr]string {
	all := map[netip.Addr]string{}
	for _, g := range r.own().Groups {
		for _, p := range g.Peers {
			all[p.Addr.Unmap()] = p.Node
		}
	}
	return all
}

// pid returns the ID of the keeper, or of the proxy that serves; 0 if there is none.
func (r *Running) pid(name string) int {
	for _, p := range r.own().Processes {
		if p.Name == name && (name != "proxy" || p.Doing == status.ProxyServing) {
			return p.PID
		}
	}
	return 0
}

// Backends returns the addresses of a pool's backends.
func (r *Running) Backends(pool string) (all []netip.AddrPort) {
	for _, p := range r.own().Pools {
		for i := 0; p.Name == pool && i < len(p.Backends); i++ {
			all = append(all, p.Backends[i].Addr)
		}
	}
	return all
}
