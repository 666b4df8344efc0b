package config

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
)

func withVoters(policy, more string, voters ...string) (*Config, error) {
	text := fmt.Sprintf("[cluster]\nbalancer_key_file = \"balancer.key\"\npolicy = %q\nvoters = [\"%s\"]\n[[vip]]\naddress = \"10.0.0.42\"\n%s",
		policy, strings.Join(voters, `", "`), more)
	return Parse("voters.toml", []byte(text), readTestKey)
}

func manyVoters(n int) (all []string) {
	for i := range n {
		all = append(all, fmt.Sprintf("v%d=10.0.0.%d", i, i+1))
	}
	return all
}

func TestVotersAreRead(t *testing.T) {
	c, err := withVoters("safety", "", "a=10.0.0.1", "b=fd00::2", "c=[fd00::3]:9000")
	if err != nil {
		t.Fatal(err)
	}
	at := netip.MustParseAddrPort
	if want := (Voters{{"a", at("10.0.0.1:7947")}, {"b", at("[fd00::2]:7947")}, {"c", at("[fd00::3]:9000")}}); !slices.Equal(c.Cluster.Voters, want) {
		t.Errorf("got %v, want %v", c.Cluster.Voters, want)
	}
	if _, err := withVoters("safety", "", manyVoters(15)...); err != nil {
		t.Error(err)
	}
}

func TestWhatCannotBeSafeIsRefused(t *testing.T) {
	const router = "[bgp]\nannounce = \"all\"\n[[bgp.neighbour]]\naddress = \"10.0.0.254\"\nas = 65000\n"
	third := func(voter string) []string { return append(manyVoters(2), voter) }
	for _, c := range []struct {
		policy, more string
		voters       []string
		want         string
	}{
		{"availability", "", manyVoters(3), "voters have no effect"},
		{"safety", "", manyVoters(2), "at least 3 voters"},
		{"safety", "", manyVoters(16), "15"},
		{"safety", router, manyVoters(3), `with announce = "all" all of them do`},
		{"safety", "", third("v0=10.0.0.9"), "the voter v0"},
		{"safety", "", third("w=10.0.0.1:9000"), "a voter on the host 10.0.0.1"},
		{"safety", "", third("w=10.0.0.42"), "is a VIP"},
		{"safety", "", third("w=127.0.0.1"), "loopback"},
		{"safety", "", third("w=10.0.0.9:0"), "not a voter's name and IP address"},
		{"safety", "", third("w=witness.example.com"), "not a voter's name and IP address"},
		{"safety", "", third("10.0.0.9"), "not a voter's name and IP address"},
		{"safety", "", third("=10.0.0.9"), "the voter's name cannot be"},
	} {
		if _, err := withVoters(c.policy, c.more, c.voters...); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s %v: got %v, want %q", c.policy, c.voters, err, c.want)
		}
	}
}

func TestOnlyListsWhoseMajoritiesMeetOverlap(t *testing.T) {
	list := func(names string) (vs Voters) {
		for _, name := range names {
			vs = append(vs, Voter{Name: string(name)})
		}
		return vs
	}
	for pair, want := range map[[2]string]bool{
		{"abc", "cba"}: true, {"", "abc"}: true, {"abc", "abcd"}: true, {"abcd", "abcde"}: true,
		{"abc", "abd"}: false, {"abc", "abcde"}: false,
	} {
		if a, b := list(pair[0]), list(pair[1]); a.Overlaps(b) != want || b.Overlaps(a) != want {
			t.Errorf("%v: want %v", pair, want)
		}
	}
}
