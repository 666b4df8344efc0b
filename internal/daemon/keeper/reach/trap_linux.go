package reach

import (
	"encoding/binary"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/forward/segment"
	"github.com/tandem-lb/tandem/internal/sys/nft"
)

// The trap follows a probe through the host. Any other packet meets one comparison at each of these hooks.
//
//	ingress, first       add SOURCE to @arrived
//	ingress, before dsr  to a port of mode "forward": goto passed
//	prerouting, last     to a VIP that this host lacks: write the host's own address there
//	input, first         write the VIP back
//	input, last          goto passed
//	forward, last        goto passed; with mode "nat" that is in postrouting
//	output, first        drop the host's answers to probes
//	chain passed         add SOURCE . DESTINATION to @passed; drop
//
// So only the routing decision sees the own address, and the host needs no route or address for the test. Entries expire
// by themselves, so a round changes no table.
//
// In an unprivileged container the kernel may forbid writing to a packet. Then the trap drops the probes that it cannot
// steer, which a host that forwards would let pass by the wrong chain. Such a spare is tried at its own address: see withoutvip.go.

const (
	setArrived   = "arrived"
	setPassed    = "passed"
	setForwarded = "forwarded"
	chainPassed  = "passed"

	// A probe stays in setPassed for longer than in setArrived, and has more room there, so it never seems to be dropped.
	arrivedLife, passedLife = 4 * time.Second, 6 * time.Second
	maxArrived, maxPassed   = 1 << 13, 1 << 16

	// hopLimit proves that a probe comes from the segment (RFC 5082).
	hopLimit = 255
)

// trap is the layout of the table that catches probes.
type trap struct {
	devices   []device
	absent    []detour
	forwarded []status.Port
	nat       bool
	noRewrite bool
}

// detour is a destination that this host lacks, and an address of the same interface that it has.
type detour struct{ to, by netip.Addr }

func sourceKey(f *nft.IP) []nft.Load { return []nft.Load{f.Source, f.Tuple().ClientPort} }

func (t trap) build(b builder) {
	b.chain("arrived")
	b.rule("arrived", nft.NotForUs(), nft.Drop)
	b.chain(chainPassed)
	for _, f := range families {
		key, hops := []nft.Field{f.Addr, nft.Service}, uint32(8)
		if f == nft.IP6 {
			hops = 7
		}
		b.set(nft.KeySet{Name: setArrived + f.Name, Key: key, Timeout: arrivedLife, Size: maxArrived})
		b.set(nft.KeySet{Name: setPassed + f.Name, Key: slices.Concat(key, key), Timeout: passedLife, Size: maxPassed})
		b.rule("arrived", f.Packets(), nft.Equal(nft.NetworkHeader, hops, []byte{hopLimit}), nft.AddTo(setArrived+f.Name, sourceKey(f)...), nft.Accept)
		b.rule(chainPassed, f.Packets(), nft.In(setArrived+f.Name, sourceKey(f)...), nft.AddTo(setPassed+f.Name, append(sourceKey(f), f.Dest, f.Tuple().ServerPort)...))
	}
	b.rule("arrived", nft.Drop)
	b.rule(chainPassed, nft.Drop)

	exit := nft.Chain{Name: "exit", Hook: nft.HookForward, Priority: last}
	if t.nat {
		exit.Hook, exit.Priority = nft.HookPostrouting, beforeSNAT
	}
	b.hook(exit, nft.Probe, nft.Goto(chainPassed))
	b.hook(nft.Chain{Name: "input", Hook: nft.HookIn, Priority: last}, nft.Probe, nft.Goto(chainPassed))
	dropAnswers(b)
	t.catchForwarded(b)
	t.steer(b)
	b.ingress("ingress", t.devices, first, nft.Probe, nft.Goto("arrived"))
}

func (t trap) catchForwarded(b builder) {
	if len(t.forwarded) == 0 {
		return
	}
	b.chain("forwarded")
	for _, f := range flavoursOf(t.forwarded) {
		b.portSet(f, setForwarded, t.forwarded)
		b.rule("forwarded", f.to(setForwarded), nft.Goto(chainPassed))
	}
	b.ingress("before_forward", t.devices, beforeForward, nft.Probe, nft.Goto("forwarded"))
}

