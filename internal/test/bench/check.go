package main

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// broken lists what Tandem promises at any speed and did not keep in these repetitions. It does not judge
// times, because a busy machine changes them.
func (r Result) broken() (out []string) {
	h, _ := faultSpecOf(r.Fault)
	for i, t := range r.Trials {
		say := func(format string, args ...any) {
			out = append(out, fmt.Sprintf("%s %d of %s: ", r.Fault, i+1, r.Stack)+fmt.Sprintf(format, args...))
		}
		switch {
		case t.Error != "":
			say("%s", t.Error)
			continue
		case !t.Calm:
			say("service did not come back within %v", calmTimeout)
		case t.After == "":
			say("there is not exactly one owner at the end")
		}
		if t.MaxOwners > 1 && !h.two {
			say("%d owners at once, for %.0f ms", t.MaxOwners, t.TwoMS)
		}
		for _, what := range t.Unexplained {
			say("%s", what)
		}
		if h.stays && t.After != "" && t.After != t.Before {
			say("the VIP moved from %s to %s for no reason", t.Before, t.After)
		}
	}
	return out
}

// A balancer's timeline must tell everything that has happened to it: each change once, and with a reason that
// fits the fault. The machines' own counts are compared with it.

// transition is a change of state in the output of 'tandem timeline --json'.
type transition struct {
	Seq      uint64
	Time     time.Time
	Node     string
	From, To string
	Reason   string
	Peer     string
	Detail   string
	Evidence *struct{ Signals []string }
}

// explanations returns all texts that explain the change.
func (c transition) explanations() string {
	words := []string{c.String(), c.Detail}
	if c.Evidence != nil {
		words = append(words, c.Evidence.Signals...)
	}
	return strings.Join(words, "; ")
}

// faultKeywords has the words by which changes of state name a fault. If a fault leads to changes, at least one of them
// must have one of these words. A busy machine adds changes of its own. A fault that is not here changes no
// state.
var faultKeywords = map[string][]string{
	"power-loss":   {"active-silent"},
	"proxy-kill":   {"the proxy has ended"},
	"proxy-freeze": {"of the proxy stands still"},
	"loop-stuck":   {"of the proxy stands still"},
	"keeper-kill":  {"the keeper of", "active-silent"}, // without a state channel, the peer only sees silence
	"keeper-stuck": {"stood still"},
	"node-freeze":  {"stood still"},
	"stop":         {"shutdown", "handover"},

	"proxy-kill-alone":  {"the proxy has ended"},
	"keeper-kill-alone": {"the keeper before this one has ended"},

	"partition":      {"active-silent"},
	"deaf-backup":    {"deaf", "isolated"},
	"deaf-active":    {"isolated", "not-useful"},
	"mute-active":    {"active-silent"},
	"isolate-active": {"isolated"},
	"link-blip":      {"carrier"},
	"link-down-up":   {"carrier"},
	"restart-both":   {"started"},
	"restart-alone":  {"started"},
	"vip-on-backup":  {"active-silent"},
	"client-ignores": {"active-silent"},

	"power-loss-again": {"active-silent"},
	"port-closed":      {"drops packets"},

	"check-fails-first": {"started"},
	"no-rights-first":   {"started"},
}

// unnamed returns a complaint if no change names the fault that led to the changes, and "" if one does.
func unnamed(fault string, changes []transition) string {
	words, known := faultKeywords[fault]
	if !known || len(changes) == 0 {
		return ""
	}
	var all []string
	for _, c := range changes {
		if slices.ContainsFunc(words, func(w string) bool { return strings.Contains(c.explanations(), w) }) {
			return ""
		}
		all = append(all, c.explanations())
	}
	return fmt.Sprintf("no change names the fault by one of %q: %s", words, strings.Join(all, ", "))
}

func (c transition) String() string {
	return strings.TrimSpace(fmt.Sprintf("%s: %s → %s (%s %s", c.Node, c.From, c.To, c.Reason, c.Peer)) + ")"
}

// groupStatus is a VIP group in the output of 'tandem status --json': its state, and how often it has entered each
// state for each reason since the keeper started.
type groupStatus struct {
	State       string
	Transitions map[string]map[string]int
}

// unexplained lists each change of one balancer that its timeline does not tell exactly once.
func unexplained(changes []transition, now groupStatus) (out []string) {
	first := 0 // change of the present keeper: a balancer begins in init
	for i, c := range changes {
		if c.From == "init" {
			first = i
		}
	}
	missing, state := map[string]int{}, "init"
	for to, why := range now.Transitions {
		for reason, n := range why {
			missing[to+" for "+reason] = n
		}
	}
	for _, c := range changes[first:] {
		if c.From != state {
			out = append(out, fmt.Sprintf("%v follows a change to %s", c, state))
		}
		if c.Evidence == nil {
			out = append(out, fmt.Sprintf("%v has no evidence", c))
		}
		state = c.To
		missing[c.To+" for "+c.Reason]--
	}
	if state != now.State {
		out = append(out, fmt.Sprintf("the last change told is to %s, and the state is %s", state, now.State))
	}
	for _, what := range slices.Sorted(maps.Keys(missing)) {
		if n := missing[what]; n != 0 {
			out = append(out, fmt.Sprintf("the change to %s is told %d times too few", what, n))
		}
	}
	return out
}

