package control

import (
	"cmp"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/internal/api"
	"github.com/tandem-lb/tandem/internal/ipc"
	"github.com/tandem-lb/tandem/internal/status"
	"github.com/tandem-lb/tandem/internal/timeline"
	"github.com/tandem-lb/tandem/membership"
)

// picture has the latest report of each process.
type picture struct {
	began    time.Time // no process can have reported before
	keeper   *ipc.KeeperState
	keeperAt time.Time
	proxy    *ipc.ProxyState
	proxyAt  time.Time
	live     lives // of the proxy
	members  []membership.Member
}

// status returns the API's Status at now.
func (p picture) status(start *ipc.ControlStart, now time.Time) status.Status {
	s := status.Status{Node: start.Node, Version: start.Version, At: now, Encrypted: len(start.GossipKeys) > 0}
	s.Config = status.Config{Hash: start.ConfigHash, Others: otherConfigs(start.ConfigHash, p.members)}
	s.Certificates = start.Certificates
	for _, m := range p.members {
		s.Members = append(s.Members, member(m))
	}
	s.KeeperAge, s.ProxyAge = now.Sub(p.began), now.Sub(p.began)
	if p.keeper != nil {
		s.KeeperAge = now.Sub(p.keeperAt)
		addKeeper(&s, p.keeper)
		s.Certificates = slices.Concat(s.Certificates, p.keeper.Certificates)
	}
	switch {
	case p.needsNoProxy():
		s.ProxyAge = 0
	case p.proxy != nil:
		s.ProxyAge = now.Sub(p.proxyAt)
		addProxy(&s, p.proxy, p.live)
	}
	if s.ProxyAge > status.StaleAfter {
		for i := range s.Processes {
			if one := &s.Processes[i]; one.Name == "proxy" && (one.Doing == "" || one.Doing == "serving") {
				one.Ready = false // it may serve, but nothing proves that, and it may not know new apps
			}
		}
	}
	return s
}

// needsNoProxy says that the keeper runs no proxy, or only one that ends, since the VIPs are only for other services on
// this host.
func (p picture) needsNoProxy() bool {
	return p.keeper != nil && len(p.keeper.Processes) > 0 &&
		!slices.ContainsFunc(p.keeper.Processes, func(one status.Process) bool { return one.Name == "proxy" && one.Doing != "draining" })
}

// otherConfigs returns the balancers that report another configuration.
func otherConfigs(hash string, members []membership.Member) (names []string) {
	for _, m := range members {
		if m.Meta.Role == membership.RoleBalancer && m.State.Present() && !m.Self && m.Meta.Config != "" && m.Meta.Config != hash {
			names = append(names, m.Name)
		}
	}
	return names
}

func addKeeper(s *status.Status, k *ipc.KeeperState) {
	s.Since, s.Authenticated, s.AdvertInterval = k.Since, k.Secured, k.Interval
	s.Adverts, s.Sessions, s.Channels, s.Maint = k.Adverts, k.Sessions, k.Channels, k.Maint
	s.ShortOfCPU, s.StateError = k.ShortOfCPU, k.StateError
	s.Groups, s.Processes, s.Tracks = slices.Clone(k.Groups), slices.Clone(k.Processes), k.Tracks
	s.Neighbours = k.Neighbours
	for i := range s.Groups {
		if s.Groups[i].Peers == nil {
			s.Groups[i].Peers = []status.Peer{}
		}
	}
}

func addProxy(s *status.Status, p *ipc.ProxyState, live lives) {
	s.LatencyBounds = p.LatencyBounds
	s.AccessLog = status.AccessLog{Lines: p.LogLines, Lost: p.LogLost}
	s.Tracing = status.Tracing{Sent: p.Spans, Lost: p.SpansLost}
	s.Frontends, s.Pools = slices.Clone(p.Frontends), slices.Clone(p.Pools)
	for i := range s.Frontends {
		s.Frontends[i].Live = live[liveKey{frontend: s.Frontends[i].Name}]
	}
	for i := range s.Pools {
		pool := &s.Pools[i]
		pool.Live, pool.Backends = live[liveKey{pool: pool.Name}], append([]status.Backend{}, pool.Backends...)
		for j := range pool.Backends {
			pool.Backends[j].Live = live[liveKey{pool.Name, pool.Backends[j].ID, ""}]
		}
	}
}