func (t trap) steer(b builder) {
	if len(t.absent) == 0 {
		return
	}
	b.chain("steer")
	b.chain("restore")
	for _, f := range flavoursOf(t.forwarded) { // on a bridge, prerouting may come before ingress
		b.rule("steer", f.to(setForwarded), nft.Accept)
	}
	const unused = 32 // the offset of four zeros in a probe, which carry the number of the detour
	for i, d := range t.absent {
		f, number := nft.IPOf(d.to), binary.BigEndian.AppendUint32(nil, uint32(i+1))
		if t.noRewrite {
			b.rule("steer", f.Packets(), f.Dest.Is(d.to.AsSlice()), nft.Drop)
			continue
		}
		b.rule("steer", f.Packets(), f.Dest.Is(d.to.AsSlice()), f.SetDest(d.by), nft.Set(nft.TransportHeader, unused, number), nft.Accept)
		b.rule("restore", f.Packets(), nft.Equal(nft.TransportHeader, unused, number), f.SetDest(d.to), nft.Set(nft.TransportHeader, unused, make([]byte, 4)), nft.Accept)
	}
	b.hook(nft.Chain{Name: "before_routing", Hook: nft.HookPrerouting, Priority: last}, nft.Probe, nft.Goto("steer"))
	b.hook(nft.Chain{Name: "after_routing", Hook: nft.HookIn, Priority: first}, nft.Probe, nft.Goto("restore"))
}

// dropAnswers keeps a firewall's refusals and the kernel's redirects from the machine whose address a probe has borne.
func dropAnswers(b builder) {
	const (
		ackOffset, flagsOffset = 8, 13
		icmpHeader             = 8
		redirectHeader         = 40 + 8 // of IPv6, with that of the option that quotes the packet
		macOption              = 8      // it may come between the two
	)
	acknowledged := binary.BigEndian.AppendUint32(nil, binary.BigEndian.Uint32(nft.ProbeSegment[4:])+1)
	b.hook(nft.Chain{Name: "output", Hook: nft.HookOut, Priority: first}, tcp, nft.NotEqual(nft.TransportHeader, ackOffset, acknowledged), nft.Accept)
	b.rule("output", nft.Protocol(unix.IPPROTO_UDP), nft.Accept)
	for _, f := range families {
		back := []nft.Load{f.Dest, f.Tuple().ServerPort}
		answer := slices.Concat(f.Packets(), tcp, nft.In(setArrived+f.Name, back...))
		// A SYN proxy answers in place of the listener, so the probe has passed.
		b.rule("output", answer, nft.Masked(nft.TransportHeader, flagsOffset, []byte{segment.SYN}, []byte{segment.SYN}), nft.AddTo(setPassed+f.Name, append(back, sourceKey(f)...)...))
		b.rule("output", answer, nft.Drop)
	}
	b.rule("output", nft.Protocol(unix.IPPROTO_ICMP), nft.QuotedProbe(icmpHeader+segment.Header4), nft.Drop)
	for _, offset := range []uint32{icmpHeader, redirectHeader, redirectHeader + macOption} {
		b.rule("output", nft.Protocol(unix.IPPROTO_ICMPV6), nft.QuotedProbe(offset+segment.Header6), nft.Drop)
	}
}

// readTrap adds the probes of one family that have arrived: by source, the destination with which each has come out, if it has.
func readTrap(conn *nft.Conn, table string, f *nft.IP, caught map[netip.AddrPort]netip.AddrPort) error {
	arrived, err := conn.KeyCounts(nft.Inet, table, setArrived+f.Name)
	if err != nil {
		return err
	}
	passed, err := conn.KeyCounts(nft.Inet, table, setPassed+f.Name)
	for key := range arrived {
		caught[parseKey(key)] = netip.AddrPort{}
	}
	for key := range passed {
		caught[parseKey(key[:len(key)/2])] = parseKey(key[len(key)/2:])
	}
	return err
}

// packet returns a probe as an IP packet.
func (p Probe) packet() []byte {
	body := nft.ProbeSegment
	if p.Port.UDP {
		return segment.Datagram(p.From, p.To, hopLimit, body[8:])
	}
	return segment.Wrap(p.From, p.To, hopLimit, body[:])
}
