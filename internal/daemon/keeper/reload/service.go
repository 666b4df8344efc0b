package reload

import (
	"fmt"
	"net/netip"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/readiness"
)

// Service is what the clients of the VIPs get from a configuration. Balancers of different versions compare its keys,
// so these never change.
type Service struct {
	Needs []readiness.Need
	Offer readiness.Offer
}

// serviceBuilder collects a service.
type serviceBuilder struct {
	needs   []readiness.Need
	offered []readiness.Offered
}

// serviceOf describes a configuration. certificates are those from its files.
func serviceOf(c *config.Config, certificates []status.Certificate) Service {
	var b serviceBuilder
	for _, v := range c.VIPs {
		b.add(readiness.Need{Level: readiness.LevelVIP, Group: v.Group, AnyOf: []string{vipKey(v)}, Missing: status.NoVIP(v.Address, v.Group)})
	}
	byFrontend := map[string][]status.Certificate{}
	for _, cert := range certificates {
		byFrontend[cert.Frontend] = append(byFrontend[cert.Frontend], cert)
	}
	for i := range c.Frontends {
		f, reached := &c.Frontends[i], map[string]bool{}
		for _, v := range c.VIPs {
			if !settings.Covers(f.Addr().Addr(), v.Address) {
				continue
			}
			at := netip.AddrPortFrom(v.Address, f.Addr().Port())
			b.frontend(f, v, at)
			if !reached[v.Group] {
				reached[v.Group] = true
				b.certificates(f, v.Group, at, byFrontend[f.Name])
				b.pools(f, v.Group, at)
				b.labels(f, v.Group, at)
			}
		}
	}
	for _, p := range c.Pools {
		b.offer(readiness.LevelPool, "pool "+p.Name, time.Time{})
	}
	s := Service{Offer: readiness.NewOffer(b.offered)}
	for _, n := range b.needs {
		if n.Level < s.Offer.Levels() { // the keeper must not search through more than it could send
			s.Needs = append(s.Needs, n)
		}
	}
	return s
}

func vipKey(v config.VIP) string { return fmt.Sprint("vip ", v.Address, " ", v.Group) }

func (b *serviceBuilder) offer(level readiness.Level, key string, until time.Time) {
	b.offered = append(b.offered, readiness.Offered{Level: level, Key: key, Until: until})
}

// add records something that this balancer has under its first key, and that its clients therefore need.
func (b *serviceBuilder) add(n readiness.Need) {
	b.needs = append(b.needs, n)
	b.offer(n.Level, n.AnyOf[0], n.Until)
}

// frontend adds the port of a frontend on one VIP, and whether clients begin with TLS there.
func (b *serviceBuilder) frontend(f *settings.Frontend, v config.VIP, at netip.AddrPort) {
	need := func(kind, within, missing string) {
		b.add(readiness.Need{Level: readiness.LevelFrontend, Group: v.Group, AnyOf: []string{portKey(kind, at)}, Within: within, Missing: missing})
	}
	if !f.Connects() {
		need("udp", vipKey(v), "has no frontend "+f.Listen)
	}
	if f.UDP() {
		return
	}
	need("tcp", vipKey(v), "has no frontend "+f.Listen)
	switch {
	case f.TLS != nil:
		need("tls", portKey("tcp", at), "has no TLS on "+f.Listen)
	case f.Mode == "http":
		need("plain", portKey("tcp", at), "has no plain HTTP on "+f.Listen)
	default: // the backends decide what is spoken, and with which certificate
		b.offer(readiness.LevelFrontend, portKey("tls", at), time.Time{})
		b.offer(readiness.LevelFrontend, portKey("plain", at), time.Time{})
		b.offer(readiness.LevelCertificate, nameKey(at, ""), time.Time{})
	}
}

func portKey(kind string, at netip.AddrPort) string { return kind + " " + at.String() }

// nameKey is the key of a name in a certificate. The empty name stands for all.
func nameKey(at netip.AddrPort, name string) string {
	return fmt.Sprint("name ", at.Port(), " ", strings.ToLower(name))
}

// certificates adds the names for which a frontend has certificates, or orders them.
func (b *serviceBuilder) certificates(f *settings.Frontend, group string, at netip.AddrPort, own []status.Certificate) {
	if f.TLS == nil {
		return
	}
	for _, c := range append([]status.Certificate{{Names: f.TLS.Names}}, own...) {
		for _, name := range c.Names {
			_, parent, _ := strings.Cut(name, ".")
			b.add(readiness.Need{
				Level: readiness.LevelCertificate, Group: group, Within: portKey("tls", at), Until: c.NotAfter,
				AnyOf:   []string{nameKey(at, name), nameKey(at, "*."+parent), nameKey(at, "")},
				Missing: fmt.Sprintf("has no certificate for %s on %s", name, f.Listen),
				Expired: fmt.Sprintf("has only an expired certificate for %s on %s", name, f.Listen),
			})
		}
	}
}

// pools adds the pools to which a frontend sends clients.
func (b *serviceBuilder) pools(f *settings.Frontend, group string, at netip.AddrPort) {
	within, seen := portKey("tcp", at), map[string]bool{"": true, settings.StatsPool: true, settings.MetricsPool: true}
	if f.UDP() {
		within = portKey("udp", at)
	}
	need := func(pool string) {
		if !seen[pool] {
			seen[pool] = true
			b.needs = append(b.needs, readiness.Need{Level: readiness.LevelPool, Group: group, AnyOf: []string{"pool " + pool}, Within: within, Missing: "has no pool " + pool})
		}
	}
	need(f.Pool)
	for _, route := range f.SNI {
		need(route[1])
	}
	for i := range f.Rules {
		need(f.Rules[i].Pool)
		for _, part := range f.Rules[i].Split {
			need(part.Pool)
		}
	}
}
