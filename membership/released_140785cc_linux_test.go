package membership_test

import (
	"context"
	"crypto/ed25519"
	"log/slog"
	"net/netip"
	"os"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/tandem-lb/tandem/membership"
)

// What release 140785cc exports beyond the earlier releases, with its type. Programs depend on it, so no line may change.
// A constant with another value makes a duplicate key, which does not compile.
var _ = func() {
	var _ func(*membership.Cluster, context.Context, string, netip.AddrPort, []byte) ([]byte, error) = (*membership.Cluster).AskAt
	var _ func(*membership.Cluster) []error = (*membership.Cluster).DamagedFiles
	var _ func(*membership.Cluster) uint64 = (*membership.Cluster).DroppedStreams
	var _ func(*membership.Cluster, string) = (*membership.Cluster).Verify
	_ = membership.Config{Name: *new(string), Bind: *new(netip.AddrPort), AnyPort: *new(bool), Advertise: *new(netip.Addr), Near: *new([]netip.Addr), Seeds: *new([]string), Keys: *new([][]byte), RingFile: *new(*os.File), Meta: *new(membership.Meta), RejoinInterval: *new(time.Duration), Snapshot: *new(string), SnapshotFile: *new(*os.File), Answer: *new(func(membership.Member, []byte) ([]byte, error)), TrustedKeys: *new(func() []ed25519.PublicKey), SigningKey: *new(func() ed25519.PrivateKey), NeedsSignature: *new(func([]byte) bool), Transport: *new(memberlist.NodeAwareTransport), Resolve: *new(func(context.Context, string) ([]netip.Addr, error)), Exchange: *new(func(context.Context, netip.AddrPort, []byte) ([]byte, error)), Log: *new(*slog.Logger)}
	var _ error = membership.ErrNotSigned
	_ = membership.Meta{Role: *new(membership.Role), Apps: *new([]membership.App), Version: *new(string), AdvertAddr: *new(netip.AddrPort), Config: *new(string), Tags: *new(map[string]string), Labels: *new(string)}
}
