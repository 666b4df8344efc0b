package diagnose

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

// Severity of a finding.
const (
	Good    = "good"    // checked, and in order
	Note    = "note"    // good to know
	Warning = "warning" // works, but with less than promised
	Error   = "error"   // does not work, or not safely
)

// Finding is one result of 'tandem doctor'.
type Finding struct {
	ID    string `json:"id"` // a fixed word, such as "port-taken"
	Level string `json:"level"`
	What  string `json:"what"`
	Why   string `json:"why,omitempty"` // why it matters
	Fix   string `json:"fix,omitempty"`
}

// kinds says how the doctor rates a trouble that is bad or is not, and why it matters. Any other trouble is a warning if it
// is bad, and else a note. An outage is always an error.
var kinds = map[string]struct{ bad, otherwise, why string }{
	"backend-unreachable":     {Error, Error, "they get no answer"},
	"backend-without-vip":     {Error, Error, "it does not have the VIP, or a source filter at its switch port drops packets from the VIP, so its clients get no answer"},
	"certificate-expires":     {Error, Warning, "clients refuse a certificate that has expired"},
	"certificate-flawed":      {Warning, Warning, "curl and other strict clients fail, even if a browser does not"},
	"certificate-not-applied": {Warning, Warning, "clients get the old one until it expires"},
	"certificate-not-issued":  {Error, Error, "clients refuse to connect without one, or will when the last one expires"},
	"gossip-key-unfinished":   {Warning, Warning, "an old key may still be accepted, and a new machine may get the wrong one"},
	"configurations-differ":   {Error, Warning, "what works now may not after a failover"},
	"consul-unread":           {Warning, Warning, "instances that start or stop are not noticed"},
	"edit-refused":            {Warning, Warning, "the file on disk is not what the balancer uses"},
	"forwarding-fails":        {Error, Error, "connections may break or go to the wrong host"},
	"nat-at-risk":             {Warning, Warning, `connections to frontends with mode = "nat" may fail`},
	"nat-backend-unreachable": {Error, Error, "they get no answer"},
	"nobody-active":           {Error, Error, "clients get no answer"},
	"other-site":              {Error, Warning, "keys are all that protects a site"},
	"port-blocked":            {Error, Error, "a peer has sent it packets like those of clients, and they did not get through"},
	"port-shared":             {Error, Note, "the kernel divides the clients among all programs that share a port"},
	"router-elsewhere":        {Warning, Warning, "the other balancers get all of them"},
	"router-untold":           {Error, Error, "clients behind it find the VIP only while another balancer announces it"},
	"same-name":               {Error, Error, "gossip, commands and the status know only one of them"},
	"vip-taken":               {Error, Error, "a balancer takes the VIPs only when that host gives them up"},
	"voter-silent":            {Warning, Warning, "without a majority of the voters no balancer holds the VIP"},
	"would-not-start":         {Error, Warning, "after a reboot or a crash this balancer would stay away"},
}

// Findings returns what the doctor says of the answering balancer: the troubles of [Of] that are not those of another
// balancer alone, and the details of its own paths, keys and handovers.
func Findings(c status.Cluster) []Finding {
	own, _ := c.Find(c.Node)
	if own.Status == nil {
		return nil
	}
	d := &doctor{c: c, own: own}
	for _, t := range Of(c) {
		if t.ID != detailed && cmp.Or(t.Node, c.Node) == c.Node {
			d.trouble(t)
		}
	}
	d.adverts()
	d.keys()
	for _, g := range own.Status.Groups {
		d.group(g)
		d.handovers(g)
		d.reach(g)
	}
	for _, n := range own.Status.Neighbours {
		if n.Up {
			d.add("router", Good, fmt.Sprintf("the router %v knows the VIPs by BGP", n.Addr), "", "")
		}
	}
	return d.all
}

type doctor struct {
	c   status.Cluster
	own status.NodeView
	all []Finding
}

func (d *doctor) add(id, level, what, why, fix string) {
	d.all = append(d.all, Finding{ID: id, Level: level, What: what, Why: why, Fix: fix})
}

func (d *doctor) trouble(t Trouble) {
	kind := kinds[t.ID]
	level := cmp.Or(kind.otherwise, Note)
	if t.Bad {
		level = cmp.Or(kind.bad, Warning)
	}
	if t.Outage {
		level = Error
	}
	what := strings.TrimSuffix(t.What, ".")
	if rest, ok := strings.CutPrefix(what, "The "); ok {
		what = "the " + rest
	}
	d.add(t.ID, level, what, kind.why, d.ownAdvice(t.Do))
}

const removeCause = "remove that cause; 'tandem status' shows when it is gone"

// ownAdvice rewords a remedy that would send the doctor's reader to this same doctor.
func (d *doctor) ownAdvice(do string) string {
	for usual, own := range map[string]string{
		findCause(d.c.Node): removeCause,
		askDoctor(d.c.Node): removeCause,
		askDoctor(both):     askDoctor("that balancer"),
		openGossip:          openGossipPort,
		compareKeysByDoctor: compareKeys + " with sha256sum",
	} {
		switch do {
		case usual:
			return own
		case unlessKeepalived(usual):
			return unlessKeepalived(own)
		}
	}
	return do
}

// hears reports whether the adverts of a balancer arrive in a group of a status.
func hears(s *status.Status, g status.Group, node string) bool {
	return slices.ContainsFunc(g.Peers, func(p status.Peer) bool { return p.Node == node && s.Hears(p) })
}

// balancers returns the other balancers that gossip sees in a state.
func (d *doctor) balancers(state status.MemberState) (names []string) {
	for _, v := range d.c.Nodes {
		if v.Node != d.c.Node && v.Member == state {
			names = append(names, v.Node)
		}
	}
	return names
}