// A faultSpec is the part of a fault that is the same on every system for which this program is built.
type faultSpec struct {
	name        string
	description string // for the table of docs/about/measured.md
	// peers says which peers go through the fault if no faults are named: none of them, keepalived with its
	// default settings, or every setting. Only one setting is tried if the interval of adverts does not matter.
	// Of several variants of a cut, the peers go through one.
	peers peerSet
	// hold is how long the fault lasts at least; 0: as long as the stack may take to notice it.
	hold time.Duration
	calm bool // the fault lasts until the site is calm, but at most for holdMax
	// late: the fault waits until a start no longer sends late announcements, since these would hide its
	// effect.
	late bool
	// singleNode: there is no backup, because it has lost its power before.
	singleNode bool
	// second: the active has just come back from a power loss, and taken over.
	second bool
	// What Tandem promises about the fault, at any speed.
	two   bool // there are two owners for a time, as documented
	stays bool // the active node stays active
}

// A peerSet is how many peers share a fault.
type peerSet int

const (
	noPeers peerSet = iota
	defaultPeer
	allPeers
)

// faultSpecs are all faults, in the order of the run.
var faultSpecs = []faultSpec{
	// The control of the experiment: its figures come from the machine and the client alone.
	{name: "nothing", description: "nothing", stays: true},

	{name: "power-loss", description: "the active's port goes down, all its processes are killed; later it starts again", peers: allPeers, hold: time.Second, calm: true},
	{name: "power-loss-again", description: "the same, as soon as the active has itself come back from a power loss and been handed the VIP", hold: time.Second, calm: true, second: true},
	{name: "proxy-kill", description: "SIGKILL to the active's proxy", peers: allPeers, calm: true},
	{name: "proxy-freeze", description: "the active's proxy is stopped, later continued", peers: defaultPeer},
	{name: "loop-stuck", description: "one thread of the active's proxy, its busiest, stands still for a while", peers: defaultPeer},
	{name: "keeper-kill", description: "SIGKILL to what holds the VIP; later it is started again", peers: defaultPeer},
	{name: "keeper-stuck", description: "what holds the VIP is stopped, later continued"},
	{name: "control-kill", description: "SIGKILL to the active's control process", hold: time.Second, calm: true, stays: true},
	{name: "proxy-kill-alone", description: "SIGKILL to the proxy of the only balancer", peers: defaultPeer, calm: true, singleNode: true, stays: true},
	{name: "keeper-kill-alone", description: "SIGKILL to what holds the VIP at the only balancer; later it is started again", peers: defaultPeer, hold: time.Second, singleNode: true, stays: true},
	{name: "control-kill-alone", description: "SIGKILL to the control process of the only balancer", hold: time.Second, calm: true, singleNode: true, stays: true},
	{name: "node-freeze", description: "all of the active stopped for 5 s, then thawed", peers: allPeers, hold: 5 * time.Second},
	{name: "stop", description: "SIGTERM to the active; later it is started again", peers: allPeers, hold: time.Second, calm: true},

	{name: "advert-path-cut", description: "no frame passes between the balancers; clients and apps reach both", peers: allPeers, late: true, stays: true},
	{name: "adverts-filtered", description: "a firewall on the backup drops adverts", late: true, stays: true},
	{name: "cut-to-backup", description: "frames from the active to the backup are lost", late: true, stays: true},
	{name: "cut-to-active", description: "frames from the backup to the active are lost", late: true, stays: true},
	{name: "partition", description: "the balancers and their apps are two islands; the client reaches both", late: true, two: true},
	{name: "deaf-backup", description: "the backup receives nothing", peers: defaultPeer, late: true, stays: true},
	{name: "deaf-active", description: "the active receives nothing", peers: defaultPeer, late: true},
	{name: "mute-active", description: "nothing that the active sends arrives", late: true},
	{name: "isolate-active", description: "the active's port passes nothing, the carrier stays", late: true},
	{name: "link-blip", description: "the active's port is down for 500 ms", peers: allPeers, hold: 500 * time.Millisecond},
	{name: "link-down-up", description: "the active's port goes down, later up", peers: defaultPeer},

	{name: "state-port", description: "a firewall on both balancers answers the keepers' TCP channel with resets", stays: true},
	{name: "port-closed", description: "a firewall on the active drops new connections to the frontend", hold: time.Second, calm: true},
	{name: "nft-flush", description: "nft flush ruleset on the active", hold: time.Second, stays: true},
	{name: "restart-both", description: "both balancers lose power, and start again a second later", peers: defaultPeer, hold: time.Second},

	{name: "restart-alone", description: "the only balancer loses its power, and starts again a second later", hold: time.Second, singleNode: true, stays: true},
	{name: "vip-on-backup", description: "the active loses its power, and the backup's interface has the VIP already", hold: time.Second, calm: true},
	{name: "backup-no-address", description: "the backup's interface loses its own address for 500 ms", hold: 500 * time.Millisecond, stays: true},
	{name: "client-ignores", description: "the active loses its power, and the client heeds no gratuitous ARP", hold: time.Second, calm: true},
	{name: "check-fails-first", description: "both balancers lose power, and one whose own check fails starts before the other", hold: 100 * time.Millisecond, stays: true},
	{name: "no-rights-first", description: "the same with one that lacks CAP_NET_ADMIN", hold: 100 * time.Millisecond, stays: true},
}

// faultSpecOf finds a fault by its name.
func faultSpecOf(name string) (faultSpec, bool) {
	for _, h := range faultSpecs {
		if h.name == name {
			return h, true
		}
	}
	return faultSpec{}, false
}

// faultNames returns the names of all faults.
func faultNames() []string {
	var out []string
	for _, h := range faultSpecs {
		out = append(out, h.name)
	}
	return out
}
