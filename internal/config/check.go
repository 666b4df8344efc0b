package config

import (
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/sys/iproute"
	"github.com/tandem-lb/tandem/internal/sys/textfile"
	"github.com/tandem-lb/tandem/lbcore/password"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// checker turns the raw values of a balancer's file into checked ones. It has a method for each table.
type checker struct {
	files
	cfg    *Config // the result so far
	listed int     // networks so far in the lists that have files

	networkLists map[string][]netip.Prefix // by file
	uses         map[string]poolUse        // by the pool's name

	sites    []*site // in the order in which they are included
	includes []includeCount
}

// check turns a complete raw configuration into a checked one. The order matters: later checks use c.cfg.
func (c *checker) check(path string, raw *rawConfig) {
	cfg := &Config{Path: path, Nodes: map[string]Node{}, Cluster: c.cluster(&raw.Cluster)}
	c.cfg, c.networkLists = cfg, map[string][]netip.Prefix{}
	cfg.Control, cfg.AccessLog, cfg.Stats, cfg.Log = c.control(&raw.Control), c.access(&raw.Access), c.stats(&raw.Stats), Log{Level: level(raw.Log.Level)}
	cfg.Syslog = c.collectors(raw.Access.Syslog)
	cfg.Proxy = Proxy{
		Loops: raw.Proxy.Loops.V, MaxConn: raw.Proxy.MaxConn.V, TotalConn: raw.Proxy.TotalConn.V, MaxMemory: c.maxMemory(raw.Proxy.MaxMemory),
		OrphanTime: raw.Proxy.OrphanTime.V, Timeout: raw.Proxy.Timeout.V, DrainTime: raw.Proxy.DrainTime.V,
		PauseTime: raw.Proxy.PauseTime.V, DrainTimeSet: raw.Proxy.DrainTime.Set,
	}
	for _, name := range slices.Sorted(maps.Keys(raw.Node)) {
		n := raw.Node[name]
		c.name(text{V: name, Set: true, At: n.Key}, "the node's name")
		cfg.Nodes[name] = c.node(name, n)
	}
	cfg.Pools = slices.Grow(cfg.Pools, len(raw.Pool))
	c.uses = poolUses(raw)
	for _, name := range slices.Sorted(maps.Keys(raw.Pool)) {
		cfg.Pools = append(cfg.Pools, c.pool(name, raw.Pool[name]))
	}
	for _, name := range slices.Sorted(maps.Keys(raw.Track)) {
		cfg.Tracks = append(cfg.Tracks, c.track(name, raw.Track[name]))
	}
	cfg.VIPs, cfg.BGP, cfg.Consul = c.vips(raw.VIP), c.bgp(&raw.BGP, raw.VIP), c.consul(&raw.Consul)
	cfg.Cluster.Voters, cfg.VRRP = c.voters(raw), c.vrrp(raw.VRRP)
	cfg.Frontends = c.frontends(raw.Frontend, c.auths(raw.Auth))
	if cfg.routesTo(settings.StatsPool) || cfg.routesTo(settings.MetricsPool) {
		cfg.Pools = append(cfg.Pools, statsPool())
		for _, secret := range secretsFor("tandem statistics", cfg.Cluster.BalancerKeys) {
			cfg.Stats.Secret = hex.EncodeToString(secret)
			break
		}
	}
	cfg.Hooks, cfg.Templates = c.hooks(raw.Hook), c.templates(raw.Template)
	cfg.CheckCommands = checkCommands(cfg.Pools)
	c.priorities(raw)
	c.trackGroups(raw)
	c.splitGateways(raw)
	c.ports(raw)
	c.coverage(raw)
	c.proxyLoops(raw)
	c.addRelays()
	c.redirects(raw)
	c.bypasses(raw.Frontend, cfg.Frontends)
	for i, f := range raw.Frontend {
		c.orderForRules(f, &cfg.Frontends[i], len(raw.ACME.DNS.V) > 0)
	}
	cfg.Labels = c.labels(raw)
	cfg.ACME = c.acme(raw)
	c.warnWeeklyLimit(raw, &cfg.ACME)
	for i, f := range raw.Frontend {
		c.warnUncertifiedHosts(f, &cfg.Frontends[i])
	}
	cfg.Tracing = c.tracing(&raw.Tracing)
	cfg.Warnings, cfg.expiries, cfg.passedOver = c.warnings, c.expiries, c.passedOver
}

// minMemory is the smallest memory budget of the proxy, in bytes.
const minMemory = 64 << 20

func (r *report) maxMemory(n number) int64 {
	if n.V > 0 && n.V < minMemory {
		r.add(n.At, fmt.Sprintf("the proxy cannot work with %d bytes of memory", n.V), fmt.Sprintf("give at least %d (64 MiB), or leave it out", minMemory))
	}
	return int64(n.V)
}

func (c *checker) node(name string, raw *rawNode) Node {
	n := Node{Name: name, Interface: c.device(raw.Interface), Priority: uint8(raw.Priority.V), Weight: raw.Weight.V}
	if raw.Advertise.Set && !raw.Advertise.Bad {
		n.Advertise, _ = c.unicast(raw.Advertise)
	}
	for _, t := range raw.Priorities.V {
		group, number, _ := strings.Cut(t.V, "=")
		priority, err := strconv.Atoi(number)
		if err != nil || priority < 1 || priority > 254 {
			c.add(t.At, fmt.Sprintf("%q is not a group and its priority", t.V), `write GROUP=N with N from 1 to 254, as in "mail=150"`)
			continue
		}
		if n.Priorities == nil {
			n.Priorities = Priorities{}
		}
		n.Priorities[group] = uint8(priority)
	}
	return n
}

// priorities reports priorities of groups that do not exist.
func (c *checker) priorities(raw *rawConfig) {
	for _, n := range raw.Node {
		for _, t := range n.Priorities.V {
			if group, _, found := strings.Cut(t.V, "="); found {
				c.requireGroup(t.At, group)
			}
		}
	}
}

// level reads the name of a log level, which the schema has checked.
func level(t text) (l slog.Level) {
	if !t.Bad {
		l.UnmarshalText([]byte(t.V))
	}
	return l
}

func (c *checker) cluster(raw *rawCluster) Cluster {
	cl := Cluster{AdvertPort: uint16(raw.AdvertPort.V), AdvertInterval: raw.AdvertInterval.V, Apply: c.apply(raw), NoProbes: !raw.ProbeFrontends.V}
	cl.Join = c.seeds(raw.Join)
	cl.Gossip, _ = c.listen(raw.Gossip)
	cl.GossipKeys = c.keyFile(raw.GossipKeyFile)
	var public []ed25519.PublicKey
	cl.BalancerKeys, public = c.keysAndPublic(raw.BalancerKeyFile)
	if len(public) > 0 {
		c.slip(raw.BalancerKeyFile.At, "this is a gossip key file, which apps have, too: with this key each of them could move the VIP",
			"are the two files mixed up? balancer_key_file names the one that only balancers have")
	}
	if i := sharedKey(cl.BalancerKeys, cl.GossipKeys); i >= 0 {
		c.add(raw.BalancerKeyFile.At, fmt.Sprintf("key %d of the balancers is a gossip key too: every app that holds it could move the VIP", i+1),
			"balancers need a key of their own: tandem keygen balancer.key")
	}
	if cl.Gossip.Port() == cl.AdvertPort && !raw.Gossip.Bad && !raw.AdvertPort.Bad {
		at := raw.Gossip.At
		if raw.AdvertPort.Set {
			at = raw.AdvertPort.At
		}
		c.add(at, fmt.Sprintf("gossip and adverts cannot share port %d", cl.AdvertPort), "change one of gossip and advert_port")
	}
	return cl
}

// statusOff turns the status page off.
const statusOff = "off"

// privateNetworks are the networks that are not routed on the internet: loopback, link-local, and those of RFC 1918 and RFC
// 4193.
var privateNetworks = []netip.Prefix{
	netip.MustParsePrefix("127.0.0.0/8"), netip.MustParsePrefix("::1/128"),
	netip.MustParsePrefix("10.0.0.0/8"), netip.MustParsePrefix("172.16.0.0/12"), netip.MustParsePrefix("192.168.0.0/16"),
	netip.MustParsePrefix("169.254.0.0/16"), netip.MustParsePrefix("fe80::/10"), netip.MustParsePrefix("fc00::/7"),
}

func (c *checker) control(raw *rawControl) Control {
	ctl := Control{Socket: c.socket(raw.Socket), SocketGroup: raw.SocketGroup.V, StateDir: c.directory(raw.StateDir)}
	if raw.Status.V != statusOff {
		ctl.Status, _ = c.listen(raw.Status)
	}
	ctl.StatusAllow = c.networks(raw.StatusAllow)
	switch {
	case !raw.StatusAllow.Set:
		ctl.StatusAllow = privateNetworks
	case len(raw.StatusAllow.V) == 0 && !raw.StatusAllow.Bad:
		c.add(raw.StatusAllow.At, "status_allow is empty, so the status page could not be opened", fmt.Sprintf("write status = %q to have none, or leave status_allow out", statusOff))
	}
	for _, h := range raw.StatusHosts.V {
		if !host().MatchString(h.V) {
			c.add(h.At, fmt.Sprintf("%q is not the name of a host", h.V), `write it as in the browser, without "http://" and a port: "lb.example.com"`)
			continue
		}
		ctl.StatusHosts = append(ctl.StatusHosts, h.V)
	}
	ctl.AdminTokens = c.keyFile(raw.AdminTokenFile)
	if raw.StatusCert.Set && !raw.StatusCert.Bad {
		if cert, ok := c.certificate(raw.StatusCert, StatusCertificate); ok {
			ctl.StatusCert = &cert
		}
	}
	if len(ctl.AdminTokens) > 0 && !raw.StatusCert.Set && ctl.Status.Port() != 0 && !ctl.Status.Addr().IsLoopback() {
		const (
			msg    = "the admin token crosses the network unencrypted: anybody who reads it can control the balancers"
			remedy = `give status_certificate, or serve the page on this host alone: status = "127.0.0.1:1936", and connect through ssh -L`
		)
		if raw.Status.Set {
			c.warn(raw.AdminTokenFile.At, msg, remedy)
		} else {
			c.slip(raw.AdminTokenFile.At, msg, remedy+`; if you trust the network, write status = ":1936"`)
		}
	}
	return ctl
}

const maxGroup = 16 // addresses of one group

func (c *checker) vips(raws []*rawVIP) []VIP {
	var vips []VIP
	addresses, groups, sizes := map[netip.Addr]position{}, map[string]*rawVIP{}, map[string]int{}
	routes, macs := map[iproute.Route]position{}, map[string][]*rawVIP{}
	for _, raw := range raws {
		v := VIP{
			Interface: c.device(raw.Interface), Group: raw.Group.V, Preempt: raw.Preempt.V, Spread: raw.Spread.V,
			Hook: c.hook(raw), HookTimeout: raw.HookTimeout.V, Routes: c.routes(raw.Routes, routes),
			MAC: c.virtualMAC(raw, macs),
		}
		if raw.Address.Set && !raw.Address.Bad {
			if a, ok := c.unicast(raw.Address); ok {
				v.Address = a
				reportDuplicate(&c.report, addresses, a, raw.Address.At, "the VIP "+a.String())
				v.Prefix, v.Label = c.prefixAndLabel(raw, a)
			}
		}
		c.name(raw.Group, "the group's name")
		if raw.Spread.V && raw.Claim.V == "hook" {
			c.add(raw.Spread.At, `connections cannot be spread with claim = "hook": the network lets only one node hold the address`, `leave spread out, or claim with "announce"`)
		}
		if first, ok := groups[raw.Group.V]; ok {
			requireSameInGroup(c, "preempt", raw.Preempt, first.Preempt, raw.Group.V)
			requireSameInGroup(c, "spread", raw.Spread, first.Spread, raw.Group.V)
			if raw.Interface.V == "" || first.Interface.V == "" || v.Hook != nil { // otherwise the group spans both
				requireSameInGroup(c, "interface", raw.Interface, first.Interface, raw.Group.V)
			}
			requireSameInGroup(c, "claim", raw.Claim, first.Claim, raw.Group.V)
			requireSameInGroup(c, "hook", joined(raw.Hook), joined(first.Hook), raw.Group.V)
			requireSameInGroup(c, "hook_timeout", raw.HookTimeout, first.HookTimeout, raw.Group.V)
		} else {
			if groups[raw.Group.V] = raw; len(groups) == election.MaxGroups+1 {
				tell := c.slip // each balancer would hold all VIPs
				if len(c.cfg.Cluster.Join) == 0 {
					tell = c.warn // a balancer without peers works all the same
				}
				tell(raw.Key, fmt.Sprintf("there are more than %d VIP groups, and adverts have no room for them: balancers will not hear each other", election.MaxGroups),
					"give VIPs that may move together the same group")
			}
		}
		if sizes[raw.Group.V]++; sizes[raw.Group.V] == maxGroup+1 {
			c.add(raw.Key, fmt.Sprintf("the group %q has more than %d VIPs", raw.Group.V, maxGroup), "give some of them another group")
		}
		vips = append(vips, v)
	}
	return vips
}

// prefixAndLabel returns the prefix length and the label of a VIP.
func (r *report) prefixAndLabel(raw *rawVIP, a netip.Addr) (prefix int, label string) {
	if int(raw.Prefix.V) > a.BitLen() {
		r.add(raw.Prefix.At, fmt.Sprintf("%s cannot have the prefix length %d", a, raw.Prefix.V), fmt.Sprintf("give 1 to %d", a.BitLen()))
	}
	strange := func(r rune) bool { return r <= ' ' || r > '~' }
	switch l := raw.Label; {
	case !l.Set || l.Bad:
	case !a.Is4():
		r.add(l.At, "only IPv4 addresses have a label", "leave it out")
	case l.V == "" || len(l.V) > 15 || strings.ContainsFunc(l.V, strange):
		r.add(l.At, fmt.Sprintf("%q cannot be the label of an address", l.V), `give 1 to 15 letters, digits and signs, as in "eth0:web"`)
	}
	return int(raw.Prefix.V), raw.Label.V
}

// hook returns the program that moves a VIP; nil if there is none.
func (r *report) hook(raw *rawVIP) []string {
	argv := words(raw.Hook)
	switch wanted := raw.Claim.V == "hook"; {
	case raw.Claim.Bad || raw.Hook.Bad:
	case wanted && len(argv) == 0:
		r.add(raw.Claim.At, `claim = "hook" needs a program`, `add hook = ["/path/of/program", "argument"]`)
	case wanted:
		r.program(raw.Hook, "hook")
	case len(argv) > 0:
		r.add(raw.Hook.At, "a hook is given, but the VIP is claimed without one", `add claim = "hook", or leave hook out`)
	}
	return argv
}

// joined turns a list into one text, which agree can compare.
func joined(l list) text {
	return text{V: strings.Join(words(l), " "), Set: l.Set, Bad: l.Bad, At: l.At}
}

// requireSameInGroup reports VIPs of one group with different values for a setting of the whole group.
func requireSameInGroup[T comparable](c *checker, key string, v, first leaf[T], group string) {
	if v.V == first.V || v.Bad || first.Bad {
		return
	}
	at, own, other := v.At, displayText(v.V), first
	if !v.Set {
		at, own, other = first.At, displayText(first.V), v
	}
	c.add(at, fmt.Sprintf("%s is %s here, but %s for another VIP of the group %q", key, own, fileText(other), group),
		"VIPs of one group move together: give them the same value, or separate groups")
}

// fileText writes a value as it is in the file.
func fileText[T any](l leaf[T]) string {
	switch {
	case !l.Set:
		return "not given"
	case l.At.line > 0:
		return fmt.Sprintf("%s on line %d", displayText(l.V), l.At.line)
	default:
		return displayText(l.V)
	}
}

// displayText writes a value as it would be in a file.
func displayText(v any) string {
	if d, ok := v.(time.Duration); ok {
		v = d.String()
	}
	return fmt.Sprintf("%#v", v)
}

func (c *checker) track(name string, raw *rawTrack) Track {
	c.name(text{V: name, Set: true, At: raw.Key}, "the track's name")
	t := Track{
		Name: name, Command: words(raw.Command), Interval: raw.Interval.V, Timeout: raw.Timeout.V,
		Rise: raw.Rise.V, Fall: raw.Fall.V, Weight: raw.Weight.V, Groups: words(raw.Groups), OneHost: raw.OneHost.V,
	}
	if user := c.user(raw.User); user != DefaultUser {
		t.User = user
	}
	switch {
	case raw.Command.Bad:
	case len(t.Command) == 0:
		c.add(raw.Command.At, fmt.Sprintf("the track %q has no command", name), `add command = ["/path/of/program", "argument"]`)
	default:
		c.program(raw.Command, "command")
	}
	return t
}

func (c *checker) access(raw *rawAccess) AccessLog {
	f := raw.File
	if f.Set && !f.Bad && f.V != "stdout" && !strings.HasPrefix(f.V, "/") {
		c.add(f.At, fmt.Sprintf("the log's path %q is not absolute", f.V), `begin it with /, or write "stdout"`)
	}
	if !f.Set && !raw.Syslog.Set && !c.partial {
		c.noEffect("has no effect without an access log", `give file = "/var/log/tandem/access.log", or "stdout"`, raw.Format, raw.Sample)
	}
	return AccessLog{File: f.V, Format: raw.Format.V, Sample: raw.Sample.V}
}

// ports reports frontends on ports that Tandem itself needs.
func (c *checker) ports(raw *rawConfig) {
	own := []struct {
		what, key string
		at        netip.AddrPort
	}{
		{"gossip", "cluster.gossip", c.cfg.Cluster.Gossip},
		{"the balancers' adverts and state", "cluster.advert_port", netip.AddrPortFrom(netip.Addr{}, c.cfg.Cluster.AdvertPort)},
		{"the status page", "control.status", c.cfg.Control.Status},
	}
	for _, o := range own[:2] {
		if overlaps(c.cfg.Control.Status, o.at) {
			c.add(raw.Control.Status.At, fmt.Sprintf("port %d is needed for %s", o.at.Port(), o.what),
				"take another port for the status page, or set "+o.key)
		}
	}
	for i, f := range c.cfg.Frontends {
		for _, o := range own {
			if overlaps(f.Addr(), o.at) && !(f.UDP() && o.key == "control.status") {
				c.add(raw.Frontend[i].Listen.At, fmt.Sprintf("port %d is needed for %s", o.at.Port(), o.what),
					"take another port here, or set "+o.key)
			}
		}
	}
}

// coverage warns of VIPs on which no frontend listens. They may be meant for another program of the host.
func (c *checker) coverage(raw *rawConfig) {
	if c.partial {
		return
	}
	for i, v := range c.cfg.VIPs {
		switch {
		case !v.Address.IsValid():
		case v.Spread && !c.cfg.HasFrontend(v.Group):
			c.add(raw.VIP[i].Spread.At, "there is no frontend whose connections could be spread", "add a [[frontend]], or leave spread out")
		case c.cfg.forwardsOnSecondary(v):
			c.add(raw.VIP[i].Interface.At, `mode "forward" serves only the interface of a group's first VIP`, "put this VIP first, or give it a group of its own")
		case len(c.cfg.Frontends) > 0 && !c.cfg.listensOn(v) && !c.translatesIn(v.Group):
			c.warn(raw.VIP[i].Address.At, fmt.Sprintf("no frontend listens on the VIP %s", v.Address),
				fmt.Sprintf(`unless it is for another program, add one with listen = %q, or let one listen on all addresses: ":80"`, netip.AddrPortFrom(v.Address, 80)))
		}
	}
}

// redirects finds the target of redirecting frontends: the frontend with TLS, on port 443 if there are several.
func (c *checker) redirects(raw *rawConfig) {
	target := 0
	for _, f := range c.cfg.Frontends {
		port := int(f.Addr().Port())
		if speaksTLS := f.TLS != nil && f.Mode == "http" || len(f.SNI) > 0; speaksTLS && (target == 0 || port == 443) {
			target = port
		}
	}
	for i := range c.cfg.Frontends {
		f, r := &c.cfg.Frontends[i], raw.Frontend[i]
		if r.Redirect.V != "https" {
			continue
		}
		switch {
		case f.TLS != nil:
			c.add(r.Redirect.At, "this frontend speaks TLS: its clients would be redirected in a loop", "redirect on the one without [frontend.tls]")
		case target == 0 && f.BehindProxy(): // which ends TLS
			f.RedirectHTTPS = 443
			continue
		case target == 0 && !c.partial:
			c.add(r.Redirect.At, "no frontend speaks TLS, so the redirect would lead nowhere", "add a [[frontend]] with [frontend.tls]")
		}
		f.RedirectHTTPS = target
	}
}

// tracesPath is the default path of a collector for traces.
const tracesPath = "/v1/traces"

// tracing checks [tracing]; without an endpoint nothing is recorded.
func (c *checker) tracing(raw *rawTracing) (t settings.Tracing) {
	if !raw.Endpoint.Set || raw.Endpoint.Bad {
		return t
	}
	u, err := url.Parse(raw.Endpoint.V)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || u.User != nil {
		remedy := `write "http://127.0.0.1:4318", the port for OTLP over HTTP`
		if strings.HasSuffix(raw.Endpoint.V, ":4317") {
			remedy += "; 4317 is the port for gRPC"
		}
		c.add(raw.Endpoint.At, fmt.Sprintf("%q is not the address of a collector", raw.Endpoint.V), remedy)
		return t
	}
	if u.Path == "" || u.Path == "/" {
		u.Path = tracesPath
	}
	return settings.Tracing{Endpoint: u.String(), Headers: c.tracingHeaders(raw.HeadersFile, u), Sample: raw.Sample.V}
}

func (c *checker) hooks(raws []*rawHook) []settings.Hook {
	var hooks []settings.Hook
	names := map[string]position{}
	for _, raw := range raws {
		h := settings.Hook{
			Name: hookName(raw), Argv: c.argv(raw.Command, "command"), Format: raw.Format.V, User: c.user(raw.User),
			Timeout: raw.Timeout.V, Concurrency: raw.Concurrency.V, Queue: raw.Queue.V, ActiveOnly: raw.ActiveOnly.V,
		}
		h.Events = c.events(raw)
		for _, tag := range c.tags(raw.SerfTags) {
			if h.SerfTags == nil {
				h.SerfTags = map[string]string{}
			}
			h.SerfTags[tag[0]] = tag[1]
		}
		if len(raw.SerfTags.V) > 0 && raw.Format.V == "json" {
			c.add(raw.SerfTags.At, "serf_tags are only for hooks with format = \"serf\"", `add format = "serf", or leave them out`)
		}
		at := raw.Name.At
		if raw.Name.Set {
			c.name(raw.Name, "the hook's name")
		} else {
			at = raw.Command.At
		}
		if first, ok := names[h.Name]; ok && !raw.Name.Bad && h.Name != "" {
			c.add(at, fmt.Sprintf("there are two hooks with the name %q", h.Name), fmt.Sprintf("give one of them another name; %s", listedBefore(first, at)))
		}
		names[h.Name] = at
		hooks = append(hooks, h)
	}
	return hooks
}

// hookName returns the hook's name, or the name of its program.
func hookName(raw *rawHook) string {
	if raw.Name.Set || len(raw.Command.V) == 0 {
		return raw.Name.V
	}
	return path.Base(raw.Command.V[0].V)
}

// events reports unknown events, and events that do not exist in the hook's format.
func (r *report) events(raw *rawHook) []string {
	var events []string
	seen := map[string]position{}
	if raw.Events.Set && !raw.Events.Bad && len(raw.Events.V) == 0 && !r.partial {
		r.add(raw.Events.At, "the hook has no events", `name some, as in events = ["member-join"]`)
	}
	for _, t := range raw.Events.V {
		switch {
		case !slices.Contains(HookEvents, t.V):
			r.add(t.At, fmt.Sprintf("there is no event %q", t.V), didYouMean(t.V, HookEvents))
		case raw.Format.V == "serf" && !slices.Contains(SerfEvents, t.V):
			r.add(t.At, fmt.Sprintf("Serf has no event %q", t.V), "give it a hook of its own, with format json; Serf has "+strings.Join(SerfEvents, ", "))
		default:
			reportDuplicate(r, seen, t.V, t.At, "the event "+t.V)
			events = append(events, t.V)
		}
	}
	return events
}

func (c *checker) templates(raws []*rawTemplate) []settings.Template {
	var templates []settings.Template
	targets := map[string]position{}
	for _, raw := range raws {
		t := settings.Template{
			Source: c.path(raw.Source, "source"), Target: c.path(raw.Target, "target"), User: c.user(raw.User),
			Timeout: raw.Timeout.V, Quiescence: raw.Quiescence.V, Keep: raw.Keep.V,
		}
		if raw.Source.Set && !raw.Source.Bad {
			t.Sum = c.checksum(raw.Source.At, t.Source)
		}
		if raw.Check.Set {
			t.Check = c.argv(raw.Check, "check")
			if t.Check != nil && !strings.Contains(strings.Join(t.Check[1:], " "), FileWord) {
				c.add(raw.Check.At, "the check does not name the new file", `write "`+FileWord+`" in its place, as in ["/usr/sbin/haproxy", "-c", "-f", "`+FileWord+`"]`)
			}
		}
		if raw.Reload.Set {
			t.Reload = c.argv(raw.Reload, "reload")
		}
		if raw.Target.Set && !raw.Target.Bad {
			reportDuplicate(&c.report, targets, t.Target, raw.Target.At, "the target "+t.Target)
			if t.Target == t.Source {
				c.add(raw.Target.At, "the target would overwrite its own source", "give one of them another name")
			}
		}
		templates = append(templates, t)
	}
	return templates
}

// checksum returns the checksum of a file, or "" if this process cannot read it, which is not an error.
func (f *files) checksum(at position, file string) string {
	text, err := f.read(file)
	if errors.Is(err, errNotRegular) {
		f.warn(at, file+" is not a regular file, so the template will fail", "")
	}
	if err != nil && !errors.Is(err, errTooOpen) {
		return ""
	}
	sum := sha256.Sum256(text)
	return hex.EncodeToString(sum[:8])
}

// stats checks [stats].
func (c *checker) stats(raw *rawStats) Stats {
	s := Stats{SocketGroup: raw.SocketGroup.V}
	s.Users, s.Admins = c.users(raw.Users), c.users(raw.Admins)
	if len(s.Users) > 0 { // an admin may see the page, too
		for _, u := range s.Admins {
			if !slices.ContainsFunc(s.Users, func(o settings.User) bool { return o.Name == u.Name }) {
				s.Users = append(s.Users, u)
			}
		}
	}
	if raw.Socket.Set {
		s.Socket = c.socket(raw.Socket)
	}
	return s
}

// users parses "NAME:HASH". A comment may follow after another colon, as in htpasswd files.
func (r *report) users(l list) (all []settings.User) {
	for _, t := range l.V {
		name, hash, _ := strings.Cut(t.V, ":")
		hash, _, _ = strings.Cut(hash, ":")
		name, hash = textfile.Trim(name), textfile.Trim(hash)
		problem := password.Problem(hash)
		if name == "" {
			problem = "a user is a name and the hash of a password, with a colon between them"
		}
		if problem != "" {
			t.At.secret = true // an error with the line would show a password
			r.add(t.At, problem, `make one by: htpasswd -nbB NAME PASSWORD`)
			continue
		}
		all = append(all, settings.User{Name: name, Hash: hash})
	}
	return all
}

// auths checks the tables [auth.NAME].
func (c *checker) auths(raws map[string]*rawAuth) map[string]settings.Auth {
	all := map[string]settings.Auth{}
	for _, name := range slices.Sorted(maps.Keys(raws)) {
		raw := raws[name]
		c.name(text{V: name, Set: true, At: raw.Key}, "the user list's name")
		a := settings.Auth{Name: name, Realm: raw.Realm.V, Users: c.users(raw.Users)}
		switch {
		case raw.Users.Set && len(raw.Users.V) == 0:
			c.add(raw.Key, "there are no users, so all requests would be refused", `give users = ["NAME:HASH"]`)
		case strings.ContainsFunc(a.Realm, unicode.IsControl) || len(a.Realm) > 200:
			c.add(raw.Realm.At, "browsers cannot show this text", "give a line of text, of 200 bytes at most")
		}
		all[name] = a
	}
	return all
}

// routesTo reports whether requests can reach a pool.
func (c *Config) routesTo(pool string) bool {
	return slices.ContainsFunc(c.Frontends, func(f settings.Frontend) bool {
		return f.Pool == pool || slices.ContainsFunc(f.Rules, func(r route.Rule) bool { return r.Pool == pool })
	})
}

// statsPool is the pool for the statistics. Its only backend is the control process.
func statsPool() Pool {
	var p Pool
	p.Name, p.Members.Name, p.Policy = settings.StatsPool, settings.StatsPool, "roundrobin"
	p.Connect, p.Server, p.Idle, p.QueueTimeout = time.Second, 10*time.Second, 10*time.Second, time.Second
	p.MaxConn, p.Queue, p.MaxIdle, p.Retries = 10, 100, 1, 1
	p.Check.Interval, p.Check.Timeout, p.Check.Rise, p.Check.Fall = time.Second, time.Second, 1, 1
	return p
}

// requireStatsUser makes the proxy check the password of the statistics before control does. The proxy knows the
// client's address, and wrong passwords then take no places in the pool. A rule that has its own users keeps them.
func (c *Config) requireStatsUser(f *settings.Frontend, r *route.Rule) {
	names := map[string]bool{}
	for _, u := range c.Stats.Users {
		names[u.Name] = true
	}
	if r.Auth != "" || len(names) == 0 || len(names) < len(c.Stats.Users) { // the proxy knows one password for each name
		return
	}
	r.Auth = settings.StatsPool
	if !slices.ContainsFunc(f.Auth, func(a settings.Auth) bool { return a.Name == r.Auth }) {
		f.Auth = append(slices.Clip(f.Auth), settings.Auth{Name: r.Auth, Realm: "HAProxy Statistics", Users: c.Stats.Users})
	}
}

// Served returns the frontends in the form for the proxy: requests for the statistics name the frontend that they came
// through, and HTTP/3 has its own socket.
func (c *Config) Served() []settings.Frontend {
	out := slices.Clone(c.Frontends)
	for i := range out {
		f := &out[i]
		f.Rules = slices.Clone(f.Rules)
		if f.Pool == settings.StatsPool || f.Pool == settings.MetricsPool {
			f.Pool, f.Rules = "", append(f.Rules, route.Rule{Name: "stats", Pool: f.Pool})
		}
		for j := range f.Rules {
			r, mark := &f.Rules[j], ""
			switch r.Pool {
			case settings.MetricsPool:
				r.Pool, mark = settings.StatsPool, settings.MetricsMark
			case settings.StatsPool:
				c.requireStatsUser(f, r)
			default:
				continue
			}
			r.SetRequest = append(slices.Clone(r.SetRequest), [2]string{settings.StatsHeader, c.Stats.Secret + mark})
		}
	}
	for i := range c.Frontends {
		if f := &out[i]; f.HTTP3 != nil {
			f.HTTP3 = &settings.HTTP3{Node: settings.Mark(c.Node.Name), Secret: f.HTTP3.Secret}
			out = append(out, f.Beside())
		}
	}
	return out
}
