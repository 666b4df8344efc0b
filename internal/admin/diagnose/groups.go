package diagnose

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/sys/phrase"
)

// group looks for the active balancer of a VIP group, and for one that could take over.
func (f *finder) group(name string) {
	var (
		vips    string
		foreign string   // MAC of a host that has the VIPs and is not a balancer
		unknown []string // balancers that gossip does not know, but whose adverts arrive
	)
	active := activeIn(f.c, name)
	for _, v := range f.c.Nodes {
		g := v.Group(name)
		if g == nil {
			continue
		}
		vips = vipsOf(*g)
		holds := slices.Contains(active, v.Node)
		if v.Fresh() && (holds || len(active) == 0) {
			foreign = cmp.Or(foreign, g.Foreign)
		}
		if v.Fresh() {
			f.vrrp(v.Node, *g)
		}
		if !v.Fresh() || !holds {
			continue
		}
		for _, taken := range g.Taken {
			f.add("vip-taken", true, "free that address on the other host; or "+change(f.c, "correct the VIP", "vip.address"),
				"Another host (%s) has %v, so %s holds the other VIPs without it.", taken.By, taken.Addr, v.Node)
		}
		if g.CannotServe != "" {
			f.addOn(v.Node, detailed, true, askDoctor(v.Node), "%s holds %s, but cannot serve: %s.", v.Node, vips, g.CannotServe)
		}
	}
	for _, node := range othersIn(f.c, name, "") {
		if _, known := f.c.Find(node); !known {
			unknown = append(unknown, node)
		}
	}
	find := "stop what has it there (keepalived, or a fixed address); the switch's table helps to find the host. To be the partner of a keepalived, add [[vrrp]]"
	if speaksVRRP(f.c, name) {
		find = "restart keepalived on that host, or remove the address there; a keepalived that was killed leaves it behind. If it runs, compare [[vrrp]] with its file"
	}
	switch master := vrrpMaster(f.c, name); {
	case len(active) == 0 && master != nil:
		f.besidePartner(name, vips, master)
	case len(active) == 0 && foreign != "":
		f.add("vip-taken", true, find, "Another host (%s) has %s: clients reach that one, and no balancer.", foreign, vips)
	case len(active) == 0 && f.justStarted():
		f.add("nobody-active", false, "look again in a moment", "No balancer holds %s yet: one has only just started.", vips)
		f.all[len(f.all)-1].NotServing = true
	case len(active) == 0 && isCutOff(f.c, name):
		f.add("nobody-active", true, "tandem status, on another balancer; then look at the network of "+f.c.Node,
			"No balancer holds %s as far as %s can see. It may be cut off itself, while another balancer serves.", vips, f.c.Node)
	case len(active) == 0:
		why, do := vacancy(f.c, name)
		f.add("nobody-active", true, cmp.Or(do, "tandem why"), "No balancer holds %s: %s", vips, strings.TrimSpace("clients get no answer. "+why))
	case len(active) > 1:
		f.add("two-active", true, "look at the network between them; 'tandem doctor' on each tries the ports", "%s hold %s at the same time: some clients reach one, some the other.", names(active), vips)
	default:
		if foreign != "" {
			f.add("vip-shared", true, find, "Another host (%s) answers for %s, too: some clients reach that one, and not %s.", foreign, vips, active[0])
		}
		f.spares(name, vips, active[0])
	}
	if len(unknown) > 0 && !f.justStarted() {
		for _, node := range unknown[:min(len(unknown), maxNames)] {
			o := outsideGossip(f.c, name, node)
			f.add("gossip-closed", true, o.do, "%s: each balancer knows only its own apps.", o.why)
		}
	}
	if advertised, ok := f.c.AdvertisedActive(name); ok && len(unknown) == 0 {
		if v, _ := f.c.Find(advertised.Active); v.Status != nil {
			f.add("status-late", false, askDoctor(both), "%s is active, as its adverts say, but answers no questions of %s: a firewall may be between them.", advertised.Active, f.c.Node)
		}
	}
}