// otherKeys returns the hosts with another balancer key. It returns none if all known balancers are heard, because such
// hosts then belong to another cluster nearby.
func (d *doctor) otherKeys() []netip.Addr {
	s, alive := d.own.Status, d.balancers(status.MemberAlive)
	unheard := func(node string) bool {
		return slices.ContainsFunc(s.Groups, func(g status.Group) bool { return !hears(s, g, node) })
	}
	if len(alive) > 0 && !slices.ContainsFunc(alive, unheard) {
		return nil
	}
	return s.Adverts.OtherKey
}

// adverts checks whether this balancer and those that gossip knows hear each other.
func (d *doctor) adverts() {
	for _, node := range d.balancers(status.MemberFailed) {
		d.add("balancer-gone", Error, "the balancer "+node+" has failed, or is cut off", "without another balancer there is no takeover", findGone(d.c, node))
	}
	if len(d.otherKeys()) > 0 { // the key is reported as the cause
		return
	}
	for _, g := range d.own.Status.Groups {
		among := electorate(d.c, g.Name)
		for _, node := range d.balancers(status.MemberAlive) {
			if _, takesPart := among.Find(node); takesPart && !hears(d.own.Status, g, node) {
				d.add("peer-unheard", Error, fmt.Sprintf("gossip knows the balancer %s, but its adverts for %s do not arrive", node, vipsOf(g)),
					"before a takeover the balancers can ask each other only through others, which is slower", "open UDP and TCP of advert_port (7947) between them, both ways; 'tandem status --verbose' says what else answers")
			}
		}
		for _, v := range among.Nodes {
			if theirs := v.Group(g.Name); v.Node != d.c.Node && v.Fresh() && theirs != nil && !hears(v.Status, *theirs, d.c.Node) {
				d.add("not-heard", Error, fmt.Sprintf("the balancer %s does not hear the adverts of this one for %s", v.Node, vipsOf(g)),
					"UDP does not reach it: before a takeover it can ask only through others, which is slower", "open UDP and TCP of advert_port (7947) on "+v.Node+", for this host")
			}
		}
	}
}

// findGone is the remedy for a balancer that has failed.
func findGone(c status.Cluster, node string) string {
	return "look at its power, its network and its log; 'tandem why --node " + node + "' shows what happened to it" + orDismiss(c, node)
}

func (d *doctor) keys() {
	for _, host := range d.otherKeys() {
		d.add("balancer-keys-differ", Error, fmt.Sprintf("%v uses another balancer key, or none: its adverts are refused", host),
			"a balancer with another balancer key takes no part here, and both would hold the VIP", "put the same balancer_key_file on all balancers; sha256sum tells whether they are the same")
	}
	if !d.own.Status.Authenticated {
		d.add("unauthenticated", Warning, "adverts are not authenticated", "every host that reaches their port can move the VIP", "tandem keygen balancer.key, and name it as balancer_key_file on all balancers")
	}
	if !d.own.Status.Encrypted {
		d.add("unencrypted", Note, "gossip is not encrypted", "every host that reaches its port can announce apps", "tandem keygen gossip.key, and name it as gossip_key_file everywhere")
	}
}

// group checks whether this balancer can hold the VIPs of a group, and let them go.
func (d *doctor) group(g status.Group) {
	if g.State == status.GroupFault && (g.Foreign == "" || g.Active != "") { // otherwise the other host is reported as the cause
		d.add("fault", Error, fmt.Sprintf("this balancer is in fault for %s: %s", vipsOf(g), g.Reason), "it cannot take the VIP", "'tandem why' shows what happened")
	}
	if g.CannotServe != "" && (!g.AwaitsRole || g.State == status.GroupActive) {
		d.add("cannot-serve", Warning, fmt.Sprintf("this balancer cannot serve %s: %s", vipsOf(g), g.CannotServe),
			"it cannot stand in for another one, and clients that reach it get no answer", d.ownAdvice(cannotServe(d.c, g.Name, d.c.Node, g.CannotServe, g.LacksBackends).do))
	}
	if g.Answers.IPv4 == "lease-only" || g.Answers.IPv4 == "none" && g.Answers.IPv6 == "lease-only" {
		d.add("lease-only", Warning, fmt.Sprintf("the kernel answers ARP for %s: %s", vipsOf(g), g.Answers.Note),
			"a keeper that is killed lets go of the VIP after 2 s, not at once, and a handover breaks connections", "a kernel with nftables and its arp family (CONFIG_NF_TABLES_ARP); in a container: NET_ADMIN")
	}
}

func (d *doctor) handovers(g status.Group) {
	if g.Lossy != "" {
		d.add("handover-lossy", Warning, fmt.Sprintf("a handover of %s breaks connections: %s", vipsOf(g), g.Lossy), "a planned switch ends the open connections, as a crash does",
			"open TCP of the advert port (7947) between the balancers, both ways, and see what 'tandem status --verbose' says of who answers for the VIP")
	}
	for _, t := range Handovers(d.c, d.own, g) {
		switch {
		case t.Lossless:
			d.add("handover", Good, fmt.Sprintf("%s can be handed over to %s without loss%s", vipsOf(g), t.Peer, Exceptions(d.c, g)+IfReachable(d.c, g.Name, t.Peer)), "", "")
		case slices.Contains(g.SelfTests, t): // otherwise the peer lacks something, which is a trouble of its own
			d.add("self-test", Warning, fmt.Sprintf("%s cannot be handed over to %s without loss: %s", vipsOf(g), t.Peer, cmp.Or(t.Why, "the test failed")),
				"packets that the new active balancer forwards do not reach the old one", "allow forged source addresses between them (hypervisors: MAC spoofing, forged transmits), turn LRO off, and put both on one segment")
		}
	}
}
