package control

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/membership"
)

const staticPrefix = status.StaticPrefix

// refusal is an app that may not serve the pool it asks for.
type refusal struct {
	App, Pool, Reason string
	Kind              refusalKind
}

func (r refusal) sentence() string { return "The pool does not take it: " + r.Reason + "." }

type refusalKind uint8

const (
	notAdmitted    refusalKind = iota // by a rule or a limit of the pool
	foreignAddress                    // its agent may not speak for that address
	unknownPool
	noRouter   // the labels of its container lead no request to it
	unresolved // its host name has no usable address
	looping    // its address leads back to its pool
)

// maxBackends limits the apps of members in all pools together, well above the usual number. The oldest ones are kept,
// so a flood of new members displaces none.
const maxBackends = 16384

// failedGrace is how long an app may still serve after gossip has reported its agent as dead; see [dropFailed].
const failedGrace = time.Minute

// refuteTime is how long a living agent may need to refute a report of its death. Its host may have paused, and gossip
// gives up sooner than health checks do. A balancer that was cut off spreads such reports, too.
const refuteTime = 10 * time.Second

// candidate is an app that may belong in a pool, with its place in the lists.
type candidate struct {
	pool    int
	backend ipc.Backend
	since   time.Time // when its member joined or failed
	failed  bool

	unattended bool // see membership.Meta
}

// poolLists computes every pool's whole list. The order is stable: static backends as in the configuration, then
// members by name. up says whether a proxy sees the backend with that ID up.
func poolLists(static []settings.Members, kept staticLists, members []membership.Member, up func(id string) bool, now time.Time) (*ipc.Pools, []refusal) {
	out := &ipc.Pools{Pools: slices.Grow([]ipc.PoolBackends(nil), len(static))}
	for i := range static {
		out.Pools = append(out.Pools, ipc.PoolBackends{Name: static[i].Name, Backends: kept.of(static[i].Backends)})
	}
	all, refused := candidates(static, members)
	all = dropFailed(all, static, up, now)
	if len(all) > maxBackends {
		byAge := slices.SortedStableFunc(slices.Values(all), func(a, b candidate) int { return a.since.Compare(b.since) })
		last := byAge[maxBackends].since
		all = slices.DeleteFunc(all, func(c candidate) bool {
			if c.since.Before(last) {
				return false
			}
			refused = append(refused, refusal{c.backend.ID, static[c.pool].Name, fmt.Sprintf("%d apps are in the pools, and no more fit", maxBackends), notAdmitted})
			return true
		})
	}
	for _, c := range all {
		out.Pools[c.pool].Backends = append(out.Pools[c.pool].Backends, c.backend)
	}
	return out, refused
}

// askedPools returns the index of each pool that an app asks for, or -1 if there is no such pool.
func askedPools(static []settings.Members, members []membership.Member) map[string]int {
	index := make(map[string]int)
	for _, m := range members {
		for _, app := range m.Meta.Apps {
			index[app.Pool] = -1
		}
	}
	for i := range static {
		if _, asked := index[static[i].Name]; asked {
			index[static[i].Name] = i
		}
	}
	return index
}

// candidates returns the apps of all members that are alive or have failed, and the apps that no pool accepts.
func candidates(static []settings.Members, members []membership.Member) (all []candidate, refused []refusal) {
	index := askedPools(static, members)
	for _, m := range members { // sorted by name
		failed := m.State == membership.StateFailed
		if m.Meta.Role != membership.RoleAgent || !m.State.Present() && !failed {
			continue
		}
		first := len(all)
		for nth, app := range m.Meta.Apps {
			i, id := index[app.Pool], m.AppID(nth)
			failing := "" // such an app stays in a pool that may panic, as one that is down
			if app.Failing.IsValid() && i >= 0 && static[i].Panics {
				app.Addr = app.Failing
				failing = "its agent reports that " + cmp.Or(app.Reason, "it is not well")
			}
			if !app.Addr.IsValid() {
				continue
			}
			var reason string
			var kind refusalKind
			if i < 0 {
				reason, kind = noPool(app.Pool, static), unknownPool
			} else {
				reason, kind = refusalReason(static[i], m, app.Addr.Addr())
			}
			if slices.ContainsFunc(all[first:], func(c candidate) bool { return c.pool == i && c.backend.ID == id }) {
				reason, kind = "it announces the same port for this pool twice", notAdmitted
			}
			switch {
			case reason == "":
				backup := len(static[i].BackupTags) > 0 && missingTag(m, static[i].BackupTags) == ""
				b := ipc.Backend{ID: id, Addr: app.Addr, Weight: weightIn(&static[i], app), Drain: app.Drain, Backup: backup}
				b.Failing = failing
				b.Unreachable = failing != ""                              // for a proxy that does not know Failing
				b.Unattended = m.Meta.Unattended && !static[i].CloseOnDown // there a drain would move the writes to another server
				all = append(all, candidate{i, b, m.Since, failed, m.Meta.Unattended})
			case !failed:
				refused = append(refused, refusal{id, app.Pool, reason, kind})
			}
		}
	}
	return all, refused
}

