package membership_test

import (
	"errors"
	"fmt"
	"net"
	"regexp"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/tandem-lb/tandem/membership"
)

// faultyHost is a transport with faults of its own.
type faultyHost struct {
	memberlist.NodeAwareTransport
	old   bool        // it never reports on a probe, like a version that does not know the request
	noUDP atomic.Bool // it sends no datagram
	noTCP atomic.Bool // it opens no connection
	slow  atomic.Bool // each datagram takes 300 ms to leave
	stall atomic.Bool // the next request to a witness does
}

// The beginning of a frameProbe in a datagram, and that of a frameAlive or frameSilent.
var (
	witnessRequest = regexp.MustCompile(`(?s)\x08\x07.lb\d+#`)
	witnessReport  = regexp.MustCompile(`(?s)\x08[\x08\x09].(s|lb)\d+#`)
)

func (h *faultyHost) WriteToAddress(b []byte, a memberlist.Address) (time.Time, error) {
	if h.slow.Load() || witnessRequest.Match(b) && h.stall.Swap(false) {
		time.Sleep(300 * time.Millisecond)
	}
	if h.noUDP.Load() || h.old && witnessReport.Match(b) {
		return time.Now(), nil
	}
	return h.NodeAwareTransport.WriteToAddress(b, a)
}

func (h *faultyHost) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	if h.noTCP.Load() {
		return nil, errors.New("no route to host")
	}
	return h.NodeAwareTransport.DialAddressTimeout(a, timeout)
}

// site is two balancers and their agents, which all know each other.
type site struct {
	*world
	lbs, agents []*node
	hosts       map[*node]*faultyHost
}

// inSite runs f in a site. old matches the names of the members that have an older version.
func inSite(t *testing.T, agents int, old string, f func(t *testing.T, s *site)) {
	inWorld(t, func(t *testing.T, w *world) {
		s := &site{world: w, hosts: map[*node]*faultyHost{}}
		start := func(name string, host int) *node {
			h := &faultyHost{old: regexp.MustCompile(old).MatchString(name)}
			n := w.start(name, host, bothSeeds, func(cfg *membership.Config) {
				h.NodeAwareTransport, cfg.Transport, cfg.Log = cfg.Transport, h, nobodyListens
			})
			s.hosts[n] = h
			return n
		}
		s.lbs = []*node{start("lb1", 11), start("lb2", 12)}
		for i := range agents {
			s.agents = append(s.agents, start(fmt.Sprint("s", i), 21+i))
		}
		w.within(time.Minute, "all know each other", func() bool {
			return !slices.ContainsFunc(w.nodes, func(n *node) bool { return len(n.Members()) < len(w.nodes) })
		})
		f(t, s)
	})
}

const noneIsOld = "^$"

func (n *node) verify(agents ...*node) {
	for _, a := range agents {
		n.Verify(a.Self().Name)
	}
}

// failures returns how often n has reported one of the agents as failed.
func (n *node) failures(agents ...*node) (count int) {
	for _, a := range agents {
		for _, kind := range n.heardOf(a.Self().Name) {
			if kind == "failed" {
				count++
			}
		}
	}
	return count
}

func addrsOf(nodes ...*node) (addrs []string) {
	for _, n := range nodes {
		addrs = append(addrs, n.addr)
	}
	return addrs
}

func TestVerifyFindsADeadThirdWithinASecond(t *testing.T) {
	for name, old := range map[string]string{"one version": noneIsOld, "old agents": "^s", "an old balancer": "^lb2"} {
		t.Run(name, func(t *testing.T) {
			inSite(t, 30, old, func(t *testing.T, s *site) {
				dead, living := s.agents[:10], s.agents[10:]
				for _, a := range dead {
					s.net.Crash(a.addr)
				}
				lbs := slices.DeleteFunc(slices.Clone(s.lbs), func(n *node) bool { return s.hosts[n].old })
				for _, lb := range lbs {
					lb.verify(s.agents...)
				}
				time.Sleep(time.Second)
				for _, lb := range lbs {
					if found, wrong := lb.failures(dead...), lb.failures(living...); found != len(dead) || wrong > 0 {
						t.Errorf("%s has found %d of %d dead agents, and %d living ones", lb.addr, found, len(dead), wrong)
					}
				}
				for _, a := range dead {
					a.stop()
				}
				time.Sleep(20 * time.Second) // gossip still calls them alive for a while
				for _, a := range dead {
					if got := lbs[0].heardOf(a.Self().Name); !slices.Equal(got, []string{"join", "failed"}) {
						t.Errorf("lb1 has heard %q of %s", got, a.addr)
					}
				}
			})
		})
	}
}

