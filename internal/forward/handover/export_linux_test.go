package handover

import (
	"context"
	"iter"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/sys/nft"
	"github.com/tandem-lb/tandem/internal/sys/sockdiag"
)

// Step holds what a test changes or does while Open runs.
type Step struct {
	AfterWatch, AfterList func()
	More                  []Flow // in addition to those that the kernel lists
	Plain                 bool   // as on kernels without owned tables
	NoEgress              bool   // as on kernels without that hook
}

// OpenWith is Open with the steps of a test in between.
func OpenWith(ctx context.Context, cfg Config, at Step) (*Table, error) {
	connect := func() (*nft.Conn, error) {
		conn, err := nft.Open()
		if err == nil && at.Plain {
			conn.Limit(nft.Unprotected)
		}
		return conn, err
	}
	k := kernel{connect, unix.NF_NETDEV_EGRESS}
	if at.NoEgress {
		k.egress = unix.NF_NETDEV_NUMHOOKS
	}
	return open(ctx, cfg, stepped{k, at})
}

type stepped struct {
	kernel
	at Step
}

func (s stepped) list(ctx context.Context, cfg Config) (localFlows, error) {
	if s.at.AfterWatch != nil {
		s.at.AfterWatch()
	}
	flows, err := s.kernel.list(ctx, cfg)
	if s.at.AfterList != nil {
		s.at.AfterList()
	}
	flows.all = append(flows.all, s.at.More...)
	return flows, err
}

// ListFlows returns this node's connections in any state of LiveStates, and how many sockets
// the kernel's filter let through.
func ListFlows(vips []netip.Addr, each func(Flow)) (sockets int, err error) {
	err = listFlows(context.Background(), vips, liveStates, func(s sockdiag.Socket) error {
		sockets++
		each(flowOf(s))
		return nil
	})
	return sockets, err
}

// Gone checks whether the kernel has removed a closed table.
func Gone(t *Table) error { return t.verifyGone() }

// Note adds connections of a peer to the table.
func (b *FlowTable) Note(peer string, flows iter.Seq[Flow]) {
	for _, message := range (Batch{Added: slices.Collect(flows)}).encode() {
		if err := b.Apply(peer, message); err != nil {
			panic(err)
		}
	}
}

// RewriteOffloadFlags reads a device's flags from its driver, and writes them back.
func RewriteOffloadFlags(device string) (uint32, error) {
	flags, err := ethtool(device, ethtoolGetFlags, 0)
	if err == nil {
		_, err = ethtool(device, ethtoolSetFlags, flags)
	}
	return flags, err
}
