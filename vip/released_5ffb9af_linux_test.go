package vip_test

import (
	"context"
	"net"
	"net/netip"
	"os"
	"time"

	"github.com/tandem-lb/tandem/vip"
)

// What release 5ffb9af exports beyond the first release, with its type. Programs depend on it, so no line may change.
// A constant with another value makes a duplicate key, which does not compile.
var _ = func() {
	_ = map[bool]int{false: 0, vip.ARPReply == 2: 1}
	_ = map[bool]int{false: 0, vip.ARPRequest == 1: 1}
	_ = map[bool]int{false: 0, vip.AddrGone == 1: 1}
	_ = map[bool]int{false: 0, vip.Advertisement == 4: 1}
	_ = map[bool]int{false: 0, vip.CarrierFound == 3: 1}
	_ = map[bool]int{false: 0, vip.CarrierLost == 2: 1}
	var _ func(*vip.Claimer, time.Duration) time.Time = (*vip.Claimer).BeatAfter
	var _ func(*vip.Claimer, []vip.Station, time.Time) []vip.Station = (*vip.Claimer).Heard
	_ = vip.Config{Addrs: *new([]netip.Addr), Forms: *new(map[netip.Addr]vip.Form), Muter: *new(vip.Muter), Mover: *new(vip.Mover), Gate: *new(func(triggered time.Time) bool), Lease: *new(time.Duration), Adopt: *new(bool)}
	_ = map[bool]int{false: 0, vip.Conflict == 1: 1}
	_ = map[bool]int{false: 0, vip.DefaultLease == 2000000000: 1}
	var _ error = vip.ErrRenamed
	_ = map[bool]int{false: 0, vip.EventsMissed == 4: 1}
	_ = map[bool]int{false: 0, vip.Expired == 3: 1}
	_ = vip.Form{Bits: *new(int), Label: *new(string)}
	_ = map[bool]int{false: 0, vip.HeardQueue == 256: 1}
	var _ vip.Link = interface {
		Add(context.Context, netip.Prefix, time.Duration) error
		Close() error
		Del(context.Context, netip.Prefix) error
		State(context.Context) (vip.LinkState, error)
		Watch(context.Context) (<-chan vip.LinkEvent, error)
	}(nil)
	_ = map[bool]int{false: 0, vip.LinkDown == 4: 1}
	_ = vip.LinkState{Carrier: *new(bool), Addrs: *new([]vip.Address), Elsewhere: *new([]vip.Address), Interface: *new(vip.Interface)}
	_ = map[bool]int{false: 0, vip.LinkUp == 5: 1}
	var _ func() (*vip.Nudges, error) = vip.ListenForNudges
	_ = map[bool]int{false: 0, vip.Lost == 2: 1}
	_ = map[bool]int{false: 0, vip.MaxAddrs == 16: 1}
	_ = map[bool]int{false: 0, vip.MaxDrain == 90000000000000: 1}
	_ = map[bool]int{false: 0, vip.MaxLabel == 15: 1}
	_ = map[bool]int{false: 0, vip.MaxLease == 3600000000000: 1}
	_ = map[bool]int{false: 0, vip.MinLease == 1000000000: 1}
	_ = map[bool]int{false: 0, vip.ModeHook == 3: 1}
	_ = map[bool]int{false: 0, vip.ModeKeeper == 2: 1}
	_ = map[bool]int{false: 0, vip.ModeLease == 1: 1}
	_ = map[bool]int{false: 0, vip.ModeNone == 0: 1}
	var _ vip.Mover = interface {
		Claim(context.Context) error
		Release(context.Context) error
	}(nil)
	_ = map[bool]int{false: 0, vip.MutedLease == 60000000000: 1}
	var _ vip.Muter = interface {
		Close() error
		Mute(context.Context) error
		Run(context.Context) error
		State() vip.MuteState
		Unmute(context.Context) error
	}(nil)
	_ = vip.Nudges{}
	var _ func(*vip.Nudges) error = (*vip.Nudges).Close
	var _ func(*vip.Nudges) *os.File = (*vip.Nudges).File
	var _ func(*vip.Nudges, vip.Interface, netip.Addr) error = (*vip.Nudges).Send
	_ = map[bool]int{false: 0, vip.ProbeTime == 300000000: 1}
	_ = map[bool]int{false: 0, vip.Solicitation == 3: 1}
	_ = vip.Status{Held: *new(bool), Quiet: *new(bool), Addrs: *new([]netip.Addr), Since: *new(time.Time), Renewed: *new(time.Time), LeaseUntil: *new(time.Time), Announced: *new(uint64), Answered: *new(uint64), Flooded: *new(uint64), Refused: *new(uint64), IPv4: *new(vip.FamilyStatus), IPv6: *new(vip.FamilyStatus), Carrier: *new(bool), Missed: *new(uint64), Err: *new(error), Blocked: *new(error), Foreign: *new([]netip.Prefix), Interface: *new(vip.Interface)}
	var _ vip.Wire = interface {
		Announce(context.Context, netip.Addr) error
		Answer(context.Context, vip.Frame) error
		Ask(context.Context, netip.Addr) error
		Close() error
		Heard() <-chan vip.Frame
		Probe(context.Context, netip.Addr) (net.HardwareAddr, error)
		Run(context.Context) error
	}(nil)
}
