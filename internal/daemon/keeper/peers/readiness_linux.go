package peers

import (
	"encoding/binary"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/arrival"
)

// Readiness is what a balancer says of its own verdict (package readiness), beyond the fitness in its adverts.
type Readiness struct {
	LivePools int
	Reason    string // why it cannot serve; "": it can
	Empty     bool   // its host has no connection to the VIPs; false if it may have some, or is too old to say
	// VRRPSources are the addresses from which it sends VRRP adverts, separated by spaces.
	VRRPSources string
	Probes      bool   // it reads messages of package reach
	SharedPort  uint16 // of a frontend at which another program gets clients of a VIP; 0: there is none

	NoDefaultRoute Families
	Misses         string // the peers that it no longer hears on the VIPs' segment, separated by spaces
	WatchesClients bool   // it sends the next two
	Sighting       arrival.Sighting
	Verdict        arrival.Verdict

	AwaitsRole bool // Reason is only a track for one host
	Rechecking bool // LivePools is 0 only until a check has confirmed its backends

	LastReset Reset
	Rehearses bool // it is about to suffer the fault of a rehearsal
}

// Reset names a peer whose connections a balancer has given up. The zero value names none.
type Reset struct {
	Boot  uint64 // of that peer's keeper
	Count uint32 // grows each time that the balancer gives up any peer's connections
}

// Families is a set of address families.
type Families uint8

const ipv4, ipv6 Families = 1, 2

// FamilyOf returns the set with an address's family.
func FamilyOf(a netip.Addr) Families {
	if a.Is4() {
		return ipv4
	}
	return ipv6
}

func (f Families) String() string {
	return [...]string{"", ipv4: "IPv4", ipv6: "IPv6", ipv4 | ipv6: "IPv4 and IPv6"}[f&(ipv4|ipv6)]
}

// appendReadiness appends the encoded form: version 1 · group (length 1) · live pools 4 · reason (length 1) · empty 1 ·
// VRRP sources (length 1) · probes 1 · shared port 2 · no default route 1 · misses (length 1) · watches clients 1 · sighting: epoch 8,
// sight 1 · verdict: epoch 8, outcome 1, wants 1, why (length 1) · awaits role 1 · rechecking 1 · last reset: boot 8,
// count 4 · rehearses 1. Fields at the end are left out while they are zero, and later versions may add more.
func appendReadiness(b []byte, group string, r *Readiness) []byte {
	b = binary.BigEndian.AppendUint32(appendText(append(b, readinessVersion), group), uint32(r.LivePools))
	b = appendText(b, r.Reason[:min(len(r.Reason), election.MaxText)])
	flag := map[bool][]byte{false: {0}, true: {1}}
	optional := [][]byte{
		flag[r.Empty], appendText(nil, r.VRRPSources[:min(len(r.VRRPSources), math.MaxUint8)]), flag[r.Probes], binary.BigEndian.AppendUint16(nil, r.SharedPort),
		{byte(r.NoDefaultRoute)},
		appendText(nil, r.Misses[:min(len(r.Misses), math.MaxUint8)]), flag[r.WatchesClients],
		append(binary.BigEndian.AppendUint64(nil, r.Sighting.Epoch), byte(r.Sighting.Sees)), encodeVerdict(r.Verdict),
		flag[r.AwaitsRole], flag[r.Rechecking],
		binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(nil, r.LastReset.Boot), r.LastReset.Count),
		flag[r.Rehearses],
	}
	for len(optional) > 0 && slices.Max(optional[len(optional)-1]) == 0 {
		optional = optional[:len(optional)-1]
	}
	return append(b, slices.Concat(optional...)...)
}

func encodeVerdict(v arrival.Verdict) []byte {
	b := append(binary.BigEndian.AppendUint64(nil, v.Epoch), byte(v.Outcome), byte(v.Wants))
	return appendText(b, v.Why[:min(len(v.Why), math.MaxUint8)])
}

func parseReadiness(b []byte) (Message, error) {
	r := newMessageReader(b)
	version, group := r.Byte(), r.text(election.MaxNameLen)
	ready := &Readiness{LivePools: int(r.Uint32()), Reason: strings.ToValidUTF8(r.text(election.MaxText), "?")}
	ready.Empty = r.Len() > 0 && r.Byte() == 1
	if r.Len() > 0 {
		ready.VRRPSources = r.text(math.MaxUint8)
	}
	ready.Probes = r.Len() > 0 && r.Byte() == 1
	if r.Len() > 1 {
		ready.SharedPort = r.Uint16()
	}
	if r.Len() > 0 {
		ready.NoDefaultRoute = Families(r.Byte())
	}
	if r.Len() > 0 {
		ready.Misses = r.text(math.MaxUint8)
	}
	ready.WatchesClients = r.Len() > 0 && r.Byte() == 1
	if r.Len() > 0 {
		ready.Sighting = arrival.Sighting{Epoch: r.Uint64(), Sees: arrival.Sight(r.Byte())}
	}
	if r.Len() > 0 {
		ready.Verdict = arrival.Verdict{Epoch: r.Uint64(), Outcome: arrival.Outcome(r.Byte()), Wants: arrival.Help(r.Byte())}
		ready.Verdict.Why = strings.ToValidUTF8(r.text(math.MaxUint8), "?")
	}
	ready.AwaitsRole = r.Len() > 0 && r.Byte() == 1
	ready.Rechecking = r.Len() > 0 && r.Byte() == 1
	if r.Len() >= 12 {
		ready.LastReset = Reset{Boot: r.Uint64(), Count: r.Uint32()}
	}
	ready.Rehearses = r.Len() > 0 && r.Byte() == 1
	if r.Err() != nil || version != readinessVersion {
		return Message{}, fmt.Errorf("%w: of readiness", ErrMalformed)
	}
	return Message{Group: group, Readiness: ready}, nil
}