// addHands adds the manual settings of backends. It also adds backends that no proxy knows because they are in
// maintenance.
func addHands(s *status.Status, hs hands, known *ipc.Pools) {
	if known == nil {
		return
	}
	for i := range s.Pools {
		pool := &s.Pools[i]
		for _, l := range known.Pools {
			if l.Name != pool.Name {
				continue
			}
			index := make(map[string]int, len(pool.Backends))
			for at, b := range pool.Backends {
				index[b.ID] = at
			}
			for _, b := range l.Backends {
				at, there := index[b.ID]
				if there {
					pool.Backends[at].Name = b.Name
				}
				h, set := hs[handKey{pool.Name, b.ID}]
				if !set || h.undone() {
					continue
				}
				if !there {
					pool.Backends = append(pool.Backends, status.Backend{ID: b.ID, Name: b.Name, Addr: b.Addr, Socket: b.Socket, Since: h.At, Weight: cmp.Or(h.Weight, b.Weight)})
					at = len(pool.Backends) - 1
				}
				switch h.State {
				case stateMaint:
					pool.Backends[at].State, pool.Backends[at].Reason = stateMaint, ""
				case stateDrain:
					pool.Backends[at].Since = h.At
				}
				pool.Backends[at].ByHand = &status.ByHand{State: h.State, Weight: h.Weight, MaxConn: h.MaxConn, Addr: h.Addr, OwnWeight: b.Weight, Who: h.Who, Node: h.Node, At: h.At}
			}
		}
	}
}

func member(m membership.Member) status.Member {
	out := status.Member{
		Name: m.Name, Role: m.Meta.Role.String(), State: m.State.String(),
		Addr: netip.AddrPortFrom(m.Addr, m.Port), Since: m.Since, Tags: m.Meta.Tags,
	}
	for _, a := range m.Meta.Apps {
		out.Apps = append(out.Apps, status.App(a))
	}
	return out
}

func keyReport(r membership.KeyReport, added string, err error) api.Keys {
	out := api.Keys{Added: added, Holders: []api.KeyHolder{}, Failed: r.Failed}
	if err != nil {
		out.Error = err.Error()
	}
	for _, h := range r.Holders {
		k := api.KeyHolder{Name: h.Name, Addr: h.Addr, Keys: h.Keys, Kept: h.Kept}
		if h.Err != nil {
			k.Error = h.Err.Error()
		}
		out.Holders = append(out.Holders, k)
	}
	return out
}

func relayAnswer(q *ipc.RelayQuery, a membership.RelayAnswer) *ipc.RelayAnswer {
	return &ipc.RelayAnswer{From: a.Via, To: q.To, Datagram: a.Datagram}
}

func clusterConfig(start *ipc.ControlStart) membership.Config {
	return membership.Config{
		Name: start.Node, Bind: netip.AddrPortFrom(start.GossipAddr, start.GossipPort), Advertise: start.Advertise, Near: start.Near,
		Seeds: start.Join, Keys: start.GossipKeys,
		Meta: membership.Meta{Role: membership.RoleBalancer, Version: start.Version},
	}
}

func transition(t *ipc.Transition) status.Entry {
	return status.Entry{
		Time: t.At, Kind: timeline.KindState, Group: t.Group, From: t.From, To: t.To, Reason: t.Reason, Peer: t.Peer, Detail: t.Detail,
		Epoch: t.Epoch, Boot: t.Boot, ID: t.ID, Evidence: &t.Evidence, Phases: t.Phases,
	}
}

