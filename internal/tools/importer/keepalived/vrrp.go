package keepalived

import (
	"cmp"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
	"github.com/tandem-lb/tandem/internal/tools/importer/report"
)

// Each vrrp_instance becomes a [[vrrp]], so that a host with Tandem and one that still runs keepalived are a pair.

// virtualRouter is the [[vrrp]] of an instance.
type virtualRouter struct {
	instance, id *statement
	globals      *statement // all lines of global_defs
	advertised   []address  // not empty
	table        *draft.Block
}

// globalDefs joins the lines of all global_defs.
func globalDefs(all []*statement) *statement {
	joined := new(statement)
	for _, s := range all {
		if s.words[0] == "global_defs" {
			joined.body = append(joined.body, s.body...)
		}
	}
	return joined
}

// advertisedBy returns the addresses that an instance lists in its adverts, which are of one family.
func (l *layout) advertisedBy(instance *statement) (all []address) {
	for _, a := range l.addresses[instance] {
		if a.addr.IsValid() && !a.excluded && (len(all) == 0 || a.addr.Is6() == all[0].addr.Is6()) {
			all = append(all, a)
		}
	}
	return all
}

// virtualRouter writes the [[vrrp]] of an instance whose other lines have been imported.
func (k *keepalivedImport) virtualRouter(instance *statement, in scope) {
	r := &virtualRouter{instance: instance, id: instance.child("virtual_router_id"), globals: k.defs, advertised: k.advertisedBy(instance)}
	if r.id == nil {
		return // keepalived refuses such an instance
	}
	n, err := strconv.Atoi(r.id.arg(1))
	switch {
	case err != nil || n < 1 || n > 255:
		k.Record(r.id.Position, report.Left, "it is not a number from 1 to 255"+noPair)
		return
	case len(r.advertised) == 0:
		k.Record(r.id.Position, report.Left, "its adverts list no address, as when a program moves the VIP"+noPair)
		return
	}
	first, at := r.advertised[0], r.id.Position
	r.table = k.Add("[[vrrp]]", at)
	r.table.SetRequired("id", strconv.Itoa(n), at)
	if first.group != "" {
		r.table.SetRequired("group", draft.Quote(first.group), at)
	}
	if i := instance.child("interface"); i.arg(1) != "" && (i.arg(1) != first.device || first.routed || first.follows) {
		r.table.Set("interface", draft.Quote(i.arg(1)), i.Position)
	}
	for _, a := range r.advertised {
		if a.group == first.group {
			r.table.Append("addresses", draft.Quote(a.addr.String()), at)
		}
	}
	r.table.List("addresses", at).Required = true
	k.vrrpDialect(r)
	k.vrrpPassword(r)
	k.vrrpPeers(r)
	if w := k.healthyWeight(instance, in); w > 0 {
		r.table.Set("weight", strconv.Itoa(min(w, 253)), at)
	}
	k.routers = append(k.routers, r)
}

// noPair ends the reason why an instance has no [[vrrp]].
const noPair = "; without [[vrrp]] a balancer and a keepalived are no pair, so stop keepalived on all hosts before the VIP moves to Tandem"

// setting returns the line of the instance, or else the global one.
func (r *virtualRouter) setting(own, global string) *statement {
	return cmp.Or(r.instance.child(own), r.globals.child(global))
}

// switchedOn reads a switch of keepalived, which is on if it has no value.
func switchedOn(s *statement) bool {
	return s != nil && !slices.Contains([]string{"off", "false", "no"}, s.arg(1))
}

func (r *virtualRouter) version3() bool {
	return r.advertised[0].addr.Is6() || r.setting("version", "vrrp_version").arg(1) == "3"
}

// vrrpDialect imports the version, the interval and the checksum.
func (k *keepalivedImport) vrrpDialect(r *virtualRouter) {
	step, longest := time.Second, 255*time.Second
	if r.version3() {
		step, longest = 10*time.Millisecond, 40950*time.Millisecond
		r.table.Set("version", "3", r.id.Position)
	}
	if s := r.setting("version", "vrrp_version"); s != nil {
		k.Record(s.Position, report.Taken, "vrrp.version")
	}
	if s := r.instance.child("advert_int"); seconds().MatchString(s.arg(1)) {
		n, _ := strconv.ParseFloat(s.arg(1), 64)
		if d := min(max(time.Duration(math.Round(n*1e6)*1e3).Round(step), step), longest); n > 0 && d != time.Second {
			r.table.Set("interval", draft.Quote(d.String()), s.Position)
		}
		k.Record(s.Position, report.Changed, "vrrp.interval; "+ownAdverts)
	}
	if s := r.setting("v3_checksum_as_v2", "v3_checksum_as_v2"); s != nil {
		if switchedOn(s) && r.version3() && r.advertised[0].addr.Is4() {
			r.table.Set("checksum", draft.Quote("message"), s.Position)
		}
		k.Record(s.Position, report.Taken, "vrrp.checksum")
	}
}

