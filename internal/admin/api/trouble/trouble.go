// Package trouble finds what is wrong in a cluster. 'tandem status' and the status page show its findings first.
package trouble

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/sys/plural"
)

// Trouble is one problem.
type Trouble struct {
	Bad  bool   `json:"bad"`            // users notice it, or will at the next failure; otherwise it can wait
	What string `json:"what"`           // what happened, as a sentence
	Do   string `json:"do,omitempty"`   // what to do next
	Pool string `json:"pool,omitempty"` // the pool concerned
	Slow bool   `json:"slow,omitempty"` // a host is short of processor time
}

const (
	// late is how late adverts may be before the node is reported. Peers begin to doubt a node that is silent for
	// several intervals.
	late, lateIntervals = 100 * time.Millisecond, 3
	soon                = 14 * 24 * time.Hour // a certificate should be renewed this long before its end
	maxOffset           = 5 * time.Second     // between the clocks of two balancers
	maxNames            = 4                   // in one sentence
	maxPools            = 10                  // with a sentence of their own
)

// Of returns all problems, the worst first.
func Of(c status.Cluster) []Trouble {
	f := &finder{c: c, all: []Trouble{}}
	for _, name := range f.groups() {
		if !f.duplicateNames(name) {
			f.group(name)
		}
		f.votes(name)
		f.subnets(name)
	}
	f.nodes()
	f.differences()
	f.files()
	f.paths()
	f.dependencies()
	f.hooks()
	f.clocks()
	f.certificates()
	outside := f.outside()
	f.pools(outside)
	f.apps(outside)
	f.wrongGossipKeys()
	slices.SortStableFunc(f.all, func(a, b Trouble) int { return cmp.Compare(rank(b), rank(a)) })
	return f.all
}

func rank(t Trouble) int {
	if t.Bad {
		return 1
	}
	return 0
}

type finder struct {
	c   status.Cluster
	all []Trouble
}

func (f *finder) add(bad bool, do, what string, args ...any) {
	f.all = append(f.all, Trouble{Bad: bad, What: fmt.Sprintf(what, args...), Do: do})
}

// dependencies looks at services that a balancer depends on: the routers that learn the VIPs by BGP, and the Consul catalog.
func (f *finder) dependencies() {
	for _, v := range f.c.Nodes {
		if v.Status == nil || !v.Fresh() {
			continue
		}
		if c := v.Status.Consul; c != nil && c.Error != "" {
			f.add(false, "see [consul] in the configuration", "%s cannot read the Consul catalog: %s. It keeps the backends that it knows.", v.Node, c.Error)
		}
		for _, n := range v.Status.Neighbours {
			if !n.Up {
				f.add(true, "see [bgp] in the configuration, and the router's own", "%s has no BGP session with the router %v: %s.", v.Node, n.Addr, n.Error)
			}
		}
		for _, g := range v.Status.Groups {
			f.forwarding(v.Node, g)
			if r := g.Routes; r != nil && r.All && r.Why != "" && v.Status.Maint.IsZero() {
				f.add(false, "tandem status, on "+v.Node, "Routers send no clients to %s: %s.", v.Node, r.Why)
			}
		}
	}
}

// forwarding looks for packets that a balancer's kernel should forward, and does not.
func (f *finder) forwarding(node string, g status.Group) {
	if g.ForwardError != "" {
		f.add(true, "see its log; it keeps trying", "The kernel of %s does not forward as planned: %s.", node, g.ForwardError)
	}
	for _, route := range g.MissingRoutes {
		f.add(true, "correct the route or its interface; it keeps trying", "The kernel of %s refuses the route %s.", node, route)
	}
	if g.Tracking != nil {
		for _, warning := range g.Tracking.Warnings {
			f.add(true, "tandem doctor, on "+node, "On %s, %s.", node, warning)
		}
	}
	if g.Copies != nil && g.Copies.Error != "" {
		f.add(true, "see its log; it keeps trying", "Connections may not survive a failover, since %s fails to copy them: %s.", node, g.Copies.Error)
	}
	for _, fw := range g.Forwards {
		if fw.Error != "" && fw.Error != g.ForwardError {
			f.add(true, "tandem status, on "+node, "%s cannot update its forwarding to backends: %s.", node, fw.Error)
		}
		problems := fw.AllProblems()
		for _, id := range slices.Sorted(maps.Keys(problems)) {
			f.add(true, "tandem doctor, on "+node, "Clients of %s do not reach the backend %s through %s: %s.", fw.Frontend, id, node, problems[id])
		}
	}
}