// Gossip needs at least 1.3 s to give up one of 22 members. So a failure within 1.2 s is that of Verify.
func TestVerifyLeavesDoubtfulCasesToGossip(t *testing.T) {
	for name, c := range map[string]struct {
		old   string
		fault func(s *site, lb1, agent *node)
	}{
		"only the app is down": {noneIsOld, func(*site, *node, *node) {}},
		"the balancer is cut off": {noneIsOld, func(s *site, lb1, _ *node) {
			s.net.Partition(addrsOf(lb1), append(addrsOf(s.agents...), s.lbs[1].addr))
		}},
		"both balancers are cut off": {noneIsOld, func(s *site, _, _ *node) {
			s.net.Partition(addrsOf(s.lbs...), addrsOf(s.agents...))
		}},
		"only other agents reach it": {noneIsOld, func(s *site, _, agent *node) {
			s.net.Partition(addrsOf(s.lbs...), addrsOf(agent))
		}},
		"only the other balancer and old agents reach it": {"^s", func(s *site, lb1, agent *node) {
			s.net.Partition(addrsOf(lb1), addrsOf(agent))
		}},
		"only old members reach it": {"^s|^lb2", func(s *site, lb1, agent *node) {
			s.net.Partition(addrsOf(lb1), addrsOf(agent))
		}},
		"only the agent's kernel answers": {noneIsOld, func(s *site, _, agent *node) { s.hosts[agent].noUDP.Store(true) }},
		"the balancer stands still meanwhile": {noneIsOld, func(s *site, lb1, agent *node) {
			s.net.Crash(agent.addr)
			s.hosts[lb1].stall.Store(true)
		}},
		"the balancer is overloaded": {noneIsOld, func(s *site, lb1, _ *node) { s.hosts[lb1].slow.Store(true) }},
	} {
		t.Run(name, func(t *testing.T) {
			inSite(t, 20, c.old, func(t *testing.T, s *site) {
				lb1, agent := s.lbs[0], s.agents[0]
				c.fault(s, lb1, agent)
				lb1.verify(agent)
				time.Sleep(1200 * time.Millisecond)
				if lb1.failures(agent) > 0 {
					t.Error("the agent counts as failed")
				}
			})
		})
	}
}

func TestVerifyFindsNobodyDeadOnALossyNetwork(t *testing.T) {
	inSite(t, 20, noneIsOld, func(t *testing.T, s *site) {
		lb1 := s.lbs[0]
		s.hosts[lb1].noTCP.Store(true) // this network loses no connection, which would settle each case
		s.net.Lose(0.25)
		lb1.verify(s.agents...)
		time.Sleep(1200 * time.Millisecond)
		if n := lb1.failures(s.agents...); n > 0 {
			t.Errorf("%d living agents count as failed", n)
		}
	})
}

func TestAnAgentComesBackWithItsFirstAnswer(t *testing.T) {
	inSite(t, 20, noneIsOld, func(t *testing.T, s *site) {
		lb1, agent := s.lbs[0], s.agents[0]
		s.net.Partition(addrsOf(agent), addrsOf(slices.Concat(s.lbs, s.agents[1:])...))
		lb1.verify(agent)
		s.within(time.Second, "it counts as failed", func() bool { return lb1.failures(agent) == 1 })
		s.net.Heal()
		s.within(time.Second, "it is back", func() bool { return lb1.member("s0").State.Present() })
	})
}

func TestANewRunReplacesOneThatVerifyHasFoundDead(t *testing.T) {
	inSite(t, 20, noneIsOld, func(t *testing.T, s *site) {
		lb1, agent := s.lbs[0], s.agents[0]
		agent.crash()
		lb1.verify(agent)
		s.within(time.Second, "it counts as failed", func() bool { return lb1.failures(agent) == 1 })
		s.start("s0", 21, bothSeeds, nil)
		time.Sleep(30 * time.Second)
		if got := lb1.heardOf("s0"); !slices.Equal(got, []string{"join", "failed", "join"}) {
			t.Errorf("lb1 has heard %q", got)
		}
	})
}
