package dsr

import (
	"fmt"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/forward/slots"
	"github.com/tandem-lb/tandem/internal/sys/nft"
	"golang.org/x/sys/unix"
)

// A table looks like this, and has the same for UDP and IPv6. A packet's mark holds the number of its backend.
//
//	map backends_4 { type mark : ipv4_addr }
//	map slotsPORT_4 { type mark : mark }
//	map tcpPORT_4 { type ipv4_addr . inet_service . ipv4_addr : mark; flags dynamic,timeout }
//	map openPORT_4 { like tcpPORT_4; it has the connections that the client has not closed; only for TCP }
//	map formerPORT_4 { like slotsPORT_4, with the timeout of tcpPORT_4; only for TCP }
//	map fragments_4 { type ipv4_addr . ipv4_addr . ID : mark; flags dynamic,timeout }
//	chain ingress {
//		type filter hook ingress device DEVICE priority -10
//		meta pkttype != host accept;  PROBE accept
//		ip daddr VIP goto servicesN                           (per VIP; those with the same services share a chain)
//	}
//	chain servicesN {
//		LATER FRAGMENT goto fragments_4
//		FIRST FRAGMENT delete DATAGRAM from @fragments_4
//		tcp dport PORT goto tcpPORT_4                         (these two per port)
//		TOO BIG about tcp sport PORT goto errors_tcpPORT_4
//	}
//	chain tcpPORT_4 {
//		SYN delete FLOW from @openPORT_4 and @tcpPORT_4
//		FIN or RST: move FLOW from @openPORT_4 to @tcpPORT_4
//		meta mark set FLOW map @openPORT_4                      update its timeout  goto send_4
//		meta mark set FLOW map @tcpPORT_4                       update its timeout  goto send_4
//		not SYN  meta mark set jhash CLIENT mod 997 map @formerPORT_4               goto new_tcpPORT_4
//		not SYN  meta mark set jhash CLIENT mod 997 map @slotsPORT_4   add FLOW to @tcpPORT_4  goto send_4
//		meta mark set jhash CLIENT mod 997 map @slotsPORT_4                         goto new_tcpPORT_4
//	}
//	chain new_tcpPORT_4 {
//		neither FIN nor RST  add FLOW to @openPORT_4  goto send_4
//		add FLOW to @tcpPORT_4  goto send_4
//		goto send_4                                           (if the maps are full)
//	}
//	chain errors_tcpPORT_4 { the same lookups, for the flow that the error quotes }
//	chain send_4 {
//		FIRST FRAGMENT add DATAGRAM to @fragments_4
//		count TCP in @syns or @others
//		counter fwd ip to meta mark map @backends_4
//	}
//	chain fragments_4 { meta mark set DATAGRAM map @fragments_4  counter fwd … }
//
// The deletions at a SYN and at a first fragment are there because a client uses its ports and fragment ids again. The new connection or datagram
// must not get the backend of the old one.

const (
	setSYNs   = "syns"
	setOthers = "others"

	// fragmentTimeout is how long the later fragments of a datagram may follow the first one.
	fragmentTimeout = 2 * time.Second
)

var families = []*nft.IP{nft.IP4, nft.IP6}

var protocols = []struct {
	name   string
	number byte
}{{"tcp", unix.IPPROTO_TCP}, {"udp", unix.IPPROTO_UDP}}

// Names of maps and chains.
func slotsOf(port uint16, f *nft.IP) string  { return fmt.Sprintf("slots%d_%s", port, f.Name) }
func formerOf(port uint16, f *nft.IP) string { return fmt.Sprintf("former%d_%s", port, f.Name) }
func openOf(port uint16, f *nft.IP) string   { return flowsOf("open", port, f) }
func backendsOf(f *nft.IP) string            { return "backends_" + f.Name }
func fragmentsOf(f *nft.IP) string           { return "fragments_" + f.Name }
func sendOf(f *nft.IP) string                { return "send_" + f.Name }
func errorsOf(flows string) string           { return "errors_" + flows }

