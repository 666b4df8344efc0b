package handover

import (
	"context"
	"encoding/binary"
	"net/netip"
)

// Listeners returns the addresses at which programs of this host listen for TCP.
func Listeners(ctx context.Context) (all []netip.AddrPort, _ error) {
	const stateListen = 1 << 10
	d, err := openDiag()
	if err != nil {
		return nil, err
	}
	defer d.close()
	for _, family := range families {
		if err := d.request(family, stateListen, acceptAll); err != nil {
			return nil, err
		}
		err := d.readResponses(ctx, func(data []byte) error {
			if s, ok := decodeSocket(data); ok {
				all = append(all, s.Server)
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return all, nil
}

// acceptAll is a program like that of vipFilter. It has one INET_DIAG_BC_NOP.
var acceptAll = binary.NativeEndian.AppendUint16([]byte{0, 4}, 4)