// spares looks for the balancers that would take over if the host of the active one failed.
func (f *finder) spares(group, vips, active string) {
	var (
		spares    []string
		obstacles []obstacle
	)
	for _, node := range othersIn(f.c, group, active) {
		o := obstacleWithout(f.c, group, node, active)
		if !o.leavesSpare() {
			obstacles = append(obstacles, o)
			continue
		}
		spares = append(spares, node)
		if v, known := f.c.Find(node); known && !v.Fresh() {
			f.add("status-late", false, "if it lasts, look for packet loss or a firewall on the gossip port (7946)", "%s has sent no status lately, but its adverts say that it can take over %s.", node, vips)
		}
	}
	switch {
	case len(spares) > 0 && len(obstacles) > 0:
		f.add("spare-missing", false, obstacles[0].do, "%s; %s can still take over.", clauses(obstacles), names(spares))
	case len(spares) > 0:
	case len(obstacles) > 0 && speaksVRRP(f.c, group):
		f.add("no-spare", true, unlessKeepalived(obstacles[0].do),
			"No spare for %s is known (%s). The file has [[vrrp]], but %s cannot see whether any keepalived stands by.", vips, clauses(obstacles), active)
	case speaksVRRP(f.c, group):
		f.add("spare-unseen", false, "look at keepalived and its proxy on the other host", "Only keepalived can take over %s. A VRRP backup sends nothing, so %s cannot see whether it runs.", vips, active)
	case len(obstacles) == 0:
		do := phrase.Either(setupOf(f.c).apply, "start the second balancer; to set one up: sudo tandem init --invite", "start 'tandem lb' on a second machine")
		f.add("no-spare", true, do, "%s (there is no other balancer).", noSpare(f.c, group, vips, active))
	case f.lacksSpareVote(group) && !slices.ContainsFunc(obstacles, func(o obstacle) bool { return !o.votes }): // that is reported, and says more
	case !slices.ContainsFunc(obstacles, func(o obstacle) bool { return !o.blocked }): // likewise
	default:
		f.add("no-spare", true, obstacles[0].do, "%s (%s).", noSpare(f.c, group, vips, active), clauses(obstacles))
	}
}

// noSpare begins the report that no balancer could take over. It warns of the next failure only while the active one serves.
func noSpare(c status.Cluster, group, vips, active string) string {
	v, _ := c.Find(active)
	if g := v.Group(group); g != nil && g.CannotServe != "" {
		return "No spare for " + vips
	}
	return "No spare for " + vips + ": the next failure is an outage"
}

// tiedGroups looks for the two sides of a gateway on different balancers. A proxy needs no packet to pass from one to the other.
func (f *finder) tiedGroups(name string) {
	for _, v := range f.fresh() {
		g := v.Group(name)
		if g == nil || g.TiedTo == "" || !slices.Contains(activeIn(f.c, name), v.Node) {
			continue
		}
		if others := activeIn(f.c, g.TiedTo); len(others) == 1 && others[0] != v.Node {
			do := "tandem handover --to " + phrase.ForShell(others[0]) + " --group " + phrase.ForShell(name) + "; then " + change(f.c, "give these VIPs one group", "vip.group")
			f.add("groups-apart", len(v.Status.Frontends) == 0, do,
				"%s has the group %s, but %s has %s. If they are the two sides of a gateway, its traffic may not get through.", v.Node, name, others[0], g.TiedTo)
		}
	}
}

