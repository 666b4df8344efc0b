package viptest_test

import (
	"context"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/vip"
	"github.com/tandem-lb/tandem/vip/viptest"
)

// Everything that release 5ffb9af exports, with its type. Programs depend on it, so no line may change.
// A constant with another value makes a duplicate key, which does not compile.
var _ = func() {
	var _ func(*testing.T, viptest.Host, netip.Addr) net.HardwareAddr = viptest.Answers
	var _ func(*testing.T, string, func() bool) = viptest.Eventually
	var _ func(*testing.T, viptest.Host, netip.Addr) bool = viptest.Has
	var _ viptest.Host = interface {
		AddAddr(netip.Prefix) error
		Addrs() ([]netip.Prefix, error)
		DelAddr(netip.Prefix) error
		Forget(netip.Addr) error
		Interface() vip.Interface
		OpenLink() (vip.Link, error)
		OpenMuter(string, ...netip.Addr) (vip.Muter, error)
		OpenWire() (vip.Wire, error)
		Resolve(netip.Addr) (net.HardwareAddr, error)
		SetCarrier(bool) error
	}(nil)
	var _ func(viptest.Host, netip.Prefix) error = viptest.Host.AddAddr
	var _ func(viptest.Host) ([]netip.Prefix, error) = viptest.Host.Addrs
	var _ func(viptest.Host, netip.Prefix) error = viptest.Host.DelAddr
	var _ func(viptest.Host, netip.Addr) error = viptest.Host.Forget
	var _ func(viptest.Host) vip.Interface = viptest.Host.Interface
	var _ func(viptest.Host) (vip.Link, error) = viptest.Host.OpenLink
	var _ func(viptest.Host, string, ...netip.Addr) (vip.Muter, error) = viptest.Host.OpenMuter
	var _ func(viptest.Host) (vip.Wire, error) = viptest.Host.OpenWire
	var _ func(viptest.Host, netip.Addr) (net.HardwareAddr, error) = viptest.Host.Resolve
	var _ func(viptest.Host, bool) error = viptest.Host.SetCarrier
	_ = viptest.Link{}
	var _ func(*viptest.Link, context.Context, netip.Prefix, time.Duration) error = (*viptest.Link).Add
	var _ func(*viptest.Link, context.Context, netip.Addr) error = (*viptest.Link).Check
	var _ func(*viptest.Link) error = (*viptest.Link).Close
	var _ func(*viptest.Link, context.Context, netip.Prefix) error = (*viptest.Link).Del
	var _ func(*viptest.Link, context.Context) (vip.LinkState, error) = (*viptest.Link).State
	var _ func(*viptest.Link, context.Context) (<-chan vip.LinkEvent, error) = (*viptest.Link).Watch
	var _ func(*testing.T, viptest.Host, ...netip.Addr) vip.Config = viptest.Muted
	_ = viptest.Muter{}
	var _ func(*viptest.Muter) error = (*viptest.Muter).Close
	var _ func(*viptest.Muter, context.Context) error = (*viptest.Muter).Mute
	var _ func(*viptest.Muter, context.Context) error = (*viptest.Muter).Run
	var _ func(*viptest.Muter) vip.MuteState = (*viptest.Muter).State
	var _ func(*viptest.Muter, context.Context) error = (*viptest.Muter).Unmute
	var _ viptest.Net = interface{ Host() viptest.Host }(nil)
	var _ func(viptest.Net) viptest.Host = viptest.Net.Host
	var _ func() *viptest.Segment = viptest.NewSegment
	_ = viptest.Node{Claimer: *new(*vip.Claimer), Host: *new(viptest.Host), Link: *new(vip.Link), Wire: *new(vip.Wire)}
	var _ func(*viptest.Node, context.Context) error = (*viptest.Node).Announce
	var _ func(*viptest.Node, *testing.T, vip.EventKind) vip.Event = (*viptest.Node).Await
	var _ func(*viptest.Node) time.Time = (*viptest.Node).Beat
	var _ func(*viptest.Node, time.Duration) time.Time = (*viptest.Node).BeatAfter
	var _ func(*viptest.Node, context.Context) error = (*viptest.Node).Claim
	var _ func(*viptest.Node, *testing.T) = (*viptest.Node).Crash
	var _ func(*viptest.Node, context.Context, time.Duration) error = (*viptest.Node).Drain
	var _ func(*viptest.Node, *testing.T) error = (*viptest.Node).Ended
	var _ func(*viptest.Node, vip.EventKind) []vip.Event = (*viptest.Node).Events
	var _ func(*viptest.Node, []vip.Station, time.Time) []vip.Station = (*viptest.Node).Heard
	var _ func(*viptest.Node, net.HardwareAddr, time.Time) bool = (*viptest.Node).HeardOther
	var _ func(*viptest.Node) error = (*viptest.Node).Kill
	var _ func(*viptest.Node, context.Context) error = (*viptest.Node).Mute
	var _ func(*viptest.Node, context.Context) (net.HardwareAddr, error) = (*viptest.Node).Probe
	var _ func(*viptest.Node, context.Context) error = (*viptest.Node).Release
	var _ func(*viptest.Node, context.Context, netip.Addr) (net.HardwareAddr, error) = (*viptest.Node).Resolve
	var _ func(*viptest.Node, context.Context) error = (*viptest.Node).Resume
	var _ func(*viptest.Node, context.Context) error = (*viptest.Node).Run
	var _ func(*viptest.Node, []net.HardwareAddr) = (*viptest.Node).SetPeers
	var _ func(*viptest.Node, context.Context, ...netip.Addr) error = (*viptest.Node).Solicit
	var _ func(*viptest.Node, []vip.Station, time.Time) []vip.Station = (*viptest.Node).SpokeTo
	var _ func(*viptest.Node) vip.Stations = (*viptest.Node).Stations
	var _ func(*viptest.Node) vip.Status = (*viptest.Node).Status
	var _ func(*viptest.Node, context.Context) error = (*viptest.Node).Unmute
	var _ func(*testing.T, viptest.Host, netip.Addr, viptest.Host) bool = viptest.PointsAt
	var _ func(*testing.T, func(t *testing.T, body func(t *testing.T, n viptest.Net))) = viptest.Run
	_ = viptest.Segment{}
	var _ func(*viptest.Segment) viptest.Host = (*viptest.Segment).Host
	var _ func(*viptest.Segment) []viptest.Sent = (*viptest.Segment).Sent
	var _ func(*viptest.Segment) *viptest.Station = (*viptest.Segment).Station
	_ = viptest.Sent{Frame: *new(vip.Frame), By: *new(*viptest.Station)}
	var _ func(*testing.T, viptest.Host, vip.Config) *viptest.Node = viptest.Start
	_ = viptest.Station{}
	var _ func(*viptest.Station, netip.Prefix) error = (*viptest.Station).AddAddr
	var _ func(*viptest.Station) ([]netip.Prefix, error) = (*viptest.Station).Addrs
	var _ func(*viptest.Station, netip.Prefix) error = (*viptest.Station).DelAddr
	var _ func(*viptest.Station, netip.Addr) error = (*viptest.Station).Forget
	var _ func(*viptest.Station) error = (*viptest.Station).IgnoreAnnouncements
	var _ func(*viptest.Station) vip.Interface = (*viptest.Station).Interface
	var _ func(*viptest.Station) *viptest.Link = (*viptest.Station).Link
	var _ func(*viptest.Station) = (*viptest.Station).MakeInterface
	var _ func(*viptest.Station) (vip.Link, error) = (*viptest.Station).OpenLink
	var _ func(*viptest.Station, string, ...netip.Addr) (vip.Muter, error) = (*viptest.Station).OpenMuter
	var _ func(*viptest.Station) (vip.Wire, error) = (*viptest.Station).OpenWire
	var _ func(*viptest.Station, netip.Addr, error) = (*viptest.Station).Refuse
	var _ func(*viptest.Station, error, error) = (*viptest.Station).RefuseMuting
	var _ func(*viptest.Station) = (*viptest.Station).RemoveInterface
	var _ func(*viptest.Station, netip.Addr) (net.HardwareAddr, error) = (*viptest.Station).Resolve
	var _ func(*viptest.Station, bool) error = (*viptest.Station).SetCarrier
	var _ func(*viptest.Station, bool, func()) = (*viptest.Station).Unnoticed
	var _ func(*viptest.Station) *viptest.Wire = (*viptest.Station).Wire
	var _ netip.Addr = viptest.VIP4
	var _ netip.Addr = viptest.VIP6
	_ = viptest.Wire{}
	var _ func(*viptest.Wire, context.Context, netip.Addr) error = (*viptest.Wire).Announce
	var _ func(*viptest.Wire, context.Context, vip.Frame) error = (*viptest.Wire).Answer
	var _ func(*viptest.Wire, context.Context, netip.Addr) error = (*viptest.Wire).Ask
	var _ func(*viptest.Wire, context.Context, netip.Addr, vip.Station) error = (*viptest.Wire).AskAs
	var _ func(*viptest.Wire) error = (*viptest.Wire).Close
	var _ func(*viptest.Wire) <-chan vip.Frame = (*viptest.Wire).Heard
	var _ func(*viptest.Wire, context.Context, netip.Addr) (net.HardwareAddr, error) = (*viptest.Wire).Probe
	var _ func(*viptest.Wire, context.Context) error = (*viptest.Wire).Run
}
