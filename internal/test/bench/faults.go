package main

import (
	"fmt"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/lab/fault"
)

// A faultSpec is a fault, and how it is measured.
type faultSpec struct {
	fault.Row
	method
}

// A method says when a fault happens, for how long, and to which stacks.
type method struct {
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
	// rest is how long the site serves between that and the fault.
	rest time.Duration
}

// A peerSet is how many peers share a fault.
type peerSet int

const (
	noPeers peerSet = iota
	defaultPeer
	allPeers
)

var untilCalm = method{hold: time.Second, calm: true}

// methods has the faults that are measured in another way than untilCalm.
var methods = map[string]method{
	"nothing":            {},
	"power-loss":         {peers: allPeers, hold: time.Second, calm: true},
	"power-loss-again":   {hold: time.Second, calm: true, second: true},
	"power-loss-later":   {hold: time.Second, calm: true, second: true, rest: time.Second},
	"proxy-kill":         {peers: allPeers, calm: true},
	"proxy-freeze":       {peers: defaultPeer},
	"loop-stuck":         {peers: defaultPeer},
	"keeper-kill":        {peers: defaultPeer},
	"keeper-stuck":       {},
	"proxy-kill-alone":   {peers: defaultPeer, calm: true, singleNode: true},
	"keeper-kill-alone":  {peers: defaultPeer, hold: time.Second, singleNode: true},
	"control-kill-alone": {hold: time.Second, calm: true, singleNode: true},
	"node-freeze":        {peers: allPeers, hold: 5 * time.Second},
	"stop":               {peers: allPeers, hold: time.Second, calm: true},
	"advert-path-cut":    {peers: allPeers, late: true},
	"adverts-filtered":   {late: true},
	"cut-to-backup":      {late: true},
	"cut-to-active":      {late: true},
	"partition":          {late: true},
	"deaf-backup":        {peers: defaultPeer, late: true},
	"deaf-active":        {peers: defaultPeer, late: true},
	"mute-active":        {late: true},
	"isolate-active":     {late: true},
	"link-blip":          {peers: allPeers, hold: 500 * time.Millisecond},
	"link-down-up":       {peers: defaultPeer},
	"state-port":         {},
	"nft-flush":          {hold: time.Second},
	"restart-both":       {peers: defaultPeer, hold: time.Second},
	"restart-alone":      {hold: time.Second, singleNode: true},
	"backup-no-address":  {hold: 500 * time.Millisecond},
	"check-fails-first":  {hold: 100 * time.Millisecond},
	"no-rights-first":    {hold: 100 * time.Millisecond},
}

var (
	// A host's network configuration may have left the VIP there.
	strayVIP = fault.Shell(fmt.Sprintf("ip address add %v/24 dev eth0", vip), "")
	// Only a question to the host itself corrects its ARP cache.
	ignoreGARP = fault.Rules("arp bench", "filter hook input priority 0", fmt.Sprintf("arp saddr ip %v arp daddr ip %[1]v drop", vip))

	silent, started = []string{"active-silent"}, []string{"started"}
)

// variants are the faults that only this benchmark has. Those without a Fault are in faultTarget.ownFaults.
var variants = []fault.Row{
	// The control of the experiment: its figures come from the machine and the client alone.
	{Name: "nothing", Description: "nothing", Fault: fault.Nothing, VIP: fault.Stays},

	{Name: "power-loss-again", Description: "a power loss as soon as the active has come back from one, and been handed the VIP", Fault: fault.PowerLoss, Keywords: silent, OnlyTandem: true},
	{Name: "power-loss-later", Description: "as power-loss-again, but a second later, when the backup has its ARP budget back", Fault: fault.PowerLoss, Keywords: silent, OnlyTandem: true},
	{Name: "vip-on-backup", Description: "the active loses its power, and the backup's interface has the VIP already", Fault: fault.All(strayVIP.On(fault.Peers), fault.PowerLoss), Keywords: silent},
	{Name: "client-ignores", Description: "the active loses its power, and the client heeds no gratuitous ARP", Fault: fault.All(ignoreGARP.On(fault.Clients).ForGood(), fault.PowerLoss), Keywords: silent},
	{Name: "loop-stuck", Description: "one thread of the active's proxy, its busiest, stands still for a while", Keywords: []string{"of the proxy stands still"}},
	{Name: "link-blip", Description: "the active's port is down for 500 ms", Fault: fault.LinksDown, Keywords: []string{"carrier"}},

	{Name: "proxy-kill-alone", Description: "SIGKILL to the proxy of the only balancer", Fault: fault.ProxyKill, VIP: fault.Stays, Keywords: []string{"the proxy has ended"}},
	{Name: "keeper-kill-alone", Description: "SIGKILL to what holds the VIP at the only balancer; later it is started again", Fault: fault.KeeperKill, VIP: fault.Stays, Keywords: []string{"the keeper before this one has ended"}},
	{Name: "control-kill-alone", Description: "SIGKILL to the control process of the only balancer", Fault: fault.ControlKill, VIP: fault.Stays, OnlyTandem: true},
	{Name: "restart-alone", Description: "the only balancer loses its power, and starts again a second later", Fault: fault.PowerLoss, VIP: fault.Stays, Keywords: started},

	// An agent tells the backup that the active lives. On a site without agents, these cuts are splits.
	{Name: "advert-path-cut", Description: "no frame passes between the balancers; clients and apps reach both", Fault: fault.PeersLost, VIP: fault.Stays},
	{Name: "cut-to-backup", Description: "frames from the active to the backup are lost", Fault: fault.MuteToPeers, VIP: fault.Stays},

	{Name: "adverts-filtered", Description: "a firewall on the backup drops adverts", Fault: fault.AdvertsFiltered.On(fault.Peers), VIP: fault.Stays},
	{Name: "cut-to-active", Description: "frames from the backup to the active are lost", Fault: fault.MuteToPeers.On(fault.Peers), VIP: fault.Stays},
	{Name: "deaf-backup", Description: "the backup receives nothing", Fault: fault.Deaf.On(fault.Peers), VIP: fault.Stays, Keywords: []string{"deaf", "isolated"}},
	{Name: "backup-no-address", Description: "the backup's interface loses its own address for 500 ms", VIP: fault.Stays},

	{Name: "state-port", Description: "a firewall on both balancers answers the keepers' TCP channel with resets", Fault: fault.ChannelRejected.On(fault.Balancers), VIP: fault.Stays, OnlyTandem: true},
	{Name: "restart-both", Description: "both balancers lose power, and start again a second later", Fault: fault.PowerLoss.On(fault.Balancers), Keywords: started},
	{Name: "check-fails-first", Description: "both balancers lose power, and one whose own check fails starts before the other", VIP: fault.Stays, Keywords: started, OnlyTandem: true},
	{Name: "no-rights-first", Description: "the same with one that lacks CAP_NET_ADMIN", VIP: fault.Stays, Keywords: started, OnlyTandem: true},
}

// allFaults is in the order of the run.
var allFaults = slices.Concat(fault.Table, variants)

// faultSpecOf returns the zero value for an unknown name.
func faultSpecOf(name string) faultSpec {
	i := slices.IndexFunc(allFaults, func(r fault.Row) bool { return r.Name == name })
	if i < 0 {
		return faultSpec{}
	}
	if m, ok := methods[name]; ok {
		return faultSpec{allFaults[i], m}
	}
	return faultSpec{allFaults[i], untilCalm}
}

func faultNames() (names []string) {
	for _, r := range allFaults {
		names = append(names, r.Name)
	}
	return names
}
