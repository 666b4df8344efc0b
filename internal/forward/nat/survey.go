package nat

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/forward/conntrack"
)

const (
	// Ports is how many connections of one protocol a backend's port can have from one source address.
	Ports = 1<<16 - 1024
	// warnAt is the part of a limit from which its use is reported, in percent.
	warnAt = 80
	// minAttempts is how many connections must fail, with none that succeeds, until that is reported.
	minAttempts = 3
	// The table recognises the packets of a former backend for knownTime, unless there are too many.
	knownTime        = 24 * time.Hour
	maxKnownBackends = 1 << 14
	// maxBypassed limits the attempts that a survey remembers of clients in their backend's subnet.
	maxBypassed = 256
	// maxFromVIP limits the connections that it remembers of clients with a VIP as their source.
	maxFromVIP = 1 << 14
)

// Usage is what was seen at the last survey.
type Usage struct {
	Services       map[string]ServiceUsage // by name
	Entries, Limit int                     // of the host's table of tracked connections
	Warnings       []Warning               // what makes connections fail, or soon will, each with its remedy

	// OnlyPublished are backends that a DNAT rule of this host passes on, with no program that listens in their place. If the
	// address is this host's, its own translation does not reach them: the kernel translates a destination only once.
	OnlyPublished []netip.AddrPort
}

// ServiceUsage is the part of one service. The totals count since the process has started.
type ServiceUsage struct {
	Connections       uint64 // and flows of datagrams, that were sent to a backend
	Denied, NoBackend uint64 // that were refused
	BytesIn, BytesOut uint64 // of IP packets from and to clients
	Backends          map[netip.AddrPort]BackendUsage
}

// BackendUsage counts a backend's tracked connections. On a standby these are copies.
type BackendUsage struct {
	Open      int
	TCP       int        // of those
	Accepting bool       // the kernel gave it new connections while they were counted
	Ports     int        // the most that are in use at one source address, also by connections that have just closed
	Silent    netip.Addr // a source to which it has answered no attempt at a connection; invalid: there is none
}

// survey counts the tracked connections once, and finds those that must end. It is pure.
type survey struct {
	plan      *Plan
	backends  map[string]map[netip.AddrPort]Backend // of the plan
	open, tcp map[backendOf]int
	ports     map[portRange]int
	attempts  map[netip.AddrPort]attempts
	ending    []conntrack.Entry
	fromVIP   map[conntrack.Flow]conntrack.Entry // TCP connections of clients on a balancer's host that have a VIP as their source
	bypassed  map[conntrack.Flow]netip.AddrPort  // unanswered attempts of clients in their backend's subnet, with that backend
}

type backendOf struct {
	service string
	addr    netip.AddrPort
}

// portRange is what connections have in common that cannot have the same source port.
type portRange struct {
	udp     bool
	source  netip.Addr
	backend netip.AddrPort
}

// attempts counts the TCP connections to a backend.
type attempts struct {
	waiting, answered int
	source            netip.Addr // of one that waits
}

func (a attempts) silent() bool { return a.waiting >= minAttempts && a.answered == 0 }

func newSurvey(p *Plan) *survey {
	s := &survey{
		plan: p, fromVIP: make(map[conntrack.Flow]conntrack.Entry), bypassed: make(map[conntrack.Flow]netip.AddrPort), backends: make(map[string]map[netip.AddrPort]Backend),
		open: make(map[backendOf]int), tcp: make(map[backendOf]int), ports: make(map[portRange]int), attempts: make(map[netip.AddrPort]attempts),
	}
	for name, all := range p.Backends {
		s.backends[name] = make(map[netip.AddrPort]Backend, len(all))
		for _, b := range all {
			s.backends[name][b.Addr] = b
		}
	}
	return s
}

// add takes in one tracked connection of the host.
func (s *survey) add(e conntrack.Entry) {
	service := s.plan.serviceAt(e.Service, e.UDP)
	if service == nil {
		return
	}
	if !service.KeepClient {
		s.ports[portRange{e.UDP, e.Source.Addr(), e.Backend}]++
	}
	a := s.attempts[e.Backend]
	switch {
	case e.State == conntrack.SynSent:
		a.waiting, a.source = a.waiting+1, e.Source.Addr()
		if service.KeepClient && len(s.bypassed) < maxBypassed && s.plan.oneSubnet(e.Client.Addr(), e.Backend.Addr()) {
			s.bypassed[e.Flow] = e.Backend
		}
	case !e.UDP && e.State != conntrack.Close: // a client that gives up may send a reset
		a.answered++
	}
	s.attempts[e.Backend] = a
	if e.State.Closed() {
		return
	}
	s.open[backendOf{service.Name, e.Backend}]++
	if !e.UDP {
		s.tcp[backendOf{service.Name, e.Backend}]++
	}
	if e.State == conntrack.Established && len(s.fromVIP) < maxFromVIP && s.plan.isVIP(e.Client.Addr()) {
		s.fromVIP[e.Flow] = e
	}
	if s.ends(e) {
		s.ending = append(s.ending, e)
	}
}

