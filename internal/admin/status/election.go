package status

import (
	"cmp"
	"net/netip"
	"time"
)

// TakenVIP is a VIP that is left to a host that is no balancer.
type TakenVIP struct {
	Addr netip.Addr `json:"addr"`
	By   string     `json:"by"` // the MAC of that host
}

// DefaultGroup is the name of the group of VIPs for which the configuration names none.
const DefaultGroup = "default"

// Group is one VIP group: addresses that one balancer holds together.
type Group struct {
	Name       string       `json:"name"`
	VIPs       []netip.Addr `json:"vips"`
	Interface  string       `json:"interface"`
	State      GroupState   `json:"state"` // init, backup, active, draining or fault
	Since      time.Time    `json:"since"`
	Reason     string       `json:"reason"`                // why this node is in that state
	ReasonKind string       `json:"reason_kind,omitempty"` // its fixed word, as in the timeline
	Why        string       `json:"why,omitempty"`         // the reason as a sentence, as in the timeline
	Active     string       `json:"active,omitempty"`
	Epoch      uint64       `json:"epoch"` // number of claims of the group
	Priority   uint8        `json:"priority"`
	Preempt    bool         `json:"preempt,omitempty"`
	Fitness    uint8        `json:"fitness"`
	Holding    []netip.Addr `json:"holding,omitempty"`
	LeaseUntil time.Time    `json:"lease_until,omitzero"`
	Answers    Answers      `json:"answers"`
	Blocked    string       `json:"blocked,omitempty"`       // why this node could not hold the VIPs now; empty: it could
	Foreign    string       `json:"foreign,omitempty"`       // MAC of another host that answers for the VIPs
	Fenced     bool         `json:"fenced"`                  // this node sends nothing about the VIPs for the moment, since it was paused or is isolated
	Degraded   string       `json:"path_degraded,omitempty"` // path of the active's answers, if its adverts do not arrive
	Tickle     Tickle       `json:"tickle"`
	SelfTests  []SelfTest   `json:"self_tests,omitempty"` // by peer; peers that were not tested yet are missing
	Lossy      string       `json:"lossy,omitempty"`      // why a handover would break connections
	Left       int64        `json:"left,omitempty"`       // while draining: connections that have not ended yet
	OpenDrain  bool         `json:"open_drain,omitempty"` // nobody has ordered that drain, so it cuts no connection
	Strays     bool         `json:"strays,omitempty"`     // while draining: clients still come here, since the network has not followed
	Unvisited  bool         `json:"unvisited,omitempty"`  // it has taken the VIPs from a peer, and has served no HTTP request since
	Damping    *Damping     `json:"damping,omitempty"`    // if failover is slowed down
	Spread     *Spread      `json:"spread,omitempty"`     // if all balancers carry connections
	Routes     *Routes      `json:"routes,omitempty"`     // what is announced to routers, if there are any
	Forwards   []Forward    `json:"forwards,omitempty"`   // frontends whose packets go to backends without the proxy
	Peers      []Peer       `json:"peers"`

	CannotServe   string `json:"cannot_serve,omitempty"`   // why this node would not serve clients now; empty: nothing speaks against it
	LacksBackends bool   `json:"lacks_backends,omitempty"` // that is because a peer has backends up in more pools
	AwaitsRole    bool   `json:"awaits_role,omitempty"`    // that is only because of a track with one_host
	ForwardError  string `json:"forward_error,omitempty"`  // why the kernel does not forward as planned; it is tried again

	Reach *Reachability `json:"reach,omitempty"`

	Votes *Votes `json:"votes,omitempty"` // with policy "safety"
	VRRP  []VRRP `json:"vrrp,omitempty"`  // while the group has a keepalived as its partner

	Tracking *Tracking `json:"tracking,omitempty"` // if frontends have mode = "nat"
	Copies   *Copies   `json:"copies,omitempty"`   // the same

	// TiedTo is a group that should be on the same balancer, since the two track each other's links.
	TiedTo string `json:"tied_to,omitempty"`
	// NoFrontend says that the VIPs are for the host's own services.
	NoFrontend bool `json:"no_frontend,omitempty"`
	// Unforwarded are the VIPs on further interfaces, if the proxy may have connections to them. A handover ends those.
	Unforwarded []netip.Addr `json:"unforwarded,omitempty"`

	// Taken are the VIPs without which this node holds the group, since other hosts have them.
	Taken []TakenVIP `json:"taken,omitempty"`

	// MissingRoutes are routes that should have moved here with the VIPs, each with the kernel's reason for refusing it.
	MissingRoutes []string `json:"missing_routes,omitempty"`

	// Subnet is this node's own subnet on the interface. Prefixes contains the VIPs' prefix lengths there, if the
	// configuration sets them.
	Subnet   netip.Prefix       `json:"subnet,omitzero"`
	Prefixes map[netip.Addr]int `json:"prefixes,omitempty"`

	// Transitions counts changes since the keeper started, by the new state and then by reason, which is a fixed word.
	Transitions map[string]map[string]uint64 `json:"transitions,omitempty"`
}