const ownAdverts = "between balancers adverts go every 20 ms; cluster.advert_interval changes that, and with it how soon a backup takes over"

func (k *keepalivedImport) vrrpPassword(r *virtualRouter) {
	s := r.instance.child("authentication")
	if s == nil {
		return
	}
	switch kind, password := s.child("auth_type").arg(1), s.child("auth_pass"); {
	case r.version3() || switchedOn(r.setting("strict_mode", "vrrp_strict")):
		k.skipNeedless(s, "keepalived ignores it in version 3 and in strict mode")
	case kind == "AH":
		k.skip(s, "Tandem has no AH, so it and keepalived do not hear each other, and both may have the VIP: change to auth_type PASS on all hosts first")
	case kind != "PASS" || password.arg(1) == "":
		k.skipNeedless(s, "keepalived ignores it unless it has both a type and a secret")
	default:
		r.table.Set("password", draft.Quote(password.arg(1)), password.Position)
		for _, c := range s.body {
			k.Record(c.Position, report.Taken, "")
		}
		k.Record(s.Position, report.Changed, "it is in [[vrrp]], and counts only towards keepalived; between balancers, keys take its place")
	}
}

// vrrpPeers lists all hosts, since all balancers have the same file.
func (k *keepalivedImport) vrrpPeers(r *virtualRouter) {
	add := func(s *statement, text string) bool {
		text, _, _ = strings.Cut(text, "/")
		addr, err := netip.ParseAddr(text)
		usable := err == nil && addr.Is6() == r.advertised[0].addr.Is6()
		if usable {
			r.table.Append("peers", draft.Quote(addr.String()), s.Position)
		}
		return usable
	}
	for _, list := range r.instance.body {
		if list.words[0] == "unicast_peer" {
			for _, p := range list.body {
				add(p, p.words[0])
			}
		}
	}
	if own := r.instance.child("unicast_src_ip"); r.table.Has("peers") && !add(own, own.arg(1)) {
		k.Record(r.instance.child("unicast_peer").Position, report.Changed, "vrrp.peers must name all hosts: add the address of this one, or the other hosts send it no adverts")
	}
}

// healthyWeight returns what keepalived adds to the priority of an instance while all is well. Tracks that the import
// leaves out count too: a balancer that can serve stands for a host on which they succeed.
func (k *keepalivedImport) healthyWeight(instance *statement, in scope) (sum int) {
	var lists []*statement
	if in.ignoresWeights == "" {
		lists = slices.Clone(instance.body)
	}
	if priorityOf(instance).arg(1) != "255" {
		lists = append(lists, k.syncOf[instance].lines()...)
	}
	seen := map[subject]bool{}
	for _, list := range lists {
		for _, c := range list.body {
			what := subject{list.words[0], c.words[0]}
			def := k.watched.definitions[what]
			if seen[what] || def == nil && what.list != "track_interface" && what.list != "track_bfd" {
				continue
			}
			seen[what] = true
			if u := useOf(c, def); u.reverse {
				sum += min(max(-u.weight, 0), 254)
			} else {
				sum += min(max(u.weight, 0), 254)
			}
		}
	}
	return sum
}

// reportRouter says how the pair differs from two keepaliveds. The configuration has been repaired by then.
func (k *keepalivedImport) reportRouter(r *virtualRouter) {
	at := r.id.Position
	if r.table.Gone {
		_, why := k.LastResult(at)
		k.Record(at, report.Left, why+noPair)
		return
	}
	k.Record(at, report.Changed, "vrrp.id, until keepalived is gone. Between balancers, "+routerID)
	if w := r.table.Value("weight"); w != "" {
		k.AddDifference(at, "vrrp.weight = "+w+" is what the tracks add to keepalived's priority while they succeed")
	}
	listed := r.table.List("addresses", at).Items
	for _, a := range k.addresses[r.instance] {
		advertised := slices.ContainsFunc(r.advertised, func(o address) bool { return o.statement == a.statement })
		switch {
		case advertised && !slices.ContainsFunc(listed, func(i draft.ListItem) bool { return i.Value == draft.Quote(a.addr.String()) }):
			k.AddDifference(at, fmt.Sprintf("%v is left out or in another group, so keepalived discards Tandem's adverts and keeps the VIPs until it is stopped", a.addr))
		case a.addr.IsValid() && a.group != r.advertised[0].group:
			k.AddDifference(at, fmt.Sprintf("%v is in another group, which is no partner of keepalived", a.addr))
		}
	}
	if p, _ := strconv.Atoi(priorityOf(r.instance).arg(1)); p == 255 || p+k.healthyWeight(r.instance, k.scope(r.instance, k.watched)) >= 254 {
		k.AddDifference(at, "tandem handover cannot outrank a keepalived with the priority 254 or 255: lower that first, or stop keepalived to move the VIP")
	}
}
