package reach

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"reflect"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/sys/hostnet"
	"github.com/tandem-lb/tandem/vip"
)

const (
	// passTime is how long a probe may take through a host. It takes microseconds, unless a program judges the packets.
	passTime = 20 * time.Millisecond
	// arrivalPolls is how many times passTime it may take through the network.
	arrivalPolls = 8
)

// groupHost is the OwnHost of one group. Only the goroutine of its tester uses it.
type groupHost struct {
	History
	kernel  *Kernel
	log     *slog.Logger
	site    *site
	local   map[netip.Addr]bool // the host's addresses at the last Prepare
	meter   table
	counted Traffic // at the last reading
}

// configure reports whether cfg is new.
func (h *groupHost) configure(cfg Config) bool {
	if reflect.DeepEqual(cfg, h.site.Config) {
		return false
	}
	k := h.kernel
	k.mu.Lock()
	defer k.mu.Unlock()
	h.site = newSite(cfg)
	if !slices.ContainsFunc(k.groups, func(g *groupHost) bool { return len(g.site.Interfaces) > 0 }) {
		h.logFailure(k.close())
	}
	return true
}

func (h *groupHost) logFailure(err error) {
	if err != nil {
		h.log.Warn("a table for the probes of the frontends cannot be changed or read", "err", err)
	}
}

func (h *groupHost) Prepare(_ context.Context, ports []status.Port) ([]Endpoint, error) {
	if len(h.site.Interfaces) == 0 {
		return nil, errNotPrepared
	}
	local, err := localAddrs()
	if err != nil {
		return nil, err
	}
	h.local = local
	macs := make(map[int]net.HardwareAddr) // that of a bond may change at any time
	for _, ifi := range h.site.Interfaces {
		now, err := hostnet.LinkByIndex(ifi.Index)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", ifi.Name, err)
		}
		macs[ifi.Index] = now.HardwareAddr
	}
	all := make([]Endpoint, len(ports))
	for i, p := range ports {
		if service, addr := h.site.services[p], p.Addr.Addr(); service != nil {
			ifi := h.site.interfaceOf(addr)
			all[i] = h.Complete(p, Endpoint{
				Mode: service.Mode, MAC: macs[ifi.Index], Own: ifi.ownFor(addr), StatePort: h.site.StatePort,
				HasVIP: local[addr], HasBackend: service.HasBackend, LacksRoutes: h.site.MovesRoutes,
			})
		}
	}
	h.kernel.mu.Lock()
	defer h.kernel.mu.Unlock()
	return all, h.kernel.setTrap(local)
}

func (h *groupHost) Send(_ context.Context, probes []Probe) error {
	for _, p := range probes {
		addr, to := p.Port.Addr.Addr(), p.To.Addr()
		ifi := h.site.interfaceOf(addr)
		if p.malformed() || ifi == nil || !ifi.mayProbe(addr, to) {
			return fmt.Errorf("%v is not on the segment of a VIP", to)
		}
		if err := h.kernel.send(ifi, p); err != nil {
			return err
		}
	}
	return nil
}

func (h *groupHost) Collect(ctx context.Context, probes []Probe) ([]Outcome, error) {
	outcomes := make([]Outcome, len(probes))
	arrived := make([]bool, len(probes)) // at an earlier poll
	for poll := 0; ; poll++ {
		caught, err := h.kernel.caught(probes)
		if err != nil {
			return nil, err
		}
		excused := poll > 0 && (trackingIsFull() || h.addressesChanged())
		for i, p := range probes {
			switch out, found := caught[p.From]; {
			case h.wouldServe(p, out):
				outcomes[i] = Passed
			case found && arrived[i] && !excused:
				outcomes[i] = Dropped
			default:
				arrived[i] = found
			}
			h.Note(p, outcomes[i], h.local[p.Port.Addr.Addr()])
		}
		if poll == arrivalPolls || !slices.Contains(outcomes, Lost) {
			return outcomes, nil
		}
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(passTime):
		}
	}
}

// addressesChanged reports whether the trap was set for other addresses, as when a drain ends during a round.
func (h *groupHost) addressesChanged() bool {
	now, _ := localAddrs() // after an error there are none
	return !maps.Equal(now, h.local)
}

// wouldServe reports whether a client's packet that leaves the firewall with this destination would be served.
func (h *groupHost) wouldServe(p Probe, out netip.AddrPort) bool {
	service, addr := h.site.services[p.Port], p.Port.Addr.Addr()
	switch {
	case service == nil || !out.IsValid():
		return false
	case service.Mode == NAT || out == p.To: // the table of package nat refuses what it does not translate
		return true
	}
	// The firewall has redirected it, perhaps to another frontend.
	here := out.Addr() == addr || slices.ContainsFunc(h.site.interfaceOf(addr).Own, func(own netip.Prefix) bool { return own.Addr() == out.Addr() })
	return here && h.site.services[status.Port{Addr: netip.AddrPortFrom(addr, out.Port()), UDP: p.Port.UDP}] != nil
}

func (h *groupHost) InUse() map[netip.Addr]bool {
	used, _ := localAddrs() // an address that is missed only makes one probe less telling
	for _, ifi := range h.site.Interfaces {
		hosts, _ := vip.SegmentHosts(vip.Interface{Name: ifi.Name, Index: ifi.Index})
		for _, a := range slices.Concat(hosts.Gateways, hosts.Answered, ifi.VIPs) {
			used[a] = true
		}
	}
	return used
}

func (h *groupHost) Meter(on bool) *Traffic {
	k, s := h.kernel, h.site
	k.mu.Lock()
	defer k.mu.Unlock()
	if !on {
		if h.meter.name != "" {
			h.meter = table{}
			h.logFailure(k.removeUnused())
		}
		return nil
	}
	want := meter{devices: appendDevices(nil, s.Interfaces), ports: s.ports[:len(s.services)], forwarded: s.portsWith(Forward), nat: s.translates()}
	renewed, err := k.ensure(&h.meter, want)
	earlier := h.counted
	if err == nil {
		h.counted, err = want.read(k.conn, h.meter.name)
	}
	if h.logFailure(err); err != nil || renewed {
		return nil
	}
	return h.counted.since(earlier)
}
