package config

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/sys/textfile"
)

type rawBGP struct {
	table
	AS        number          `toml:"as" default:"65001" min:"1" max:"4294967295"`
	HoldTime  duration        `toml:"hold_time" default:"9s" min:"3s" max:"1h"`
	Announce  text            `toml:"announce" default:"active" oneof:"active,all"`
	Neighbour []*rawNeighbour `toml:"neighbour" max:"16"`
}

type rawNeighbour struct {
	table
	Address      text   `toml:"address" need:"192.168.42.1"`
	Port         number `toml:"port" default:"179" min:"1" max:"65535"`
	AS           number `toml:"as" need:"65000" min:"1" max:"4294967295"`
	PasswordFile text   `toml:"password_file"`
}

// maxPassword is the limit of Linux for a TCP connection.
const maxPassword = 80

// bgp checks which routers learn the VIPs.
func (c *checker) bgp(raw *rawBGP, vips []*rawVIP) settings.BGP {
	all := raw.Announce.V == "all"
	if len(raw.Neighbour) == 0 {
		if all {
			c.add(raw.Announce.At, "there is no BGP neighbour to spread clients over the balancers", "add a [[bgp.neighbour]], or leave announce out")
		}
		return settings.BGP{}
	}
	if i := slices.IndexFunc(vips, func(v *rawVIP) bool { return v.Claim.V == "hook" }); all && i >= 0 {
		c.add(raw.Announce.At, fmt.Sprintf(`not every balancer can announce %s, which has claim = "hook": the network lets only one node hold the address`, vips[i].Address.V),
			`leave announce out, or claim with "announce"`)
	}
	b := settings.BGP{AS: uint32(raw.AS.V), HoldTime: raw.HoldTime.V.Truncate(time.Second), All: all}
	seen := map[netip.Addr]position{}
	for _, r := range raw.Neighbour {
		n := settings.Neighbour{AS: uint32(r.AS.V), Password: c.password(r.PasswordFile)}
		if r.Address.Set && !r.Address.Bad {
			if a := c.host(r.Address); a.IsValid() {
				n.Addr = netip.AddrPortFrom(a, uint16(r.Port.V))
				reportDuplicate(&c.report, seen, a, r.Address.At, "the neighbour "+a.String())
			}
		}
		b.Neighbours = append(b.Neighbours, n)
	}
	return b
}

// password reads the only line of a file that other users must not be able to read. Errors never contain it.
func (f *files) password(t text) string {
	if !t.Set || t.Bad {
		return ""
	}
	data, err := f.text(t.V)
	password := strings.Trim(string(data), "\r\n")
	switch {
	case err == nil && password == "":
		err = errors.New("it is empty")
	case err == nil && len(password) > maxPassword:
		err = fmt.Errorf("it has %d bytes, more than the %d that a router can check", len(password), maxPassword)
	case err == nil && strings.ContainsAny(password, "\r\n"):
		err = errors.New("it has more than one line")
	}
	if err != nil {
		f.add(t.At, fmt.Sprintf("the password cannot be read from %s: %v", t.V, withoutPath(err)), readRemedy(t.V, err))
		return ""
	}
	if textfile.Trim(password) != password {
		f.warn(t.At, fmt.Sprintf("the password in %s begins or ends with a space, or another invisible character, which is part of the password", t.V), "remove it if that is not intended")
	}
	return password
}
