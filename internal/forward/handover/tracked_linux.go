package handover

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/forward/conntrack"
	"github.com/tandem-lb/tandem/internal/sys/nft"
)

// Not every connection of this node begins with a SYN for a VIP, or has a socket here. A gateway gives the VIP as their source
// to the connections that go out, and a forwarded port leads to another host or to a container. The table keeps these in a set
// of their own, so that they take no room from the clients of the proxy.
//
//	set tracked4 { type FLOW; flags dynamic,timeout; timeout DRAIN+1m }
//	set frontends { type inet_service }
//	chain tcp4 { FLOW @tracked4 accept }                       (and likewise in errors4)
//	chain outgoing {
//		type filter hook egress device DEVICE priority 0
//		meta protocol ip ip saddr VIP meta l4proto tcp goto outgoing4
//	}
//	chain outgoing4 {
//		tcp flags & (syn|ack) == syn add @tracked4 { FLOW } accept
//		tcp flags & (syn|ack) == syn|ack accept
//		meta skuid exists accept
//		th sport @frontends accept
//		tcp flags & (fin|rst) == 0 add @tracked4 { FLOW }
//	}
//
// The last rule is for a connection that this node has begun to route in its middle, as after a move of the VIPs. The rules
// before it leave out what proves nothing: both nodes may answer a SYN, and a program sends tickles for the peer's connections.
const (
	setTracked    = "tracked"
	setFrontends  = "frontends"
	chainOutgoing = "outgoing"

	// trackedListTime bounds the listing of the tracked connections, since a handover may wait for the table. One that is
	// not listed by then is noted with its next outgoing segment.
	trackedListTime = 250 * time.Millisecond
)

// trackedRules add the set, and let the packets of its connections stay.
func (f family) trackedRules(b *nft.Batch, table string, cfg Config) {
	set := setTracked + f.Name
	b.KeySet(nft.Netdev, table, nft.KeySet{Name: set, Key: f.flowFields(), Timeout: cfg.Drain + timeoutMargin, Size: uint32(cfg.MaxFlows)})
	b.Rule(nft.Netdev, table, chainTCP+f.Name, nft.In(set, f.flow()...), nft.Accept)
	b.Rule(nft.Netdev, table, chainErrors+f.Name, nft.In(set, f.quotedFlow()...), nft.Accept)
}

// watchOutgoing begins to note the connections for which this node sends from a VIP. Before Linux 5.16 there is no egress
// hook. There the table takes each answer to a SYN for this node's, since the connections that go out are mostly the active's.
func (t *Table) watchOutgoing(cfg Config, egress uint32) error {
	var b nft.Batch
	outgoingRules(&b, t.name, cfg, egress)
	err := t.conn.CommitInParts(&b)
	if errors.Is(err, nft.ErrUnsupported) {
		var b nft.Batch
		for _, f := range cfg.families() {
			b.Rule(nft.Netdev, t.name, chainTCP+f.Name, nft.SYNACK, nft.AddTo(setTracked+f.Name, f.flow()...), nft.Accept)
		}
		err = t.conn.Commit(&b)
	}
	if err != nil {
		return fmt.Errorf("handover: watch the connections that go out by %s: %w", cfg.Device, err)
	}
	return nil
}

func outgoingRules(b *nft.Batch, table string, cfg Config, egress uint32) {
	const fam = nft.Netdev
	b.Chain(fam, table, nft.Chain{Name: chainOutgoing, Hook: egress, Device: cfg.Device})
	addPorts(b, table, setFrontends, cfg.frontendPorts())
	for _, f := range cfg.families() {
		chain, sent := chainOutgoing+f.Name, f.Tuple().Reversed()
		note := nft.AddTo(setTracked+f.Name, keyOf(sent)...)
		b.SubChain(fam, table, chain)
		b.Rule(fam, table, chain, nft.SYN, note, nft.Accept)
		b.Rule(fam, table, chain, nft.SYNACK, nft.Accept)
		b.Rule(fam, table, chain, nft.FromProgram, nft.Accept)
		b.Rule(fam, table, chain, nft.In(setFrontends, sent.ServerPort), nft.Accept)
		b.Rule(fam, table, chain, nft.NotClosing, note)
	}
	for _, vip := range cfg.VIPs {
		f := familyOf(vip)
		b.Rule(fam, table, chainOutgoing, f.Any(), f.Source.Is(vip.AsSlice()), nft.Protocol(unix.IPPROTO_TCP), nft.Goto(chainOutgoing+f.Name))
	}
}

// frontendPorts returns the ports at which other rules decide which node a connection belongs to.
func (c Config) frontendPorts() []uint16 {
	ports := slices.Clone(c.NATPorts)
	if c.Spread != nil {
		ports = append(ports, c.Spread.Ports...)
	}
	slices.Sort(ports)
	return slices.Compact(ports)
}

// listTracked returns the connections that this host translates to or from a VIP, also with an error. It ignores those that
// are only tracked: a firewall has such entries for the peer's connections, too, and this node's own have sockets.
func listTracked(ctx context.Context, cfg Config) (flows []Flow, err error) {
	ctx, cancel := context.WithTimeout(ctx, trackedListTime)
	defer cancel()
	frontends := cfg.frontendPorts()
	err = conntrack.EachTranslated(ctx, func(e conntrack.Entry) {
		toVIP := slices.Contains(cfg.VIPs, e.Service.Addr())
		if e.UDP || e.State.Closed() || toVIP && slices.Contains(frontends, e.Service.Port()) {
			return
		}
		if toVIP {
			flows = append(flows, Flow{Client: e.Client, Server: e.Service})
		}
		if slices.Contains(cfg.VIPs, e.Source.Addr()) {
			flows = append(flows, Flow{Client: e.Backend, Server: e.Source})
		}
	})
	return flows[:min(len(flows), cfg.MaxFlows/2)], err // the set needs room for new ones
}

// Unlisted says why the table has not listed all connections that this host translated when it was opened; nil if it has.
func (t *Table) Unlisted() error { return t.unlisted }
