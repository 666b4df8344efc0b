package fault

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/lab/site"
)

// The faults without parameters. A link that is down has no carrier; a dead port has one, and passes no frame.
var (
	Nothing   = All()
	PowerLoss = toggle(Host.PowerOff, Host.PowerBack)
	Stop      = toggle(func(h Host) error { return h.Terminate() }, func(h Host) error { return h.Revive() })

	KeeperKill   = kill(site.Keeper)
	ProxyKill    = kill(site.Proxy)
	ControlKill  = kill(site.Control)
	TandemFreeze = Freeze(site.Keeper, site.Proxy, site.Control)

	Deaf          = toggle(Host.Deafen, Host.Undeafen)
	Isolate       = toggle(Host.Isolate, Host.Unisolate)
	LinksDown     = toggle(Host.PortDown, Host.PortUp)
	FrontLinkDown = onPort(front, Host.Unplug, Host.Replug)
	FrontPortDead = onPort(front, Host.CutOff, Host.Reattach)
	BackLinkDown  = onPort(back, Host.Unplug, Host.Replug)
	BackPortDead  = onPort(back, Host.CutOff, Host.Reattach)
	BackendsLost  = onPaths(Backends, Host.CutLink)
	PeersLost     = onPaths(Peers, Host.CutLink)
	MuteToPeers   = onPaths(Peers, Host.Drop)

	AdvertsFiltered = Firewall("udp dport 7947 drop", "ip protocol 112 drop") // Tandem's, and VRRP
	// Both directions, so that it affects an existing state channel, whichever side opened it.
	ChannelRejected = Firewall("tcp dport 7947 reject with tcp reset", "tcp sport 7947 reject with tcp reset")
)

// kill kills the processes of a role, as the kernel does when memory is short.
func kill(role site.Role) Fault {
	return func(t Target) (undo Undo, err error) {
		if role == site.Keeper { // the others have a supervisor
			undo = t.Victim.Revive
		}
		list, err := t.Victim.Find(role)
		return undo, errors.Join(err, site.SignalAll(list, syscall.SIGKILL))
	}
}

// KillAll kills all processes, whose kernel then resets their connections.
var KillAll Fault = func(t Target) (Undo, error) {
	all, err := t.Victim.Find()
	slices.Reverse(all) // parents first, or they would start new children
	return nil, errors.Join(err, site.SignalAll(all, syscall.SIGKILL))
}

// Freeze stops the processes of some roles, or all processes, while their kernel goes on.
func Freeze(roles ...site.Role) Fault {
	freeze := func(h Host) error { return site.Freeze(func() ([]site.Process, error) { return h.Find(roles...) }) }
	return toggle(freeze, func(h Host) error { return site.Thaw(h.Processes) })
}

func front(Target) string  { return "lan" }
func back(t Target) string { return cmp.Or(t.BackSegment, front(t)) }

func onPort(segment func(Target) string, do, undo func(Host, string) error) Fault {
	return func(t Target) (Undo, error) {
		return func() error { return undo(t.Victim, segment(t)) }, do(t.Victim, segment(t))
	}
}

// onPaths harms the path from the victim to each host of a group.
func onPaths(to Group, harm func(Host, *lab.Host) error) Fault {
	return func(t Target) (Undo, error) {
		heal := func(h Host) error { return t.Victim.HealLink(h.Host) }
		return toggle(func(h Host) error { return harm(t.Victim, h.Host) }, heal).On(to)(t)
	}
}

func these(hosts ...Host) Group { return func(Target) []Host { return hosts } }

// Split leaves a balancer alone with the last backend. Clients on their segment reach both sides.
var Split Fault = func(t Target) (Undo, error) {
	last := len(t.Backends) - 1
	rest := slices.Concat(Peers(t), t.Backends[:last], t.Gateways)
	return onPaths(these(rest...), Host.CutLink).On(these(t.Victim, t.Backends[last]))(t)
}

// UplinkLoss leaves a balancer on the VIP's network with only a switch that answers for the gateway.
var UplinkLoss Fault = func(t Target) (Undo, error) {
	others := these(slices.Concat(Peers(t), t.Backends, t.Clients)...)
	return All(DropFrames("ether saddr != "+t.Gateways[0].MAC().String()), DropFrames("ether saddr "+t.Victim.MAC().String()).On(others))(t)
}

// Shell is a fault of two scripts, of which the second may be empty.
func Shell(do, undo string) Fault {
	run := func(script string) func(Host) error {
		return func(h Host) error {
			_, err := site.Run(context.Background(), h.Host, "/bin/sh", "-ec", "PATH=$PATH:/usr/sbin:/sbin; "+script)
			return err
		}
	}
	return toggle(run(do), run(undo))
}

// Rules adds a table of nftables with one chain. Its Undo succeeds after a flush, too.
func Rules(table, chainType string, rules ...string) Fault {
	return Shell(fmt.Sprintf("nft 'add table %s { chain in { type %s; %s; }; }'", table, chainType, strings.Join(rules, "; ")),
		fmt.Sprintf("nft 'add table %s; delete table %[1]s'", table))
}

// Firewall adds rules for incoming packets.
func Firewall(rules ...string) Fault {
	return Rules("inet wall", "filter hook input priority 0", rules...)
}

// ClosePort drops new connections to the frontend, whether they are for a proxy or are translated.
var ClosePort Fault = func(t Target) (Undo, error) {
	rule := fmt.Sprintf("tcp dport %d tcp flags & (syn | ack) == syn drop", t.Port)
	return All(Firewall(rule), Rules("inet routed", "filter hook forward priority 0", rule))(t)
}

// DropFrames drops some frames before the victim sees them, as if the switch had.
func DropFrames(match string) Fault {
	return Rules("netdev switch", "filter hook ingress device eth0 priority -500", match+" drop")
}