// hooks looks for hooks whose last run failed.
func (f *finder) hooks() {
	for _, v := range f.c.Nodes {
		if v.Status == nil || !v.Fresh() {
			continue
		}
		var failing []string
		why := ""
		for _, h := range v.Status.Hooks {
			if h.Failing {
				failing, why = append(failing, h.Name), h.LastErr
			}
		}
		if len(failing) > 0 {
			f.add(false, "see what it printed: journalctl -u tandem, on "+v.Node+". Files that it writes need ReadWritePaths= in the unit", "The last run of hook %s on %s failed: %s.", names(failing), v.Node, why)
		}
	}
}

// groups returns the names of the VIP groups that any balancer reported.
func (f *finder) groups() (names []string) {
	for _, v := range f.c.Nodes {
		if v.Status == nil {
			continue
		}
		for _, g := range v.Status.Groups {
			if !slices.Contains(names, g.Name) {
				names = append(names, g.Name)
			}
		}
	}
	return names
}

// group looks for the active balancer of a VIP group, and for one that could take over.
func (f *finder) group(name string) {
	var (
		vips          string
		active, spare []string
		obstacles     []string // why other balancers cannot take over
		heard         []string // balancers that gossip does not know, but whose adverts arrive
		alsoForeign   string   // as foreign, but reported by the active balancer
		foreign       string   // MAC of a host that has the VIPs and is not a balancer
	)
	advertised, byAdvert := f.c.AdvertisedActive(name)
	for _, v := range f.c.Nodes {
		g := v.Group(name)
		if g != nil {
			vips = join(g.VIPs)
		}
		switch advert, fresh := f.c.Advert(name, v.Node); {
		case byAdvert && advertised.Active == v.Node:
			active = append(active, v.Node)
		case !v.Fresh() && fresh && advert.CanTakeOver() && (v.Member == "alive" || v.Member == "suspect"):
			spare = append(spare, v.Node)
			f.add(false, "if it lasts, look for packet loss or a firewall on the gossip port (7946)", "%s has sent no status lately, but its adverts say that it can take over %s.", v.Node, cmp.Or(vips, name))
		case g == nil || !v.Fresh():
			obstacles = append(obstacles, v.Node+" "+f.absent(name, v))
		case f.c.StateOf(v, *g) == "active":
			active, alsoForeign = append(active, v.Node), g.Foreign
			if g.CannotServe != "" {
				f.add(true, "tandem doctor, on "+v.Node, "%s holds %s, but cannot serve: %s.", v.Node, vips, g.CannotServe)
			}
		case g.State == "active": // an old report: another balancer has claimed the VIP since
			obstacles = append(obstacles, v.Node+" was active and "+f.absent(name, v))
		case !v.Status.Maint.IsZero():
			obstacles = append(obstacles, v.Node+" is in maintenance")
		case g.State != "backup" && g.State != "draining": // a draining balancer can take over, too
			obstacles = append(obstacles, fmt.Sprintf("%s is in state %s: %s", v.Node, g.State, strings.TrimSuffix(cmp.Or(g.Why, g.Reason), ".")))
		case g.Unfit() != "":
			obstacles = append(obstacles, v.Node+" cannot serve: "+g.Unfit())
		default:
			spare = append(spare, v.Node)
		}
		if g == nil || !v.Fresh() {
			continue
		}
		foreign = cmp.Or(foreign, g.Foreign)
		for _, p := range g.Peers {
			if _, known := f.c.Find(p.Node); !known && p.HeardAgo < status.StaleAfter {
				heard = append(heard, p.Node)
			}
		}
	}
	if _, known := f.c.Find(advertised.Active); byAdvert && !known { // gossip does not know it (yet)
		active = append(active, advertised.Active)
	}
	const find = "stop what has it there (keepalived, or a fixed address); 'tandem doctor' and the switch's table help to find the host"
	if len(active) == 1 && alsoForeign != "" {
		f.add(true, find, "Another host (%s) answers for %s, too: some clients reach that one, and not %s.", alsoForeign, vips, active[0])
	}
	switch {
	case len(active) == 0 && foreign != "":
		f.add(true, find,
			"Another host (%s) has %s: clients reach that one, and no balancer.", foreign, vips)
	case len(active) == 0 && f.justStarted():
		f.add(false, "look again in a moment", "No balancer holds %s yet: one has only just started.", vips)
	case len(active) == 0:
		f.add(true, "tandem why", "No balancer holds %s: clients get no answer.", vips)
	case len(active) > 1:
		f.add(true, "tandem doctor, on each of them", "%s hold %s at the same time: some clients reach one, some the other.", names(active), vips)
	case len(spare) == 0 && len(heard) == 0:
		why, do := "there is no other balancer", "start 'tandem lb' on a second machine"
		if len(obstacles) > 0 {
			why, do = strings.Join(obstacles, "; "), "bring it back; 'tandem why' shows what happened to it"
		}
		f.add(true, do, "No spare for %s: the next failure is an outage (%s).", vips, why)
	}
	if heard = slices.Compact(slices.Sorted(slices.Values(heard))); len(heard) > 0 && !f.justStarted() {
		f.add(true, "open TCP and UDP of the gossip port (7946) between the balancers; tandem doctor looks for other causes", "%s runs, but gossip does not reach it: each balancer knows only its own apps.", names(heard))
	}
	if v, known := f.c.Find(advertised.Active); byAdvert && known && v.Status != nil && len(heard) == 0 {
		f.add(false, "tandem doctor, on both", "%s is active, as its adverts say, but answers no questions of %s: a firewall may be between them.", advertised.Active, f.c.Node)
	}
	if len(active) == 1 && len(spare) > 0 && len(obstacles) > 0 {
		f.add(false, "tandem why", "%s; %s can still take over.", strings.Join(obstacles, "; "), names(spare))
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
				f.add(true, "give each host a name of its own, or each balancer by --name, and restart it",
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
		if g == nil || !g.Subnet.IsValid() {
			continue
		}
		for _, vip := range g.VIPs {
			if bits := g.Prefixes[vip]; bits != 0 && bits != vip.BitLen() && g.Subnet.Contains(vip) && bits != g.Subnet.Bits() {
				f.add(true, "correct 'prefix' of [[vip]], or leave it out; then: tandem reload --node all",
					"%s has the prefix /%d on %s, where the network is %s: some clients behind a router get no answer from it.", vip, bits, v.Node, g.Subnet)
			}
		}
		all = append(all, view{v.Node, g.Subnet})
	}
	for _, o := range all {
		if first := all[0]; o.subnet.Bits() != first.subnet.Bits() && o.subnet.Overlaps(first.subnet) {
			f.add(true, "give both the prefix length that the network has: ip address",
				"%s and %s do not agree on the network of the VIP (%s, %s): one of them sends some answers the wrong way.", first.node, o.node, first.subnet, o.subnet)
		}
	}
}

// absent says why a balancer's last report cannot be trusted.
func (f *finder) absent(group string, v status.NodeView) string {
	switch advert, fresh := f.c.Advert(group, v.Node); {
	case v.Member == "left":
		return "has been stopped"
	case fresh && advert.CannotServe != "":
		return "cannot serve: " + advert.CannotServe
	case fresh && (advert.State == "fault" || v.Member == "failed"):
		return "is deaf: its adverts arrive, but it answers nothing; look at its port, cable and firewall"
	case v.Member == "failed":
		return "has failed"
	}
	return "does not answer"
}

// nodes checks each balancer that answers.
func (f *finder) nodes() {
	for _, v := range f.c.Nodes {
		if !v.Fresh() {
			continue
		}
		s := v.Status
		if w := s.Adverts.WorstLate; w > max(late, lateIntervals*s.AdvertInterval) {
			f.add(true, "see what takes the processor (top), and give the unit no CPUQuota", "%s is short of processor time: its adverts were up to %v late. The other balancers may take it for dead.", v.Node, w.Round(time.Millisecond))
			f.all[len(f.all)-1].Slow = true
		}
		if at := s.ShortOfCPU; !at.IsZero() && s.At.Sub(at) < status.ShortOfCPUFor {
			f.add(false, "see what takes the processor (top)", "%s is short of processor time: its proxy waits for a processor more than it works.", v.Node)
		}
		if m := s.Memory; m != nil && m.Low {
			f.add(false, "look for slow clients in the access log (reason memory), or raise proxy.max_memory_bytes",
				"The proxy on %s is short of memory: it uses %d of %d MiB, and has closed %s.", v.Node, m.Used>>20, m.Budget>>20, plural.Count(m.Shed, "slow connection"))
		}
		if s.ProxyAge > status.StaleAfter {
			f.add(true, "look at the log: journalctl -u tandem", "The proxy of %s has not reported for %v: it may not know of new apps.", v.Node, s.ProxyAge.Round(time.Second))
		}
		if n := s.Timeline.Lost; n > 0 {
			f.add(false, "see its log: the disk of state_dir may be full, or not be writable", "%s could not write %s of its timeline since it started.", v.Node, plural.Count(n, "entry", "entries"))
		}
		dropped := uint64(0)
		for _, p := range s.Processes {
			dropped += p.LogDropped
		}
		if dropped > 0 {
			f.add(false, "check the program that reads its standard error (journald, or the log driver)", "%s has dropped %s of its log, because standard error was blocked or failed.", v.Node, plural.Count(dropped, "line"))
		}
		for _, what := range s.DamagedFiles {
			f.add(false, "check the disk of state_dir, and with 'tandem backends' that drains and weights are as they should be", "%s has lost stored state: %s.", v.Node, what)
		}
		if n := s.Timeline.Damaged; n > 0 {
			f.add(false, "nothing, if it lost power; otherwise check the disk of state_dir", "%s found %s of its stored timeline cut or damaged.", v.Node, plural.Count(n, "line"))
		}
		if s.StateError != "" {
			f.add(false, "see to the disk and to state_dir, then restart this balancer", "%s forgets manual settings, keys and its timeline when it ends: %s.", v.Node, s.StateError)
		}
	}
}

// clocks looks for balancers whose clocks differ. A balancer with a wrong clock may reject good certificates.
func (f *finder) clocks() {
	for _, v := range f.c.Nodes {
		if off := v.ClockOffset; v.Fresh() && off.Abs() > maxOffset {
			f.add(false, "synchronise both with the same servers (chrony, systemd-timesyncd)", "The clock of %s is %v %s that of %s: certificates may look expired, or not valid yet.",
				v.Node, off.Abs().Round(time.Second), map[bool]string{true: "ahead of", false: "behind"}[off > 0], f.c.Node)
		}
	}
}

// ordered checks a certificate that a balancer orders itself. It is renewed in time unless the orders fail. good says
// that the present certificate is still valid.
func (f *finder) ordered(c status.Certificate, good bool, now time.Time) {
	switch o := c.Ordered; {
	case o.Failures > 0:
		again := "soon"
		if wait := o.Next.Sub(now).Round(time.Minute); wait > 0 {
			again = "in " + strings.TrimSuffix(wait.String(), "0s")
		}
		f.add(!good, "look whether the name leads to the VIP, and the authority reaches it; it is tried again "+again, "There is no new certificate for %s: %s.", names(c.Names), strings.TrimSuffix(o.Error, "."))
	case !good:
		f.add(false, "wait: this takes a few seconds", "The certificate for %s is being ordered.", names(c.Names))
	}
}

// pools looks for backends that are down.
func (f *finder) pools(outside map[string][]status.Outside) {
	type pool struct {
		up, drained int
		down        []string
		refused     bool     // there were requests, but no backend for them
		moreUp      bool     // a report had no room for its backends
		reasons     []string // why backends are down, without repetitions
	}
	var order []string
	pools := map[string]*pool{}
	seen := map[[2]string]string{} // the worst state that any balancer reports: clients of a balancer that cannot reach a backend notice it
	var ids [][2]string
	for _, v := range f.c.Nodes {
		if !v.Fresh() {
			continue
		}
		for _, p := range v.Status.Pools {
			if pools[p.Name] == nil {
				pools[p.Name] = &pool{}
				order = append(order, p.Name)
			}
			pools[p.Name].refused = pools[p.Name].refused || p.NoBackend > 0
			pools[p.Name].moreUp = pools[p.Name].moreUp || p.MoreUp > 0
			for _, b := range p.Backends {
				if b.State == "down" && b.CheckedAt.IsZero() {
					continue // not checked yet
				}
				if pool := pools[p.Name]; b.State == "down" && !slices.Contains(pool.reasons, b.Reason) {
					pool.reasons = append(pool.reasons, b.Reason)
				}
				key := [2]string{p.Name, strings.TrimPrefix(b.ID, "static ")}
				if was, known := seen[key]; !known {
					ids = append(ids, key)
					seen[key] = b.State
				} else if was != "down" {
					seen[key] = b.State
				}
			}
		}
	}
	for _, key := range ids {
		p := pools[key[0]]
		switch seen[key] {
		case "up":
			p.up++
		case "down":
			p.down = append(p.down, key[1])
		default:
			p.drained++
		}
	}
	slices.SortStableFunc(order, func(a, b string) int { return cmp.Compare(min(1, pools[a].up), min(1, pools[b].up)) }) // pools without any backend up come first
	reported := 0
	for _, name := range order {
		p := pools[name]
		all := p.up + p.drained + len(p.down)
		if p.up > 0 && len(p.down) == 0 || reported == maxPools || all == 0 && (f.justStarted() || p.moreUp || len(outside[name]) > 0) {
			continue
		}
		reported++
		if len(p.down) == 0 {
			t := Trouble{Bad: p.refused, Pool: name, What: fmt.Sprintf("Pool %s has no backends: requests for it fail.", name), Do: "start 'tandem agent --pool " + name + "' beside an app, or list its address in [pool." + name + "]"}
			if all > 0 {
				t.What, t.Do = fmt.Sprintf("All backends of pool %s are drained: requests for it fail.", name), "tandem backends "+name
			}
			f.all = append(f.all, t)
			continue
		}
		t := Trouble{Bad: true, Pool: name, Do: "tandem why " + p.down[0]}
		switch {
		case p.up > 0:
			t.What = fmt.Sprintf("%d of %d backends of pool %s are down: %s.", len(p.down), all, name, names(p.down))
			if len(p.down) == 1 {
				t.What = fmt.Sprintf("1 of %d backends of pool %s is down: %s.", all, name, p.down[0])
			}
		default:
			t.What = fmt.Sprintf("No backend of pool %s is up (%s): its requests fail.", name, names(p.down))
		}
		if len(p.reasons) == 1 && p.reasons[0] != "" {
			t.What += " The checks say: " + strings.TrimSuffix(p.reasons[0], ".") + "."
		}
		f.all = append(f.all, t)
	}
}

// justStarted reports whether a balancer has just started, and may not know all apps yet.
func (f *finder) justStarted() bool {
	return slices.ContainsFunc(f.c.Nodes, func(v status.NodeView) bool {
		if !v.Fresh() {
			return false
		}
		age := v.Status.At.Sub(v.Status.Since)
		return age >= 0 && age < status.StaleAfter // a negative age means that the clock was set back
	})
}

// outside returns, by pool, the apps that are in no pool although their agent is there.
func (f *finder) outside() map[string][]status.Outside {
	v, _ := f.c.Find(f.c.Node)
	if v.Status == nil {
		return nil
	}
	there := map[string]bool{}
	for _, m := range v.Status.Members {
		there[m.Name] = m.State == "alive" || m.State == "suspect"
	}
	by := map[string][]status.Outside{}
	for _, o := range v.Status.Outside {
		if (there[o.Member] || o.Member == "" && !f.justStarted()) && o.Why != status.AnnouncedNow {
			by[o.Pool] = append(by[o.Pool], o)
		}
	}
	return by
}

// apps reports apps that are in no pool. Apps with the same reason share a sentence.
func (f *finder) apps(by map[string][]status.Outside) {
	for _, pool := range slices.Sorted(maps.Keys(by)) {
		apps, reasons := map[string][]string{}, []string{}
		for _, o := range by[pool] {
			if apps[o.Why] == nil {
				reasons = append(reasons, o.Why)
			}
			apps[o.Why] = append(apps[o.Why], o.App)
		}
		for _, why := range reasons[:min(len(reasons), maxNames)] {
			f.all = append(f.all, Trouble{Bad: true, Pool: pool, Do: "tandem why " + apps[why][0], What: strings.TrimSpace(fmt.Sprintf("%s of pool %s %s no requests. %s", names(apps[why]), pool, map[bool]string{true: "gets", false: "get"}[len(apps[why]) == 1], why))})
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
		if g := v.Status.Groups[0]; g.Degraded != "" && g.State != "active" {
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
		f.add(true, "put the same balancer.key on all balancers (sha256sum compares them), and restart those that got another one",
			"%s have different balancer keys, and ignore each other.", names(apart))
	}
	if len(deaf) > 0 {
		f.add(false, "open UDP and TCP of advert_port (7947) between the balancers", "The adverts of the active balancer do not reach %s: a takeover is slower, and a handover may lose connections.", names(deaf))
	}
}

// wrongGossipKeys reports hosts without the right gossip key. Their agents log this, but few people read those logs.
func (f *finder) wrongGossipKeys() {
	var hosts []string
	for _, v := range f.c.Nodes {
		if !v.Fresh() {
			continue
		}
		for _, a := range v.Status.Gossip.Strangers {
			if !slices.Contains(hosts, a.String()) {
				hosts = append(hosts, a.String())
			}
		}
	}
	if len(hosts) > 0 {
		f.add(false, "give it the balancers' gossip.key (gossip_key_file), or stop its agent", "%s cannot join: it uses another gossip key, or none.", names(hosts))
	}
}

// names joins the first names, and says how many more there are.
func names(all []string) string {
	if more := len(all) - maxNames; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(all[:maxNames], ", "), more)
	}
	if n := len(all); n > 1 {
		return strings.Join(all[:n-1], ", ") + " and " + all[n-1]
	}
	return strings.Join(all, "")
}

func join(vips []netip.Addr) string {
	words := make([]string, len(vips))
	for i, a := range vips {
		words[i] = a.String()
	}
	return strings.Join(words, ", ")
}