// Unfit returns why this node would not serve the group's clients now, as a clause; "" if nothing speaks against it.
func (g Group) Unfit() string {
	if g.CannotServe == "" && g.Blocked == "" && g.Fitness == 0 {
		return "its fitness is 0"
	}
	return cmp.Or(g.CannotServe, g.Blocked)
}

// Routed reports whether this node attracts clients by BGP even while it is not active. g may be nil.
func (g *Group) Routed() bool {
	return g != nil && g.Routes != nil && g.Routes.All && g.Routes.State == "announced"
}

// Damping says that a balancer has slowed its failover down, since stalls have caused needless claims of the VIPs.
type Damping struct {
	For     time.Duration `json:"for"`     // since the first of these claims
	Moves   int           `json:"moves"`   // how many moves of the VIPs the balancer has seen in that time
	Longest time.Duration `json:"longest"` // the longest stall that still counts
	Wait    time.Duration `json:"wait"`    // how long it now waits for a silent active
}

// Tickle counts connections that a node reports to its peers, and that its peers have reported. After a crash of the
// active, the node that takes over makes the active's clients reconnect at once.
type Tickle struct {
	Told    int    `json:"told"`     // connections of this node that were reported to the peers
	LeftOut int    `json:"left_out"` // connections of this node for which there was no room
	Lost    uint64 `json:"lost"`     // messages lost by a slow state channel; the whole list is then sent again
	Known   int    `json:"known"`    // connections of the peers
	Dropped uint64 `json:"dropped"`  // connections of the peers for which there was no room
	Sent    uint64 `json:"sent"`     // clients of lost nodes that were told to reconnect
	Unsent  uint64 `json:"unsent"`   // clients that could not be told

	IdleReports uint64 `json:"idle_reports,omitempty"` // how often the peers have reported a connection as idle
}

// Spread says which balancers carry a group's connections, with spread = true.
type Spread struct {
	On       bool      `json:"on"`            // new connections are shared
	Why      string    `json:"why,omitempty"` // why they are not shared
	Carriers []Carrier `json:"carriers"`      // this node comes first
}

// Carrier is a balancer that carries connections.
type Carrier struct {
	Node        string `json:"node"`
	Percent     int    `json:"percent"`       // share of clients whose new connections it gets
	Connections int64  `json:"connections"`   // its present connections
	Why         string `json:"why,omitempty"` // why it gets no new connections although others share
}

// Routes says what this node announces to routers about a group's VIPs.
type Routes struct {
	State string `json:"state"`         // announced; leaving: routers are asked to use another balancer; withdrawn
	Why   string `json:"why,omitempty"` // why the VIPs are not announced
	All   bool   `json:"all"`           // every balancer that can serve announces them, not only the active one
}

