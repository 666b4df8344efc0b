package keepalived

import (
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/sys/iproute"
	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
	"github.com/tandem-lb/tandem/internal/tools/importer/report"
)

// routeWords are keepalived's other names for the words of a route.
var routeWords = map[string]string{"gw": "via", "oif": "dev", "preference": "metric", "priority": "metric"}

// routeIn reads a line of virtual_routes, whose words may come in any order. dropped are those without a counterpart
// that do not change where packets go.
func routeIn(words []string) (r iproute.Route, dropped []string, err error) {
	var kind, to string
	var options []string
	scope := ""
	for i := 0; i < len(words); i++ {
		word, value := words[i], ""
		if other := routeWords[word]; other != "" {
			word = other
		}
		if i+2 < len(words) && word == "via" && (words[i+1] == "inet" || words[i+1] == "inet6") {
			i++
		}
		if i+1 < len(words) {
			value = words[i+1]
		}
		switch word {
		case "to", "unicast", "inet", "no_track":
		case "blackhole", "unreachable", "prohibit":
			kind = word
		case "onlink":
			options = append(options, word)
		case "via", "dev", "src", "metric", "table":
			options, i = append(options, word, value), i+1
		case "scope":
			scope, i = value, i+1
		case "protocol", "proto":
			dropped, i = append(dropped, word+" "+value), i+1
		default:
			if to == "" && word != "inet6" {
				to = word
			} else if word != "inet6" {
				options = append(options, word) // Parse names it
			}
		}
	}
	if to == "default6" || to == "default" && slices.Contains(words, "inet6") {
		to = "::/0"
	}
	if r, err = iproute.Parse(strings.Join(append([]string{kind, to}, options...), " ")); err != nil {
		return r, nil, err
	}
	usual := []string{"", "global", "universe"}
	if r.Type == "" && !r.Via.IsValid() {
		usual = []string{"", "link"}
	}
	if !slices.Contains(usual, scope) {
		dropped = append(dropped, "scope "+scope)
	}
	return r, dropped, nil
}

// movedRoute is a line that became a route of a VIP.
type movedRoute struct {
	from report.Position
	vip  *draft.Block
}

// routes imports virtual_routes. vips are the instance's addresses.
func (k *keepalivedImport) routes(s *statement, vips []*draft.Block, in scope) {
	if len(vips) == 0 {
		k.skip(s, "its instance has no address with which routes could move")
		return
	}
	k.Record(s.Position, report.Taken, "")
	for _, c := range s.body {
		r, dropped, err := routeIn(c.words)
		if err != nil {
			k.skip(c, "a VIP cannot have this route: "+err.Error())
			continue
		}
		// The kernel takes a route only while the host has its source address.
		vip := vips[max(0, slices.IndexFunc(vips, func(v *draft.Block) bool { return v.Value("address") == draft.Quote(r.Source.String()) }))]
		vip.Append("routes", draft.Quote(r.String()), c.Position)
		k.moved = append(k.moved, movedRoute{c.Position, vip})
		k.Record(c.Position, report.Taken, "a route of the VIP "+strings.Trim(vip.Value("address"), `"`))
		if len(dropped) > 0 {
			k.AddDifference(c.Position, "it has no "+strings.Join(dropped, " and no "))
		}
		if r.Device != "" && !slices.Contains(c.words, "no_track") && !slices.Contains(in.interfaces, r.Device) {
			if name := k.carrier(r.Device, use{from: c.Position}, in); name != "" {
				k.AddDifference(c.Position, "track."+name+" checks the carrier of its interface once a second"+failsEverywhere)
			}
		}
	}
}