func served(m *ipc.Served) status.Entry {
	return status.Entry{Time: m.At, Kind: timeline.KindServed, Group: m.Group, To: "served", Epoch: m.Epoch, Phases: &status.Phases{Serve: m.After}}
}

// entries converts entries of a timeline for the API.
func entries(in []status.Entry) []status.Entry {
	out := append([]status.Entry{}, in...)
	for i := range out {
		out[i].Boot, out[i].ID = 0, 0
		if out[i].Kind == timeline.KindState {
			out[i].Why = timeline.Because(out[i])
		}
	}
	return out
}

func gossip(s membership.Stats) status.Gossip {
	return status.Gossip{Relayed: s.Relayed, Ignored: map[string]uint64{
		"bad_meta": s.BadMeta, "refused_new": s.RefusedNew, "bad_message": s.BadMessages, "dropped_message": s.DroppedMessages, "merged_event": s.MergedEvents,
		"refused_order": s.RefusedOrders, "refused_relay": s.RefusedRelays,
	}}
}

const (
	// liveWindow is the time over which present rates and latencies are measured.
	liveWindow = 5 * time.Second
	// maxReports limits the reports of a proxy that are kept for that. One comes each second, and one more with each
	// change of a backend. With many changes the window is shorter.
	maxReports = 16
)

// liveKey names a frontend, a pool, or a backend of a pool.
type liveKey struct{ pool, backend, frontend string }

type lives map[liveKey]*status.Live

// reports are the reports of one proxy within liveWindow, oldest first.
type reports []timedReport

type timedReport struct {
	at time.Time
	s  *ipc.ProxyState
}

// add stores a new report, and returns the rates since the oldest one.
func (r *reports) add(s *ipc.ProxyState, now time.Time) lives {
	*r = append(*r, timedReport{now, s})
	for len(*r) > 2 && (now.Sub((*r)[1].at) >= liveWindow || len(*r) > maxReports) {
		*r = (*r)[1:]
	}
	first := (*r)[0]
	if took := now.Sub(first.at); took > 0 {
		return between(first.s, s, took)
	}
	return nil
}

// tally has the counters that rates are computed from.
type tally struct {
	requests, errors, in, out uint64
	latency                   status.Histogram
	refused                   uint64
}

// between computes rates from two reports of one proxy. Counters that only the second one has started at 0.
func between(was, is *ipc.ProxyState, took time.Duration) lives {
	before, out := tallies(was), make(lives)
	for key, now := range tallies(is) {
		then := before[key]
		rate := func(was, is uint64) float64 {
			if is < was {
				return 0 // another app with the same name
			}
			return float64(is-was) / took.Seconds()
		}
		l := &status.Live{
			Window: took, Requests: rate(then.requests, now.requests), Errors: rate(then.errors, now.errors),
			Refused: rate(then.refused, now.refused), BytesIn: rate(then.in, now.in), BytesOut: rate(then.out, now.out),
		}
		h := now.latency.Sub(then.latency)
		l.P50, l.P95, l.P99 = h.Quantile(0.50, is.LatencyBounds), h.Quantile(0.95, is.LatencyBounds), h.Quantile(0.99, is.LatencyBounds)
		out[key] = l
	}
	return out
}

func tallies(s *ipc.ProxyState) map[liveKey]tally {
	out := make(map[liveKey]tally)
	for _, f := range s.Frontends {
		out[liveKey{frontend: f.Name}] = tally{f.Requests, f.Status["5xx"] + f.Errors["cut"], f.BytesIn, f.BytesOut, f.Latency, status.Refused(f.Errors)}
	}
	for _, p := range s.Pools {
		sum := tally{requests: p.Requests, errors: p.NoBackend, latency: p.Latency}
		for _, b := range p.Backends {
			one := tally{requests: b.Requests, errors: b.Errors, in: b.BytesIn, out: b.BytesOut, latency: b.Latency}
			sum.errors, sum.in, sum.out = sum.errors+one.errors, sum.in+one.in, sum.out+one.out
			out[liveKey{p.Name, b.ID, ""}] = one
		}
		out[liveKey{pool: p.Name}] = sum
	}
	return out
}