// duplicateNames looks for two balancers with the same name. The cluster's view contains only one of them, so further findings
// would be unreliable.
func (f *finder) duplicateNames(name string) bool {
	for _, v := range f.c.Nodes {
		g := v.Group(name)
		if g == nil || !v.Fresh() {
			continue
		}
		for _, p := range g.Peers {
			if p.Node == v.Node && p.HeardAgo < time.Second {
				f.add("same-name", true, "give each host a name of its own, or each balancer by --name, and restart it"+ifCopy,
					"Two balancers are called %s, one of them at %v: gossip, commands and this status know only one.", v.Node, p.Addr)
				return true
			}
		}
	}
	return false
}

// subnets looks for a balancer that sends some answers the wrong way, because its address or the VIP has another prefix
// length than the network. The fault shows only while that balancer is active, and only to clients behind a router.
func (f *finder) subnets(name string) {
	type view struct {
		node   string
		subnet netip.Prefix
	}
	var all []view
	for _, v := range f.c.Nodes {
		g := v.Group(name)
		if g == nil || !v.Fresh() || !g.Subnet.IsValid() {
			continue
		}
		for _, vip := range g.VIPs {
			if bits := g.Prefixes[vip]; bits != 0 && bits != vip.BitLen() && g.Subnet.Contains(vip) && bits != g.Subnet.Bits() {
				f.addOn(v.Node, "wrong-prefix", true, change(f.c, "correct or remove 'prefix' of [[vip]]", "vip.prefix"),
					"%s has the prefix /%d on %s, where the network is %s: some clients behind a router get no answer from it.", vip, bits, v.Node, g.Subnet)
			}
		}
		all = append(all, view{v.Node, g.Subnet})
	}
	for _, o := range all {
		if first := all[0]; o.subnet.Bits() != first.subnet.Bits() && o.subnet.Overlaps(first.subnet) {
			f.add("subnets-differ", true, "give both the prefix length that the network has: ip address",
				"%s and %s do not agree on the network of the VIP (%s, %s): one of them sends some answers the wrong way.", first.node, o.node, first.subnet, o.subnet)
		}
	}
}

// paths looks for balancers that answer, but do not hear each other's adverts.
func (f *finder) paths() {
	var deaf, apart []string
	for _, v := range f.c.Nodes {
		if !v.Fresh() || len(v.Status.Groups) == 0 {
			continue
		}
		if g := v.Status.Groups[0]; g.Degraded != "" && g.State != status.GroupActive {
			deaf = append(deaf, v.Node)
		}
		for _, o := range f.c.Nodes {
			hears := slices.ContainsFunc(v.Status.Groups[0].Peers, func(p status.Peer) bool { return p.Node == o.Node && p.HeardAgo < status.StaleAfter })
			if o.Node != v.Node && o.Fresh() && !hears && len(v.Status.Adverts.OtherKey) > 0 && !f.justStarted() {
				apart = append(apart, v.Node, o.Node)
			}
		}
	}
	slices.Sort(apart)
	if apart = slices.Compact(apart); len(apart) > 0 {
		f.add(detailed, true, "put the same balancer.key on all balancers (sha256sum compares them), and restart those that got another one",
			"%s have different balancer keys, and ignore each other.", names(apart))
	}
	if len(deaf) > 0 {
		f.add(detailed, false, "open UDP and TCP of advert_port (7947) between the balancers", "The adverts of the active balancer do not reach %s: a takeover is slower, and a handover may lose connections.", names(deaf))
	}
}

// isCutOff reports whether the answering balancer has given a group up for lack of contact, and another one does not answer it.
func isCutOff(c status.Cluster, group string) bool {
	own, _ := c.Find(c.Node)
	g := own.Group(group)
	return g != nil && g.State == status.GroupFault && (g.ReasonKind == "isolated" || g.ReasonKind == "no-majority") &&
		len(silentBalancers(c)) > 0
}

// silentBalancers returns those that send no reports, but may still run.
func silentBalancers(c status.Cluster) (all []string) {
	for _, v := range c.Nodes {
		if !v.Fresh() && v.Member != status.MemberLeft {
			all = append(all, v.Node)
		}
	}
	return all
}