// weightIn returns the weight of an app in its pool. A weight other than the default counts as stated.
func weightIn(pool *settings.Members, app membership.App) int {
	if app.WeightStated || app.Weight != membership.DefaultWeight {
		return app.Weight
	}
	return cmp.Or(pool.DefaultWeight, app.Weight)
}

// noPool says why there is no pool with that name. It lists the existing ones, since a name may be mistyped.
func noPool(name string, static []settings.Members) string {
	if strings.HasSuffix(name, settings.LabelSuffix) {
		return "Traefik's labels give it no route; a frontend needs label_hosts, or the container the label tandem.pool"
	}
	var names []string
	for _, s := range static[:min(len(static), 5)] {
		if !strings.HasPrefix(s.Name, "@") {
			names = append(names, s.Name)
		}
	}
	return "no such pool is configured; there are: " + cmp.Or(strings.Join(names, ", "), "none")
}

// dropFailed drops the apps of failed members, even if the proxy sees them up. So a death takes effect before a health
// check notices it. But if more than half of a pool would go at once, gossip itself is probably broken, by a firewall
// or a dishonest member. Then only the health checks count for [failedGrace], as they do for unattended apps.
//
// Where dropping an app would move sticky clients or end sessions, the health checks alone count for [refuteTime]. Where
// it would reset forwarded connections, the app drains for that time.
//
// In a pool with close_on_down, only this balancer may have lost the app. So it then stays as unreachable: for
// failedGrace, and then for as long as another balancer sees it up.
func dropFailed(all []candidate, pools []settings.Members, up func(id string) bool, now time.Time) []candidate {
	recent := func(c candidate) bool { return now.Sub(c.since) <= failedGrace }
	failed, present := map[int]int{}, map[int]int{} // by pool
	for _, c := range all {
		if !c.failed {
			present[c.pool]++
		} else if recent(c) && up(c.backend.ID) {
			failed[c.pool]++
		}
	}
	kept := all[:0]
	for _, c := range all {
		pool := &pools[c.pool]
		mayRefute := c.failed && now.Sub(c.since) <= refuteTime && up(c.backend.ID)
		switch {
		case !c.failed, recent(c) && up(c.backend.ID) && (c.unattended || failed[c.pool] > present[c.pool]):
		case mayRefute && pool.Affinity:
			c.backend.AwaitsAgent = true
		case pool.CloseOnDown && (recent(c) || up(c.backend.ID)):
			c.backend.Unreachable = true
		case mayRefute && pool.Forwarded:
			c.backend.AwaitsAgent = true
			c.backend.Drain = true
		default:
			continue
		}
		kept = append(kept, c)
	}
	return kept
}

// drainUnattended returns the lists with the unattended apps draining in each pool that another backend serves. Such
// apps can all stop at once without notice, and a request has too few retries to get past them. It does not change lists.
func drainUnattended(lists *ipc.Pools, up func(id string) bool) *ipc.Pools {
	unattended := func(b ipc.Backend) bool { return b.Unattended }
	serves := func(b ipc.Backend) bool { return !b.Unattended && !b.Drain && !b.Backup && !b.StickyOnly && up(b.ID) }
	affected := func(p ipc.PoolBackends) bool {
		return slices.ContainsFunc(p.Backends, unattended) && slices.ContainsFunc(p.Backends, serves)
	}
	if !slices.ContainsFunc(lists.Pools, affected) {
		return lists
	}
	out := &ipc.Pools{Reload: lists.Reload}
	for _, pool := range lists.Pools {
		if affected(pool) {
			pool.Backends = slices.Clone(pool.Backends)
			for i, b := range pool.Backends {
				pool.Backends[i].Drain = b.Drain || b.Unattended
			}
		}
		out.Pools = append(out.Pools, pool)
	}
	return out
}