// rebootOf says whether a balancer can be rebooted now. Each VIP group is judged, and the worst answer counts.
func rebootOf(c status.Cluster, v status.NodeView) status.Reboot {
	others := slices.DeleteFunc(slices.Clone(c.Nodes), func(o status.NodeView) bool { return o.Node == v.Node })
	if peer := heardPeer(v); len(others) == 0 && peer != "" {
		return status.Reboot{
			Safe: status.RebootNo, Why: fmt.Sprintf("%s sends adverts, but gossip does not reach it, so it is unknown whether it could take over.", peer),
			First: "open the gossip port (7946, TCP and UDP) between the balancers; 'tandem doctor' shows what is closed",
		}
	}
	var all []status.Reboot
	for _, name := range groupsOf(c) {
		all = append(all, rebootIn(c, name, v, others))
	}
	worst := status.Reboot{Safe: status.RebootNo, Why: "No balancer has reported its VIPs yet.", First: "'tandem status' again in a moment"}
	for i, r := range all {
		if rank := slices.Index(rebootOrder, r.Safe); i == 0 || rank > slices.Index(rebootOrder, worst.Safe) {
			worst = r
		}
	}
	return worst
}

// heardPeer names a balancer whose adverts a node hears; "" if there is none.
func heardPeer(v status.NodeView) string {
	if v.Status == nil {
		return ""
	}
	for _, g := range v.Status.Groups {
		for _, p := range g.Peers {
			if p.HeardAgo+v.Status.KeeperAge <= status.StaleAfter {
				return p.Node
			}
		}
	}
	return ""
}

var rebootOrder = []string{status.RebootYes, status.RebootHandover, status.RebootNo}

