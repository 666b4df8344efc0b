package keeper

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/vip"
)

// playRounds asks twice a second, and returns the hosts of each round. The first host is the gateway.
func playRounds(r *roster, n int, q solicitation, hosts, living []netip.Addr) (rounds [][]netip.Addr) {
	for range n {
		now := r.askedAt.Add(time.Second / 2)
		asked := r.choose(now, hosts, hosts[:1], q)
		r.noteAsked(now, asked)
		for _, a := range asked {
			if slices.Contains(living, a) {
				r.noteAnswers([]vip.Station{{Addr: a}})
			}
		}
		rounds = append(rounds, asked)
	}
	return rounds
}

var fiveHosts = addrs("10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.0.4", "10.0.0.5")

func TestAtRestOneLivingHostIsAskedInTurn(t *testing.T) {
	r, living := &roster{askedAt: time.Now()}, fiveHosts[2:]
	asked := slices.Concat(playRounds(r, 12, solicitation{most: 1}, fiveHosts, living)[9:]...)
	if slices.SortFunc(asked, netip.Addr.Compare); !slices.Equal(asked, living) {
		t.Errorf("three rounds at rest: got %v, want each of %v once", asked, living)
	}
}

// Hosts may die together with the peer. That must not look like an isolation.
func TestASilenceAsksEveryCandidate(t *testing.T) {
	r := &roster{askedAt: time.Now()}
	playRounds(r, 12, solicitation{most: 1}, fiveHosts, fiveHosts)
	var asked []netip.Addr
	for now := r.askedAt.Add(time.Second); len(asked) < len(fiveHosts); now = now.Add(fastPace.every) {
		round := r.choose(now, fiveHosts, fiveHosts[:1], solicitation{most: 2, gatewayFirst: true})
		r.noteAsked(now, round)
		asked = append(asked, round...)
	}
	if asked[0] != fiveHosts[0] || !slices.Equal(slices.SortedFunc(slices.Values(asked), netip.Addr.Compare), fiveHosts) {
		t.Errorf("the requests of a silence: got %v, want the gateway first, and each host once", asked)
	}
}

// An active that a peer calls useless has a few rounds to find a third host. Otherwise it gives the VIP up.
func TestAPeersAddressesDoNotDisplaceThirdHosts(t *testing.T) {
	peer, dead, app := addrs("10.0.0.11", "fd00::11", "fe80::11"), addrs("10.0.0.250"), addrs("10.0.0.21")
	hosts := withPeers(slices.Concat(dead, app), slices.Concat(peer, dead))
	asked := slices.Concat(playRounds(&roster{askedAt: time.Now()}, 3, solicitation{most: 1}, hosts, slices.Concat(peer, app))...)
	if !slices.Contains(asked, app[0]) || !slices.Contains(asked, peer[0]) {
		t.Errorf("three rounds: got %v, want the app and the peer", asked)
	}
}