// inherit adds the backends that the proxy got from an earlier control process and reports as up, if gossip has not
// mentioned them yet. A new control process knows no members at first, and that must not take an app out of service.
// Pools that are no longer configured get none.
func inherit(lists *ipc.Pools, reported []status.Pool, members []membership.Member) {
	known := make(map[string]bool, len(members))
	for _, m := range members {
		known[m.Name] = true
	}
	apps := map[string][]*status.Backend{} // by pool
	for i := range reported {
		for j := range reported[i].Backends {
			if b := &reported[i].Backends[j]; b.State == status.BackendUp && !strings.HasPrefix(b.ID, staticPrefix) {
				apps[reported[i].Name] = append(apps[reported[i].Name], b)
			}
		}
	}
	for i := range lists.Pools {
		pool := &lists.Pools[i]
		addApps(known, pool.Backends) // do not add them again for another proxy
		for _, b := range apps[pool.Name] {
			if !known[b.ID] && !known[membership.AppMember(b.ID)] {
				pool.Backends = append(pool.Backends, ipc.Backend{ID: b.ID, Addr: b.Addr, Socket: b.Socket, Weight: b.Weight, Backup: b.Backup}) // the pool's maxconn applies
			}
		}
	}
}

// addApps adds the IDs of the backends that are not static to a set.
func addApps(set map[string]bool, backends []ipc.Backend) {
	for i := range backends {
		if id := backends[i].ID; !strings.HasPrefix(id, staticPrefix) {
			set[id] = true
		}
	}
}

func backendsByPool(pools []status.Pool) map[string][]status.Backend {
	m := make(map[string][]status.Backend, len(pools))
	for i := range pools {
		m[pools[i].Name] = pools[i].Backends
	}
	return m
}

// refusalReason says why the agent m may not announce an app at addr for a pool; "" if it may. An agent that announces another
// address than its own could direct the pool's traffic, and its health checks, to any host.
func refusalReason(pool settings.Members, m membership.Member, addr netip.Addr) (string, refusalKind) {
	switch {
	case len(pool.Allow) > 0 && !within(pool.Allow, addr):
		return "its address is in none of the networks that the pool allows", notAdmitted
	case addr != m.Addr && !within(pool.SpeakFor, addr):
		return "it announces an address that is not its own and in none of the pool's speak_for networks", foreignAddress
	}
	if tag := missingTag(m, pool.AllowTags); tag != "" {
		return "it does not have the tag " + tag, notAdmitted
	}
	return "", notAdmitted
}

// missingTag returns the first tag that m does not have; "" if it has all.
func missingTag(m membership.Member, tags [][2]string) string {
	for _, tag := range tags {
		if value, ok := m.Meta.Tags[tag[0]]; !ok || value != tag[1] {
			return tag[0] + "=" + tag[1]
		}
	}
	return ""
}

func within(networks []netip.Prefix, addr netip.Addr) bool {
	return slices.ContainsFunc(networks, func(p netip.Prefix) bool { return p.Contains(addr) })
}

// maxBalancers limits the other balancers that are reported to the keeper. It sends adverts to no more.
const maxBalancers = 64

// balancers returns the addresses for adverts to the other balancers, sorted by name. If there are too many, it returns
// those that joined first.
func balancers(members []membership.Member) []ipc.Balancer {
	all := slices.DeleteFunc(slices.Clone(members), func(m membership.Member) bool {
		return m.Meta.Role != membership.RoleBalancer || !m.State.Present() || m.Self || !m.Meta.AdvertAddr.IsValid()
	})
	slices.SortStableFunc(all, func(a, b membership.Member) int { return a.Since.Compare(b.Since) })
	all = all[:min(len(all), maxBalancers)]
	slices.SortFunc(all, func(a, b membership.Member) int { return strings.Compare(a.Name, b.Name) })
	var out []ipc.Balancer
	for _, m := range all {
		out = append(out, ipc.Balancer{Node: m.Name, Addr: m.Meta.AdvertAddr})
	}
	return out
}

// maxOutside limits the reported apps that are in no pool.
const maxOutside = 64

