package handover

import (
	"fmt"
	"io"
	"net/netip"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/sys/nft"
)

// HoldBack drops the SYNs for the VIPs that arrive at a device, until the result is closed. Use it between [Abort] and
// the release of the VIPs. Otherwise a client that reconnects at once would get a connection that ends without a word.
// This way it repeats its SYN, and reaches the next owner of the VIPs.
func HoldBack(device string, vips []netip.Addr) (io.Closer, error) {
	conn, err := nft.Open()
	if err != nil {
		return nil, fmt.Errorf("handover: %w", err)
	}
	// With this prefix, the next keeper removes a table that an old kernel has let outlive its process.
	t, err := commitTable(conn, TablePrefix+"hold_", func(b *nft.Batch, name string, p nft.Protection) {
		b.Table(nft.Netdev, name, p.Transient())
		b.Chain(nft.Netdev, name, nft.Chain{Name: chainIngress, Hook: nft.HookIngress, Device: device})
		for _, vip := range unmapped(vips) {
			b.Rule(nft.Netdev, name, chainIngress, familyOf(vip).to(vip, unix.IPPROTO_TCP), nft.SYN, nft.Drop)
		}
	})
	if err != nil {
		conn.Close()
		return nil, fmt.Errorf("handover: hold back new connections on %s: %w", device, err)
	}
	return t, nil
}
