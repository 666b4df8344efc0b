package fence

import (
	"encoding/binary"
	"slices"
	"time"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/sys/nft"
)

const (
	// first is a priority before connection tracking and all forwarding, and last one after address translation.
	first, last = -500, 500

	leaseSet, ticketSet = "lease", "tickets"
	ordersChain         = "orders"

	register  = 1 // NFT_REG_1
	udpHeader = 8
	deleteKey = 2 // NFT_DYNSET_OP_DELETE, linux/netfilter/nf_tables.h
)

// rules returns the whole table:
//
//	table inet tandem_fence_MARK {
//		chain orders {                                       hook output
//			meta mark != MARK accept
//			ORDER == ticket  add @tickets { TICKET }  drop
//			ORDER == shut    delete @lease { 0 }  drop
//			ORDER == N       TICKET @tickets  update @lease { 0 timeout N × STEP }  drop
//		}
//		chain ingress     { daddr VIP  0 != @lease  drop }   before the tables that forward to peers and backends
//		chain prerouting  { daddr VIP  fib daddr type local  0 != @lease  drop }
//		chain output      { saddr VIP  0 != @lease  drop }
//		chain own_clients { daddr VIP  fib daddr type local  0 != @lease  drop }   before their destination is translated
//		chain postrouting { saddr VIP  fib saddr type local  0 != @lease  drop }   replies whose address was translated
//	}
//
// The conditions with fib spare the packets that a backup routes to the active balancer, such as those of its containers.
func (f *Fence) rules(cfg Config, mark uint32) *nft.Batch {
	b := new(nft.Batch)
	b.Keep(nft.Inet, f.table, func(chain string) bool { return chain == ordersChain })
	b.KeySet(nft.Inet, f.table, nft.KeySet{Name: leaseSet, Key: []nft.Field{nft.Number}, Timeout: tick})
	b.KeySet(nft.Inet, f.table, nft.KeySet{Name: ticketSet, Key: []nft.Field{nft.Number}, Timeout: ticketLife})
	f.orderRules(b, mark)
	noLease := nft.LacksZero(leaseSet)
	for _, c := range []struct {
		nft.Chain
		source, onlyLocal bool
	}{
		{Name: "ingress", Hook: nft.HookInetIngress, Priority: first, Device: cfg.Device},
		{Name: "prerouting", Hook: nft.HookPrerouting, Priority: first, onlyLocal: true},
		{Name: "output", Hook: nft.HookOut, Priority: first, source: true},
		{Name: "own_clients", Hook: nft.HookOut, Priority: first, onlyLocal: true},
		{Name: "postrouting", Hook: nft.HookPostrouting, Priority: last, source: true, onlyLocal: true},
	} {
		b.Chain(nft.Inet, f.table, c.Chain)
		if c.Hook == nft.HookInetIngress || c.Hook == nft.HookPrerouting { // a peer's probe must reach the firewall of a spare
			b.Rule(nft.Inet, f.table, c.Name, nft.Probe, nft.Accept)
		}
		for _, vip := range cfg.VIPs {
			ip := nft.IPOf(vip)
			field := ip.Dest
			if c.source {
				field = ip.Source
			}
			rule := slices.Concat(meta(expr.MetaKeyNFPROTO, expr.CmpOpEq, []byte{byte(ip.Family)}), nft.Equal(field.Base, field.Offset, vip.AsSlice()), noLease)
			if c.onlyLocal {
				rule = append(rule, isLocal(c.source)...)
			}
			b.Rule(nft.Inet, f.table, c.Name, rule, nft.Drop)
		}
	}
	return b
}

// orderRules adds the chain that carries out the keeper's datagrams.
func (f *Fence) orderRules(b *nft.Batch, mark uint32) {
	const chain = ordersChain
	order := func(n byte, parts ...nft.Part) {
		b.Rule(nft.Inet, f.table, chain, nft.Equal(nft.TransportHeader, udpHeader, []byte{n}), slices.Concat(parts...), nft.Drop)
	}
	ticket := nft.Load{Base: nft.TransportHeader, Offset: udpHeader + 1, Len: 4}
	b.Chain(nft.Inet, f.table, nft.Chain{Name: chain, Hook: nft.HookOut, Priority: first})
	b.Rule(nft.Inet, f.table, chain, meta(expr.MetaKeyMARK, expr.CmpOpNeq, nft.NumberKey(mark)), nft.Accept)
	order(orderTicket, nft.AddTo(ticketSet, ticket))
	order(orderShut, nft.OnZero(&expr.Dynset{SrcRegKey: register, SetName: leaseSet, Operation: deleteKey}))
	for n := byte(1); n <= steps; n++ {
		renew := &expr.Dynset{SrcRegKey: register, SetName: leaseSet, Operation: unix.NFT_DYNSET_OP_UPDATE, Timeout: time.Duration(n) * f.step}
		order(n, nft.In(ticketSet, ticket), nft.OnZero(renew))
	}
}

func meta(key expr.MetaKey, op expr.CmpOp, value []byte) nft.Part {
	return nft.Known(&expr.Meta{Key: key, Register: register}, &expr.Cmp{Op: op, Register: register, Data: value})
}

// isLocal matches if the packet's source, or its destination, is an address of this host.
func isLocal(source bool) nft.Part {
	return nft.Known(
		&expr.Fib{Register: register, ResultADDRTYPE: true, FlagSADDR: source, FlagDADDR: !source},
		&expr.Cmp{Op: expr.CmpOpEq, Register: register, Data: binary.NativeEndian.AppendUint32(nil, unix.RTN_LOCAL)},
	)
}
