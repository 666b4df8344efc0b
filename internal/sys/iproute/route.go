// Package iproute reads routes in the notation of 'ip route', and puts them into the kernel's routing tables.
//
// Every route that it adds has the protocol number [Protocol]. So it never removes a route of the host or of another
// program, and it finds those of a process that was killed.
package iproute

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
)

// Protocol marks Tandem's routes: 'ip route show table all proto 79' lists them.
const Protocol = 79

// mainTable is the table of routes that name none.
const mainTable = 254

// Route is one route. Routes that mean the same are equal.
type Route struct {
	Type   string       `json:",omitempty"` // blackhole, unreachable or prohibit; empty: it leads somewhere
	To     netip.Prefix // without host bits
	Via    netip.Addr   `json:",omitzero"`
	Device string       `json:",omitempty"`
	Source netip.Addr   `json:",omitzero"`  // for the host's own packets
	Metric uint32       `json:",omitempty"` // 0: the kernel's default
	Table  uint32       `json:",omitempty"` // 0: the main table
	OnLink bool         `json:",omitempty"` // Via is on Device, although no subnet says so
}

var types = []string{"blackhole", "unreachable", "prohibit"}

// Parse reads "[TYPE] PREFIX [via ADDRESS] [dev NAME] [src ADDRESS] [metric N] [table N] [onlink]". The prefix "default"
// has the family of the route's addresses, and is for IPv4 if it has none.
func Parse(text string) (Route, error) {
	var r Route
	words := strings.Fields(text)
	if len(words) > 0 && slices.Contains(types, words[0]) {
		r.Type, words = words[0], words[1:]
	}
	if len(words) == 0 {
		return Route{}, errors.New("it has no destination")
	}
	seen := map[string]bool{}
	for rest := words[1:]; len(rest) > 0; {
		word := rest[0]
		if seen[word] {
			return Route{}, fmt.Errorf("it has %s twice", word)
		}
		seen[word] = true
		if word == "onlink" {
			r.OnLink, rest = true, rest[1:]
			continue
		}
		value := ""
		if len(rest) > 1 {
			value = rest[1]
		}
		if err := r.set(word, value); err != nil {
			return Route{}, err
		}
		rest = rest[2:]
	}
	if err := r.setDestination(words[0]); err != nil {
		return Route{}, err
	}
	if err := r.check(); err != nil {
		return Route{}, err
	}
	return r, nil
}

// set reads a word and its value. An empty value is an error.
func (r *Route) set(word, value string) (err error) {
	switch word {
	case "via":
		r.Via, err = address(value)
	case "src":
		r.Source, err = address(value)
	case "dev":
		strange := func(c rune) bool { return c <= ' ' || c > '~' || c == '/' || c == ':' }
		if r.Device = value; value == "" || len(value) > 15 || strings.ContainsFunc(value, strange) {
			err = fmt.Errorf("%q is not the name of an interface", value)
		}
	case "metric":
		r.Metric, err = number(value)
	case "table":
		if value == "main" {
			break
		}
		if r.Table, err = number(value); r.Table == mainTable {
			r.Table = 0
		}
	default:
		return fmt.Errorf("%q is none of via, dev, src, metric, table and onlink", word)
	}
	if err != nil {
		return fmt.Errorf("after %s, %w", word, err)
	}
	return nil
}

func address(text string) (netip.Addr, error) {
	a, err := netip.ParseAddr(text)
	if err != nil || a.Zone() != "" || a.Is4In6() || a.IsUnspecified() || a.IsMulticast() {
		return netip.Addr{}, fmt.Errorf("%q is not the address of a host", text)
	}
	return a, nil
}

func number(text string) (uint32, error) {
	n, err := strconv.ParseUint(text, 10, 32)
	if err != nil {
		return 0, fmt.Errorf("%q is not a number from 0 to 4294967295", text)
	}
	return uint32(n), nil
}

func (r *Route) setDestination(text string) error {
	if text == "default" {
		if text = "0.0.0.0/0"; r.Via.Is6() || r.Source.Is6() {
			text = "::/0"
		}
	}
	if a, err := address(text); err == nil {
		r.To = netip.PrefixFrom(a, a.BitLen())
		return nil
	}
	to, err := netip.ParsePrefix(text)
	switch {
	case err != nil || to.Addr().Is4In6():
		return fmt.Errorf("%q is not a network", text)
	case to != to.Masked():
		return fmt.Errorf("%s has host bits: the network is %s", to, to.Masked())
	}
	r.To = to
	return nil
}

func (r *Route) check() error {
	for _, a := range []netip.Addr{r.Via, r.Source} {
		if a.IsValid() && a.Is4() != r.To.Addr().Is4() {
			return fmt.Errorf("%s and %s are of different address families", r.To, a)
		}
	}
	switch leads := r.Via.IsValid() || r.Device != ""; {
	case r.Type != "" && leads:
		return fmt.Errorf("a route of the type %s has neither via nor dev", r.Type)
	case r.Type == "" && !leads:
		return errors.New("it needs via or dev")
	case r.OnLink && (!r.Via.IsValid() || r.Device == ""):
		return errors.New("onlink needs via and dev")
	case r.Via.Is6() && r.Via.IsLinkLocalUnicast() && r.Device == "":
		return errors.New("a link-local gateway needs dev")
	}
	return nil
}

// String writes the route so that [Parse] reads it.
func (r Route) String() string {
	text := strings.TrimSpace(r.Type + " " + r.To.String())
	add := func(has bool, word string, value any) {
		if has {
			text += fmt.Sprint(" ", word, " ", value)
		}
	}
	add(r.Via.IsValid(), "via", r.Via)
	add(r.Device != "", "dev", r.Device)
	add(r.Source.IsValid(), "src", r.Source)
	add(r.Metric != 0, "metric", r.Metric)
	add(r.Table != 0, "table", r.Table)
	if r.OnLink {
		text += " onlink"
	}
	return text
}
