package apply

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/diagnose"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/daemon/apply/rollout"
	"github.com/tandem-lb/tandem/internal/sys/plural"
)

// healthOf judges a balancer's status. The configuration o has been in effect for so long, and next is what a start
// would read.
func healthOf(st *status.Status, o, next *outline, age time.Duration) rollout.Health {
	h := rollout.Health{
		Ready: isReady(st, o, age), Spare: true, Lossless: true, Maintenance: !st.Maint.IsZero(),
		Open: openConnections(st), Drain: o.drain, GossipKeys: st.Gossip.Keys.InUse, Failing: failedChecks(st.Pools),
	}
	for _, g := range st.Groups {
		addGroup(&h, st, g, next)
	}
	for _, t := range st.Tracks {
		if t.State != status.TrackUp {
			h.Faults = append(h.Faults, rollout.FailingTrack(t.Name))
		}
	}
	for _, n := range st.Neighbours {
		if !n.Up {
			h.Faults = append(h.Faults, fmt.Sprintf("there is no BGP session with %v", n.Addr))
		}
	}
	addPools(&h, st.Pools, o)
	return h
}

// isReady says whether the proxy serves, and the status is younger than the configuration.
func isReady(st *status.Status, o *outline, age time.Duration) bool {
	for _, p := range st.Processes {
		if p.Name == "proxy" && !p.Ready && p.Doing != status.ProxyDraining {
			return false
		}
	}
	return max(st.KeeperAge, st.ProxyAge) < min(age, status.StaleAfter) && hasReports(st, o)
}

func addGroup(h *rollout.Health, st *status.Status, g status.Group, next *outline) {
	h.VIPs = append(h.VIPs, g.VIPs...)
	h.Ready = h.Ready && g.State != status.GroupInit
	h.Draining = h.Draining || g.State == status.GroupDraining
	h.Unfit = cmp.Or(h.Unfit, diagnose.WhyNoSuccessor(diagnose.Alone(st), g.Name))

	// Nobody needs to take over addresses that are removed.
	stays := slices.ContainsFunc(next.vips, func(v config.VIP) bool { return slices.Contains(g.VIPs, v.Address) })
	if g.State == status.GroupActive && stays {
		h.Active, h.Lossless = true, h.Lossless && g.Lossy == ""
		h.Spare = h.Spare && diagnose.HasSuccessor(diagnose.Alone(st), g.Name)
	}
	if v := g.Votes; v != nil && len(next.cluster.Voters) > 0 {
		h.Ready = h.Ready && slices.Contains(v.Ready(), st.Node) // its own voter has started
		h.Needed = h.Needed || !diagnose.KeepsMajority(v, st.Node)
	}

	if g.Blocked != "" {
		h.Faults = append(h.Faults, "it cannot hold the VIPs of "+g.Name)
	}
	if g.Foreign != "" || len(g.Taken) > 0 {
		h.Faults = append(h.Faults, "another host answers for a VIP of "+g.Name)
	}
	if g.ForwardError != "" {
		h.Faults = append(h.Faults, "it cannot forward packets for "+g.Name)
	}
}

func addPools(h *rollout.Health, pools []status.Pool, o *outline) {
	empty := map[string]bool{}
	for _, p := range pools {
		_, inFile := o.uses[p.Name] // the others come from containers' labels
		empty[p.Name] = inFile && !hasBackendUp(p)
		if p.InMaintenance {
			h.Closed = append(h.Closed, p.Name)
		} else if empty[p.Name] { // in maintenance, that would be a new fault after a renaming
			h.Faults = append(h.Faults, rollout.EmptyPool(p.Name))
		}
		if isWeightless(p) {
			h.Weightless = append(h.Weightless, p.Name)
		}
	}
	// A frontend that had backends must not be led to a pool that never had any. A new frontend may wait for its apps.
	for frontend, pool := range o.pools {
		if empty[pool] {
			h.Unserved = append(h.Unserved, frontend)
		} else {
			h.Serving = append(h.Serving, frontend)
		}
	}
}

func hasBackendUp(p status.Pool) bool {
	return slices.ContainsFunc(p.Backends, func(b status.Backend) bool { return b.State == status.BackendUp })
}

// openConnections describes the connections that a restart would wait for.
func openConnections(st *status.Status) (open []string) {
	for _, f := range st.Frontends {
		if f.Current > 0 {
			open = append(open, plural.Count(f.Current, "connection")+" at the frontend "+f.Name)
		}
	}
	for _, g := range st.Groups { // those of an earlier proxy, or those that only the kernel still has
		if g.Left > 0 && open == nil {
			open = append(open, plural.Count(g.Left, "connection"))
		}
	}
	return open
}

// The limits of rollout.Health.Failing.
const maxFailing, maxFailingPerPool = 200, 10

// failedChecks returns the first backends that are down, but none that only waits for its first check.
func failedChecks(pools []status.Pool) (all []rollout.FailedCheck) {
	for _, p := range pools {
		limit := min(len(all)+maxFailingPerPool, maxFailing)
		for _, b := range p.Backends {
			if b.State == status.BackendDown && b.BadChecks > 0 && len(all) < limit {
				at := cmp.Or(b.Socket, b.Addr.String())
				all = append(all, rollout.FailedCheck{Pool: p.Name, Backend: at, Why: b.Reason})
			}
		}
	}
	return all
}

// isWeightless says whether a pool has backends that are up, but only such with the weight 0.
func isWeightless(p status.Pool) bool { return p.Up() == 0 && hasBackendUp(p) }

// hasReports says whether the keeper and the proxy have both reported. Just after a start the status is young, but
// empty.
func hasReports(st *status.Status, o *outline) bool {
	keeper := len(st.Groups) > 0 || len(o.vips) == 0
	proxy := len(st.Frontends)+len(st.Pools) > 0 || len(o.pools) == 0
	return keeper && proxy
}