func flowsOf(proto string, port uint16, f *nft.IP) string {
	return fmt.Sprintf("%s%d_%s", proto, port, f.Name)
}

// Keys of maps.
func flowKey(t nft.Tuple) []nft.Load   { return []nft.Load{t.Client, t.ClientPort, t.Server} }
func datagramKey(f *nft.IP) []nft.Load { return []nft.Load{f.Source, f.Dest, f.FragmentID} }

// builder adds commands for one table to a batch.
type builder struct {
	*nft.Batch
	table string
}

func (b builder) set(s nft.KeySet)                     { b.KeySet(nft.Netdev, b.table, s) }
func (b builder) chain(name string)                    { b.SubChain(nft.Netdev, b.table, name) }
func (b builder) rule(chain string, parts ...nft.Part) { b.Rule(nft.Netdev, b.table, chain, parts...) }

// rules make the whole table. It forwards nothing until its maps have backends, so it may be committed in parts.
func (t *Table) rules(batch *nft.Batch, device int) {
	b := builder{batch, t.name}
	b.Keep(nft.Netdev, t.name, nft.AllChains)
	for _, name := range []string{setSYNs, setOthers} {
		b.set(nft.KeySet{Name: name, Key: []nft.Field{nft.Number}, Size: maxBackends})
	}
	for _, f := range families {
		b.sendRules(f, device)
		for _, s := range t.cfg.Services {
			b.serviceRules(f, s)
		}
	}
	b.Chain(nft.Netdev, t.name, nft.Chain{Name: "ingress", Hook: nft.HookIngress, Device: t.cfg.Device, Priority: hookPriority})
	b.rule("ingress", nft.NotForUs(), nft.Accept)
	b.rule("ingress", nft.Probe, nft.Accept)
	chains := make(map[string]string) // by family and services
	for _, vip := range t.cfg.VIPs {
		vip = vip.Unmap()
		services := slices.DeleteFunc(slices.Clone(t.cfg.Services), func(s Service) bool { return s.VIPs != nil && !slices.Contains(s.VIPs, vip) })
		f := nft.IPOf(vip)
		key := fmt.Sprint(f.Name, services)
		if chains[key] == "" {
			chains[key] = fmt.Sprint("services", len(chains))
			b.dispatchRules(f, chains[key], services)
		}
		b.rule("ingress", f.To(vip), nft.Goto(chains[key]))
	}
}

// dispatchRules make a chain that finds the service of a packet for a VIP.
func (b builder) dispatchRules(f *nft.IP, chain string, services []Service) {
	b.chain(chain)
	b.rule(chain, f.LaterFragment, nft.Goto(fragmentsOf(f)))
	b.rule(chain, f.FirstFragment, nft.ForgetFlow(fragmentsOf(f), datagramKey(f)...))
	for _, p := range protocols {
		for _, port := range portsOf(services, p.number) {
			b.rule(chain, nft.Protocol(p.number), f.Tuple().ToPort(port), nft.Goto(flowsOf(p.name, port, f)))
		}
	}
	for _, p := range protocols {
		for _, port := range portsOf(services, p.number) {
			b.rule(chain, f.TooBig(p.number), f.QuotedTuple().ToPort(port), nft.Goto(errorsOf(flowsOf(p.name, port, f))))
		}
	}
}

// portsOf returns the ports of the services that carry a protocol.
func portsOf(services []Service, protocol byte) (ports []uint16) {
	for _, s := range services {
		if s.Carries(protocol == unix.IPPROTO_UDP) {
			ports = append(ports, s.Port)
		}
	}
	return ports
}