// groupsOf returns the names of all VIP groups that any balancer reported.
func groupsOf(c status.Cluster) (names []string) {
	for _, v := range c.Nodes {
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

// rebootIn says whether the balancer can be rebooted as far as one group is concerned.
func rebootIn(c status.Cluster, name string, v status.NodeView, others []status.NodeView) status.Reboot {
	g := v.Group(name)
	var active, spare []status.NodeView
	for _, o := range others {
		switch og := o.Group(name); {
		case og == nil || !o.Heard():
		case c.StateOf(o, *og) == "active":
			active = append(active, o)
		case cannotTake(v, o, og) == "":
			spare = append(spare, o)
		}
	}
	heard, byWord := c.HeardActive(name)
	foreign := foreignOwner(c, name)
	switch {
	case len(active) > 0:
		return rebootBeside(v, g, active[0].Node, spare)
	case foreign != "" && !byWord:
		return status.Reboot{Safe: status.RebootNo, Why: fmt.Sprintf("Another host (%s) has the VIP, and %s may be needed when that one gives it up.", foreign, v.Node), First: "'tandem doctor' helps to find that host"}
	case len(others) == 0:
		return status.Reboot{Safe: status.RebootNo, Why: "There is no other balancer: during the reboot its VIPs do not answer.", First: "start a second balancer"}
	case byWord && heard.Active == v.Node:
		return status.Reboot{Safe: status.RebootNo, Why: fmt.Sprintf("%v; it does not tell %s who could take over.", heard, c.Node), First: "ask on " + v.Node + " itself: tandem status"}
	case byWord:
		return rebootBeside(v, g, heard.Active, spare)
	case g == nil || !v.Heard():
		return status.Reboot{Safe: status.RebootNo, Why: fmt.Sprintf("%s does not answer, and no other balancer is known to be active.", v.Node), First: "ask on " + v.Node + " itself: tandem status"}
	case c.StateOf(v, *g) != "active":
		return status.Reboot{Safe: status.RebootNo, Why: fmt.Sprintf("No balancer is active: %s is %s.", v.Node, g.State), First: "tandem why"}
	case len(spare) == 0:
		var why []string
		for _, o := range others {
			why = append(why, cannotTake(v, o, o.Group(name)))
		}
		return status.Reboot{Safe: status.RebootNo, Why: "It is active, and no other balancer could take over: " + strings.Join(why, "; ") + ".", First: "bring the other balancer back, or see why it cannot: tandem status, tandem why --node " + others[0].Node}
	}
	to := spare[0].Node
	r := status.Reboot{Safe: status.RebootHandover, Why: fmt.Sprintf("It is active, and %s can take over%s.", to, lossOf(*g, to)), First: "tandem handover"}
	if slices.Contains(v.Status.Config.Others, to) && v.Status.Version == spare[0].Status.Version { // another version may read the same file differently
		r.Why = strings.TrimSuffix(r.Why, ".") + ", with another configuration."
		r.First = "put the same file on both, tandem reload on each, then tandem handover"
	}
	return r
}

// foreignOwner returns the MAC of a host that has a group's VIPs but is not a balancer; "" if one of the balancers is
// active, or no balancer knows of such a host.
func foreignOwner(c status.Cluster, name string) (mac string) {
	for _, v := range c.Nodes {
		g := v.Group(name)
		switch {
		case g == nil || !v.Heard():
		case c.StateOf(v, *g) == "active":
			return ""
		default:
			mac = cmp.Or(mac, g.Foreign)
		}
	}
	return mac
}

// rebootBeside judges a node while another one is active.
func rebootBeside(v status.NodeView, g *status.Group, active string, spare []status.NodeView) status.Reboot {
	until := fmt.Sprintf("until it is back no balancer can take over from %s", active)
	if len(spare) > 0 {
		until = spare[0].Node + " can still take over"
	}
	switch {
	case g == nil || !v.Heard():
		return status.Reboot{Safe: status.RebootYes, Why: fmt.Sprintf("It does not answer, and %s is active without it; %s.", active, until)}
	case g.State == "draining":
		return status.Reboot{
			Safe: status.RebootNo, Why: fmt.Sprintf("%s is active, but %d older connections have not ended here yet.", active, g.Left),
			First: "wait until 'tandem status' says backup; a stop in good order waits as well",
		}
	}
	if g.State == "active" {
		return status.Reboot{Safe: status.RebootNo, Why: fmt.Sprintf("It and %s are both active, or %[1]s has just taken over.", active), First: "look again in a moment; if both stay active: tandem why"}
	}
	if s := g.Spread; s != nil && len(s.Carriers) > 0 && s.Carriers[0].Connections > 0 {
		return status.Reboot{
			Safe: status.RebootNo, Why: fmt.Sprintf("%s is active, but it carries %d connections itself.", active, s.Carriers[0].Connections),
			First: "tandem maint on, and wait until it has none; a stop in good order waits as well",
		}
	}
	return status.Reboot{Safe: status.RebootYes, Why: fmt.Sprintf("It is %s, and %s is active; %s.", g.State, active, until)}
}

// cannotTake says why the node o could not take a group over from v; "" if it could.
func cannotTake(v, o status.NodeView, g *status.Group) string {
	switch {
	case g == nil || !o.Heard():
		return o.Node + " does not answer"
	case !o.Status.Maint.IsZero():
		return o.Node + " is in maintenance"
	case g.State != "backup":
		return fmt.Sprintf("%s is %s (%s)", o.Node, g.State, g.Reason)
	case g.Fitness == 0:
		return o.Node + " could not serve: its fitness is 0"
	case v.Status == nil:
		return ""
	}
	for _, p := range v.Status.Pools {
		if upIn(*v.Status, p.Name) > 0 && upIn(*o.Status, p.Name) == 0 {
			return fmt.Sprintf("%s sees no backend of pool %s up", o.Node, p.Name)
		}
	}
	return ""
}

func upIn(s status.Status, pool string) (n int) {
	for _, p := range s.Pools {
		if p.Name == pool {
			n += countUp(p) + p.MoreUp
		}
	}
	return n
}

func countUp(p status.Pool) (n int) {
	for _, b := range p.Backends {
		if b.State == "up" {
			n++
		}
	}
	return n
}

// lossOf says what a handover to a node would cost.
func lossOf(g status.Group, to string) string {
	if g.Lossy != "" {
		return ", but not without breaking connections: " + g.Lossy
	}
	for _, t := range g.SelfTests {
		switch {
		case t.Peer != to:
		case t.Lossless:
			return " without loss"
		default:
			return ", but not without breaking connections: " + t.Why
		}
	}
	return "; whether that loses connections has not been tried yet"
}

// silence logs when processes stop talking to each other, and when they resume.
type silence struct {
	looked time.Time // time of the last look
	proxy  time.Time // when the proxy was last heard, while it is silent; zero: it is not silent
}

// look must be called at least once a second, with the time of the proxy's last report.
func (s *silence) look(log *slog.Logger, now, proxyAt time.Time) {
	stood := now.Sub(s.looked)
	if !s.looked.IsZero() && stood > status.StaleAfter {
		log.Warn("this process stood still, and answered nothing", "for", stood.Round(time.Second))
	}
	s.looked = now
	switch silent := !proxyAt.IsZero() && now.Sub(proxyAt) > status.StaleAfter; {
	case silent && s.proxy.IsZero() && stood <= status.StaleAfter:
		s.proxy = proxyAt
		log.Warn("the proxy reports nothing: its numbers are old, and it may not know new apps", "for", now.Sub(proxyAt).Round(time.Second))
	case !silent && !s.proxy.IsZero():
		log.Info("the proxy reports again", "after", proxyAt.Sub(s.proxy).Round(time.Second))
		s.proxy = time.Time{}
	}
}

// differTime is how long configurations may differ before this is logged. Reloading one balancer after the other takes
// a moment.
const differTime = 30 * time.Second

// difference watches the balancers with another configuration, so that each difference is logged once.
type difference struct {
	others []string
	since  time.Time
	said   bool
}

// look records which balancers differ now. It returns true when a message must be logged: with names, that they differ;
// without any, that they no longer do.
func (d *difference) look(others []string, now time.Time) (say bool) {
	if len(others) == 0 {
		say = d.said
		*d = difference{}
		return say
	}
	if len(d.others) == 0 {
		d.since = now
	}
	if !slices.Equal(d.others, others) {
		d.others, d.said = others, false
	}
	if d.said || now.Sub(d.since) < differTime {
		return false
	}
	d.said = true
	return true
}

// maxDowntimes limits the backends whose outages are kept. Beyond it all are forgotten.
const maxDowntimes = 20_000

// downtime adds up how long each backend was down. Its zero value is ready.
type downtime struct {
	mu sync.Mutex
	of map[[2]string]time.Duration // outages that have ended, by pool and backend
}

// ended records the end of an outage. None is longer than longest, the age of this process, whatever the clock says: on
// a host without a battery for its clock, the first outage begins in 1970.
func (d *downtime) ended(pool, id string, took, longest time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.of == nil || len(d.of) >= maxDowntimes {
		d.of = map[[2]string]time.Duration{}
	}
	d.of[[2]string{pool, id}] += max(0, min(took, longest))
}

// tell writes the sums into s, including outages that still last.
func (d *downtime) tell(s *status.Status, longest time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, p := range s.Pools {
		for i := range p.Backends {
			b := &p.Backends[i]
			b.DownTime = d.of[[2]string{p.Name, b.ID}]
			if b.State == "down" && !b.Since.IsZero() && !b.CheckedAt.IsZero() {
				b.DownTime += max(0, min(s.At.Sub(b.Since), longest))
			}
		}
	}
}
