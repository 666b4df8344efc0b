package predictions

import (
	"flag"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/admin/diagnose"
	"github.com/tandem-lb/tandem/internal/admin/status"
)

var (
	seeds   = flag.Uint64("seeds", 400, "how many sites the test of predictions tries")
	oneSeed = flag.Uint64("seed", 0, "the only site that it tries")
)

// A prediction is a claim about a site, with the experiment that tests it.
type prediction struct {
	kind, claim string
	holds       func(*world) bool
}

var kindsOfClaims = []string{"reboot", "lossless", "takeover", "well", "remedy"}

// predictions returns all that the diagnosis claims of a site.
func predictions(w *world, c status.Cluster) (all []prediction) {
	add := func(kind string, claim any, holds func(*world) bool) {
		all = append(all, prediction{kind, fmt.Sprintf("%+v", claim), holds})
	}
	for _, v := range c.Nodes {
		switch r := diagnose.Reboot(c, v); {
		case !w.served(): // nothing is left to lose
		case r.Safe == status.RebootYes:
			add("reboot", []any{v.Node, r}, func(w *world) bool {
				w.cut(w.balancer(v.Node).host)
				return w.run(settledTime)
			})
		case r.Safe == status.RebootHandover:
			to, _, _ := strings.Cut(strings.TrimPrefix(r.Why, "It is active, and "), " ")
			add("reboot", []any{v.Node, r}, func(w *world) bool {
				kept := w.handOver(w.balancer(to))
				w.cut(w.balancer(v.Node).host)
				return w.run(settledTime) && (kept || !strings.Contains(r.Why, "without loss"))
			})
		}
		if !w.holds(w.balancer(v.Node)) {
			continue
		}
		for _, test := range diagnose.Handovers(c, v, v.Status.Groups[0]) {
			if test.Lossless {
				add("lossless", test, func(w *world) bool { return w.handOver(w.balancer(test.Peer)) })
			}
		}
	}
	troubles := diagnose.Of(c)
	warned := slices.ContainsFunc(troubles, func(t diagnose.Trouble) bool {
		return slices.Contains([]string{"no-spare", "no-spare-vote", "nobody-active", "two-active", "port-blocked"}, t.ID)
	})
	if w.holds(w.active) && (!warned || len(diagnose.Spares(c, "default", w.active.name)) > 0) {
		add("takeover", troubles, func(w *world) bool {
			w.cut(w.active.host)
			w.run(settledTime)
			return w.reachable()
		})
	}
	if len(troubles) == 0 {
		add("well", "all is well", func(w *world) bool {
			return w.run(settledTime) && !slices.ContainsFunc(w.apps, func(a *app) bool { return !a.serves() && !a.drained })
		})
	}
	for _, t := range troubles {
		if follow := remedyOf(t.Do); follow != nil {
			add("remedy", t, func(w *world) bool {
				follow(w)
				w.run(settledTime)
				c, _ := w.cluster()
				return !slices.ContainsFunc(diagnose.Of(c), func(o diagnose.Trouble) bool { return o.What == t.What })
			})
		}
	}
	return all
}

// remedyOf returns what an operator does who reads a remedy; nil if it only says where to look.
func remedyOf(do string) func(*world) {
	words := strings.Fields(do)
	named := func(w *world, change func(*app)) {
		for _, a := range w.apps {
			if slices.Contains(words, "web/"+a.id) {
				change(a)
			}
		}
	}
	switch {
	case strings.HasPrefix(do, "tandem maint off, on "):
		return func(w *world) { w.balancer(words[4]).facts.Maintenance = false }
	case strings.HasPrefix(do, "tandem ready "):
		return func(w *world) { named(w, func(a *app) { a.drained = false }) }
	case strings.Contains(do, "tandem dismiss web/"):
		return func(w *world) { named(w, func(a *app) { a.dismissed = true }) }
	case strings.HasPrefix(do, "start the voter "):
		return func(w *world) {
			w.start(w.hosts[slices.IndexFunc(w.hosts, func(h *host) bool { return h.addr.String() == words[5] })])
		}
	case strings.HasPrefix(do, "let the firewall of "):
		return func(w *world) {
			b := w.balancer(words[4])
			b.kernel.Firewall = nil
			b.kernel.Connect(netip.MustParseAddr("10.0.0.100"), web) // without a peer, only a client shows it
			w.run(2 * probeTime)
		}
	case strings.HasPrefix(do, "bring lb"):
		return func(w *world) { w.start(w.balancer(words[1]).host) }
	}
	return nil
}

func TestEveryClaimIsAPredictionThatHolds(t *testing.T) {
	tried := map[string]int{}
	for seed := uint64(1); seed <= max(*seeds, *oneSeed) && !t.Failed(); seed++ {
		if *oneSeed != 0 && seed != *oneSeed {
			continue
		}
		w := newWorld(seed)
		c, ok := w.cluster()
		if !ok {
			continue
		}
		for _, p := range predictions(w, c) {
			if tried[p.kind]++; !p.holds(newWorld(seed)) {
				t.Errorf("a claim of the kind %s is false: %s\nafter %q; repeat it with -seed %d", p.kind, p.claim, w.story, seed)
			}
		}
	}
	t.Log("claims that were tried:", tried)
	for _, kind := range kindsOfClaims {
		if tried[kind] == 0 && *oneSeed == 0 && !t.Failed() {
			t.Errorf("no claim of the kind %s was made", kind)
		}
	}
}