// ends reports whether a connection must end, since its backend is lost. Datagrams would go there for as long as their
// client sends them.
func (s *survey) ends(e conntrack.Entry) bool {
	service := s.plan.serviceAt(e.Service, e.UDP)
	if service == nil {
		return false
	}
	backends, known := s.backends[service.Name]
	b, listed := backends[e.Backend]
	if e.UDP {
		return b.Failed || b.Replaced || known && !listed
	}
	return b.lost(service) || s.plan.endsUnlisted(service) && !listed
}

// knownBackends has the time until which each backend may have connections. One that has left the pool may only be cut off
// with another balancer, and its packets must get no reset when it returns.
type knownBackends map[netip.AddrPort]time.Time

// update adds the backends of a survey's plan and of its connections, and returns all.
func (k knownBackends) update(now time.Time, s *survey) map[netip.AddrPort]bool {
	maps.DeleteFunc(k, func(_ netip.AddrPort, until time.Time) bool { return now.After(until) })
	if len(k) > maxKnownBackends {
		clear(k)
	}
	for addr := range s.attempts {
		k[addr] = now.Add(knownTime)
	}
	for _, backends := range s.backends {
		for addr := range backends {
			k[addr] = now.Add(knownTime)
		}
	}
	all := make(map[netip.AddrPort]bool, len(k))
	for addr := range k {
		all[addr] = true
	}
	return all
}

// Warning is something that makes connections fail, and its remedy.
type Warning struct{ What, Do string }

// backendUsage returns the counts by service, and warns of ports that run out. A backend is silent only if it was so in
// the survey before, too, since an answer may be on its way.
func (s *survey) backendUsage(before *survey) (all map[string]map[netip.AddrPort]BackendUsage, warnings []Warning) {
	ports := make(map[netip.AddrPort]int)
	for r, n := range s.ports {
		ports[r.backend] = max(ports[r.backend], n)
		if 100*n >= warnAt*Ports {
			warnings = append(warnings, Warning{
				What: fmt.Sprintf("%d of the %d ports from %v to the backend %v are in use", n, Ports, r.source, r.backend),
				Do:   "add backends, or set nat_source = \"client\"",
			})
		}
	}
	all = make(map[string]map[netip.AddrPort]BackendUsage)
	for name, backends := range s.backends {
		all[name] = make(map[netip.AddrPort]BackendUsage)
		for addr, b := range backends {
			all[name][addr] = BackendUsage{Accepting: b.Weight > 0, Ports: ports[addr]}
		}
	}
	for b, n := range s.open {
		u := BackendUsage{Open: n, TCP: s.tcp[b], Accepting: s.backends[b.service][b.addr].Weight > 0, Ports: ports[b.addr]}
		if a := s.attempts[b.addr]; a.silent() && before != nil && before.attempts[b.addr].silent() {
			u.Silent = a.source
		}
		if all[b.service] == nil {
			all[b.service] = make(map[netip.AddrPort]BackendUsage)
		}
		all[b.service][b.addr] = u
	}
	for flow, backend := range s.bypassed {
		if before != nil && before.bypassed[flow] == backend {
			warnings = append(warnings, Warning{
				What: fmt.Sprintf("clients in the subnet of the backend %v cannot connect: with nat_source = \"client\" it answers them directly", backend),
				Do:   "give them a frontend with nat_source = \"vip\"",
			})
		}
	}
	slices.SortFunc(warnings, func(a, b Warning) int { return strings.Compare(a.What, b.What) })
	return all, slices.Compact(warnings)
}

// sourceWarnings names the services to which a client has had a connection from a VIP since the survey before.
func (s *survey) sourceWarnings(before *survey) (all []Warning) {
	if before == nil {
		return nil
	}
	services := make(map[netip.AddrPort]bool)
	for flow := range s.fromVIP {
		if _, lasts := before.fromVIP[flow]; lasts {
			services[flow.Service] = true
		}
	}
	for _, at := range slices.SortedFunc(maps.Keys(services), netip.AddrPort.Compare) {
		all = append(all, Warning{
			What: fmt.Sprintf("a client on this host has a VIP as its source, so its connections to %v end when the VIP moves", at),
			Do:   "make it bind the host's own address",
		})
	}
	return all
}

// hostWarnings judges the host's connection tracking.
func hostWarnings(entries, limit int, picksUp bool) (all []Warning) {
	if limit > 0 && 100*entries >= warnAt*limit {
		all = append(all, Warning{
			What: fmt.Sprintf("the kernel tracks %d connections, and drops new ones at %d", entries, limit),
			Do:   "raise the sysctl net.netfilter.nf_conntrack_max",
		})
	}
	if !picksUp {
		all = append(all, Warning{
			What: "a takeover loses the newest connections, since the kernel tracks none whose beginning it has missed",
			Do:   "set the sysctl net.netfilter.nf_conntrack_tcp_loose=1",
		})
	}
	return all
}

// blockage notices that a service's connections get a backend, but do not leave the host.
type blockage struct {
	passed uint64
	lost   int64 // when passed has last grown
}

// observe takes in how many connections were given a backend, and how many of them have left.
func (b *blockage) observe(translated int64, passed uint64) (blocked bool) {
	lost := translated - int64(passed)
	if passed != b.passed {
		b.passed, b.lost = passed, max(lost, b.lost)
	}
	return lost-b.lost >= minAttempts
}
