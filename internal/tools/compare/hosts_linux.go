package compare

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/tools/importer/haproxy"
)

const (
	hashedClients = 24 // that are followed from port to port
	maxPorts      = 8  // at which they ask
)

// compareHosts compares whether a client meets the same host at each port that leads to the same hosts, as passive FTP
// needs it. The programs need not choose the same host as each other.
func (c *comparison) compareHosts(ctx context.Context, first []outcome) {
	groups := c.waysToSameHosts(first)
	for _, hosts := range slices.Sorted(maps.Keys(groups)) {
		ways := groups[hosts]
		if len(ways) < 2 {
			continue
		}
		if len(ways) > maxPorts {
			c.report.NotAsked = append(c.report.NotAsked, fmt.Sprintf("whether a client meets the same one of %s at more than %d ports", short(hosts), maxPorts))
			ways = append(ways[:maxPorts-1], ways[len(ways)-1])
		}
		var v verdict
		if c.old.strays(ctx, ways) == 0 && c.now.strays(ctx, ways) > 0 {
			if n := c.now.strays(ctx, ways); n > 0 { // a difference must show twice
				v.differ("clients that meet several hosts", "none", fmt.Sprint(n, " of ", hashedClients))
			}
		}
		var ports []string
		for _, q := range ways {
			ports = append(ports, fmt.Sprint(q.To.Port()))
		}
		c.recordUnlessLate(ctx, fmt.Sprintf("each client at the ports %s, which lead to %s", strings.Join(ports, ", "), short(hosts)), v)
	}
}

// waysToSameHosts returns a question for each port of each section that chooses by the client's address. The key lists the
// section's hosts.
func (c *comparison) waysToSameHosts(first []outcome) map[string][]question {
	type way struct {
		section string
		port    uint16
	}
	seen, groups := map[way]bool{}, map[string][]question{}
	for _, o := range first {
		if o.old.got == nil || o.now.got == nil || !o.From.Is4() || !strangers.Contains(o.From) {
			continue
		}
		sections := o.old.got.sections // a mock cannot tell which of them has sent the request
		if len(sections) == 0 || slices.ContainsFunc(sections, func(name string) bool { return !c.plan.Sections[name].BySource }) {
			continue
		}
		if w := (way{sections[0], o.To.Port()}); !seen[w] {
			hosts := c.hostsOf(w.section)
			seen[w], groups[hosts] = true, append(groups[hosts], o.question)
		}
	}
	return groups
}

// strangers has the clients that no line of a file names.
var strangers = netip.PrefixFrom(haproxy.Stranger4, 16)

// hostsOf lists the hosts of a section's servers.
func (c *comparison) hostsOf(section string) string {
	hosts := map[string]bool{}
	for at, s := range c.plan.Servers {
		if slices.Contains(s.Sections, section) {
			hosts[at.Addr().String()] = true
		}
	}
	return strings.Join(slices.Sorted(maps.Keys(hosts)), ", ")
}

// strays returns how many clients meet more than one host when each of them asks all the questions.
func (s *side) strays(ctx context.Context, questions []question) (n int) {
	for i := range hashedClients {
		from := haproxy.Stranger4.As4()
		from[2], from[3] = 255, byte(1+i)
		hosts := map[netip.Addr]bool{}
		for _, q := range questions {
			q.From = netip.AddrFrom4(from)
			if got := s.request(ctx, q).got; got != nil {
				at, _ := netip.ParseAddrPort(got.server) // all Unix sockets are on one host
				hosts[at.Addr()] = true
			}
		}
		if len(hosts) > 1 {
			n++
		}
	}
	return n
}