// outside returns the apps that are in no pool, with the reason: their member is gone, their agent does not announce
// them, or the pool refuses them. Since only the first are reported, those that are refused come first, and those that are
// gone last.
func outside(members []membership.Member, refused []refusal, lists *ipc.Pools) []status.Outside {
	var rejected, waiting, gone []status.Outside
	reasons := make(map[appKey]refusal, len(refused))
	for _, r := range slices.Backward(refused) {
		reasons[appKey{r.Pool, r.App}] = r
	}
	in := make(map[string]bool)
	for _, l := range lists.Pools {
		addApps(in, l.Backends)
	}
	for _, r := range refused { // of any origin, and also in the pools of labels
		if r.Kind == looping {
			rejected, in[r.App] = append(rejected, loopOutside(r)), true
			delete(reasons, appKey{r.Pool, r.App})
		}
	}
	for _, m := range members {
		if m.Meta.Role != membership.RoleAgent {
			continue
		}
		for nth, app := range m.Meta.Apps {
			one := status.Outside{Member: m.Name, App: m.AppID(nth), Pool: app.Pool, Addr: app.Addr}
			reason, isRefused := reasons[appKey{one.Pool, one.App}]
			switch {
			case isRefused:
				one.Refused, one.Why = true, reason.sentence()
			case in[one.App]:
				continue
			case m.Meta.Unattended:
				one.Why = "The agent that announced its container was stopped."
			case m.State == membership.StateFailed:
				one.Why = fmt.Sprintf("Its agent %s vanished without leaving.", m.Name)
			case !m.State.Present():
				one.Why = fmt.Sprintf("Its agent %s is gone: gossip says %s.", m.Name, m.State)
				one.Left = true
			case !app.Addr.IsValid() && app.Reason != "":
				one.Why = "Its agent does not announce it, since " + app.Reason + "."
				one.Down = !app.Drain
			case !app.Addr.IsValid():
				one.Why = "Its agent does not announce it: the app does not run there, or its check fails."
				one.Down = !app.Drain
			default:
				one.Why = status.AnnouncedNow
			}
			switch {
			case isRefused:
				rejected = append(rejected, one)
			case m.State.Present():
				waiting = append(waiting, one)
			default:
				gone = append(gone, one)
			}
		}
	}
	for _, r := range refused { // apps that were announced by host name belong to no member above
		if r.Kind == unresolved {
			waiting = append(waiting, status.Outside{App: r.App, Pool: r.Pool, Why: "It has no address: " + r.Reason + "."})
		}
	}
	return slices.Concat(rejected, waiting, gone)
}

// expectedBackends returns how many backends each pool expects, if it says so.
func expectedBackends(configured []settings.Members) map[string]int {
	expected := map[string]int{}
	for i := range configured {
		if n := configured[i].Expected; n > 0 {
			expected[configured[i].Name] = n
		}
	}
	return expected
}

// addExpected adds to each pool how many backends it expects, and how many it needs at least.
func addExpected(s *status.Status, configured []settings.Members) {
	expected := expectedBackends(configured)
	minimum := make(map[string]int, len(configured))
	for i := range configured {
		minimum[configured[i].Name] = configured[i].MinBackends
	}
	for i := range s.Pools {
		p := &s.Pools[i]
		p.Expected, p.Minimum = expected[p.Name], minimum[p.Name]
	}
}

// addIdleReasons adds the reason to each backend that gets no new requests.
func addIdleReasons(s *status.Status) {
	called := status.NamesIn(s.Pools...)
	for i := range s.Pools {
		for j := range s.Pools[i].Backends {
			b := &s.Pools[i].Backends[j]
			switch present := s.Pools[i].Present; {
			case s.Pools[i].Panic && usedInPanic(b):
				b.Why = ""
			case idleReason(*b) != "" || b.ID == present:
				b.Why = idleReason(*b)
			case present != "":
				b.Why = "Its pool uses one server at a time, and the present one is " + called.Of(s.Pools[i].Name, present) + "."
			case !b.Backup || s.Pools[i].OnBackup:
				b.Why = ""
			default:
				b.Why = "It is a backup: it gets requests only while no other backend of its pool is up."
			}
		}
	}
}

// usedInPanic reports whether a backend that is down gets requests while its pool is below its panic_threshold.
func usedInPanic(b *status.Backend) bool {
	drained := b.Override != nil && b.Override.State != ""
	failsChecks := b.State == status.BackendDown && !b.CheckedAt.IsZero()
	return failsChecks && !drained && !b.HasZeroWeight() && !b.Backup && !b.Avoided
}

