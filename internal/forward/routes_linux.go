package forward

import (
	"cmp"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/admin/status"
)

// With announce = "all", every balancer that can serve announces the VIPs, and routers distribute the clients (ECMP).
// When the set of balancers changes, routers send live connections to another one, so all need a shared table.
//
// If a balancer loses power, a router keeps its route for the hold time, which is seconds. So the balancers agree on one
// metric for all their routes, and raise it when one of them is lost. Then the lost balancer's route is the worst, and
// no router uses it.
//
// More than two balancers agree on the owner of each client, and pass a new connection on to it. When the shares change,
// they tell each other within two seconds which connections stay elsewhere. Routers are informed only after that.

// States of a group's routes.
const (
	Announced = "announced"
	Leaving   = "leaving" // routers are asked to use another balancer
	Withdrawn = "withdrawn"
)

const (
	// leaveTime is how long routers have for finding other routes before one is withdrawn (RFC 8326).
	leaveTime = 2 * time.Second
	// startTime is enough for one report of each peer.
	startTime = reportInterval * 3 / 2
	// routeDelay is how long routers are told nothing new after the shares of more than two balancers have changed.
	routeDelay = 4 * time.Second
)

// Routes is what routers are told of the VIPs, if there are any routers.
type Routes struct {
	status.Routes
	Metric uint64 // routers use only the routes with the highest
}

// routes is a Planner's state for VIPs that all balancers announce.
type routes struct {
	metric    uint32
	others    map[string]bool // balancers that announce the VIPs as well
	wanted    bool            // this node should announce them
	since     time.Time       // when wanted changed
	announced bool
	endedAt   time.Time // when it last stopped announcing
}

func (p *Planner) planRoutes() Routes {
	if !p.in.ECMP {
		return Routes{p.routesOfActive(), p.in.Election.Epoch}
	}
	r := &p.routes
	for node := range r.others {
		if heard := p.peer(node).Boot != 0; heard && !p.present(node) { // a report may come before the first advert
			delete(r.others, node)
			r.metric++
		}
	}
	must, wait := p.mustLeave(), ""
	if !p.active() {
		wait = cmp.Or(p.cannotCarry(), p.stillStarting())
	}
	if wanted := must == "" && (wait == "" || r.announced); wanted != r.wanted {
		r.wanted, r.since = wanted, p.now
	}
	planned := must == "" || p.in.Stopping || p.in.Maintenance
	if delayed := planned && len(p.presentPeers()) > 1 && len(r.others) > 0; r.wanted != r.announced && (!delayed || p.now.Sub(r.since) >= routeDelay) {
		if r.announced = r.wanted; !r.announced {
			r.endedAt = p.now
		}
		if r.metric == 0 { // if only the active announced the VIPs before, routers compare this with its epoch
			r.metric = uint32(min(max(p.in.Election.Epoch, 1), 1<<31))
		}
	}
	out := Routes{status.Routes{State: Announced, All: true}, uint64(r.metric)}
	if !r.announced {
		out.State, out.Why = Withdrawn, cmp.Or(must, wait, "the other balancers are still learning where each connection is")
		if !r.endedAt.IsZero() && p.now.Sub(r.endedAt) < leaveTime {
			out.State = Leaving
		}
	}
	return out
}

// stillStarting holds back a balancer that has just started until all others must have reported. Before that it may
// take three balancers for a pair, and would not know where their connections are.
func (p *Planner) stillStarting() string {
	if p.now.Sub(p.spread.since) < startTime {
		return "it is starting"
	}
	return ""
}

// routesOfActive is for VIPs that only the active announces.
func (p *Planner) routesOfActive() status.Routes {
	switch state := p.in.Election.State; {
	case !p.in.HasVIPs || state != election.Active && state != election.Draining:
		return status.Routes{State: Withdrawn, Why: "it is not active"}
	case p.in.Excluded != "":
		return status.Routes{State: Leaving, Why: p.in.Excluded}
	case state == election.Draining:
		return status.Routes{State: Leaving, Why: "it has handed the VIPs over"}
	}
	return status.Routes{State: Announced}
}

// mustLeave says why routers must send no clients to this node; "" if they may.
func (p *Planner) mustLeave() string {
	switch {
	case p.in.Stopping:
		return "it is stopping"
	case p.in.Excluded != "":
		return p.in.Excluded
	case !p.in.HasVIPs && !p.result.HasVIPs:
		return p.noVIPs()
	}
	return ""
}

// reportedMetric returns the metric to tell the other balancers; 0: this node announces nothing.
func (r *routes) reportedMetric() uint32 {
	if !r.announced {
		return 0
	}
	return r.metric
}

// reported takes in the metric of another balancer.
func (r *routes) reported(node string, metric uint32) {
	if metric == 0 {
		delete(r.others, node)
		return
	}
	if r.others == nil {
		r.others = make(map[string]bool)
	}
	r.others[node], r.metric = true, max(r.metric, metric)
}
