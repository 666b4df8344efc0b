package config

import (
	"cmp"
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/election/quorum"
)

// WitnessPort is where a witness listens by default. It is also the default advert_port.
const WitnessPort = 7947

// minVoters is the smallest number of voters of which one may fail.
const minVoters = 3

// Voter is a balancer or a witness that votes under policy "safety".
type Voter struct {
	Name string
	Addr netip.AddrPort
}

// Voters is the list of voters; empty with policy "availability".
type Voters []Voter

// Names returns the voters' names in the order of the file.
func (vs Voters) Names() (names []string) {
	for _, v := range vs {
		names = append(names, v.Name)
	}
	return names
}

// Require returns an error if there are voters, and the balancer with this name is not among them.
func (vs Voters) Require(node string) error {
	if names := vs.Names(); len(names) > 0 && !slices.Contains(names, node) {
		return fmt.Errorf("this balancer is called %s, and the voters are %s: add it to voters, or give its name with --name", node, strings.Join(names, ", "))
	}
	return nil
}

// Overlaps says whether each majority of one list has a voter in common with each majority of the other. Only then
// may balancers with either list run at the same time. A name at another address counts as another voter, since the
// process at the old address may still vote. An empty list promises no safety, so it goes with any other.
func (vs Voters) Overlaps(other Voters) bool {
	if len(vs) == 0 || len(other) == 0 {
		return true
	}
	all := len(vs)
	for _, v := range other {
		if !slices.Contains(vs, v) {
			all++
		}
	}
	return len(vs)/2+1+len(other)/2+1 > all
}

// voters checks the policy, and returns its voters. The VIPs must have been checked.
func (c *checker) voters(raw *rawConfig) Voters {
	policy, list := raw.Cluster.Policy, raw.Cluster.Voters
	switch {
	case policy.Bad || list.Bad:
		return nil
	case policy.V != "safety":
		if len(list.V) > 0 {
			c.add(list.At, `voters have no effect with policy "availability"`, `add policy = "safety", or leave voters out`)
		}
		return nil
	case len(list.V) < minVoters:
		at := policy.At
		if list.Set {
			at = list.At
		}
		c.add(at, fmt.Sprintf(`policy "safety" needs at least %d voters, and there are %d: with fewer, the failure of any one is an outage`, minVoters, len(list.V)),
			`list the balancers and a 'tandem witness': voters = ["lb1=192.168.42.11", "lb2=192.168.42.12", "witness=192.168.42.13"]`)
	}
	c.refuseWithSafety(raw)
	var voters Voters
	names, hosts := map[string]position{}, map[netip.Addr]position{}
	for _, t := range list.V {
		if v, ok := c.voter(t); ok {
			reportDuplicate(&c.report, names, v.Name, t.At, "the voter "+v.Name)
			reportDuplicate(&c.report, hosts, v.Addr.Addr(), t.At, "a voter on the host "+v.Addr.Addr().String())
			voters = append(voters, v)
		}
	}
	return voters
}

// refuseWithSafety reports settings with which a VIP could have two owners in spite of the votes.
func (c *checker) refuseWithSafety(raw *rawConfig) {
	if !raw.Cluster.BalancerKeyFile.Set {
		c.add(raw.Cluster.Policy.At, `policy "safety" needs balancer_key_file, or any host could forge votes`,
			"make a key with 'tandem keygen balancer.key', and name it in balancer_key_file")
	}
	if len(raw.VIP) == 0 {
		c.add(raw.Cluster.Policy.At, "there is no VIP to vote on", "add a [[vip]], or leave policy and voters out")
	}
	for _, v := range raw.VRRP {
		c.add(v.Key, `policy "safety" lets only a majority give a VIP away, and with VRRP any host of the segment can take it`, "finish the move from keepalived first, and remove [[vrrp]]")
	}
	const why = `policy "safety" lets only one balancer serve a VIP, and with %s all of them do`
	for _, v := range raw.VIP {
		if v.Spread.V {
			c.add(v.Spread.At, fmt.Sprintf(why, "spread"), "leave spread out")
		}
	}
	if raw.BGP.Announce.V == "all" {
		c.add(raw.BGP.Announce.At, fmt.Sprintf(why, `announce = "all"`), "leave announce out")
	}
}

// voter reads NAME=ADDRESS or NAME=ADDRESS:PORT.
func (c *checker) voter(t text) (Voter, bool) {
	name, place, _ := strings.Cut(t.V, "=")
	at, err := netip.ParseAddrPort(place)
	if a, alone := netip.ParseAddr(place); alone == nil {
		at, err = netip.AddrPortFrom(a, c.cfg.Cluster.AdvertPort), nil
	}
	if err != nil || at.Port() == 0 {
		c.add(t.At, fmt.Sprintf("%q is not a voter's name and IP address", t.V), `write NAME=ADDRESS or NAME=ADDRESS:PORT, as in "lb1=192.168.42.11"`)
		return Voter{}, false
	}
	c.name(text{V: name, Set: true, At: t.At}, "the voter's name")
	_, ok := c.unicast(text{V: at.Addr().String(), Set: true, At: t.At})
	if slices.ContainsFunc(c.cfg.VIPs, func(v VIP) bool { return v.Address == at.Addr() }) {
		c.add(t.At, fmt.Sprintf("%s is a VIP, which moves", at.Addr()), "give the voter's own address")
	}
	return Voter{name, at}, ok
}

// Witness says how a process that is no balancer votes.
type Witness struct {
	Listen netip.AddrPort // an invalid Addr means all addresses
	Keys   [][]byte       // nil: it does not vote
}

type rawWitness struct {
	table
	KeyFile text `toml:"key_file"`
	Votes   text `toml:"votes" default:":7947"`
}

// LoadWitness checks the flags of 'tandem witness', and reads its key file. The error is of type [Errors].
func LoadWitness(keyFile, listen string) (Witness, error) {
	f := &files{read: readKeyFile}
	flag := func(name, value string) text {
		return text{V: value, Set: true, At: flagValue(name, kindText, value).at}
	}
	w := f.witness(flag("--key-file", keyFile), flag("--listen", listen))
	if err := f.sorted(); err != nil {
		return Witness{}, err
	}
	return w, nil
}

func (f *files) witness(keyFile, listen text) (w Witness) {
	w.Listen, _ = f.listen(listen)
	if keyFile.Set && !keyFile.Bad {
		if _, err := f.read(keyFile.V); errors.Is(err, fs.ErrNotExist) { // a key that 'tandem keygen FILE' makes would be of no use
			f.add(keyFile.At, "cannot read the key file: "+withoutPath(err).Error(),
				cmp.Or(deniedRemedy(err), "make it on a balancer, and copy it here: tandem keygen --witness NAME"))
			return w
		}
	}
	w.Keys = f.keyFile(keyFile)
	return w
}

// WriteWitnessKey creates the key file of the voter with this name, as [WriteKey] does. It has a line for each balancer
// key.
func WriteWitnessKey(path, name string, balancerKeys [][]byte) error {
	if !label().MatchString(name) {
		return fmt.Errorf("a voter's name cannot be %q", name)
	}
	lines := []string{"# The key of the witness " + name + ". It is good for that one vote, and for nothing else."}
	for _, key := range balancerKeys {
		lines = append(lines, base64.StdEncoding.EncodeToString(quorum.Key(key, name)))
	}
	return writeKeyFile(path, lines)
}