// serviceRules make the maps and chains that find the backend for a packet of a service.
func (b builder) serviceRules(f *nft.IP, s Service) {
	slotMap, former, open := slotsOf(s.Port, f), formerOf(s.Port, f), openOf(s.Port, f)
	send, flow := nft.Goto(sendOf(f)), flowKey(f.Tuple())
	bySlot := func(set string, t nft.Tuple) nft.Part {
		return nft.BySlot(set, slots.Slots, seed, t.Client, t.ClientPort)
	}
	flowMap := func(name string, timeout time.Duration, size uint32) {
		b.set(nft.KeySet{Name: name, Key: []nft.Field{f.Addr, nft.Service, f.Addr}, Value: &nft.Number, Timeout: timeout, Size: size})
	}
	b.set(nft.KeySet{Name: slotMap, Key: []nft.Field{nft.Number}, Value: &nft.Number, Size: 2 * slots.Slots})
	b.set(nft.KeySet{Name: former, Key: []nft.Field{nft.Number}, Value: &nft.Number, Size: 2 * slots.Slots, Timeout: s.TCP})
	flowMap(open, s.TCP, MaxOpen)
	for i, p := range protocols {
		name, tcp := flowsOf(p.name, s.Port, f), p.number == unix.IPPROTO_TCP
		fresh, errs := "new_"+name, errorsOf(name)
		flowMap(name, []time.Duration{s.TCP, s.UDP}[i], maxFlows)
		b.chain(name)
		b.chain(fresh)
		b.chain(errs)
		if tcp {
			b.rule(name, nft.SYN, nft.ForgetFlow(open, flow...), nft.ForgetFlow(name, flow...))
			b.rule(name, nft.Closing, nft.Found(open, flow...), nft.ForgetFlow(open, flow...), nft.Goto(fresh))
			b.rule(name, nft.Found(open, flow...), nft.Remember(open, flow...), send)
			b.rule(fresh, nft.NotClosing, nft.Remember(open, flow...), send)
			b.rule(errs, nft.Found(open, flowKey(f.QuotedTuple())...), send)
		}
		b.rule(name, nft.Found(name, flow...), nft.Remember(name, flow...), send)
		b.rule(errs, nft.Found(name, flowKey(f.QuotedTuple())...), send)
		if tcp {
			b.rule(name, nft.NotSYN, bySlot(former, f.Tuple()), nft.Goto(fresh))
			// This is a guess, as after the loss of a backend. It is not listed, so it cannot replace another balancer's copy.
			b.rule(name, nft.NotSYN, bySlot(slotMap, f.Tuple()), nft.Remember(name, flow...), send)
		}
		b.rule(name, bySlot(slotMap, f.Tuple()), nft.Goto(fresh))
		b.rule(errs, bySlot(slotMap, f.QuotedTuple()), send)
		b.rule(fresh, nft.Remember(name, flow...), send)
		b.rule(fresh, send)
	}
}

// sendRules make the chains that send a packet to the backend in its mark, and a later fragment after the first one.
func (b builder) sendRules(f *nft.IP, device int) {
	send, fragments, tcp := sendOf(f), fragmentsOf(f), nft.Protocol(unix.IPPROTO_TCP)
	forward := slices.Concat(nft.Count, nft.ForwardMarked(device, backendsOf(f), f.Family))
	b.set(nft.KeySet{Name: backendsOf(f), Key: []nft.Field{nft.Number}, Value: &f.Addr, Size: maxBackends})
	b.set(nft.KeySet{
		Name: fragments, Key: []nft.Field{f.Addr, f.Addr, f.FragmentIDField}, Value: &nft.Number, Timeout: fragmentTimeout, Size: maxFlows,
	})
	b.chain(send)
	b.rule(send, f.FirstFragment, nft.Remember(fragments, datagramKey(f)...))
	b.rule(send, tcp, nft.SYN, nft.CountByMark(setSYNs))
	b.rule(send, tcp, nft.NotSYN, nft.CountByMark(setOthers))
	b.rule(send, forward)
	b.chain(fragments)
	b.rule(fragments, nft.Found(fragments, datagramKey(f)...), forward)
}
