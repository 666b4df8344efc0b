package diagnose

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/sys/phrase"
)

// reachOf returns what probes have shown of a balancer. The active one knows it first. The result is empty if all balancers
// that answer are too old to say.
func reachOf(c status.Cluster, group, node string) status.Reach {
	var known *status.Reachability
	for _, v := range c.Nodes {
		if g := v.Group(group); g != nil && v.Fresh() && g.Reach != nil && (known == nil || c.StateOf(v, *g) == status.GroupActive) {
			known = g.Reach
		}
	}
	if known == nil {
		return status.Reach{Node: node}
	}
	return known.Of(node)
}

// IfReachable returns the clause that must follow each promise that a balancer can take over, or "".
func IfReachable(c status.Cluster, group, node string) string {
	switch r := reachOf(c, group, node); {
	case r.WhyUntested != "":
		return ", if clients can reach " + node + ", which is not tested"
	case r.AtOwnAddress > 0:
		return ", if the firewall of " + node + " treats the VIP like its own address"
	}
	return ""
}

// onlyRestricted reports whether ports are blocked, and all of them count as restricted.
func onlyRestricted(r status.Reach) bool { return r.Restricted > 0 && r.Restricted == r.Blocked }

// openPorts is the remedy for a balancer that drops probes.
func openPorts(r status.Reach) string {
	if d := r.Drops[0]; onlyRestricted(r) { // either host may have the intended rules
		return fmt.Sprintf("give %s and %s the same firewall rules (the last probe came from %v), or set probe_frontends = false", r.Node, d.PassesAt, d.Source)
	}
	var rules []string
	for _, d := range r.Drops {
		if rule := missingRule(d); !slices.Contains(rules, rule) {
			rules = append(rules, rule)
		}
	}
	return fmt.Sprintf("let the firewall of %s accept %s, from the same sources as %s (the last probe came from %v); if it does, compare their routes and rp_filter",
		r.Node, strings.Join(rules, " and "), r.Drops[0].PassesAt, r.Drops[0].Source)
}

func missingRule(d status.Drop) string {
	port := fmt.Sprint(d.Port.Protocol(), " port ", d.Port.Addr.Port())
	switch {
	case d.Mode == "nat":
		return translatedRule
	case d.Mode == "forward":
		return port + " in its ingress chain"
	case d.AtOwnAddress:
		return port + " at any address"
	}
	return port
}

const translatedRule = "translated connections in its forward chain (nftables: ct status dnat accept; " +
	"iptables and ip6tables: -I FORWARD -m conntrack --ctstate DNAT -j ACCEPT; ufw: route allow to BACKEND)"

// unreachable says why not all clients would get to the Tandem of a balancer.
func unreachable(c status.Cluster, group, node string) obstacle {
	if r := reachOf(c, group, node); len(r.Drops) > 0 {
		return obstacle{why: node + " " + r.Dropping(), do: openPorts(r), intended: onlyRestricted(r)}
	}
	if v, _ := c.Find(node); v.Fresh() {
		for _, l := range v.Status.ForeignListeners {
			if l.OnVIP {
				return obstacle{why: fmt.Sprintf("%s shares %s port %d with another program", node, l.Port.Protocol(), l.Port.Addr.Port()), do: stopListener(node, l)}
			}
		}
	}
	return seenByPeers(c, group, node)
}

// blockedPorts reports the balancers whose hosts drop what another one lets pass.
func (f *finder) blockedPorts(group string) {
	active := activeIn(f.c, group)
	for _, node := range othersIn(f.c, group, "") {
		switch r := reachOf(f.c, group, node); {
		case len(r.Drops) == 0:
		case r.Blocked == 0 && slices.Contains(active, node):
			f.addOn(node, "port-blocked", false, "if it lasts, "+openPorts(r), "The host of %s %s. That is not confirmed yet.", node, r.Dropping())
		case r.Blocked == 0:
		case r.Restricted == r.Blocked:
			f.addOn(node, "port-blocked", false, openPorts(r), "The host of %s %s. Other sources get through, so it looks intended, and moves no VIP.", node, r.Dropping())
		case !slices.Contains(active, node):
			f.addOn(node, "port-blocked", true, openPorts(r), "The host of %s %s: after a takeover these clients would get no answer.", node, r.Dropping())
		case r.Stays == "":
			f.addOn(node, "port-blocked", true, openPorts(r), "The host of %s %s: these clients get no answer.", node, r.Dropping())
		default:
			do, always := openPorts(r), !slices.ContainsFunc(r.Drops, func(d status.Drop) bool { return !d.Always })
			to := r.Drops[0].PassesAt
			if always {
				do += "; if the port should be closed, only close it on " + to + ", too"
			}
			if obstacleOf(f.c, group, to).why == "" {
				do = handovers(f.c, move{group, to}) + "; then " + do
			}
			f.addOn(node, "port-blocked", true, do, "The host of %s %s: these clients get no answer. It stays active, since %s.", node, r.Dropping(), r.Stays)
		}
	}
}

// sharedPorts reports other programs that listen on the ports of frontends.
func (f *finder) sharedPorts() {
	for _, v := range f.fresh() {
		for _, l := range v.Status.ForeignListeners {
			whose := "that address"
			if l.OnVIP {
				whose = "the VIP whenever " + v.Node + " has it"
			}
			f.addOn(v.Node, "port-shared", l.OnVIP, stopListener(v.Node, l), "Another program on %s, %s, listens on %v beside Tandem: it gets some or all clients of %s.", v.Node, l.Program, l.Port, whose)
		}
	}
}

func stopListener(node string, l status.ForeignListener) string {
	if l.Unit != "" {
		return fmt.Sprintf("systemctl disable --now %s, on %s; or give it another port", phrase.ForShell(l.Unit), node)
	}
	return fmt.Sprintf("stop it on %s and keep it from starting again, or give it another port; 'ss -lntup sport = %d' shows it", node, l.Port.Addr.Port())
}

// reach says what the probes have shown of this balancer, unless that is a trouble.
func (d *doctor) reach(g status.Group) {
	switch r := reachOf(d.c, g.Name, d.c.Node); {
	case len(r.Drops) > 0:
	case r.WhyUntested != "":
		d.add("ports-untested", Note, fmt.Sprintf("the ports of %s on this host: %s", vipsOf(g), r.Summary()), "a firewall might keep clients out unnoticed", "'tandem rehearse' tries each balancer with a real client")
	case r.Closed > 0:
		d.add("ports-closed", Note, fmt.Sprintf("the ports of %s on this host: %s", vipsOf(g), r.Summary()), "that is right for a port that is only for certain clients", "otherwise open it in the firewall of each balancer; with mode = \"nat\", accept "+translatedRule)
	case r.Open > 0:
		d.add("ports-open", Good, fmt.Sprintf("the ports of %s on this host: %s", vipsOf(g), r.Summary()), "", "")
	}
}