// Forward is a frontend with mode = "forward" or "nat", as served by the kernel.
type Forward struct {
	Frontend string             `json:"frontend"`           // address and port
	Backends map[string]int     `json:"backends"`           // percent of new clients, by backend; 0: it only keeps its present clients
	LeftOut  map[string]string  `json:"left_out"`           // by backend: why it gets no packets
	NoVIP    map[string]string  `json:"no_vip,omitempty"`   // by backend: a VIP from which it does not answer
	Problems map[string]string  `json:"problems,omitempty"` // by backend: why clients do not get through to it
	Findings map[string]Finding `json:"findings,omitempty"` // the same with the remedies apart
	Error    string             `json:"error,omitempty"`
	NAT      *NAT               `json:"nat,omitempty"` // with mode = "nat"
}

// SelfTest is the last test whether the VIPs can move to a peer without loss: packets that the peer forwards must
// arrive here.
type SelfTest struct {
	Peer     string    `json:"peer"`
	Lossless bool      `json:"lossless"`
	Why      string    `json:"why,omitempty"` // why not
	At       time.Time `json:"at"`
}

// Track is the result of an operator's check program for this node. While it is down, Weight is subtracted from the
// fitness of its groups.
type Track struct {
	Name   string     `json:"name"`
	State  TrackState `json:"state"` // up or down; unknown before its first run
	Since  time.Time  `json:"since,omitzero"`
	Weight int        `json:"weight"`
	Reason string     `json:"reason,omitempty"` // why it is down
	Groups []string   `json:"groups,omitempty"` // the VIP groups for which it counts; none: all

	OneHost bool `json:"one_host,omitempty"` // it is meant to be down on all balancers but one
}

// Answers says what answers ARP and NDP for a group's VIPs. "keeper": the kernel is silent, so a dead or frozen keeper
// loses the VIPs at once. "lease-only": the kernel answers until the lease ends. "hook": nothing does, since a program
// routes the VIPs here. "none": there is no VIP of this address family.
type Answers struct {
	IPv4    string `json:"ipv4"`
	IPv6    string `json:"ipv6"`
	Note    string `json:"note,omitempty"` // why it is not the keeper
	Given   uint64 `json:"given"`
	Refused uint64 `json:"refused"` // requests without an answer, since it was too late or this node might not hold the VIPs
}

// Peer is another balancer, as described by its adverts.
type Peer struct {
	Node     string        `json:"node"`
	Addr     netip.Addr    `json:"addr"`
	State    GroupState    `json:"state"`
	Priority uint8         `json:"priority"`
	Epoch    uint64        `json:"epoch"`
	Fitness  uint8         `json:"fitness"`
	HeardAgo time.Duration `json:"heard_ago"`

	CannotServe   string `json:"cannot_serve,omitempty"`   // as in the peer's own Group
	LacksBackends bool   `json:"lacks_backends,omitempty"` // likewise
	AwaitsRole    bool   `json:"awaits_role,omitempty"`    // likewise

	MissingRoute   string `json:"missing_route,omitempty"`   // a clause: it lacks a default route that this balancer has
	FailedHandover string `json:"failed_handover,omitempty"` // a clause: why the last handover to it has failed
	Split          bool   `json:"split,omitempty"`           // the two hear each other only on another network than that of the VIPs
}

// Hears reports whether the adverts of a peer arrived when this status was made. A peer at rest sends fewer of them.
func (s *Status) Hears(p Peer) bool { return p.HeardAgo < time.Second+4*s.AdvertInterval }

// Adverts counts the election's datagrams since the keeper started.
type Adverts struct {
	Sent         uint64            `json:"sent"`
	Heard        uint64            `json:"heard"`
	DroppedConns uint64            `json:"dropped_conns,omitempty"` // of the state channel, closed because of a limit
	Refused      map[string]uint64 `json:"refused,omitempty"`       // by reason
	OtherKey     []netip.Addr      `json:"other_key,omitempty"`     // hosts with another balancer key, or none, heard in the last 10 s; at most 16
	WorstLate    time.Duration     `json:"worst_late"`              // the longest delay beyond the interval, in the last 5 to 10 s

	OtherSites []ForeignBalancer `json:"other_sites,omitempty"` // heard in the last 10 s
}

// ForeignBalancer is a balancer of another site that has the same balancer key.
type ForeignBalancer struct {
	Node string     `json:"node"`
	Addr netip.Addr `json:"addr"`
	VIP  netip.Addr `json:"vip"` // its first one
}
