package membership_test

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/membership"
)

func admitsNear(cfg *membership.Config) { cfg.Admit = netip.MustParsePrefix("10.0.0.0/24").Contains }

func memberNames(n *node) (all []string) {
	for _, m := range n.Members() {
		all = append(all, m.Name)
	}
	return all
}

func TestABalancerIgnoresGossipAboutHostsThatItDoesNotAdmit(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		lb := w.start("lb1", 11, nil, admitsNear)
		w.start("web1", 21, []string{"10.0.0.11"}, nil) // it admits everybody
		w.startAt("web2", "10.9.0.23", []string{"10.0.0.21"}, nil)
		w.start("lb2", 12, []string{"10.0.0.21"}, func(cfg *membership.Config) {
			cfg.Meta.AdvertAddr = netip.MustParseAddrPort("10.9.0.24:7947")
		})
		time.Sleep(45 * time.Second)
		if got := memberNames(lb); !slices.Equal(got, []string{"lb1", "web1"}) {
			t.Errorf("the members are %v", got)
		}
		if got := fmt.Sprint(lb.TurnedAway()); got != "[10.9.0.23 10.9.0.24]" {
			t.Errorf("turned away: %s", got)
		}
		if n := strings.Count(lb.logged(), "a host is turned away"); n != 2 {
			t.Errorf("%d lines name the two hosts within a minute:\n%s", n, lb.logged())
		}
	})
}

func TestSeedsAreAdmittedByAddressAndByName(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.startAt("lb2", "10.9.0.12", nil, nil)
		w.startAt("lb3", "10.8.0.13", nil, nil)
		lb := w.start("lb1", 11, []string{"10.9.0.12", "lb3"}, func(cfg *membership.Config) {
			admitsNear(cfg)
			cfg.Resolve = func(context.Context, string) ([]netip.Addr, error) {
				return []netip.Addr{netip.MustParseAddr("10.8.0.13")}, nil
			}
		})
		time.Sleep(5 * time.Second)
		if got := memberNames(lb); !slices.Equal(got, []string{"lb1", "lb2", "lb3"}) {
			t.Errorf("the members are %v", got)
		}
	})
}
