package handover

import (
	"fmt"
	"io"
	"net/netip"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/sys/nft"
)

// HoldBack lets only established TCP connections to these ports reach the VIPs through a device, until the result is closed.
// It is for a host that keeps the VIPs only to end such connections. All other clients get no refusal, so they try again,
// and reach the next owner of the VIPs.
func HoldBack(device string, vips []netip.Addr, ports []uint16) (io.Closer, error) {
	conn, err := nft.Open()
	if err != nil {
		return nil, fmt.Errorf("handover: %w", err)
	}
	// With this prefix, the next keeper removes a table that an old kernel has let outlive its process.
	t, err := commitTable(conn, TablePrefix+"hold_", func(b *nft.Batch, name string, p nft.Protection) {
		b.Table(nft.Netdev, name, p.Transient())
		b.Chain(nft.Netdev, name, nft.Chain{Name: chainIngress, Hook: nft.HookIngress, Device: device})
		b.SubChain(nft.Netdev, name, chainTCP)
		b.Rule(nft.Netdev, name, chainTCP, nft.SYN, nft.Drop)
		addPorts(b, name, ports)
		b.Rule(nft.Netdev, name, chainTCP, toListedPort, nft.Accept)
		b.Rule(nft.Netdev, name, chainTCP, nft.Drop)
		for _, vip := range unmapped(vips) {
			b.Rule(nft.Netdev, name, chainIngress, familyOf(vip).to(vip, unix.IPPROTO_TCP), nft.Goto(chainTCP))
			b.Rule(nft.Netdev, name, chainIngress, familyOf(vip).to(vip, unix.IPPROTO_UDP), nft.Drop)
		}
	})
	if err != nil {
		conn.Close()
		return nil, fmt.Errorf("handover: hold back new connections on %s: %w", device, err)
	}
	return t, nil
}
