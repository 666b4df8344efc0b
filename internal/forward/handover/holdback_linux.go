package handover

import (
	"fmt"
	"io"
	"net/netip"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/sys/nft"
)

const setStopped = "stopped"

// HoldBack drops what a host would refuse that keeps the VIPs only to end its connections, until the result is closed.
// These are new connections to the ports that are finishing, and all TCP and UDP to those that have stopped. Such clients
// try again, and reach the next owner of the VIPs.
func HoldBack(device string, vips []netip.Addr, finishing, stopped []uint16) (io.Closer, error) {
	conn, err := nft.Open()
	if err != nil {
		return nil, fmt.Errorf("handover: %w", err)
	}
	// With this prefix, the next keeper removes a table that an old kernel has let outlive its process.
	t, err := commitTable(conn, TablePrefix+"hold_", func(b *nft.Batch, name string, p nft.Protection) {
		b.Table(nft.Netdev, name, p.Transient())
		b.Chain(nft.Netdev, name, nft.Chain{Name: chainIngress, Hook: nft.HookIngress, Device: device})
		b.SubChain(nft.Netdev, name, chainTCP)
		addPorts(b, name, setPorts, finishing)
		addPorts(b, name, setStopped, stopped)
		b.Rule(nft.Netdev, name, chainTCP, nft.SYN, toPortIn(setPorts), nft.Drop)
		b.Rule(nft.Netdev, name, chainTCP, toPortIn(setPorts), nft.Accept) // its number may have stopped for UDP
		b.Rule(nft.Netdev, name, chainTCP, toPortIn(setStopped), nft.Drop)
		for _, vip := range unmapped(vips) {
			b.Rule(nft.Netdev, name, chainIngress, familyOf(vip).to(vip, unix.IPPROTO_TCP), nft.Goto(chainTCP))
			b.Rule(nft.Netdev, name, chainIngress, familyOf(vip).to(vip, unix.IPPROTO_UDP), toPortIn(setStopped), nft.Drop)
		}
	})
	if err != nil {
		conn.Close()
		return nil, fmt.Errorf("handover: hold back new connections on %s: %w", device, err)
	}
	return t, nil
}
