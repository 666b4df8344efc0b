package fault

import "github.com/tandem-lb/tandem/internal/lab/site"

// A Row is a fault of the active balancer of a pair, and what Tandem promises about it at any speed. The times are in
// docs/failover/failures.md.
type Row struct {
	Name, Description string
	Fault             Fault
	Breaks            Part
	VIP               Outcome
	Cost              Cost
	// CostWithVotes applies with policy "safety", and CostInSequence among other faults and commands, if they are higher.
	CostWithVotes, CostInSequence Cost
	// Keywords are the words by which the timeline names the fault. If states change, one change must have one of them.
	Keywords []string
	// OnlyTandem says that keepalived and HAProxy have nothing that it could harm.
	OnlyTandem bool
}

// A Part is what a fault breaks until it is undone. A fault that Tandem or its service manager mends has none.
type Part string

// A balancer can have one fault of each part at a time.
const (
	InHost     Part = "host"
	InNetwork  Part = "network"
	InFirewall Part = "firewall"
)

// An Outcome is what becomes of the VIP.
type Outcome int

// Only with TwoOwners may clients reach the VIP at both balancers.
const (
	Moves Outcome = iota
	Stays
	TwoOwners
)

// Cost is which connections may be lost.
type Cost int

// Each cost includes those before it.
const (
	Free       Cost = iota
	Proxied         // those through a proxy; those at layer 4 live on
	Everything      // two balancers are harmed, or the network splits
)

// Table has the faults that the benchmarks, the matrix and the sequences all run.
var Table = []Row{
	{
		Name: "power-loss", Description: "the active's port goes down, all its processes are killed; later it starts again",
		Fault: PowerLoss, Breaks: InHost, Cost: Proxied, Keywords: []string{"active-silent"},
	},
	{
		Name: "proxy-kill", Description: "SIGKILL to the active's proxy",
		Fault: ProxyKill, Cost: Proxied, Keywords: []string{"the proxy has ended"},
	},
	{
		Name: "proxy-freeze", Description: "the active's proxy is stopped, later continued",
		Fault: Freeze(site.Proxy), Breaks: InHost, Cost: Proxied, Keywords: []string{"of the proxy stands still"},
	},
	{ // without a state channel, the peer only sees silence
		Name: "keeper-kill", Description: "SIGKILL to what holds the VIP; later it is started again",
		Fault: KeeperKill, Breaks: InHost, CostWithVotes: Proxied, Keywords: []string{"the keeper of", "active-silent"},
	},
	{
		Name: "keeper-stuck", Description: "what holds the VIP is stopped, later continued",
		Fault: Freeze(site.Keeper), Breaks: InHost, CostWithVotes: Proxied, Keywords: []string{"stood still"},
	},
	{
		Name: "control-kill", Description: "SIGKILL to the active's control process",
		Fault: ControlKill, VIP: Stays, OnlyTandem: true,
	},
	{
		Name: "node-freeze", Description: "all processes of the active are stopped, later continued",
		Fault: Freeze(), Breaks: InHost, Cost: Proxied, Keywords: []string{"stood still"},
	},
	{
		Name: "stop", Description: "SIGTERM to the active; later it is started again",
		Fault: Stop, Keywords: []string{"shutdown", "handover"},
	},
	{
		Name: "partition", Description: "the balancers and their apps are two islands; the client reaches both",
		Fault: Split, Breaks: InNetwork, VIP: TwoOwners, Cost: Everything, Keywords: []string{"active-silent"},
	},
	{
		Name: "deaf-active", Description: "the active receives nothing",
		Fault: Deaf, Breaks: InNetwork, Cost: Proxied, Keywords: []string{"isolated", "not-useful"},
	},
	{
		Name: "mute-active", Description: "nothing that the active sends arrives",
		Fault: toggle(Host.Silence, Host.Unsilence), Breaks: InNetwork, Cost: Proxied, Keywords: []string{"active-silent"},
	},
	{
		Name: "isolate-active", Description: "the active's port passes nothing, the carrier stays",
		Fault: Isolate, Breaks: InNetwork, Cost: Proxied, Keywords: []string{"isolated"},
	},
	{
		Name: "link-down-up", Description: "the active's port goes down, later up",
		Fault: LinksDown, Breaks: InNetwork, Cost: Proxied, Keywords: []string{"carrier"},
	},
	{
		Name: "backends-lost", Description: "no frame passes between the active and the apps",
		Fault: BackendsLost, Breaks: InNetwork, CostInSequence: Everything, Keywords: []string{"backend"},
	},
	{
		Name: "port-closed", Description: "a firewall on the active drops new connections to the frontend",
		Fault: ClosePort, Breaks: InFirewall, Keywords: []string{"drops packets"},
	},
	{
		Name: "nft-flush", Description: "nft flush ruleset on the active",
		Fault: Shell("nft flush ruleset", ""), VIP: Stays, OnlyTandem: true,
	},
}