// idleReason returns why a backend gets no new requests; "" if it may get some.
func idleReason(b status.Backend) string {
	by := ""
	if h := b.Override; h != nil && h.State != "" {
		by = fmt.Sprintf("by %s on %s at %s", cmp.Or(h.Who, "somebody"), h.Node, h.At.Format("2006-01-02 15:04:05 MST"))
	}
	switch {
	case b.State == status.BackendMaint:
		return "It was put into maintenance by hand, " + by + "."
	case b.State == status.BackendDrain && by != "" && b.Override.State == api.StickyDrain:
		return "It was drained by hand, " + by + ", but clients with its sticky cookie stay."
	case b.State == status.BackendDrain && by != "":
		return "It was drained by hand, " + by + "."
	case b.State == status.BackendDrain && b.Orphan != nil:
		return b.Orphan.Explain()
	case b.State == status.BackendDrain:
		return "Its agent drains it, as it does before it stops the app or ends itself."
	case b.State == status.BackendUp && b.HasZeroWeight():
		return "Its weight is 0, so it gets only requests whose sticky cookie names it."
	case b.Avoided && b.Reason != "":
		return "Its last check has failed (" + b.Reason + "), so other backends get the new requests that do not stick to it."
	case b.Avoided:
		return "It is late to answer, so other backends get the new requests that do not stick to it."
	case b.State != status.BackendDown:
		return ""
	case b.CheckedAt.IsZero():
		return "It has not been checked yet."
	}
	why := "Its check fails: " + strings.TrimSuffix(cmp.Or(b.Reason, "no reason is known"), ".") + "."
	if b.Orphan != nil && b.Orphan.Until.IsZero() {
		why = b.Orphan.Explain()
	}
	if b.Spared {
		why += " It keeps its connections, since another balancer sees it up."
	}
	return why
}

// Limits for log messages about apps that no pool accepts. Otherwise any member that can announce apps could fill the
// log.
const (
	maxRefusalLogs   = 50
	refusalLogWindow = time.Minute
)

// refusalLog remembers which apps were refused at the last look, so that each is logged once.
type refusalLog struct {
	known      map[refusal]bool
	window     time.Time // when the present minute began
	logged     int       // messages logged in this minute
	suppressed int       // messages left out in this minute
	leftOut    int       // messages left out in an earlier minute, as set by news
}

// toLog returns the refusals to log now. It sets leftOut to the number that was not logged in an earlier minute, if
// that must be logged now.
func (c *refusalLog) toLog(refused []refusal, now time.Time) []refusal {
	c.leftOut = 0
	if now.Sub(c.window) >= refusalLogWindow {
		c.window, c.leftOut, c.logged, c.suppressed = now, c.suppressed, 0, 0
	}
	var out []refusal
	next := make(map[refusal]bool, len(refused))
	for _, r := range refused {
		next[r] = true
		switch {
		case c.known[r]:
		case c.logged < maxRefusalLogs:
			c.logged++
			out = append(out, r)
		default:
			c.suppressed++
		}
	}
	c.known = next
	return out
}

// Limits for how often the lists are computed. The cost grows with the number of members, and in a burst of joins each
// one is an event.
const (
	pauseFactor = 10                     // the pause after a computation is this many times as long as the computation
	maxPause    = 100 * time.Millisecond // but no longer than this
)

// throttle says when to compute the lists again. After a quiet time that is at once, so that a single new app is served at
// once. In a burst of events the work takes a tenth of the time at most. The zero pace is due. One goroutine owns it.
type throttle struct {
	fresh bool // there was no event since the last look
	until time.Time
	timer <-chan time.Time
}

// due reports whether to look now.
func (p *throttle) due(now time.Time) bool {
	p.fresh = false
	return !now.Before(p.until)
}

// done records the times of a look that has just ended.
func (p *throttle) done(began, ended time.Time) {
	p.fresh = true
	p.until = ended.Add(min(pauseFactor*ended.Sub(began), maxPause))
	p.timer = nil
}

// expired returns a channel that ends the pause if there was an event in it, otherwise nil.
func (p *throttle) expired() <-chan time.Time {
	if !p.fresh && p.timer == nil {
		p.timer = time.After(time.Until(p.until))
	}
	return p.timer
}
