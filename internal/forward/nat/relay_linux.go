package nat

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/tandem-lb/tandem/internal/sys/hostnet"
	"github.com/tandem-lb/tandem/internal/sys/nft"
)

// A balancer that drains still has the VIPs, so its kernel would keep what its own clients and backends send to them. The
// relay sends these packets on to the active: zone_out marks them, and a table of the netdev family forwards them from the
// loopback interface. The active's packets have a local source here, which IPv4 takes only with accept_local.

const (
	// setRelayed has the VIPs while the relay is in force. The name of the address family follows.
	setRelayed = "relayed"
	// setAcceptLocal has the interfaces on which this package has turned accept_local on. A rule guards them.
	setAcceptLocal = "accept_local"

	devconfAcceptLocal = 23 // IPV4_DEVCONF_ACCEPT_LOCAL, linux/ip.h
)

// relayTable returns the name of the netdev table that belongs to a table.
func relayTable(table string) string { return table + "_relay" }

// setRelay relays to these addresses of the active, or ends the relay if there are none.
func (t *table) setRelay(to []netip.Addr) error {
	if t.hostErr != nil {
		return nil
	}
	if !slices.Equal(to, t.relay) {
		if err := t.replaceRelay(to); err != nil {
			return fmt.Errorf("passing the packets of this host's programs to the active: %w", err)
		}
		t.relay = to
	}
	if !slices.ContainsFunc(to, netip.Addr.Is4) {
		return nil
	}
	for _, ifi := range t.cfg.Interfaces { // each time, since another group may have turned it off
		if sysctl("ipv4/conf/"+ifi.Name+"/accept_local") != 0 {
			continue
		}
		b := t.builder()
		b.add(setAcceptLocal, [][]byte{nft.NumberKey(uint32(ifi.Index))})
		err := t.conn.Commit(b.Batch)
		if err == nil {
			err = setDevconf(ifi.Index, devconfAcceptLocal, 1)
		}
		if err != nil {
			return fmt.Errorf("turning on accept_local on %s: %w", ifi.Name, err)
		}
	}
	return nil
}

func (t *table) replaceRelay(to []netip.Addr) error {
	if err := errors.Join(restoreAcceptLocal(t.conn, t.name), t.conn.Remove(nft.Netdev, relayTable(t.name))); err != nil {
		return err
	}
	b := t.builder()
	b.Empty(nft.Inet, t.name, setAcceptLocal)
	if len(to) > 0 {
		p, err := t.conn.Protection()
		if err != nil {
			return err
		}
		b.Table(nft.Netdev, relayTable(t.name), p.Transient())
		b.Chain(nft.Netdev, relayTable(t.name), nft.Chain{Name: "loopback", Hook: nft.HookIngress, Device: "lo"})
	}
	for _, f := range families {
		b.Empty(nft.Inet, t.name, setRelayed+f.Name)
		i := slices.IndexFunc(to, func(a netip.Addr) bool { return nft.IPOf(a) == f })
		for _, n := range t.cfg.Networks {
			if i >= 0 && nft.IPOf(n.VIP) == f {
				b.add(setRelayed+f.Name, [][]byte{n.VIP.AsSlice()})
				b.Rule(nft.Netdev, relayTable(t.name), "loopback", nft.MarkedToStay, f.To(n.VIP), nft.UnmarkToStay, nft.ForwardTo(t.cfg.Interfaces[0].Index, to[i]))
			}
		}
	}
	return t.conn.Commit(b.Batch)
}

// restoreAcceptLocal turns accept_local off where a table has turned it on.
func restoreAcceptLocal(conn *nft.Conn, table string) error {
	keys, err := conn.KeyCounts(nft.Inet, table, setAcceptLocal)
	if errors.Is(err, nft.ErrNotFound) {
		return nil
	}
	for key := range keys {
		if ifi, gone := hostnet.LinkByIndex(int(binary.NativeEndian.Uint32([]byte(key)))); gone == nil {
			err = errors.Join(err, setDevconf(ifi.Index, devconfAcceptLocal, 0))
		}
	}
	return err
}
