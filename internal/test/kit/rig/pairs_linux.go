package rig

import (
	"errors"
	"net/netip"
	"os"
	"testing"

	"github.com/tandem-lb/tandem/internal/lab"
)

// NewPair returns a site with two balancers and two apps that all know each other.
func NewPair(t *testing.T) (s *Site, active string) {
	s = NewSite(t)
	return s, s.Pair()
}

// RoutedSite returns a site whose client is behind a router that learns by BGP where the VIP is. conf is added to the
// balancers' [bgp].
func RoutedSite(t *testing.T, conf string) *Site {
	s := NewSiteOn(t, lab.Config{Segments: []string{"lan", "world"}})
	for name, addrs := range map[string][2]string{"router": {"192.168.42.1/24", "10.7.0.1/24"}, "far": {"169.254.7.2/32", "10.7.0.2/24"}} {
		h, err := s.Net.Lab.Host(name, netip.MustParsePrefix(addrs[0]))
		if err == nil {
			err = h.Attach("world", netip.MustParsePrefix(addrs[1]))
		}
		if err != nil {
			t.Fatal(err)
		}
		s.Hosts[name] = h
	}
	s.Must(s.Hosts["router"].Do(func() error {
		return errors.Join(os.WriteFile("/proc/sys/net/ipv4/ip_forward", []byte("1"), 0),
			os.WriteFile("/proc/sys/net/ipv4/fib_multipath_hash_policy", []byte("1"), 0)) // ports count, too
	}))
	s.IP("far", "route add 192.168.42.0/24 via 10.7.0.1")
	for _, lb := range []string{"lb1", "lb2", "web3"} {
		s.IP(lb, "route add 10.7.0.0/24 via 192.168.42.1")
	}
	s.Conf = PairConf("") + "[bgp]\nhold_time = \"3s\"\n" + conf
	return s
}

// NewTwoGroupSite returns a site whose lb1 is active for two groups, and can hand them over to lb2.
func NewTwoGroupSite(t *testing.T) *Site {
	t.Helper()
	s := NewSite(t)
	s.Configured("lb1", twoGroups)
	s.StartApp("web1", "web2")
	s.UntilServedBy("web1", "web2")
	s.Configured("lb2", twoGroups)
	s.UntilStates("active active", "backup backup")
	s.UntilPeerFit("lb2")
	s.UntilLinked("lb1")
	return s
}

// NewKeyedPair is NewPair with a balancer key.
func NewKeyedPair(t *testing.T) (s *Site, active string) {
	s = NewSite(t)
	s.Conf = s.KeyedConf(Key('a'))
	return s, s.Pair()
}

// NewRelayedPair is NewPair with RelayedAdverts.
func NewRelayedPair(t *testing.T) (s *Site, active string) {
	s = NewSite(t)
	s.Conf = PairConf(RelayedAdverts)
	return s, s.Pair()
}
